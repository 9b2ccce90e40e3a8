//! Removes the entries of a tree, and merges the nodes that this leaves small.
//!
//! Invariant: a node that would become empty is dropped as a whole, with everything below it. That looks at the records
//! of a leaf only if some of them have blocks.

use std::ops::Range;

use super::Writer;
use super::branch::{self, CHILDREN_MAX, Child};
use super::heap;
use super::leaf::{CAPACITY_BYTES, Leaf};
use super::tree::{Aim, Path, Step};
use crate::collection::Damaged;
use crate::collection::bytes::require;

impl Writer<'_, '_> {
    pub(in crate::collection) fn remove(&mut self, key: &[u8]) -> Result<bool, Damaged> {
        let tree = self.tree();
        if tree.len() == 0 {
            return Ok(false);
        }
        let (path, leaf, is_found) = tree.search(tree.probe(key), Aim::Entry)?;
        let records = leaf.len();
        drop(leaf);
        if is_found && records > 1 {
            self.remove_records(&path, 1)?;
        } else if is_found {
            let position = tree.position(&path)?;
            self.remove_range(position..position + 1)?;
        }
        Ok(is_found)
    }

    /// Removes entries that exist.
    pub(in crate::collection) fn remove_range(&mut self, positions: Range<usize>) -> Result<(), Damaged> {
        let mut remaining = positions.len();
        while remaining > 0 {
            require(positions.start + remaining <= self.tree().len())?;
            let path = self.tree().seek(positions.start)?;
            let records = Leaf::read(self.draft.view(), path.leaf)?.len();
            require(path.index < records)?;
            let removed = remaining.min(records - path.index);
            remaining -= if removed == records {
                self.remove_subtree(&path, remaining)?
            } else {
                self.remove_records(&path, removed).map(|()| removed)?
            };
        }
        Ok(())
    }

    /// Removes so many records from the end of a path on. Their leaf keeps others.
    fn remove_records(&mut self, path: &Path, records: usize) -> Result<(), Damaged> {
        let indexes = path.index..path.index + records;
        if records > 1 {
            self.free_blocks(path.leaf, indexes.start..indexes.end - 1)?;
        }
        let mut leaf = Leaf::edit(self.draft, path.leaf)?;
        let last_block = leaf.record(indexes.end - 1)?.place()?;
        leaf.remove(indexes)?;
        let is_small = leaf.used_bytes() < CAPACITY_BYTES / 2;
        if let Some(place) = last_block {
            heap::free(self.draft, place)?;
        }
        self.add_entries(path.steps(), -(records as isize))?;
        if is_small { self.merge_upwards(path.steps()) } else { Ok(()) }
    }

    /// Removes the largest subtree that begins with the leaf of a path and has at most `entries_max` entries. Returns
    /// how many it had.
    fn remove_subtree(&mut self, path: &Path, entries_max: usize) -> Result<usize, Damaged> {
        let tree = self.tree();
        let steps = path.steps();
        let node_at = |depth: usize| match steps[..depth].last() {
            Some(parent) => tree.branch(parent.place())?.child(parent.index()),
            None => Ok(Child { entries: tree.len(), place: tree.root.place as usize, lead: 0 }),
        };
        let mut depth = steps.len();
        while depth > 0 && steps[depth - 1].index() == 0 && node_at(depth - 1)?.entries <= entries_max {
            depth -= 1;
        }
        let node = node_at(depth)?;
        require((1..=entries_max).contains(&node.entries))?;
        self.free_subtree(node, steps.len() - depth)?;
        if let Some((parent, above)) = steps[..depth].split_last() {
            self.splice(*parent, 1, &[])?;
            self.add_entries(above, -(node.entries as isize))?;
            self.merge_upwards(above)?;
        } else {
            self.root.place = 0;
            self.root.height = 0;
            self.root.entries = 0;
        }
        Ok(node.entries)
    }

    fn free_subtree(&mut self, node: Child, height: usize) -> Result<(), Damaged> {
        if height == 0 {
            self.free_blocks(node.place, 0..node.entries)?;
        } else {
            let children = self.tree().branch(node.place)?.children(node.entries)?;
            children.into_iter().try_for_each(|child| self.free_subtree(child, height - 1))?;
        }
        heap::free(self.draft, node.place)
    }

    /// Frees the blocks of the stubs among these records of a leaf.
    fn free_blocks(&mut self, leaf: usize, indexes: Range<usize>) -> Result<(), Damaged> {
        if Leaf::read(self.draft.view(), leaf)?.has_stubs() {
            for index in indexes {
                let place = Leaf::read(self.draft.view(), leaf)?.record(index)?.place()?;
                place.into_iter().try_for_each(|place| heap::free(self.draft, place))?;
            }
        }
        Ok(())
    }

    /// Merges the node below these steps with a neighbour if it is small, and then its parent in the same way. A root
    /// with one child gives way to it.
    fn merge_upwards(&mut self, mut steps: &[Step]) -> Result<(), Damaged> {
        while let Some((parent, above)) = steps.split_last() {
            if !self.merge(*parent, steps.len() == usize::from(self.root.height))? {
                return Ok(());
            }
            steps = above;
        }
        while self.root.height > 0 && self.tree().branch(self.root.place as usize)?.len == 1 {
            let child = self.tree().branch(self.root.place as usize)?.place(0)?;
            heap::free(self.draft, self.root.place as usize)?;
            (self.root.place, self.root.height) = (child as u32, self.root.height - 1);
        }
        Ok(())
    }

    /// Merges the child of a step with a neighbour, if it is less than half full and the result has an eighth to spare.
    fn merge(&mut self, parent: Step, is_leaf: bool) -> Result<bool, Damaged> {
        let tree = self.tree();
        let index = parent.index();
        let branch = tree.branch(parent.place())?;
        let capacity = if is_leaf { CAPACITY_BYTES } else { CHILDREN_MAX };
        let size_of = |index: usize| match is_leaf {
            _ if index >= branch.len => Ok(capacity),
            true => Ok(Leaf::read(tree.view, branch.place(index)?)?.used_bytes()),
            false => Ok(tree.branch(branch.place(index)?)?.len),
        };
        let own = size_of(index)?;
        let before = size_of(index.wrapping_sub(1))?;
        let behind = size_of(index + 1)?;
        if own >= capacity / 2 || own + before.min(behind) > capacity - capacity / 8 {
            return Ok(false);
        }
        let first = index - usize::from(before < behind);
        let left = branch.child(first)?;
        let right = branch.child(first + 1)?;
        drop(branch);
        if is_leaf {
            let source = Leaf::read(tree.view, right.place)?.copy();
            Leaf::edit(self.draft, left.place)?.insert_from(left.entries, &source, 0..source.len())?;
        } else {
            let end = tree.branch(left.place)?.len;
            let mut children = tree.branch(right.place)?.children(right.entries)?;
            children[0].lead = right.lead;
            branch::splice(self.draft, self.root.order, left.place, end..end, &children)?;
        }
        let merged = Child { entries: left.entries + right.entries, ..left };
        branch::splice(self.draft, self.root.order, parent.place(), first..first + 2, &[merged])?;
        heap::free(self.draft, right.place).map(|()| true)
    }
}
