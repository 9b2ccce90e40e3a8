//! Frees memory in bounded steps: expired cells, and the content of a store that was cleared.
//!
//! Invariant: a step visits about as many slots as requested, one whole shard at a time, under that shard's lock. A
//! sweeper returns to every shard of its share. Correctness does not depend on it, because expired cells are never
//! returned. A cluster node frees only the values of expired cells: without the rest, older values on other replicas
//! could reappear.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cell::{Cell, DeadCellKind};
use crate::config::FREED_AT_ONCE_MAX;
use crate::expiry::cursor::{Step, Sweeper};
use crate::memory::Memory;
use crate::table::spaces::{FlushedBytes, FlushedCells};
use crate::table::sweeping::{Replaced, Swept};
use crate::table::{LockMode, ShardWouldBlock, slept};
use crate::{Access, Store};
use annulus_core::notification::KeyEvent;
use annulus_core::patch::PATCHED_BYTES_ABOVE;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Stamp, WallTime};

/// The former content of a cleared store; its memory is freed when it is dropped.
pub struct Garbage {
    taken: Vec<FlushedCells>,
    /// The accounts, as long as they count it.
    memory: Option<Arc<Memory>>,
    /// Whether the store has reserved memory for the dead cells of its expiring values, as a replica does.
    reserves: bool,
    /// Bytes that the account of values has lost already, for cells that were not visited yet.
    advance: i64,
}

impl Garbage {
    /// Number of cells.
    #[must_use]
    pub fn cells(&self) -> usize {
        self.taken.iter().map(FlushedCells::cells).sum()
    }

    /// Their size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = self.taken.iter().map(FlushedCells::bytes);
        bytes.map(|bytes| usize::try_from(bytes.values + bytes.dead).unwrap_or(0)).sum()
    }
}

impl Garbage {
    /// Frees some shards, until `cells_max` cells or `bytes_max` bytes are exceeded; returns `false` if nothing is
    /// left.
    pub fn free_some(&mut self, cells_max: usize, bytes_max: usize) -> bool {
        let mut cells = 0;
        let mut freed_bytes = 0;
        while cells < cells_max && freed_bytes < bytes_max {
            let Some(taken) = self.taken.pop() else {
                self.uncharge();
                return false;
            };
            let bytes = taken.bytes();
            self.release(&bytes);
            cells += taken.cells();
            freed_bytes += usize::try_from(bytes.values + bytes.dead).unwrap_or(0);
        }
        true
    }

    /// Frees shards until the store is within its memory limit, or nothing is left.
    pub fn free_excess(&mut self) {
        while self.memory.as_ref().is_some_and(|memory| memory.free_bytes() < 0) && self.free_some(1, 1) {}
    }

    /// Takes it out of the accounts before it is freed, which takes much longer.
    /// This visits every cell. The limit of resident memory still counts them.
    pub fn uncharge(&mut self) {
        for place in 0..self.taken.len() {
            self.release(&self.taken[place].bytes());
        }
        if let Some(memory) = self.memory.take() {
            // The advance includes whatever else was charged then, such as the cells of an earlier flush.
            memory.charge_anyway(self.advance);
        }
    }

    fn release(&mut self, bytes: &FlushedBytes) {
        let Some(memory) = &self.memory else { return };
        let advanced = bytes.values.min(self.advance);
        self.advance -= advanced;
        memory.release(bytes.values - advanced);
        memory.release_dead(bytes.dead);
        memory.release_reserved(if self.reserves { bytes.reserved } else { 0 });
    }
}

impl Drop for Garbage {
    fn drop(&mut self) {
        self.free_some(usize::MAX, usize::MAX);
    }
}

impl Store {
    /// Flushes all spaces.
    pub fn clear(&self) -> Garbage {
        self.flush(Spaces::ALL)
    }

    /// A number that rises whenever this space is flushed, before any key of it is seen to be gone.
    #[inline]
    #[must_use]
    pub fn flushes(&self, space: Space) -> u64 {
        self.table.flushes[space.place()].load(Ordering::Acquire)
    }

    /// Atomically removes all cells of these spaces from a store whose versions were all issued by
    /// [`update`](Self::update). A shard with cells of other spaces too is walked; any other one takes constant time.
    /// Dropping the result takes long: do it on a thread that serves no clients.
    pub fn flush(&self, spaces: Spaces) -> Garbage {
        let locked =
            slept(self.table.lock_all(self.table.every_shard(), Access::Exclusive, LockMode::Sleeps));
        self.garbage(self.table.take(locked, spaces, |_| {}), 0)
    }

    pub(crate) fn garbage(&self, taken: Vec<FlushedCells>, advance: i64) -> Garbage {
        let memory = Some(Arc::clone(&self.memory));
        let reserves = self.memory.reserved_bytes() > 0;
        Garbage { taken, memory, reserves, advance }
    }

