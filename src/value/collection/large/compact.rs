//! Copies a large collection without its free blocks.
//!
//! Invariant: the nodes keep their entries, so the work is little more than that of copying the bytes in use.

use super::branch::{self, Child};
use super::heap;
use super::leaf::{LEAF_BYTES, Leaf};
use super::tree::Tree;
use crate::collection::bytes::{require, set_u32};
use crate::collection::head::Head;
use crate::collection::{CollectionResult, Damaged};
use annulus_core::patch::{Draft, Edits, View};

/// The bytes of the same collection without free blocks. It has so many bytes in use.
#[cold]
pub(in crate::collection) fn compacted(
    view: View<'_>,
    mut head: Head,
    used_bytes: usize,
) -> CollectionResult<Vec<u8>> {
    let mut edits = Edits::default();
    let mut out = super::empty(&mut edits, used_bytes);
    for root in head.roots.iter_mut().filter(|root| root.entries > 0) {
        let node = Child { entries: root.entries as usize, place: root.place as usize, lead: 0 };
        let mut copier = Copier { source: Tree { view, root: *root }, out: &mut out, bytes_max: used_bytes };
        root.place = copier.copy_node(node, root.height)? as u32;
    }
    head.write(out.contiguous_mut());
    Ok(std::mem::take(out.contiguous_mut()))
}

struct Copier<'c, 'a> {
    source: Tree<'c>,
    out: &'c mut Draft<'a>,
    /// The copy of wrong bytes could be much longer than they are.
    bytes_max: usize,
}

impl Copier<'_, '_> {
    /// Copies a node with everything below it, and returns its new place.
    fn copy_node(&mut self, node: Child, height: u8) -> CollectionResult<usize> {
        let order = self.source.root.order;
        if height > 0 {
            let mut children = self.source.branch(node.place)?.children(node.entries)?;
            for child in &mut children {
                child.place = self.copy_node(*child, height - 1)?;
            }
            return branch::create(self.out, order, &children);
        }
        let leaf = Leaf::read(self.source.view, node.place)?;
        let mut bytes: [u8; LEAF_BYTES] = leaf.copy().0;
        for index in 0..if leaf.has_stubs() { leaf.len() } else { 0 } {
            let (record, offset) = leaf.locate(index)?;
            if record.is_stub {
                let content = self.source.view.get(record.parts(order)?.block()).ok_or(Damaged)?;
                set_u32(&mut bytes, offset, self.store(&content)?);
            }
        }
        self.store(&bytes)
    }

    fn store(&mut self, content: &[u8]) -> CollectionResult<usize> {
        require(self.out.view().len() + content.len() <= self.bytes_max)?;
        let place = heap::allocate(self.out, content.len())?;
        self.out.write(place, content);
        Ok(place)
    }
}
