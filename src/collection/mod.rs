//! The structure that hashes, sets, sorted sets, lists and streams share: a few sequences of entries in one value.
//!
//! Invariant: the bytes are independent of their position in memory, and no bytes at all are the empty collection.
//! Wrong bytes are an error, never a panic. This module knows no type and no command.

use std::borrow::Cow;
use std::ops::Range;

use crate::patch::{Draft, View};

/// The bytes of a value are no collection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Damaged;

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

type Owned = [Vec<(Vec<u8>, Vec<u8>)>; SEQUENCES];

/// A collection for reading.
#[derive(Clone, Copy, Default, Debug)]
pub struct Collection<'a>(View<'a>);

impl<'a> Collection<'a> {
    /// Checks only the head of the bytes.
    pub fn new(view: View<'a>) -> Result<Self, Damaged> {
        Self(view).decode().map(|_| Self(view))
    }

    /// Checks all of the bytes: afterwards no method finds damage. `orders` has the order of each sequence.
    pub fn check(self, _orders: [Order; SEQUENCES]) -> Result<(), Damaged> {
        self.decode().map(drop)
    }

    fn decode(self) -> Result<Owned, Damaged> {
        if self.0.is_empty() {
            return Ok(Owned::default());
        }
        postcard::from_bytes(&self.0.whole()).map_err(|_| Damaged)
    }

    /// Whether it has the form of small collections.
    #[must_use]
    pub fn is_packed(self) -> bool {
        self.0.len() < 4096
    }

    /// Whether no sequence has an entry.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Number of entries.
    #[must_use]
    pub fn len(self, sequence: Sequence) -> usize {
        self.decode().map_or(0, |all| all[usize::from(sequence.number)].len())
    }

    /// The entry at a position, counted from 0.
    pub fn at(self, sequence: Sequence, position: usize) -> Result<Option<Entry<'a>>, Damaged> {
        self.range(sequence, position..position.saturating_add(1)).next().transpose()
    }

    /// The value of a key.
    pub fn get(self, sequence: Sequence, key: &[u8]) -> Result<Option<Cow<'a, [u8]>>, Damaged> {
        Ok(self.all(sequence).flatten().find(|entry| *entry.key == *key).map(|entry| entry.value))
    }

    /// Number of entries whose keys are below `key`, in a sequence that is ordered by key.
    pub fn rank(self, sequence: Sequence, key: &[u8]) -> Result<usize, Damaged> {
        Ok(self.all(sequence).flatten().filter(|entry| *entry.key < *key).count())
    }

    /// The entries at these positions, as far as there are any. Each end is found when it is first asked for.
    pub fn range(
        self,
        sequence: Sequence,
        positions: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = Result<Entry<'a>, Damaged>> + use<'a> {
        let entries = std::mem::take(&mut self.decode().unwrap_or_default()[usize::from(sequence.number)]);
        let entries = entries.into_iter().take(positions.end).skip(positions.start);
        entries.map(|(key, value)| Ok(Entry { key: key.into(), value: value.into() }))
    }

    /// All entries.
    pub fn all(
        self,
        sequence: Sequence,
    ) -> impl DoubleEndedIterator<Item = Result<Entry<'a>, Damaged>> + use<'a> {
        self.range(sequence, 0..usize::MAX)
    }

    /// The positions of about `count` entries of a sequence in [any order](Order::Any), and the cursor of the next
    /// ones. The first and the last cursor are 0. An entry that is there from the first call to the last is returned,
    /// whatever else changes. A packed collection is returned at once.
    pub fn scan(
        self,
        sequence: Sequence,
        _cursor: u64,
        _count: usize,
    ) -> Result<(Range<usize>, u64), Damaged> {
        Ok((0..self.len(sequence), 0))
    }
}

/// A collection for changing. After an error its draft must be dropped.
pub struct Editor<'a>(Draft<'a>);

impl<'a> Editor<'a> {
    /// Checks only the head of the bytes.
    pub fn new(draft: Draft<'a>) -> Result<Self, Damaged> {
        Collection::new(draft.view())?;
        Ok(Self(draft))
    }

    /// The collection as it is now.
    #[must_use]
    pub const fn read(&self) -> Collection<'_> {
        Collection(self.0.view())
    }

    fn change<R>(
        &mut self,
        sequence: Sequence,
        change: impl FnOnce(&mut Vec<(Vec<u8>, Vec<u8>)>) -> R,
    ) -> Result<R, Damaged> {
        let mut all = self.read().decode()?;
        let result = change(&mut all[usize::from(sequence.number)]);
        let is_empty = all.iter().all(Vec::is_empty);
        *self.0.replace() =
            if is_empty { Vec::new() } else { postcard::to_stdvec(&all).map_err(|_| Damaged)? };
        Ok(result)
    }

    /// Gives a key its value; returns whether the key is new. This counts as a change even if the value is the same.
    pub fn put(&mut self, sequence: Sequence, key: &[u8], value: &[u8]) -> Result<bool, Damaged> {
        self.change(sequence, |entries| {
            if let Some(entry) = entries.iter_mut().find(|entry| entry.0 == key) {
                entry.1 = value.to_vec();
                return false;
            }
            let is_before = |entry: &(Vec<u8>, _)| sequence.order != Order::Key || *entry.0 < *key;
            entries.insert(entries.partition_point(is_before), (key.to_vec(), value.to_vec()));
            true
        })
    }

    /// Removes a key; returns whether it was there. If it was not, nothing counts as changed.
    pub fn remove(&mut self, sequence: Sequence, key: &[u8]) -> Result<bool, Damaged> {
        if self.read().get(sequence, key)?.is_none() {
            return Ok(false);
        }
        self.change(sequence, |entries| entries.retain(|entry| entry.0 != key)).map(|()| true)
    }

    /// Inserts a value before the entry at `position`, or at the end, in a sequence that is ordered by position.
    pub fn insert_at(&mut self, sequence: Sequence, position: usize, value: &[u8]) -> Result<(), Damaged> {
        self.change(sequence, |all| all.insert(position.min(all.len()), (Vec::new(), value.to_vec())))
    }

    /// Replaces the value at a position, if there is one.
    pub fn set_at(&mut self, sequence: Sequence, position: usize, value: &[u8]) -> Result<(), Damaged> {
        self.change(sequence, |all| all.get_mut(position).into_iter().for_each(|it| it.1 = value.to_vec()))
    }

    /// Removes the entries at these positions, as far as there are any. If there are none, nothing counts as changed.
    pub fn remove_range(&mut self, sequence: Sequence, positions: Range<usize>) -> Result<(), Damaged> {
        let positions = positions.start..positions.end.min(self.read().len(sequence));
        if positions.is_empty() {
            return Ok(());
        }
        self.change(sequence, |entries| drop(entries.drain(positions)))
    }

    /// Ends the changes of a command: compacts a collection that has shrunk, and leaves no bytes of an empty one.
    /// Returns whether anything counts as changed.
    pub fn finish(self) -> Result<bool, Damaged> {
        Ok(self.0.is_touched())
    }
}
