//! The structure that hashes, sets, sorted sets, lists and streams share: a few sequences of entries in one value.
//!
//! Invariant: the bytes are independent of their position in memory, and no bytes at all are the empty collection.
//! Wrong bytes are an error, never a panic. The same changes of the same bytes give the same bytes. This module knows
//! no type and no command. `docs/internals/collections.md` describes the two forms, packed and large.

mod bytes;
mod editor;
mod entries;
mod head;
mod large;
mod meter;
mod packed;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::Range;

use annulus_core::patch::View;
use entries::{Entries, Source};
use head::Head;
use large::Tree;
use meter::charge;
use packed::Packed;

pub use bytes::require;
pub use editor::{Compaction, Editor};
pub use head::has_second_sequence;
pub use meter::{Meter, STEPS_PER_ENTRY, STEPS_PER_SEARCH, TimeLimit};

/// The bytes of a value are no collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

/// Why a read or a change of a collection was abandoned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CollectionError {
    /// See [`Damaged`].
    Damaged,
    /// The caller's [`Meter`] is spent.
    MeterSpent,
    /// The collection would outgrow its offsets of 32 bits.
    TooLarge,
}

/// The result of a call that charges a meter or takes space.
pub type CollectionResult<T> = Result<T, CollectionError>;

impl From<Damaged> for CollectionError {
    fn from(_: Damaged) -> Self {
        Self::Damaged
    }
}

/// How the entries of a sequence are ordered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Order {
    /// By their keys, which are unique and are compared byte by byte.
    Key,
    /// In any way that finds keys, which are unique. While the collection is packed, it is the order of insertion.
    Any,
    /// By the positions at which they were inserted. Their keys are empty.
    Position,
}

/// One of the sequences of a collection. A type always uses a number with the same order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sequence {
    /// Its number, which is below [`SEQUENCES`].
    pub number: u8,
    /// Its order.
    pub order: Order,
}

/// Number of sequences in a collection.
pub const SEQUENCES: usize = 2;

/// An element of a sequence.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry<'a> {
    /// Its key.
    pub key: Cow<'a, [u8]>,
    /// Its value.
    pub value: Cow<'a, [u8]>,
}

/// A collection for reading.
#[derive(Clone, Copy, Default, Debug)]
pub struct Collection<'a> {
    view: View<'a>,
    head: Head,
    meter: Option<&'a Meter>,
}

impl<'a> Collection<'a> {
    /// Checks only the head of the bytes.
    #[inline]
    pub fn new(view: View<'a>) -> Result<Self, Damaged> {
        Ok(Self { view, head: Head::read(view)?, meter: None })
    }

    /// The same collection, which charges its work to `meter`.
    #[inline]
    #[must_use]
    pub const fn metered(self, meter: &'a Meter) -> Self {
        Self { meter: Some(meter), ..self }
    }

    /// Checks all of the bytes: afterwards no method finds damage. `orders` has the order of each sequence.
    pub fn check(self, orders: [Order; SEQUENCES]) -> Result<(), Damaged> {
        let sequences =
            std::array::from_fn(|number| Sequence { number: number as u8, order: orders[number] });
        if self.head.is_large {
            large::check(self.view, &self.head, sequences)
        } else if self.view.is_empty() {
            Ok(())
        } else {
            sequences.into_iter().try_for_each(|sequence| self.packed(sequence)?.check())
        }
    }

