//! Compacts a large collection bit by bit: moves blocks from its end into free blocks further down.
//!
//! Invariant: each move leaves a valid collection, and the work of a change is in proportion to the bytes that it has
//! freed. A block does not name its owner, so the moves follow the sequences, in *rounds* from their last entries to
//! their first. The value is cut off when a round has emptied its end. No cursor is stored: the used bytes say how far
//! the round has come.

use std::ops::Range;

use super::branch::{self, Child, branch_bytes};
use super::heap;
use super::leaf::{LEAF_BYTES, Leaf};
use super::tree::Tree;
use crate::collection::bytes::set_u32;
use crate::collection::head::{Head, LARGE_HEAD_BYTES, Root};
use crate::collection::meter::{Meter, STEPS_PER_CHANGE, STEPS_PER_REMOVED, STEPS_PER_SEARCH, charge};
use crate::collection::{CollectionResult, Damaged};
use annulus_core::patch::Draft;

/// A round goes on whenever the used bytes fall below a multiple of this, so most short changes pay nothing.
const STRIDE_BYTES: usize = 1024;

/// The length of a round, in the units of a [`Stretch`].
const ROUND: u64 = 1 << 32;

/// A part of a round. It may reach into the next round.
pub(in crate::collection) struct Stretch(Range<u64>);

impl Stretch {
    /// The part that a change pays for, if there are so many `rounds` while the used bytes halve.
    pub(in crate::collection) fn paid_by(
        before_bytes: usize,
        used_bytes: usize,
        rounds: usize,
    ) -> Option<Self> {
        // A logarithm that is linear between the powers of two.
        let [end, start] = [before_bytes, used_bytes].map(|bytes| {
            let bytes = (bytes / STRIDE_BYTES).max(1) as u64;
            (u64::from(bytes.ilog2()) * ROUND + bytes * (ROUND >> bytes.ilog2()))
                .saturating_mul(rounds as u64)
        });
        let length = end.checked_sub(start).filter(|length| *length > 0)?;
        if length >= ROUND / 2 {
            return Some(Self(0..ROUND));
        }
        // Positions shift from one change to the next, so the stretches overlap.
        let start = (start % ROUND + ROUND - length / 2) % ROUND;
        Some(Self(start..start + 2 * length))
    }

    pub(in crate::collection) const fn is_whole_round(&self) -> bool {
        self.0.end - self.0.start == ROUND
    }

    /// Its positions in a sequence of so many entries.
    fn positions(&self, entries: u32) -> impl Iterator<Item = Range<usize>> + use<> {
        let Range { start, end } = self.0;
        let scaled = [0..end.saturating_sub(ROUND), start..end.min(ROUND)].map(|it| {
            (it.start * u64::from(entries) / ROUND) as usize
                ..(it.end * u64::from(entries)).div_ceil(ROUND) as usize
        });
        scaled.into_iter().filter(|positions| !positions.is_empty())
    }
}

/// Moves the blocks of a stretch that lie at the end of the value. Returns whether there was room for all of them.
#[cold]
pub(in crate::collection) fn sweep(
    draft: &mut Draft<'_>,
    head: &mut Head,
    stretch: &Stretch,
    meter: Option<&Meter>,
) -> CollectionResult<bool> {
    let limit = heap::limit(draft.view().len(), heap::free_bytes(draft.view())?);
    let mut sweeper = Sweeper { draft, root: Root::default(), limit, meter, had_room: true };
    for number in 0..head.roots.len() {
        for positions in stretch.positions(head.roots[number].entries) {
            let root = head.roots[number];
            sweeper.root = root;
            let mut node = Child { entries: root.entries as usize, place: root.place as usize, lead: 0 };
            if let Some(place) = sweeper.lower_node(node.place, root.height)? {
                node.place = place;
                head.roots[number].place = place as u32;
                head.write(sweeper.draft.get_mut(0..LARGE_HEAD_BYTES).ok_or(Damaged)?);
            }
            sweeper.sweep_below(node, root.height, positions)?;
        }
    }
    Ok(sweeper.had_room)
}

struct Sweeper<'s, 'a> {
    draft: &'s mut Draft<'a>,
    root: Root,
    /// Blocks that reach beyond this offset are moved below it.
    limit: usize,
    meter: Option<&'s Meter>,
    had_room: bool,
}

impl Sweeper<'_, '_> {
    /// Moves what lies below a node and has entries at these positions within it. The last comes first, and gets the
    /// highest place, so neighbours in the sequence stay neighbours in the value and leave one free block later.
    fn sweep_below(&mut self, node: Child, height: u8, positions: Range<usize>) -> CollectionResult<()> {
        charge(self.meter, STEPS_PER_SEARCH, 0)?;
        if height == 0 {
            return self.sweep_stubs(node.place, positions);
        }
        let tree = Tree { view: self.draft.view(), root: self.root };
        let mut end = node.entries;
        for (index, mut child) in
            tree.branch(node.place)?.children(node.entries)?.into_iter().enumerate().rev()
        {
            let start = end - child.entries;
            if start < positions.end && positions.start < end {
                if let Some(place) = self.lower_node(child.place, height - 1)? {
                    child.place = place;
                    branch::splice(self.draft, self.root.order, node.place, index..index + 1, &[child])?;
                }
                let within = positions.start.saturating_sub(start)..positions.end.min(end) - start;
                self.sweep_below(child, height - 1, within)?;
            }
            end = start;
        }
        Ok(())
    }

    fn sweep_stubs(&mut self, place: usize, indexes: Range<usize>) -> CollectionResult<()> {
        let leaf = Leaf::read(self.draft.view(), place)?;
        if !leaf.has_stubs() {
            return Ok(());
        }
        let leaf = leaf.copy();
        charge(self.meter, indexes.len() * STEPS_PER_REMOVED, 0)?;
        for index in indexes.rev() {
            let (record, offset) = leaf.locate(index)?;
            if record.is_stub
                && let Some(block) = self.lower(record.parts(self.root.order)?.block())?
            {
                set_u32(Leaf::edit(self.draft, place)?.0, offset, block);
            }
        }
        Ok(())
    }

    fn lower_node(&mut self, place: usize, height: u8) -> CollectionResult<Option<usize>> {
        self.lower(place..place + if height == 0 { LEAF_BYTES } else { branch_bytes(self.root.order) })
    }

    /// Moves the block with this content if it reaches beyond the limit. Returns its new place.
    fn lower(&mut self, content: Range<usize>) -> CollectionResult<Option<usize>> {
        if content.end <= self.limit {
            return Ok(None);
        }
        charge(self.meter, STEPS_PER_CHANGE, 2 * content.len())?;
        let Some(place) = heap::allocate_below(self.draft, content.len(), self.limit)? else {
            // A block that lies across the limit keeps hardly more than itself from being cut off.
            self.had_room &= content.start <= self.limit;
            return Ok(None);
        };
        let bytes = self.draft.view().get(content.clone()).ok_or(Damaged)?.into_owned();
        self.draft.write(place, &bytes);
        heap::free(self.draft, content.start)?;
        Ok(Some(place))
    }
}

#[test]
fn a_change_that_leaves_almost_nothing_pays_for_a_whole_round() {
    assert!(Stretch::paid_by(100 << 20, 100, 4).is_some_and(|stretch| stretch.is_whole_round()));
}
