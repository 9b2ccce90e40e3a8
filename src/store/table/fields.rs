//! The table's part in expiry that takes a change: the walks that find hashes with expired fields, and a ring's expired
//! keys, and renew the notes of their shards.
//!
//! Invariant: no field of a live hash expires before the note of its shard. A locked hash is noted again when it is
//! unlocked. Writers lower the note under the exclusive lock, and walks set it under the shared one.

use std::ops::ControlFlow;

use super::{LockMode, ShardWouldBlock, Table};
use crate::cell::unresolved::is_locked;
use crate::cell::{Cell, DeadCellKind};
use crate::is_live;
use crate::observe::flags::Observers;
use annulus_core::types::{ValueType, WallTime};
use annulus_value::hash::REMOVED_AT_ONCE_MAX;
use annulus_value::hash::times::{self, Outlook};

impl Table {
    /// Records the bytes of a hash with expiring fields.
    #[inline(never)]
    pub(crate) fn record_fields(&self, index: usize, value: &[u8]) {
        self.journal.observers.keep_on(Observers::TIMED_HASHES);
        if let Some(at) = times::soonest(value).filter(|at| *at < self.notes.soonest_field(index)) {
            self.notes.set_soonest_field(index, at);
        }
    }

    /// Passes each hash of a shard with fields that have expired by `now`, and the number that its next change
    /// removes, to `visit` until that breaks. Returns the number of cells that were examined.
    pub(crate) fn for_each_with_expired_fields(
        &self,
        index: usize,
        now: WallTime,
        lock_mode: LockMode,
        mut visit: impl FnMut(&Cell, usize) -> ControlFlow<()>,
    ) -> Result<usize, ShardWouldBlock> {
        if self.notes.soonest_field(index) > now {
            return Ok(0);
        }
        self.simulate_contention(lock_mode)?;
        let shard = self.shared(index, lock_mode)?;
        let mut soonest = WallTime(u64::MAX);
        for (earlier, cell) in shard.cells().enumerate() {
            let cell = &*cell;
            if cell.is_dead()
                || cell.value_type() != ValueType::Hash
                || !is_live(cell, now)
                || is_locked(Some(cell))
            {
                continue;
            }
            let Outlook { expired, next, is_gone } = Outlook::of(ValueType::Hash, cell.value(), now);
            // The removal may fail, so the shard stays due until a walk finds that it was made.
            soonest = soonest.min(if expired > 0 { now } else { next.unwrap_or(soonest) });
            let removed = if is_gone { expired } else { expired.min(REMOVED_AT_ONCE_MAX) };
            if removed > 0 && visit(cell, removed).is_break() {
                return Ok(earlier + 1);
            }
        }
        self.notes.set_soonest_field(index, soonest);
        Ok(shard.len())
    }

    /// The same for the keys that have expired by `now` and have no tombstone yet. Each counts as one field.
    pub(crate) fn for_each_expired_key(
        &self,
        index: usize,
        now: WallTime,
        lock_mode: LockMode,
        mut visit: impl FnMut(&Cell, usize) -> ControlFlow<()>,
    ) -> Result<usize, ShardWouldBlock> {
        if self.notes.soonest(index) > now {
            return Ok(0);
        }
        self.simulate_contention(lock_mode)?;
        let shard = self.shared(index, lock_mode)?;
        let mut soonest = WallTime(u64::MAX);
        for (earlier, cell) in shard.cells().enumerate() {
            let cell = &*cell;
            let at = match cell.dead_kind() {
                None => cell.expires_at(),
                Some(DeadCellKind::Tombstone) => None,
                Some(DeadCellKind::Expired | DeadCellKind::Hollow { .. }) => {
                    cell.space().is_database().then_some(now)
                }
            };
            let Some(at) = at else { continue };
            soonest = soonest.min(at);
            if at <= now && cell.space().is_database() && visit(cell, 1).is_break() {
                return Ok(earlier + 1);
            }
        }
        self.notes.set_soonest(index, soonest);
        Ok(shard.len())
    }
}
