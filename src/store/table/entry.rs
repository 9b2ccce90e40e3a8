//! The slot of one key in the hash table, with the lock of its shard.
//!
//! Invariant: the slot was found under the lock that the entry holds or borrows, and any change consumes the entry. The
//! notes about the shard are updated with every change.
#![allow(unsafe_code)]

use std::sync::atomic::AtomicU64;

use crate::cell::in_place::Renewal;
use crate::cell::segments::ExternalValue;
use crate::cell::{Cell, CellRef};
use crate::observe::flags::{Fate, Observers};
use crate::table::shard::{Found, Shard};
use crate::table::writer::{Exclusive, Writer, signed};
use crate::table::{Table, Writing};
use annulus_core::encoding::record::Record;
use annulus_core::patch::{Difference, PATCHED_BYTES_ABOVE};
use annulus_core::types::{KeyHash, Stamp, ValueType, Version};
use annulus_value::hash::times;

/// The version from which a cell was made and the difference, if it was patched.
type Patched<'p> = Option<&'p (Version, Difference<'p>)>;

/// Keeps a cell readable while it is changed in place.
struct UndoSaver<'w> {
    writer: Writer<'w>,
    hash: KeyHash,
    cell: CellRef<'w>,
}

impl UndoSaver<'_> {
    #[inline(always)]
    fn save(mut self, words: &[AtomicU64]) {
        self.writer.save(self.hash, self.cell, words);
    }
}

/// The slot of a key in its shard, occupied or not. It holds the shard's lock, or borrows from the holder.
pub(crate) struct Entry<'t, G = Writing<'t>> {
    table: &'t Table,
    lock: G,
    /// Neither of these is lent beyond a borrow of the entry.
    shard: &'t Shard,
    found: Option<Found<'t>>,
    index: usize,
    hash: KeyHash,
}

/// What a removal frees, in bytes.
#[derive(Default)]
pub(crate) struct Freed {
    pub(crate) values: i64,
    pub(crate) dead: i64,
}

impl<'t, G: Exclusive> Entry<'t, G> {
    #[inline(always)]
    pub(crate) fn find(table: &'t Table, mut lock: G, hash: KeyHash, key: &[u8]) -> Self {
        let writer = lock.writer();
        // SAFETY: the shard belongs to the table, and the entry keeps its lock.
        let shard = unsafe { &*std::ptr::from_ref(writer.shard()) };
        let index = writer.index;
        if table.has(Observers::OF_LOOKUPS) {
            table.notify_of_entry(shard, hash, key);
        }
        Self { table, lock, shard, found: shard.find(hash, key), index, hash }
    }

    /// # Safety
    /// This is what a lookup of the key under this lock would find now.
    #[inline(always)]
    pub(super) unsafe fn of(table: &'t Table, mut lock: G, hash: KeyHash, found: Option<Found<'t>>) -> Self {
        let writer = lock.writer();
        // SAFETY: the shard belongs to the table, and the entry keeps its lock.
        let shard = unsafe { &*std::ptr::from_ref(writer.shard()) };
        let index = writer.index;
        Self { table, lock, shard, found, index, hash }
    }

    #[inline(always)]
    pub(crate) fn cell(&self) -> Option<&Cell> {
        self.found.as_ref().map(|found| &*found.cell)
    }

    /// Does what dropping it does, but inlined.
    #[inline(always)]
    pub(crate) fn unlock(self) {
        self.lock.unlock();
    }

