//! The form of large collections: a counted B+tree for each sequence, whose nodes are blocks of a heap in the value.
//!
//! Invariant: no node is empty, and all leaves of a tree have the same depth. A change touches the nodes on one path,
//! and now and then a neighbour. A *place* is the offset in the value at which the content of a block starts.

mod branch;
mod check;
mod compact;
mod heap;
mod insert;
mod leaf;
mod record;
mod remove;
mod sweep;
mod tree;

use super::head::{Head, Root};
use annulus_core::patch::{Draft, Edits};

pub(super) use check::check;
pub(super) use compact::compacted;
pub(super) use heap::{is_scattered, used_bytes};
pub(super) use sweep::{Stretch, sweep};
pub(super) use tree::{Run, Tree};

/// One sequence of a large collection, for changing. Its owner writes the root back to the head.
pub(super) struct Writer<'w, 'a> {
    pub(super) draft: &'w mut Draft<'a>,
    pub(super) root: Root,
}

impl Writer<'_, '_> {
    const fn tree(&self) -> Tree<'_> {
        Tree { view: self.draft.view(), root: self.root }
    }
}

/// Starts a large collection without entries, which can grow to `capacity_bytes` without moving.
pub(super) fn empty(edits: &mut Edits, capacity_bytes: usize) -> Draft<'_> {
    let bytes = edits.replace();
    bytes.reserve(capacity_bytes);
    bytes.resize(heap::FIRST_BLOCK, 0);
    Head { is_large: true, ..Head::default() }.write(bytes);
    Draft::new(&[], edits)
}
