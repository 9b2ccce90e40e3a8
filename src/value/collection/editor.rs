//! Changes a collection in the form that it has, and decides when it takes the other form.
//!
//! Invariant: the draft can be read after each method. A collection becomes large as soon as it must, but
//! is packed again only by [`Editor::finish`], and only at about half of that size.

use std::ops::Range;

use super::bytes::require;
use super::head::{Head, LARGE_HEAD_BYTES, PACKED_HEAD_BYTES};
use super::large::{self, Writer};
use super::meter::{Meter, STEPS_PER_CHANGE, STEPS_PER_REMOVED, charge};
use super::{Collection, CollectionResult, Damaged, Order, Sequence, packed};
use annulus_core::patch::{Draft, Edits};

/// A large collection is packed again when it uses no more bytes than this.
const REPACKED_BYTES_MAX: usize = 4608;

/// When a large collection is copied without its free bytes. The removals that freed them pay for the copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compaction {
    /// The free bytes exceed the used ones divided by this, …
    pub share: usize,
    /// … by at least this many.
    pub slack_bytes: usize,
    /// A collection that uses more bytes than this is left as it is.
    pub used_bytes_max: usize,
}

impl Compaction {
    /// While at least half of the memory is free.
    pub const USUAL: Self = Self { share: 1, slack_bytes: 16 << 10, used_bytes_max: usize::MAX };

    /// The rule of a node that has so many eighths of its memory in use. The fuller it is, the more it copies.
    #[must_use]
    #[inline]
    pub const fn at_fullness(eighths: u8) -> Self {
        match eighths {
            ..4 => Self::USUAL,
            4..7 => Self { share: 8, slack_bytes: 4 << 10, ..Self::USUAL },
            7.. => Self { share: 16, slack_bytes: 2 << 10, ..Self::USUAL },
        }
    }

    /// The same for collections that use at most so many bytes.
    #[must_use]
    #[inline]
    pub fn up_to(self, used_bytes_max: usize) -> Self {
        Self { used_bytes_max: used_bytes_max.min(self.used_bytes_max), ..self }
    }
}

/// A collection for changing. After an error its draft must be dropped.
pub struct Editor<'a> {
    draft: Draft<'a>,
    head: Head,
    meter: Option<&'a Meter>,
}

impl<'a> Editor<'a> {
    /// Checks only the head of the bytes.
    #[inline]
    pub fn new(draft: Draft<'a>) -> Result<Self, Damaged> {
        Ok(Self { head: Head::read(draft.view())?, draft, meter: None })
    }

    /// The same editor, which charges its work to `meter`.
    #[inline]
    #[must_use]
    pub const fn metered(mut self, meter: &'a Meter) -> Self {
        self.meter = Some(meter);
        self
    }

