//! The changed parts of a value, in the order of their offsets.
//!
//! Invariant: no run is empty, unless it is the only one. A command changes a few parts, which fit the first run, and
//! that keeps its memory for the next command. A script may change millions, so a run is split when it is full.

use std::ops::Range;

/// Maximum number of parts in a run.
const RUN_PARTS_MAX: usize = if cfg!(test) { 4 } else { 256 };

/// Among so few parts, a look at each is quicker than a binary search.
const SCANNED_PARTS_MAX: usize = if cfg!(test) { 2 } else { 12 };

const ZONE_BYTES: usize = 1024;
const ZONES: usize = 512;

/// A range of the value whose new bytes are in a buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) offset: usize,
    pub(super) bytes: usize,
    /// Where it begins in the buffer.
    pub(super) start: usize,
}

impl Part {
    pub(super) const fn end(self) -> usize {
        self.offset + self.bytes
    }

    /// Its range of the buffer.
    pub(super) const fn place(self) -> Range<usize> {
        self.start..self.start + self.bytes
    }

    /// What it has of a range of the value, which must overlap it.
    pub(super) fn within(self, range: Range<usize>) -> Self {
        let (offset, end) = (self.offset.max(range.start), self.end().min(range.end));
        Self { offset, bytes: end - offset, start: self.start + offset - self.offset }
    }
}

/// Parts that do not overlap.
#[derive(Clone, Default, Debug)]
pub(super) struct Parts {
    first: Vec<Part>,
    /// The other runs.
    others: Vec<Vec<Part>>,
    /// A bit for each zone of the value in which a part was added. The numbers of zones repeat.
    zones: [u64; ZONES / 64],
}

/// The zones of the first and the last byte of a range; `None` if it may touch others too.
#[inline]
const fn zones_of(range: &Range<usize>) -> Option<[usize; 2]> {
    if range.end.wrapping_sub(range.start) > ZONE_BYTES {
        return None;
    }
    Some([range.start / ZONE_BYTES % ZONES, range.end.wrapping_sub(1) / ZONE_BYTES % ZONES])
}

impl Parts {
    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.first.clear();
        self.zones = Default::default();
        if !self.others.is_empty() {
            self.others = Vec::new();
        }
    }

    /// Whether there are at most so many.
    #[inline]
    pub(super) const fn are_at_most(&self, count: usize) -> bool {
        self.first.len() <= count && self.others.is_empty()
    }

    /// Returns `false` only if no part overlaps the range. Most reads of a large value end here.
    #[inline]
    pub(super) fn may_overlap(&self, range: &Range<usize>) -> bool {
        let has = |zone: usize| self.zones[zone / 64] >> (zone % 64) & 1 != 0;
        !self.is_empty() && zones_of(range).is_none_or(|[first, last]| has(first) | has(last))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Part> {
        self.first.iter().chain(self.others.iter().flatten()).copied()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Part> {
        self.first.iter_mut().chain(self.others.iter_mut().flatten())
    }

    /// The number of the run with the last part that begins before `end`, or 0.
    #[inline]
    fn run_before(&self, end: usize) -> usize {
        self.others.partition_point(|run| run[0].offset < end)
    }

    /// The last part that overlaps a range.
    #[inline]
    pub(super) fn last_in(&self, range: Range<usize>) -> Option<Part> {
        if self.are_at_most(SCANNED_PARTS_MAX) {
            let last = self.first.iter().rfind(|part| part.offset < range.end);
            return last.copied().filter(|part| part.end() > range.start);
        }
        self.search(range)
    }

    #[inline(never)]
    fn search(&self, range: Range<usize>) -> Option<Part> {
        let run = self.run_before(range.end).checked_sub(1).map_or(&self.first, |other| &self.others[other]);
        let index = run.partition_point(|part| part.offset < range.end).checked_sub(1)?;
        Some(run[index]).filter(|part| part.end() > range.start)
    }

    /// The parts that overlap a range, the last one first.
    pub(super) fn overlapping(&self, range: Range<usize>) -> impl Iterator<Item = Part> {
        let before = move |part: &Part| self.last_in(range.start..part.offset);
        std::iter::successors(self.last_in(range.start..range.end), before)
    }

    /// Adds a part that overlaps no other.
    #[inline]
    pub(super) fn insert(&mut self, part: Part) {
        match zones_of(&(part.offset..part.end())) {
            Some(zones) => zones.into_iter().for_each(|zone| self.zones[zone / 64] |= 1 << (zone % 64)),
            None => self.zones.fill(u64::MAX),
        }
        let number = self.run_before(part.offset);
        let run = number.checked_sub(1).map_or(&mut self.first, |other| &mut self.others[other]);
        run.insert(run.partition_point(|other| other.offset < part.offset), part);
        if run.len() > RUN_PARTS_MAX {
            let half = run.split_off(RUN_PARTS_MAX / 2);
            self.others.insert(number, half);
        }
    }

    /// Removes a range of the value from the parts.
    pub(super) fn cut_out(&mut self, range: Range<usize>) {
        while let Some(part) = self.last_in(range.clone()) {
            let number = self.run_before(part.end());
            let run = number.checked_sub(1).map_or(&mut self.first, |other| &mut self.others[other]);
            run.remove(run.partition_point(|other| other.offset < part.offset));
            if run.is_empty() && !self.others.is_empty() {
                let removed = self.others.remove(number.saturating_sub(1));
                self.first.extend(removed);
            }
            let rests = [part.offset..range.start, range.end..part.end()];
            rests.into_iter().filter(|rest| !rest.is_empty()).for_each(|rest| self.insert(part.within(rest)));
        }
    }
}
