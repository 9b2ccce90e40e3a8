//! Checks every byte of a large collection that has a meaning.
//!
//! Invariant: each block in use is claimed by exactly one node or stub, so the work is linear even for wrong bytes.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use super::branch::{Child, branch_bytes};
use super::heap::Unclaimed;
use super::leaf::{LEAF_BYTES, Leaf};
use super::record::lead_of;
use super::tree::Tree;
use crate::collection::bytes::require;
use crate::collection::head::Head;
use crate::collection::{Damaged, Order, SEQUENCES, Sequence};
use annulus_core::patch::View;

pub(in crate::collection) fn check(
    view: View<'_>,
    head: &Head,
    sequences: [Sequence; SEQUENCES],
) -> Result<(), Damaged> {
    let mut blocks = Unclaimed::new(view)?;
    for sequence in sequences {
        let root = head.root(sequence)?;
        if root.entries == 0 {
            require(root.place == 0 && root.height == 0)?;
        } else {
            let node = Child { entries: root.entries as usize, place: root.place as usize, lead: 0 };
            let mut walk = Walk { tree: Tree { view, root }, blocks: &mut blocks, last: None };
            walk.check_node(node, root.height, 0..=u64::MAX)?;
        }
    }
    require(blocks.is_empty() && head.entries() > 0)
}

/// Goes through a tree in the order of its entries.
struct Walk<'w, 'a> {
    tree: Tree<'a>,
    blocks: &'w mut Unclaimed,
    /// The lead and the key of the latest entry.
    last: Option<(u64, Cow<'a, [u8]>)>,
}

impl Walk<'_, '_> {
    fn check_node(&mut self, node: Child, height: u8, leads: RangeInclusive<u64>) -> Result<(), Damaged> {
        if height == 0 {
            return self.check_leaf(node, &leads);
        }
        self.blocks.claim(node.place, branch_bytes(self.tree.root.order))?;
        let children = self.tree.branch(node.place)?.children(node.entries)?;
        for (index, child) in children.iter().enumerate() {
            let low = if index == 0 { *leads.start() } else { child.lead };
            let high = children.get(index + 1).map_or(*leads.end(), |next| next.lead);
            require(leads.contains(&low) && leads.contains(&high))?;
            self.check_node(*child, height - 1, low..=high)?;
        }
        Ok(())
    }

    fn check_leaf(&mut self, node: Child, leads: &RangeInclusive<u64>) -> Result<(), Damaged> {
        self.blocks.claim(node.place, LEAF_BYTES)?;
        let leaf = Leaf::read(self.tree.view, node.place)?;
        let order = self.tree.root.order;
        require(leaf.len() == node.entries)?;
        leaf.check()?;
        for index in 0..leaf.len() {
            let record = leaf.record(index)?;
            let parts = record.parts(order)?;
            if record.is_stub {
                self.blocks.claim(parts.block().start, parts.block().len())?;
            }
            if order != Order::Position {
                let key = self.tree.entry(&leaf, index)?.key;
                let lead = lead_of(order, &key);
                require(leads.contains(&lead) && parts.long_lead.is_none_or(|stored| stored == lead))?;
                let this = Some((lead, key));
                require(self.last < this)?;
                self.last = this;
            }
        }
        Ok(())
    }
}
