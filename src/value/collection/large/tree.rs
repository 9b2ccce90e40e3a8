//! Finds the entries of one sequence of a large collection, by position or by key.
//!
//! Invariant: entries with keys ascend by their leads, and then by their keys. Branches hold only leads. Where those do
//! not decide, the search compares with the first entry below a child, so a key of any length costs a branch nothing.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use super::branch::Branch;
use super::leaf::{Leaf, LeafView};
use super::record::{Record, lead_max, lead_of};
use crate::collection::bytes::{Chunk, partition, prefetch, require};
use crate::collection::head::{HEIGHT_MAX, Root};
use crate::collection::{Damaged, Entry};
use annulus_core::patch::View;

/// In a collection of up to this length, the lowest branches stay in the processor's cache while it is in use.
const CACHED_BYTES_MAX: usize = 4 << 20;

/// A branch on a path.
#[derive(Clone, Copy, Default)]
pub(super) struct Step {
    place: u32,
    index: u8,
    len: u8,
}

impl Step {
    pub(super) const fn place(self) -> usize {
        self.place as usize
    }

    /// The index of the child at which the path goes on.
    pub(super) const fn index(self) -> usize {
        self.index as usize
    }

    /// Number of children.
    pub(super) const fn len(self) -> usize {
        self.len as usize
    }
}

/// The way from the root to a record, or to where one would be inserted.
#[derive(Clone, Copy, Default)]
pub(super) struct Path {
    steps: [Step; HEIGHT_MAX],
    height: usize,
    /// The place of the leaf.
    pub(super) leaf: usize,
    /// The index in the leaf.
    pub(super) index: usize,
}

impl Path {
    /// The branches, beginning with the root.
    #[inline]
    pub(super) fn steps(&self) -> &[Step] {
        &self.steps[..self.height]
    }

    /// Goes on to a child of the branch at which the path has ended so far.
    #[inline]
    fn descend(&mut self, branch: &Branch<'_>, index: usize) -> Result<(), Damaged> {
        self.steps[self.height] = Step { place: self.leaf as u32, index: index as u8, len: branch.len as u8 };
        (self.height, self.leaf) = (self.height + 1, branch.place(index)?);
        Ok(())
    }
}

/// What a search looks for.
#[derive(Clone, Copy)]
pub(super) struct Probe<'k> {
    pub(super) lead: u64,
    pub(super) key: &'k [u8],
}

/// What a search must find.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Aim {
    /// The entry, if it is there.
    Entry,
    /// Also the place of an entry that is not there, although it probably is.
    EntryOrPlace,
    /// The place of an entry that is probably not there.
    Place,
}

/// A leaf with the position of its first entry.
pub(in crate::collection) struct Run<'a> {
    leaf: LeafView<'a>,
    first: usize,
}

/// One sequence of a large collection, for reading.
#[derive(Clone, Copy)]
pub(in crate::collection) struct Tree<'a> {
    pub(in crate::collection) view: View<'a>,
    pub(in crate::collection) root: Root,
}

impl<'a> Tree<'a> {
    pub(super) const fn len(&self) -> usize {
        self.root.entries as usize
    }