    /// Flushes these spaces of a replica, which has no version beyond `latest`. It refuses all versions up to then, so
    /// that the versions of a key still rise. That includes repairs: a replica that was emptied earlier may have taken
    /// a lower version than this one has acknowledged since, and a read must have the key agreed on anew instead of
    /// spreading it. When the journal is saved next, the removal survives a loss of power. For the other spaces, the
    /// refusals are those of a restart.
    pub fn flush_replica(&self, spaces: Spaces, latest: WallTime) -> Garbage {
        self.table.record_issued(Stamp::last_of(latest));
        self.floors.raise_fence(Stamp::last_of(latest));
        self.replica().raise_fence(Stamp::last_of(latest));
        let garbage = self.flush(spaces);
        self.journal().record_all_relied_on();
        garbage
    }
}

/// The removal of the expired keys and fields of a store.
#[derive(Clone, Copy)]
pub struct Expiry<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The removal of the expired keys and fields of this store.
    #[inline(always)]
    #[must_use]
    pub const fn expiry(&self) -> Expiry<'_> {
        Expiry { store: self }
    }
}

impl Expiry<'_> {
    /// Whether any value has ever had an expiry time; if not, there is nothing to sweep.
    #[must_use]
    pub fn had_expiring(self) -> bool {
        self.store.table.notes.had_expiring()
    }

    /// Removes expired cells from the next shards, until about `slots_max` slots were visited, or the whole share.
    /// Returns the number of removed cells. The last shard may exceed the limit.
    pub fn sweep(self, sweeper: &mut Sweeper, now: WallTime, slots_max: usize) -> u64 {
        let is_due = |shard| self.store.table.notes.may_have_expired(shard, now);
        sweeper.advance(self.store.shard_count(), slots_max, is_due, |shard, lock_mode| {
            let swept = self.sweep_shard(shard, now, u32::MAX, lock_mode)?;
            Ok(Step { slots: swept.slots, cells: swept.cells, stopped: false })
        })
    }

    /// Removes up to `cells_max` expired cells of one shard.
    pub(crate) fn sweep_shard(
        self,
        shard: usize,
        now: WallTime,
        cells_max: u32,
        lock_mode: LockMode,
    ) -> Result<Swept, ShardWouldBlock> {
        let swept = self.store.table.sweep(shard, now, cells_max, lock_mode, |cell| {
            self.record_expired(cell);
            true
        })?;
        self.store.memory.release(-swept.bytes);
        Ok(swept)
    }

    /// Records the removal of an expired cell if the log may end with a patch of it. A snapshot that lacks the cell
    /// would otherwise leave that patch without a base. A mirror records every one. Every removal is announced.
    pub(crate) fn record_expired(self, cell: &Cell) {
        let is_needed = cell.value().len() > PATCHED_BYTES_ABOVE || self.store.journal().records_all_expiry();
        seeded_bug!(ExpiryNotMirrored => let is_needed = cell.value().len() > PATCHED_BYTES_ABOVE);
        if self.store.journal().is_on() && is_needed {
            self.store.journal().record_dropped(
                self.store.hash(cell.key()),
                cell.key(),
                cell.version().stamp,
            );
        }
        self.store.table.announcements.add_loss(cell, KeyEvent::Expired, || ());
    }

    /// Frees the values of cells that expired at `before` or earlier, within the limits of [`sweep`](Self::sweep), and
    /// returns their number. The hollow cells that remain keep version and expiry time, so they replace older values of
    /// other replicas as the values did.
    pub fn free_expired(self, sweeper: &mut Sweeper, before: WallTime, slots_max: usize) -> u64 {
        seeded_bug!(ExpiredForgotten => return self.sweep(sweeper, before, slots_max));
        let is_due = |shard| self.store.table.notes.may_have_expired(shard, before);
        sweeper.advance(self.store.shard_count(), slots_max, is_due, |shard, lock_mode| {
            let (swept, stopped) = self.hollow_expired(shard, before, FREED_AT_ONCE_MAX, lock_mode)?;
            Ok(Step { slots: swept.slots, cells: swept.cells, stopped })
        })
    }

    /// Does that for at most `cells_max` cells of one shard. Also returns whether it has stopped at that number.
    pub(crate) fn hollow_expired(
        self,
        shard: usize,
        before: WallTime,
        cells_max: u32,
        lock_mode: LockMode,
    ) -> Result<(Replaced, bool), ShardWouldBlock> {
        let hollow = |cell: &Cell, expires_at| {
            seeded_bug!(ExpiredMarkedByOneClock =>
                return Cell::dead(cell.version(), DeadCellKind::Expired, cell.key()));
            Cell::dead(cell.version(), DeadCellKind::Hollow { expires_at }, cell.key())
        };
        let (swept, stopped) =
            self.store.table.replace_expired(shard, before, cells_max, lock_mode, hollow)?;
        self.store.memory.release(swept.bytes_before);
        self.store.memory.release_dead(-swept.bytes_after);
        self.store.memory.release_reserved(swept.bytes_after);
        Ok((swept, stopped))
    }
}