    /// The collection as it is now.
    #[must_use]
    #[inline]
    pub const fn read(&self) -> Collection<'_> {
        Collection { view: self.draft.view(), head: self.head, meter: self.meter }
    }

    /// Gives a key its value; returns whether the key is new. This counts as a change even if the value is the same.
    pub fn put(&mut self, sequence: Sequence, key: &[u8], value: &[u8]) -> CollectionResult<bool> {
        assert!(sequence.order != Order::Position, "only entries with keys are put");
        if !self.head.is_large {
            let (position, is_found) = self.read().packed(sequence)?.find(key)?;
            if self.store_packed(sequence, position..position + usize::from(is_found), key, value)? {
                return Ok(!is_found);
            }
        }
        self.change_tree(sequence, |tree| tree.put(key, value))
    }

    /// Removes a key; returns whether it was there. If it was not, nothing counts as changed.
    pub fn remove(&mut self, sequence: Sequence, key: &[u8]) -> CollectionResult<bool> {
        if self.head.is_large {
            return self.change_tree(sequence, |tree| Ok(tree.remove(key)?));
        }
        let (position, is_found) = self.read().packed(sequence)?.find(key)?;
        self.remove_range(sequence, position..position + usize::from(is_found))?;
        Ok(is_found)
    }

    /// Inserts a value before the entry at `position`, or at the end, in a sequence that is ordered by position.
    pub fn insert_at(&mut self, sequence: Sequence, position: usize, value: &[u8]) -> CollectionResult<()> {
        assert!(sequence.order == Order::Position, "only entries without keys are inserted at a position");
        let position = position.min(self.read().len(sequence));
        if !self.head.is_large && self.store_packed(sequence, position..position, &[], value)? {
            return Ok(());
        }
        self.change_tree(sequence, |tree| tree.insert_at(position, value))
    }

    /// Replaces the value at a position, if there is one.
    pub fn set_at(&mut self, sequence: Sequence, position: usize, value: &[u8]) -> CollectionResult<()> {
        if position >= self.read().len(sequence) {
            return Ok(());
        }
        if sequence.order != Order::Position {
            let key = self.read().at(sequence, position)?.ok_or(Damaged)?.key.into_owned();
            return self.put(sequence, &key, value).map(drop);
        }
        if !self.head.is_large && self.store_packed(sequence, position..position + 1, &[], value)? {
            return Ok(());
        }
        self.change_tree(sequence, |tree| tree.set_at(position, value))
    }

    /// Removes the entries at these positions, as far as there are any. If there are none, nothing counts as changed.
    pub fn remove_range(&mut self, sequence: Sequence, positions: Range<usize>) -> CollectionResult<()> {
        let positions = positions.start..positions.end.min(self.head.root(sequence)?.entries as usize);
        if positions.is_empty() {
            Ok(())
        } else if positions.len() == self.head.entries() {
            self.draft.replace();
            self.head = Head::default();
            Ok(())
        } else if self.head.is_large {
            charge(self.meter, positions.len() * STEPS_PER_REMOVED, 0)?;
            self.change_tree(sequence, |tree| Ok(tree.remove_range(positions)?))
        } else {
            Ok(packed::splice(self.draft.whole_mut(), &mut self.head, sequence, positions, None)?)
        }
    }

    /// Ends the changes of a command: compacts a collection that has shrunk, and leaves no bytes of an empty one.
    /// Returns whether anything counts as changed.
    #[inline]
    pub fn finish(self) -> CollectionResult<bool> {
        self.finish_with(Compaction::USUAL)
    }

    /// The same with another rule for compacting. After an error the draft is as it was.
    #[inline]
    pub fn finish_with(mut self, compaction: Compaction) -> CollectionResult<bool> {
        if self.head.is_large && self.draft.is_touched() {
            self.shrink(compaction)?;
        }
        Ok(self.draft.is_touched())
    }

    /// Tries to make room for `bytes_max` bytes in a new collection, once it has more than `bytes_min`.
    pub fn reserve_above(&mut self, bytes_min: usize, bytes_max: usize) {
        let bytes = self.draft.view().len();
        if bytes > bytes_min {
            _ = self.draft.whole_mut().try_reserve_exact(bytes_max.saturating_sub(bytes));
        }
    }

    fn shrink(
        &mut self,
        Compaction { share, slack_bytes, used_bytes_max }: Compaction,
    ) -> CollectionResult<()> {
        let free_bytes = large::free_bytes(self.draft.view())?;
        let used_bytes = self.draft.view().len().checked_sub(free_bytes).ok_or(Damaged)?;
        let are_few =
            self.head.roots.iter().all(|root| root.entries as usize <= packed::entries_max(root.order) / 2);
        if used_bytes <= REPACKED_BYTES_MAX && are_few {
            *self.draft.replace() = to_packed(self.read())?;
        } else if free_bytes > used_bytes / share + slack_bytes && used_bytes <= used_bytes_max {
            charge(self.meter, 0, 2 * used_bytes)?;
            *self.draft.replace() = large::compacted(self.draft.view(), self.head, used_bytes)?;
        }
        Ok(())
    }

    /// Stores an entry in the place of none or one. If the packed form cannot hold it, this makes the collection large
    /// instead, and returns false.
    fn store_packed(
        &mut self,
        sequence: Sequence,
        positions: Range<usize>,
        key: &[u8],
        value: &[u8],
    ) -> CollectionResult<bool> {
        let (read, entries) = (self.read(), self.head.root(sequence)?.entries as usize);
        let old_bytes =
            if positions.is_empty() { 0 } else { read.packed(sequence)?.entry_bytes(positions.start)? };
        let bytes = read.view.len().max(PACKED_HEAD_BYTES) + packed::entry_bytes(sequence.order, key, value);
        let holds = packed::holds(sequence.order, entries + 1 - positions.len(), bytes - old_bytes);
        if holds {
            packed::splice(self.draft.whole_mut(), &mut self.head, sequence, positions, Some((key, value)))?;
        } else {
            *self.draft.replace() = to_large(read)?;
            self.head = Head::read(self.draft.view())?;
        }
        Ok(holds)
    }

    #[inline]
    fn change_tree<R>(
        &mut self,
        sequence: Sequence,
        change: impl FnOnce(&mut Writer<'_, 'a>) -> CollectionResult<R>,
    ) -> CollectionResult<R> {
        charge(self.meter, STEPS_PER_CHANGE, 0)?;
        let before = self.head.root(sequence)?;
        let mut writer = Writer { draft: &mut self.draft, root: before };
        let result = change(&mut writer)?;
        let root = writer.root;
        if (root.entries, root.place, root.height) != (before.entries, before.place, before.height) {
            self.head.roots[usize::from(sequence.number)] = root;
            self.head.write(self.draft.get_mut(0..LARGE_HEAD_BYTES).ok_or(Damaged)?);
        }
        Ok(result)
    }
}

#[cold]
fn to_large(source: Collection<'_>) -> CollectionResult<Vec<u8>> {
    let mut edits = Edits::default();
    let mut editor = Editor::new(large::empty(&mut edits, 2 * source.view.len()))?;
    for sequence in source.head.sequences() {
        for (position, entry) in source.all(sequence).enumerate() {
            let entry = entry?;
            match sequence.order {
                Order::Position => editor.insert_at(sequence, position, &entry.value)?,
                Order::Key | Order::Any => require(editor.put(sequence, &entry.key, &entry.value)?)?,
            }
        }
    }
    Ok(std::mem::take(editor.draft.whole_mut()))
}

#[cold]
fn to_packed(source: Collection<'_>) -> CollectionResult<Vec<u8>> {
    let (mut bytes, mut head) = (Vec::new(), Head::default());
    for sequence in source.head.sequences() {
        for (position, entry) in source.all(sequence).enumerate() {
            let entry = entry?;
            require(bytes.len() + entry.key.len() + entry.value.len() <= REPACKED_BYTES_MAX)?;
            let pair = Some((&*entry.key, &*entry.value));
            packed::splice(&mut bytes, &mut head, sequence, position..position, pair)?;
        }
    }
    Ok(bytes)
}