    #[inline(always)]
    fn packed(&self, sequence: Sequence) -> Result<Packed<'a>, Damaged> {
        Packed::new(self.view.whole(), &self.head, sequence)
    }

    #[inline]
    fn tree(&self, sequence: Sequence) -> Result<Tree<'a>, Damaged> {
        Ok(Tree { view: self.view, root: self.head.root(sequence)? })
    }

    /// A copy of its bytes without those that no entry uses.
    pub fn compacted(self) -> CollectionResult<Vec<u8>> {
        if self.head.is_large {
            large::compacted(self.view, self.head, self.view.len())
        } else {
            Ok(self.view.whole().into_owned())
        }
    }

    /// Its length without its free blocks.
    pub fn used_bytes(self) -> Result<usize, Damaged> {
        if self.head.is_large { large::used_bytes(self.view) } else { Ok(self.view.len()) }
    }

    /// Whether it has the form of small collections.
    #[must_use]
    pub const fn is_packed(self) -> bool {
        !self.head.is_large
    }

    /// Whether no sequence has an entry.
    #[must_use]
    #[inline]
    pub fn is_empty(self) -> bool {
        self.head.entries() == 0
    }

    /// Number of entries.
    #[inline]
    #[must_use]
    pub fn len(self, sequence: Sequence) -> usize {
        self.head.roots[usize::from(sequence.number)].entries as usize
    }

    /// The entry at a position, counted from 0.
    pub fn at(self, sequence: Sequence, position: usize) -> CollectionResult<Option<Entry<'a>>> {
        if position >= self.len(sequence) {
            Ok(None)
        } else if self.head.is_large {
            let entry = self.tree(sequence)?.entry_near(position, &mut None)?;
            charge(self.meter, STEPS_PER_SEARCH, entry.key.len() + entry.value.len()).map(|()| Some(entry))
        } else {
            Ok(Some(self.packed(sequence)?.entry(position)?))
        }
    }

    /// The value of a key.
    pub fn get(self, sequence: Sequence, key: &[u8]) -> CollectionResult<Option<Cow<'a, [u8]>>> {
        if self.head.is_large {
            let value = self.tree(sequence)?.get(key)?;
            let bytes = value.as_ref().map_or(0, |value| value.len());
            return charge(self.meter, STEPS_PER_SEARCH, bytes).map(|()| value);
        }
        let packed = self.packed(sequence)?;
        let (_, value) = packed.find(key)?;
        Ok(value.map(|value| packed.part(value)).transpose()?)
    }

    /// The first result of `take` for the key and the value of an entry whose key ends with `suffix`. This may look at
    /// all entries.
    #[inline]
    pub fn find_by_suffix<T>(
        self,
        sequence: Sequence,
        suffix: &[u8],
        mut take: impl FnMut(&[u8], &[u8]) -> Result<Option<T>, Damaged>,
    ) -> CollectionResult<Option<T>> {
        if !self.head.is_large {
            charge(self.meter, self.len(sequence) * STEPS_PER_ENTRY, 0)?;
            return Ok(self.packed(sequence)?.find_by_suffix(suffix, take)?);
        }
        for entry in self.all(sequence) {
            let entry = entry?;
            if entry.key.ends_with(suffix)
                && let Some(found) = take(&entry.key, &entry.value)?
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Number of entries whose keys are below `key`, in a sequence that is ordered by key. In a sequence in any order,
    /// it is the position of a key that is there.
    pub fn rank(self, sequence: Sequence, key: &[u8]) -> CollectionResult<usize> {
        if self.head.is_large {
            charge(self.meter, STEPS_PER_SEARCH, 0)?;
            Ok(self.tree(sequence)?.rank(key)?)
        } else {
            Ok(self.packed(sequence)?.find(key)?.0)
        }
    }

    /// The entries at these positions, as far as there are any. Each end is found when it is first asked for.
    pub fn range(
        self,
        sequence: Sequence,
        positions: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = CollectionResult<Entry<'a>>> + use<'a> {
        let positions = positions.start..positions.end.min(self.len(sequence));
        let source = if self.head.is_large {
            charge(self.meter, STEPS_PER_SEARCH, 0)
                .and_then(|()| Ok(Source::Large(self.tree(sequence)?, [None, None], self.meter)))
        } else {
            let steps = positions.len() * STEPS_PER_ENTRY;
            charge(self.meter, steps, 0).and_then(|()| Ok(Source::Packed(self.packed(sequence)?)))
        };
        Entries { source: source.unwrap_or_else(Source::Failed), positions }
    }

    /// All entries.
    pub fn all(
        self,
        sequence: Sequence,
    ) -> impl DoubleEndedIterator<Item = CollectionResult<Entry<'a>>> + use<'a> {
        self.range(sequence, 0..usize::MAX)
    }

    /// The positions of about `count` entries of a sequence in [any order](Order::Any), and the cursor of the next
    /// ones. The first and the last cursor are 0, and all are below 2^53. An entry that is there from the first call to
    /// the last is returned, whatever else changes. A packed collection is returned at once.
    pub fn scan(self, sequence: Sequence, cursor: u64, count: usize) -> Result<(Range<usize>, u64), Damaged> {
        if self.head.is_large {
            self.tree(sequence)?.scan(cursor, count)
        } else {
            Ok((0..self.len(sequence), 0))
        }
    }
}
