//! Changes a collection in the form that it has, and decides when it takes the other form.
//!
//! Invariant: the draft can be read after each method. A collection becomes large as soon as it must, but
//! is packed again only by [`Editor::finish`], and only at about half of that size.

use std::ops::Range;

use super::bytes::require;
use super::head::{Head, LARGE_HEAD_BYTES, PACKED_HEAD_BYTES, Root};
use super::large::{self, Stretch, Writer};
use super::meter::{Meter, STEPS_PER_CHANGE, STEPS_PER_REMOVED, charge};
use super::{Collection, CollectionResult, Damaged, Order, Sequence, packed};
use annulus_core::patch::{Draft, Edits, View};

/// A large collection is packed again when it uses no more bytes than this.
const REPACKED_BYTES_MAX: usize = 4608;

/// A collection that may have no more free bytes than this, besides the slack, has too little room for moves.
const COPIED_FREE_BYTES_MAX: usize = 64 << 10;

/// How many free bytes a large collection may have. Moves begin at half of that. If they cannot help, it is copied
/// without its free bytes. The removals that freed those pay for both.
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

    const fn free_bytes_max(self, used_bytes: usize) -> usize {
        used_bytes / self.share + self.slack_bytes
    }
}

/// A collection for changing. After an error its draft must be dropped.
pub struct Editor<'a> {
    draft: Draft<'a>,
    head: Head,
    meter: Option<&'a Meter>,
    /// The bytes in use before the first change of a tree, or 0 until then.
    before_bytes: usize,
}

impl<'a> Editor<'a> {
    /// Checks only the head of the bytes.
    #[inline]
    pub fn new(draft: Draft<'a>) -> Result<Self, Damaged> {
        Ok(Self { head: Head::read(draft.plain_view())?, draft, meter: None, before_bytes: 0 })
    }

    /// The same editor, which charges its work to `meter`.
    #[inline]
    #[must_use]
    pub const fn metered(mut self, meter: &'a Meter) -> Self {
        self.meter = Some(meter);
        self
    }