    /// Passes the cell to `change`, with what saves its words for readers.
    #[inline(always)]
    fn in_place<R>(&mut self, change: impl FnOnce(&mut Cell, UndoSaver<'_>) -> R) -> Option<R> {
        let mut cell = self.found?.cell;
        let hash = self.hash;
        let undo = UndoSaver { writer: self.lock.writer(), hash, cell };
        // SAFETY: the lock is exclusive, and `&mut self` excludes references into the cell.
        Some(change(unsafe { cell.as_mut() }, undo))
    }

    /// Does what [`Cell::change_in_place`] does, if there is a cell. The caller then [records](Self::record_change) it.
    #[inline(always)]
    pub(crate) fn overwrite(
        &mut self,
        renewal: Renewal,
        value_type: ValueType,
        value: (usize, &[u8]),
    ) -> bool {
        self.in_place(
            #[inline(always)]
            |cell, undo| {
                cell.change_in_place(
                    renewal,
                    value_type,
                    value,
                    #[inline(always)]
                    |words| undo.save(words),
                )
            },
        ) == Some(true)
    }

    /// Does what [`Cell::patch_in_place`] does. The caller then [records](Self::record_patch) it.
    pub(crate) fn patch_in_place(&mut self, renewal: Renewal, difference: Difference<'_>) -> Option<usize> {
        self.in_place(|cell, undo| cell.patch_in_place(renewal, difference, |words| undo.save(words)))?
    }

    /// Applies a difference to a value outside the cell, and takes that away. The caller then replaces the cell.
    pub(crate) fn take_patched(&mut self, difference: Difference<'_>) -> Option<(usize, ExternalValue)> {
        self.in_place(|cell, _| {
            let value = cell.external_value_mut()?;
            Some((value.patch(difference)?, std::mem::take(value)))
        })?
    }

    /// Bytes by which the table would grow if a cell were stored here.
    #[inline]
    pub(crate) fn growth_bytes(&self) -> i64 {
        if self.found.is_some() { 0 } else { self.shard.growth_bytes(self.hash) }
    }

    /// Stores `cell`; returns the growth of the table in bytes.
    #[inline]
    pub(crate) fn put(mut self, mut cell: Cell) -> i64 {
        if self.table.has(Observers::ALL) {
            cell = self.notify_of_new_cell(cell, None);
        }
        self.replace(cell)
    }

    /// Takes the present cell out of the count of hashes with expiring fields, before it is replaced or patched.
    #[inline]
    pub(crate) fn uncount(&self) {
        if let Some(cell) = self.cell() {
            self.table.count_if_timed(cell, -1);
        }
    }

    /// Stores a `cell` that `patch` has made of the present one, which has the version `base`.
    pub(crate) fn put_patched(mut self, mut cell: Cell, base: Version, patch: Difference<'_>) {
        self.record_fields(cell.value_type(), cell.value());
        if self.table.has(Observers::ALL) {
            cell = self.notify_of_new_cell(cell, Some(&(base, patch)));
        }
        self.replace(cell);
    }

    #[inline]
    fn replace(mut self, cell: Cell) -> i64 {
        self.record_expiry(&cell);
        self.table.notes.record_size(self.index, cell.charged_bytes());
        let Some(found) = self.found else { return self.lock.writer().insert(self.hash, cell) };
        self.lock.writer().replace(self.hash, found, cell);
        0
    }

    #[inline(always)]
    fn record_expiry(&self, cell: &Cell) {
        if let Some(at) = cell.expires_at() {
            self.table.notes.record_expiry(self.index, at);
        }
    }

    /// Records when the fields of a value expire that the key gets, before that change is recorded. A patch does this
    /// by itself. Other changes leave it to their callers, so that those which store only strings pay nothing.
    #[inline]
    pub(crate) fn record_fields(&self, value_type: ValueType, value: &[u8]) {
        if times::are_in(value_type, value) {
            self.table.record_fields(self.index, value);
        }
    }

    /// Records for the sweep and the commit log that the cell was changed in place.
    #[inline(always)]
    pub(crate) fn record_change(&mut self) {
        if let Some(cell) = self.cell() {
            self.record_expiry(cell);
        }
        if self.table.has(Observers::OF_OVERWRITES) {
            self.notify_of_change_in_place(None);
        }
    }

    /// Records for the sweep and the commit log that `patch` was applied in place, to the version `base`.
    pub(crate) fn record_patch(&mut self, base: Version, patch: Difference<'_>) {
        if let Some(cell) = self.cell() {
            self.record_expiry(cell);
            self.record_fields(cell.value_type(), cell.value());
            self.table.notes.record_size(self.index, cell.charged_bytes());
        }
        if self.table.has(Observers::ALL) {
            if let Some(cell) = self.cell() {
                self.table.count_if_timed(cell, 1);
            }
            self.notify_of_change_in_place(Some(&(base, patch)));
        }
    }

    /// Notifies the observers of a `cell` that is about to be stored here, and returns it with its count of uses.
    #[cold]
    fn notify_of_new_cell(&mut self, mut cell: Cell, patched: Patched<'_>) -> Cell {
        if self.table.has(Observers::USES) {
            self.table.uses.count_stored(self.hash, self.cell(), &mut cell);
        }
        self.notify_of_stored(&cell, patched);
        if self.found.is_none() {
            self.table.absences.count_creation(self.hash);
        } else if patched.is_none() {
            self.uncount();
        }
        self.table.count_if_timed(&cell, 1);
        cell
    }

    #[cold]
    fn notify_of_change_in_place(&mut self, patched: Patched<'_>) {
        let Some(found) = self.found else { return };
        if self.table.has(Observers::USES) {
            self.table.uses.count(self.hash, found);
        }
        self.notify_of_stored(&found.cell, patched);
    }

    /// Tells of a key that a program removes, and may have created too.
    pub(crate) fn notify_of_fleeting_key(&mut self, key: &[u8]) {
        self.table.notify_of_fleeting_key(self.lock.writer().commit, self.hash, key, self.found.is_some());
    }

    #[inline(always)]
    fn notify_of_stored(&mut self, cell: &Cell, patched: Patched<'_>) {
        self.table.notify_observers(self.lock.writer().commit, cell, Fate::Stored);
        let journal = &self.table.journal;
        if !journal.is_on() {
            return;
        }
        // Edits in the place of a patch mean that the journal has begun just now.
        if let Some(&(base, Difference::Patch(patch))) = patched
            && cell.value().len() > PATCHED_BYTES_ABOVE
            && patch.bytes().len() <= cell.value().len() / 2
            && journal.takes_patch(self.hash)
        {
            let key = cell.key();
            let version = cell.version();
            let expires_at = cell.expires_at();
            self.table.notes.record_changed(self.index);
            journal.record_patched(self.hash, &Record::Patched { key, base, version, expires_at, patch });
        } else {
            self.table.record_stored(self.index, self.hash, cell);
        }
    }

    /// Records that a replica changes the cell.
    #[inline]
    pub(crate) fn record_written(&self) {
        self.table.notes.record_written(self.index);
    }

    /// The highest stamp that the key may have had: that of its cell, or the highest one that was removed from its
    /// shard.
    #[inline]
    pub(crate) fn last_stamp(&self) -> Stamp {
        match self.cell() {
            Some(cell) => cell.version().stamp,
            None => self.table.notes.removed(self.index),
        }
    }

    /// Removes the cell, if there is one, at `stamp`.
    #[inline]
    pub(crate) fn remove(self, stamp: Stamp) -> Freed {
        self.remove_and(stamp, |_| ())
    }

    /// Does the same, and then passes the cell to `look`.
    #[inline]
    pub(crate) fn remove_and(mut self, stamp: Stamp, look: impl FnOnce(&Cell)) -> Freed {
        self.table.notes.record_removed(self.index, stamp);
        let Some(found @ Found { cell, .. }) = self.found else { return Freed::default() };
        let mut writer = self.lock.writer();
        if self.table.has(Observers::ALL) {
            self.table.notify_observers(writer.commit, &cell, Fate::Removed);
            if self.table.journal.is_on() {
                self.table.journal.record_dropped(self.hash, cell.key(), stamp);
            }
        }
        writer.remove(self.hash, found);
        look(&cell);
        let bytes = signed(cell.charged_bytes());
        let table_bytes = -writer.shrink_if_sparse();
        match cell.is_dead() {
            true => Freed { values: table_bytes, dead: bytes },
            false => Freed { values: table_bytes + bytes, dead: 0 },
        }
    }
}
