//! Goes through a range of positions, from either end.
//!
//! Invariant: nothing follows an error.

use std::ops::Range;

use super::large::{Run, Tree};
use super::meter::{Meter, STEPS_PER_ENTRY, charge};
use super::packed::Packed;
use super::{CollectionError, CollectionResult, Entry};

/// Where the entries come from.
pub(super) enum Source<'a> {
    Packed(Packed<'a>),
    /// With the leaves that were last read at the front and at the back.
    Large(Tree<'a>, [Option<Run<'a>>; 2], Option<&'a Meter>),
    Failed(CollectionError),
}

/// The entries at some positions, all of which exist.
pub(super) struct Entries<'a> {
    pub(super) source: Source<'a>,
    pub(super) positions: Range<usize>,
}

impl<'a> Entries<'a> {
    #[inline]
    fn read(&mut self, position: usize, end: usize) -> CollectionResult<Entry<'a>> {
        let entry = match &mut self.source {
            Source::Packed(packed) => packed.entry(position).map_err(Into::into),
            Source::Large(tree, runs, meter) => match tree.entry_near(position, &mut runs[end]) {
                Ok(read) => charge(*meter, STEPS_PER_ENTRY, read.key.len() + read.value.len()).map(|()| read),
                Err(damaged) => Err(damaged.into()),
            },
            Source::Failed(error) => Err(*error),
        };
        if entry.is_err() {
            self.positions = 0..0;
        }
        entry
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = CollectionResult<Entry<'a>>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.positions.next().map(|position| self.read(position, 0))
    }

    fn nth(&mut self, skipped: usize) -> Option<Self::Item> {
        self.positions.nth(skipped).map(|position| self.read(position, 0))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.positions.len().min(1), Some(self.positions.len()))
    }
}

impl DoubleEndedIterator for Entries<'_> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.positions.next_back().map(|position| self.read(position, 1))
    }

    fn nth_back(&mut self, skipped: usize) -> Option<Self::Item> {
        self.positions.nth_back(skipped).map(|position| self.read(position, 1))
    }
}
