//! The slot of one key in the hash table, with the lock of its shard.
//!
//! Invariant: the slot was found under the lock that the entry holds or borrows, and any change consumes the entry. The
//! notes about the shard are updated with every change.
#![allow(unsafe_code)]

use std::mem;
use std::ops::DerefMut;

use dashmap::{RwLockWriteGuard, SharedValue};
use hashbrown::raw::Bucket;

use crate::cell::Cell;
use crate::observers::{Fate, Observers};
use crate::peer_cell::describe;
use crate::table::{Element, Shard, Table, signed, table_bytes};
use annulus_core::cell_size::SLOT_BYTES;
use annulus_core::patch::{Difference, PATCHED_BYTES_ABOVE};
use annulus_core::protocol::record::Record;
use annulus_core::types::{KeyHash, Stamp, ValueType, Version};
use annulus_value::hash::times;

/// The version from which a cell was made and the difference, if it was patched.
type Patched<'p> = Option<&'p (Version, Difference<'p>)>;

/// The slot of a key in its shard, occupied or not. It holds the shard's lock, or borrows from the holder.
pub(crate) struct Entry<'t, G = RwLockWriteGuard<'t, Shard>> {
    table: &'t Table,
    shard: G,
    index: usize,
    hash: KeyHash,
    bucket: Option<Bucket<Element>>,
}

impl<'t, G: DerefMut<Target = Shard>> Entry<'t, G> {
    #[inline]
    pub(crate) fn find(table: &'t Table, shard: G, index: usize, hash: KeyHash, key: &[u8]) -> Self {
        if table.has(Observers::OF_LOOKUPS) {
            table.tell_of_entry(&shard, hash, key);
        }
        let bucket = shard.find(hash.0, |(cell, _)| cell.has_key(key));
        Self { table, shard, index, hash, bucket }
    }

    #[inline]
    pub(crate) fn cell(&self) -> Option<&Cell> {
        // SAFETY: the bucket was found under the lock still held, and any change consumes the entry.
        self.bucket.as_ref().map(|bucket| unsafe { &bucket.as_ref().0 })
    }

    #[inline]
    pub(crate) fn cell_mut(&mut self) -> Option<&mut Cell> {
        // SAFETY: as in `cell`; the lock is exclusive and `&mut self` excludes a second borrow.
        self.bucket.as_ref().map(|bucket| unsafe { &mut bucket.as_mut().0 })
    }

    /// Bytes by which the table would grow if a cell were stored here.
    ///
    /// hashbrown doubles a table without free slots, unless enough of its slots are only marked as deleted and can be
    /// reclaimed in place. A slot marked as deleted may also be reused as it is.
    #[inline]
    pub(crate) fn growth_bytes(&self) -> i64 {
        if self.bucket.is_some() || self.shard.len() < self.shard.capacity() {
            return 0;
        }
        let buckets = self.shard.buckets();
        let full = if buckets < 8 { buckets - 1 } else { buckets / 8 * 7 };
        if self.shard.len() < full / 2 {
            return 0;
        }
        signed(if buckets == 1 { 4 } else { 2 * buckets } * SLOT_BYTES) - signed(table_bytes(&self.shard))
    }

    /// Stores `cell`; returns the cell that it replaces, and the growth of the table in bytes.
    #[inline]
    pub(crate) fn put(self, mut cell: Cell) -> (Option<Cell>, i64) {
        if self.table.has(Observers::ALL) {
            cell = self.tell_of_new_cell(cell, None);
        }
        self.replace(cell)
    }

    /// Takes the present cell out of the count of hashes with expiring fields, before it is replaced or patched.
    #[inline]
    pub(crate) fn uncount(&self) {
        self.cell().into_iter().for_each(|cell| self.table.count_if_timed(cell, -1));
    }

    /// Stores a `cell` that `patch` has made of the present one, which has the version `base`, and returns that.
    pub(crate) fn put_patched(self, mut cell: Cell, base: Version, patch: Difference<'_>) -> Option<Cell> {
        self.note_fields(cell.value_type(), cell.value());
        if self.table.has(Observers::ALL) {
            cell = self.tell_of_new_cell(cell, Some(&(base, patch)));
        }
        self.replace(cell).0
    }

    #[inline]
    fn replace(mut self, cell: Cell) -> (Option<Cell>, i64) {
        let present = self.cell();
        let expiring = i32::from(cell.expires()) - i32::from(present.is_some_and(Cell::expires));
        let dead = i32::from(cell.is_dead()) - i32::from(present.is_some_and(Cell::is_dead));
        self.table.notes.count(self.index, expiring, dead);
        self.note_expiry(&cell);
        self.table.notes.spaces.exchange(self.index, present, &cell);
        self.table.notes.note_size(self.index, cell.charged_bytes());
        if let Some(present) = self.cell_mut() {
            return (Some(mem::replace(present, cell)), 0);
        }
        let before = table_bytes(&self.shard);
        let seed = self.table.seed;
        let element = (cell, SharedValue::new(()));
        self.shard.insert(self.hash.0, element, |(cell, _)| KeyHash::of(cell.key(), seed).0);
        let growth = signed(table_bytes(&self.shard)) - signed(before);
        if growth != 0 {
            self.table.publish(self.index, &self.shard);
        }
        (None, growth)
    }

    #[inline]
    fn note_expiry(&self, cell: &Cell) {
        cell.expires_at().into_iter().for_each(|at| self.table.notes.note_expiry(self.index, at));
    }

    /// Records when the fields of a value expire that the key gets, before that change is recorded. A patch does this
    /// by itself. Other changes leave it to their callers, so that those which store only strings pay nothing.
    #[inline]
    pub(crate) fn note_fields(&self, value_type: ValueType, value: &[u8]) {
        if times::are_in(value_type, value) {
            self.table.note_fields(self.index, value);
        }
    }

    /// Records for the sweep and the commit log that the cell was changed in place.
    #[inline]
    pub(crate) fn record_change(&mut self) {
        self.cell().into_iter().for_each(|cell| self.note_expiry(cell));
        if self.table.has(Observers::OF_OVERWRITES) {
            self.tell_of_change_in_place(None);
        }
    }

    /// Records for the sweep and the commit log that `patch` was applied in place, to the version `base`.
    pub(crate) fn record_patch(&mut self, base: Version, patch: Difference<'_>) {
        if let Some(cell) = self.cell() {
            self.note_expiry(cell);
            self.note_fields(cell.value_type(), cell.value());
            self.table.notes.note_size(self.index, cell.charged_bytes());
        }
        if self.table.has(Observers::ALL) {
            self.cell().into_iter().for_each(|cell| self.table.count_if_timed(cell, 1));
            self.tell_of_change_in_place(Some(&(base, patch)));
        }
    }

    /// Tells the observers of a `cell` that is about to be stored here, and returns it with its count of uses.
    #[cold]
    fn tell_of_new_cell(&self, mut cell: Cell, patched: Patched<'_>) -> Cell {
        if self.table.has(Observers::USES) {
            self.table.uses.count_stored(self.hash, self.cell(), &mut cell);
        }
        self.tell_of_stored(&cell, patched);
        if self.bucket.is_none() {
            self.table.absences.count_creation(self.hash);
        } else if patched.is_none() {
            self.uncount();
        }
        self.table.count_if_timed(&cell, 1);
        cell
    }

    #[cold]
    fn tell_of_change_in_place(&mut self, patched: Patched<'_>) {
        let (table, hash) = (self.table, self.hash);
        if table.has(Observers::USES) {
            self.cell_mut().into_iter().for_each(|cell| table.uses.count(hash, cell));
        }
        self.cell().into_iter().for_each(|cell| self.tell_of_stored(cell, patched));
    }

    #[inline(always)]
    fn tell_of_stored(&self, cell: &Cell, patched: Patched<'_>) {
        self.table.tell_observers(cell, Fate::Stored);
        let journal = &self.table.journal;
        if !journal.is_on() {
            return;
        }
        self.table.notes.note_changed(self.index);
        // Edits in the place of a patch mean that the journal has begun just now.
        if let Some(&(base, Difference::Patch(patch))) = patched
            && cell.value().len() > PATCHED_BYTES_ABOVE
            && patch.bytes().len() <= cell.value().len() / 2
            && journal.takes_patch(self.hash)
        {
            let (key, version, expires_at) = (cell.key(), cell.version(), cell.expires_at());
            journal.record_patched(self.hash, &Record::Patched { key, base, version, expires_at, patch });
        } else {
            journal.record_stored(self.hash, cell.key(), describe(cell), cell.shareable());
        }
    }

    /// Records that a replica changes the cell.
    #[inline]
    pub(crate) fn note_written(&self) {
        self.table.notes.note_written(self.index);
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

    /// Removes the cell, if there is one, at `stamp`; returns it with the change in the table's size.
    #[inline]
    pub(crate) fn remove(mut self, stamp: Stamp) -> (Option<Cell>, i64) {
        self.table.notes.note_removed(self.index, stamp);
        let Some(bucket) = self.bucket.take() else { return (None, 0) };
        // SAFETY: the bucket was found under the lock still held.
        let ((cell, _), _) = unsafe { self.shard.remove(bucket) };
        if self.table.has(Observers::ALL) {
            self.table.tell_observers(&cell, Fate::Removed);
            if self.table.journal.is_on() {
                self.table.journal.record_dropped(self.hash, cell.key(), stamp);
            }
        }
        self.table.notes.count(self.index, -i32::from(cell.expires()), -i32::from(cell.is_dead()));
        self.table.notes.spaces.subtract(self.index, &cell);
        let change = self.table.shrink_if_sparse(self.index, &mut self.shard);
        (Some(cell), change)
    }
}