    #[inline]
    pub(super) fn branch(&self, place: usize) -> Result<Branch<'a>, Damaged> {
        Branch::read(self.view, self.root.order, place)
    }

    /// Reads a branch for a search. Its children have this height.
    #[inline(always)]
    fn fetch_branch(&self, place: usize, height: u8) -> Result<Branch<'a>, Damaged> {
        let branch = self.branch(place)?;
        if height == 0 && self.view.len() > CACHED_BYTES_MAX {
            branch.prefetch();
        }
        Ok(branch)
    }

    /// Reads a leaf for a search.
    #[inline]
    fn fetch_leaf(&self, place: usize) -> Result<LeafView<'a>, Damaged> {
        let leaf = Leaf::read(self.view, place)?;
        prefetch(&*leaf.0);
        Ok(leaf)
    }

    #[inline]
    pub(super) fn probe<'k>(&self, key: &'k [u8]) -> Probe<'k> {
        Probe { lead: lead_of(self.root.order, key), key }
    }

    /// The path to a position, which may be the one behind the last entry. The tree must have entries.
    #[inline]
    pub(super) fn seek(&self, position: usize) -> Result<Path, Damaged> {
        let mut path = Path { leaf: self.root.place as usize, index: position, ..Path::default() };
        let mut entries = self.len();
        for height in (0..self.root.height).rev() {
            let branch = self.fetch_branch(path.leaf, height)?;
            let index;
            (index, path.index, entries) = child_at(&branch, path.index, entries).ok_or(Damaged)?;
            path.descend(&branch, index)?;
        }
        Ok(path)
    }

    /// The path to the first entry that is not below the probe, or to the end of the leaf before that entry. Also
    /// returns the leaf, and whether the entry has the key of the probe. The tree must have entries.
    #[inline]
    pub(super) fn search(&self, probe: Probe<'_>, aim: Aim) -> Result<(Path, LeafView<'a>, bool), Damaged> {
        let mut path = Path { leaf: self.root.place as usize, ..Path::default() };
        let mut low = 0;
        let mut high = lead_max(self.root.order);
        for height in (0..self.root.height).rev() {
            let branch = self.fetch_branch(path.leaf, height)?;
            let leads = branch.leads();
            let mut index = leads.partition_point(|lead| u64::from_le_bytes(*lead) <= probe.lead);
            if index > 0 && u64::from_le_bytes(leads[index - 1]) == probe.lead {
                index = self.break_tie(&branch, height, index, probe)?;
            }
            let lead_at = |index: usize| leads.get(index).copied().map(u64::from_le_bytes);
            low = lead_at(index.wrapping_sub(1)).unwrap_or(low);
            high = lead_at(index).unwrap_or(high);
            path.descend(&branch, index)?;
        }
        let leaf = self.fetch_leaf(path.leaf)?;
        let mut is_found = false;
        match if aim == Aim::Place {
            None
        } else {
            leaf.look_for(probe.key, guess(probe.lead, low..high, leaf.len()))
        } {
            Some(Some(index)) => return Ok((Path { index, ..path }, leaf, true)),
            Some(None) if aim == Aim::Entry => return Ok((path, leaf, false)),
            _ => {}
        }
        path.index = partition(0..leaf.len(), |index| {
            let ordering = match leaf.has_stubs() {
                true => self.compare(leaf.record(index)?, probe)?,
                false => self.compare_key(leaf.short_key(index)?, probe),
            };
            is_found |= ordering.is_eq();
            Ok(ordering.is_lt())
        })?;
        Ok((path, leaf, is_found))
    }

    /// Chooses among the children up to `last`, which has the lead of the probe. They have this height.
    fn break_tie(
        &self,
        branch: &Branch<'_>,
        height: u8,
        last: usize,
        probe: Probe<'_>,
    ) -> Result<usize, Damaged> {
        let starts_before = |index: usize| {
            let mut place = branch.place(index)?;
            for _ in 0..height {
                place = self.branch(place)?.place(0)?;
            }
            Ok(self.compare(Leaf::read(self.view, place)?.record(0)?, probe)?.is_le())
        };
        // Keys that arrive in ascending order belong to the last one.
        if starts_before(last)? {
            return Ok(last);
        }
        let first = branch.leads().partition_point(|lead| u64::from_le_bytes(*lead) < probe.lead);
        Ok(partition(first + 1..last, starts_before)? - 1)
    }

    #[inline]
    fn compare(&self, record: Record<'_>, probe: Probe<'_>) -> Result<Ordering, Damaged> {
        let parts = record.parts(self.root.order)?;
        match parts.long_lead {
            None => Ok(self.compare_key(&record.body[parts.key], probe)),
            Some(lead) if lead != probe.lead => Ok(lead.cmp(&probe.lead)),
            Some(_) => {
                let deciding = parts.key.start..parts.key.end.min(parts.key.start + probe.key.len() + 1);
                Ok((*self.view.get(deciding).ok_or(Damaged)?).cmp(probe.key))
            }
        }
    }

    #[inline(always)]
    fn compare_key(&self, key: &[u8], probe: Probe<'_>) -> Ordering {
        lead_of(self.root.order, key).cmp(&probe.lead).then_with(|| key.cmp(probe.key))
    }

    /// Number of entries before the end of a path.
    pub(super) fn position(&self, path: &Path) -> Result<usize, Damaged> {
        let mut position = path.index;
        for step in path.steps() {
            position += self.branch(step.place())?.counts().take(step.index()).sum::<usize>();
        }
        require(position <= self.len())?;
        Ok(position)
    }

    #[inline]
    pub(super) fn entry(&self, leaf: &LeafView<'a>, index: usize) -> Result<Entry<'a>, Damaged> {
        let (record, offset) = leaf.locate(index)?;
        let parts = record.parts(self.root.order)?;
        if let (Chunk::Borrowed(bytes), false) = (&leaf.0, record.is_stub) {
            let body = &bytes[offset..offset + record.body.len()];
            return Ok(Entry {
                key: Cow::Borrowed(&body[parts.key]),
                value: Cow::Borrowed(&body[parts.value]),
            });
        }
        let read = |range: Range<usize>, is_in_block: bool| match is_in_block {
            true => self.view.get(range).ok_or(Damaged),
            false => leaf.0.part(offset + range.start..offset + range.end),
        };
        Ok(Entry {
            key: read(parts.key, parts.long_lead.is_some())?,
            value: read(parts.value, record.is_stub)?,
        })
    }

    /// The entry at a position that exists. `run` keeps its leaf for the next call.
    #[inline]
    pub(in crate::collection) fn entry_near(
        &self,
        position: usize,
        run: &mut Option<Run<'a>>,
    ) -> Result<Entry<'a>, Damaged> {
        let run = match run {
            Some(run) if position.wrapping_sub(run.first) < run.leaf.len() => run,
            _ => run.insert(self.run(position)?),
        };
        self.entry(&run.leaf, position - run.first)
    }

    fn run(&self, position: usize) -> Result<Run<'a>, Damaged> {
        let path = self.seek(position)?;
        Ok(Run { leaf: self.fetch_leaf(path.leaf)?, first: position.checked_sub(path.index).ok_or(Damaged)? })
    }

    pub(in crate::collection) fn get(&self, key: &[u8]) -> Result<Option<Cow<'a, [u8]>>, Damaged> {
        if self.len() == 0 {
            return Ok(None);
        }
        let (path, leaf, is_found) = self.search(self.probe(key), Aim::Entry)?;
        is_found.then(|| Ok(self.entry(&leaf, path.index)?.value)).transpose()
    }

    pub(in crate::collection) fn rank(&self, key: &[u8]) -> Result<usize, Damaged> {
        self.count_below(self.probe(key))
    }

    fn count_below(&self, probe: Probe<'_>) -> Result<usize, Damaged> {
        if self.len() == 0 { Ok(0) } else { self.position(&self.search(probe, Aim::Place)?.0) }
    }

    /// A cursor is the lowest lead that was not returned yet. Entries with the same lead are returned together.
    pub(in crate::collection) fn scan(
        &self,
        cursor: u64,
        count: usize,
    ) -> Result<(Range<usize>, u64), Damaged> {
        let start = self.count_below(Probe { lead: cursor, key: &[] })?;
        if count.max(1) >= self.len() - start {
            return Ok((start..self.len(), 0));
        }
        let last = self.seek(start + count.max(1) - 1)?;
        let lead = Leaf::read(self.view, last.leaf)?.record(last.index)?.lead(self.root.order)?;
        let Some(next) = lead.checked_add(1) else { return Ok((start..self.len(), 0)) };
        let end = self.count_below(Probe { lead: next, key: &[] })?;
        require(cursor < next && start < end)?;
        Ok((start..end, if end == self.len() { 0 } else { next }))
    }
}

/// An index a little below that of a lead, in a leaf with so many records whose `leads` are spread evenly.
#[inline]
fn guess(lead: u64, leads: Range<u64>, records: usize) -> usize {
    let [part, all] = [lead, leads.end].map(|lead| (lead.wrapping_sub(leads.start) / 2) as i64 as f32);
    let share = part / all - 0.1;
    usize::from((share * f32::from(records as u16)) as u8).min(records)
}

/// The index of the child that has a position, the position within that child, and the number of its entries. The
/// branch has so many `entries`, and is searched from the nearer end.
#[inline]
fn child_at(branch: &Branch<'_>, position: usize, entries: usize) -> Option<(usize, usize, usize)> {
    if position < entries / 2 {
        let mut rest = position;
        for (index, count) in branch.counts().enumerate() {
            if rest < count {
                return Some((index, rest, count));
            }
            rest -= count;
        }
    } else {
        let mut start = entries;
        for (index, count) in branch.counts().enumerate().rev() {
            start = start.checked_sub(count)?;
            if start <= position {
                return Some((index, position - start, count));
            }
        }
    }
    None
}
