//! The slot of a single key under the exclusive lock of its shard, and the short path that overwrites its value.
//!
//! Invariant: an overwrite is a commit of one undo record, which takes effect when the shard's seqlock closes. The
//! journal has it by then. Every other change goes through an [`Entry`], under the same lock and without a second
//! lookup.
#![allow(unsafe_code)]

use std::sync::atomic::AtomicU64;

use dashmap::RwLockWriteGuard;

use super::commit::with_idle_undo;
use super::entry::Entry;
use super::locks::Guarded;
use super::shard::Found;
use super::writer::Exclusive;
use super::{LockMode, ShardWouldBlock, Table, Writing};
use crate::cell::CellRef;
use crate::cell::in_place::Renewal;
use crate::lock_free::undo::SeqLock;
use crate::observe::flags::Observers;
use annulus_core::types::{KeyHash, ValueType};

/// The slot, occupied or not.
pub(crate) struct LockedSlot<'t> {
    table: &'t Table,
    index: usize,
    lock: RwLockWriteGuard<'t, Guarded>,
    hash: KeyHash,
    /// The cell is not lent beyond a borrow of the slot.
    found: Option<Found<'t>>,
}

/// Closes a seqlock even if an observer panics. The next writer would take an open one for its own, and leave it open.
struct Closing<'t>(&'t SeqLock<AtomicU64>);

impl Drop for Closing<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.0.close();
    }
}

impl Table {
    /// Locks the shard of a key, and looks the key up if `check` lets the caller have it.
    #[inline(always)]
    pub(crate) fn lock_slot<E: From<ShardWouldBlock>>(
        &self,
        hash: KeyHash,
        key: &[u8],
        lock_mode: LockMode,
        check: impl FnOnce() -> Result<(), E>,
    ) -> Result<LockedSlot<'_>, E> {
        let (index, _, head, lock) = self.parts_of(hash);
        let lock = self.lock_to_write(index, lock, lock_mode)?;
        check()?;
        // SAFETY: the lock is that of this head, and the result keeps it.
        let shard = unsafe { head.locked() };
        if self.has(Observers::OF_LOOKUPS) {
            self.notify_of_entry(shard, hash, key);
        }
        Ok(LockedSlot { table: self, index, lock, hash, found: shard.find_whole(hash, key) })
    }
}

impl LockedSlot<'_> {
    #[inline(always)]
    pub(crate) fn cell(&self) -> Option<CellRef<'_>> {
        self.found.map(|found| found.cell)
    }

    /// Does what [`Cell::change_in_place`](crate::cell::Cell::change_in_place) does, and tells the observers. Returns
    /// `false`, with nothing changed, if that needs an [entry](Self::with_entry).
    #[inline(always)]
    pub(crate) fn overwrite(
        &mut self,
        renewal: Renewal,
        value_type: ValueType,
        value: (usize, &[u8]),
    ) -> bool {
        let &mut Self { table, index, hash, found: Some(mut found), .. } = self else { return false };
        // Invalidations take effect together with their commit. A listener that begins after this test passes the
        // lock of each shard before it relies on them.
        if table.has(Observers::TRACKING) {
            return false;
        }
        // SAFETY: there is a seqlock for each shard.
        let seq_lock = unsafe { table.outlets.seq_locks.get_unchecked(index) };
        let word = found.cell.word();
        // SAFETY: the lock is exclusive, and `&mut self` excludes references into the cell.
        let cell = unsafe { found.cell.as_mut() };
        let is_changed = with_idle_undo(
            #[inline(always)]
            |undo| {
                cell.change_in_place(
                    renewal,
                    value_type,
                    value,
                    #[inline(always)]
                    |words| undo.save_only(seq_lock, hash.0, word, words),
                )
            },
        );
        if is_changed != Some(true) {
            return false;
        }
        if let Some(expires_at) = renewal.1 {
            table.notes.record_expiry(index, expires_at);
        }
        if table.has(Observers::OF_OVERWRITES) {
            let _closing = Closing(seq_lock);
            table.notify_of_overwrite(index, hash, found);
        } else {
            seq_lock.close();
        }
        true
    }

    /// Passes the slot to `change`, whose changes take effect together before the shard is unlocked.
    #[inline(always)]
    pub(crate) fn with_entry<R>(self, change: impl FnOnce(Entry<'_, &mut Writing<'_>>) -> R) -> R {
        let Self { table, index, lock, hash, found } = self;
        let mut shard = table.writing_under(index, lock);
        // SAFETY: the key was looked up under this lock, and an overwrite leaves its slot as it is.
        let result = change(unsafe { Entry::of(table, &mut shard, hash, found) });
        shard.unlock();
        result
    }
}
