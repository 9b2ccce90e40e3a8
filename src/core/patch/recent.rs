//! The ranges of a value that were last taken for changing. A command batch of commands asks for the same few pages
//! again and again, and finds them here without a search of the parts.
//!
//! Invariant: each range lies within one part. Its owner forgets a range before that part shrinks or moves.

use std::ops::Range;

const PLACES: usize = 32;

/// A table of ranges by their offsets. An empty place has the end 0.
#[derive(Clone, Default, Debug)]
pub(super) struct Recent {
    offsets: [u32; PLACES],
    ends: [u32; PLACES],
    /// Where each begins in the buffer.
    starts: [u32; PLACES],
}

#[inline(always)]
const fn place_of(offset: usize) -> usize {
    ((offset as u32).wrapping_mul(0x9e37_79b9) >> (u32::BITS - PLACES.ilog2())) as usize
}

impl Recent {
    /// Where a range with bytes begins in the buffer, if it is the beginning of a known one.
    #[inline(always)]
    pub(super) const fn start_of(&self, range: &Range<usize>) -> Option<usize> {
        let place = place_of(range.start);
        let is_known = self.offsets[place] as usize == range.start && range.end <= self.ends[place] as usize;
        if is_known && range.start < range.end { Some(self.starts[place] as usize) } else { None }
    }

    /// Adds a range, in place of any other one.
    #[inline]
    pub(super) fn add(&mut self, range: &Range<usize>, start: usize) {
        if let (Ok(end), Ok(start)) = (u32::try_from(range.end), u32::try_from(start)) {
            let place = place_of(range.start);
            self.offsets[place] = range.start as u32;
            self.ends[place] = end;
            self.starts[place] = start;
        }
    }

    /// Forgets the ranges that overlap this one.
    #[inline]
    pub(super) fn forget(&mut self, range: &Range<usize>) {
        let [from, until] = [range.start, range.end].map(|it| u32::try_from(it).unwrap_or(u32::MAX));
        for (offset, end) in self.offsets.iter().zip(&mut self.ends) {
            *end = if *offset < until && from < *end { 0 } else { *end };
        }
    }

    #[inline]
    pub(super) const fn clear(&mut self) {
        self.ends = [0; PLACES];
    }
}