    /// The same editor for a draft that was changed without it, in which [so many bytes](Collection::used_bytes) were
    /// in use before.
    #[must_use]
    pub const fn changed_from(mut self, used_bytes: usize) -> Self {
        self.before_bytes = used_bytes;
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
            let (position, old) = self.read().packed(sequence)?.find(key)?;
            let is_found = old.is_some();
            // Nothing moves for a value of the same length, such as most counters and times have.
            if let Some(old) = old.filter(|old| old.len() == value.len()) {
                self.draft.contiguous_mut()[old].copy_from_slice(value);
                return Ok(false);
            }
            if self.store_packed(sequence, position..position + usize::from(is_found), key, value)? {
                return Ok(!is_found);
            }
        }
        self.change_tree(sequence, |tree| tree.put(key, value))
    }

    /// Shows `change` the value of a key, and gives the key the value that it returns, if any. This searches only once.
    #[inline]
    pub fn update<V: AsRef<[u8]>>(
        &mut self,
        sequence: Sequence,
        key: &[u8],
        change: impl FnOnce(Option<&[u8]>) -> Option<V>,
    ) -> CollectionResult<()> {
        if self.head.is_large && self.read().len(sequence) > 0 {
            assert!(sequence.order != Order::Position, "only entries with keys are updated");
            return self.change_tree(sequence, |tree| tree.update(key, change));
        }
        let value = change(self.read().get(sequence, key)?.as_deref());
        value.map_or(Ok(()), |value| self.put(sequence, key, value.as_ref()).map(drop))
    }

    /// Removes a key; returns whether it was there. If it was not, nothing counts as changed.
    pub fn remove(&mut self, sequence: Sequence, key: &[u8]) -> CollectionResult<bool> {
        if self.head.is_large {
            return self.change_tree(sequence, |tree| Ok(tree.remove(key)?));
        }
        let (position, value) = self.read().packed(sequence)?.find(key)?;
        self.remove_range(sequence, position..position + usize::from(value.is_some()))?;
        Ok(value.is_some())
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

    /// Gives an empty collection these keys with their values, in a sequence that is not ordered by key. The keys are
    /// distinct, or are empty in a sequence that is ordered by position.
    pub fn fill<'e>(
        &mut self,
        sequence: Sequence,
        entries: impl ExactSizeIterator<Item = (&'e [u8], &'e [u8])> + Clone,
    ) -> CollectionResult<()> {
        assert!(sequence.order != Order::Key && self.read().is_empty(), "the entries stay in their order");
        if entries.len() > 0
            && !self.head.is_large
            && let Some(head) = packed::fill(self.draft.replace(), sequence, entries.clone())
        {
            self.head = head;
            return Ok(());
        }
        entries.enumerate().try_for_each(|(position, (key, value))| match sequence.order {
            Order::Position => self.insert_at(sequence, position, value),
            Order::Key | Order::Any => self.put(sequence, key, value).map(drop),
        })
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
            Ok(packed::splice(self.draft.contiguous_mut(), &mut self.head, sequence, positions, None)?)
        }
    }

    /// Ends the changes of a command: compacts a collection that has shrunk, and leaves no bytes of an empty one.
    /// Returns whether anything counts as changed.
    #[inline]
    pub fn finish(self) -> CollectionResult<bool> {
        self.finish_with(Compaction::USUAL)
    }

    /// The same with another rule for compacting.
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
            _ = self.draft.contiguous_mut().try_reserve_exact(bytes_max.saturating_sub(bytes));
        }
    }

    #[inline]
    fn shrink(&mut self, compaction: Compaction) -> CollectionResult<()> {
        let used_bytes = large::used_bytes(self.draft.view())?;
        let free_bytes = self.draft.view().len() - used_bytes;
        let is_few = |root: &Root| root.entries as usize <= packed::entries_max(root.order) / 2;
        if used_bytes <= REPACKED_BYTES_MAX && self.head.roots.iter().all(is_few) {
            *self.draft.replace() = to_packed(self.read())?;
        } else if free_bytes > compaction.slack_bytes
            && free_bytes > compaction.free_bytes_max(used_bytes / 2)
            && used_bytes <= compaction.used_bytes_max
        {
            self.compact(compaction, used_bytes)?;
        }
        Ok(())
    }

    /// Moves blocks for the bytes that were freed, or copies the collection if that is due and moves do not help.
    #[inline(never)]
    fn compact(&mut self, compaction: Compaction, used_bytes: usize) -> CollectionResult<()> {
        let exceeds = |view: View<'_>, free_bytes_max: usize| view.len() > used_bytes + free_bytes_max;
        let free_bytes_max = compaction.free_bytes_max(used_bytes);
        // A round takes at most a quarter of the free bytes that are allowed, so it ends before they are reached.
        let stretch = Stretch::paid_by(self.before_bytes, used_bytes, 4 * compaction.share);
        // A change that removes a third of the collection at once moves nothing before it must.
        let waits = stretch.is_none() || 2 * self.before_bytes > 3 * used_bytes;
        if waits && !exceeds(self.draft.view(), free_bytes_max) {
            return Ok(());
        }
        // A change that has freed more than it has left pays for a copy, which is quicker than moves.
        let moves_help = used_bytes / compaction.share > COPIED_FREE_BYTES_MAX
            && self.before_bytes < 2 * used_bytes
            && !large::is_scattered(self.draft.view())?;
        // Moves get more time than the rule gives, and most if it has just become stricter and no round has failed.
        let mut copied_above =
            if moves_help { 2 * used_bytes + compaction.slack_bytes } else { free_bytes_max };
        if let Some(stretch) = stretch.filter(|_| moves_help) {
            let had_room = large::sweep(&mut self.draft, &mut self.head, &stretch, self.meter)?;
            if !had_room || stretch.is_whole_round() {
                copied_above = compaction.free_bytes_max(2 * used_bytes);
            }
        }
        if exceeds(self.draft.view(), copied_above) {
            let used_bytes = large::used_bytes(self.draft.view())?;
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
        let read = self.read();
        let entries = self.head.root(sequence)?.entries as usize;
        let old_bytes =
            if positions.is_empty() { 0 } else { read.packed(sequence)?.entry_bytes(positions.start)? };
        let bytes = read.view.len().max(PACKED_HEAD_BYTES) + packed::entry_bytes(sequence.order, key, value);
        let holds = packed::holds(sequence.order, entries + 1 - positions.len(), bytes - old_bytes);
        if holds {
            packed::splice(
                self.draft.contiguous_mut(),
                &mut self.head,
                sequence,
                positions,
                Some((key, value)),
            )?;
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
        if self.before_bytes == 0 {
            self.before_bytes = large::used_bytes(self.draft.view())?;
        }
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
    Ok(std::mem::take(editor.draft.contiguous_mut()))
}

#[cold]
fn to_packed(source: Collection<'_>) -> CollectionResult<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut head = Head::default();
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
