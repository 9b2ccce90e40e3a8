//! Removes expired cells in short steps that any thread may take, above all a write at the memory limit.
//!
//! Expired keys go before a write is refused, and before a live key is evicted. The notes tell only which shards are
//! *due*, and to find a single expired key there takes a read of all cells with a lifetime. A cache whose keys expire
//! one by one would spend all its time on that. So before an eviction, such reads have a budget, and beyond it a cache
//! looks only while they are fruitful.
//!
//! Invariant: all threads share one cursor, so a step takes the shard that was swept the longest ago. A replica of a
//! ring has the time 0, at which no shard counts as due.

use std::sync::atomic::Ordering;

use crate::config::SKIPPED_SHARDS_MAX;
use crate::expiry::sweep::Expiry;
use crate::table::sweeping::Swept;
use crate::table::{LockMode, ShardWouldBlock};
use annulus_core::types::WallTime;

/// A step removes at most so many cells, which takes less than 100 microseconds.
pub(crate) const STEP_CELLS_MAX: u32 = 256;

/// The removal of a cell is worth so many reads of others.
const READS_PER_REMOVAL: u64 = 32;
/// So many slots take as long as one read of a cell.
const SLOTS_PER_READ: u64 = 16;

/// One write makes about so many fruitless reads, which take about 300 microseconds, …
const READS_PER_WRITE_MAX: u64 = 16 << 10;
/// … and removes about so many cells under a lock of its own, or on an event loop.
const CELLS_PER_WRITE_MAX: u32 = 4 * STEP_CELLS_MAX;

/// The budget of a cache: so many fruitless reads in a millisecond, which take about 4% of a core, …
const READS_PER_MS: u64 = 2 << 10;
/// … and what it has not used of them in so many milliseconds.
const SAVED_MS_MAX: u64 = 100;

/// What happens to a write if expired keys leave it no room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Otherwise {
    Evicts,
    Refused,
}

/// How one lap of the cursor has ended.
#[derive(PartialEq, Eq)]
enum Lap {
    /// The write has its room.
    Room,
    /// It has swept all due shards.
    Whole,
    /// It has skipped a shard, or has removed as much as it may.
    Blocked,
    /// It has made as many fruitless reads as it may.
    Fruitless,
}

impl Expiry<'_> {
    /// The due shards, from the cursor on.
    fn due_shards(self, now: WallTime) -> impl Iterator<Item = usize> {
        let first = self.store.reclaimer.cursor.load(Ordering::Relaxed);
        let shards = (first..self.store.shard_count()).chain(0..first);
        shards.filter(move |shard| self.store.table.notes.may_have_expired(*shard, now))
    }

    /// Whether any key may have expired by this time.
    #[inline]
    #[must_use]
    pub fn is_due(self, now: WallTime) -> bool {
        self.had_expiring() && self.has_due_shard(now)
    }

    fn has_due_shard(self, now: WallTime) -> bool {
        let clean_at_ms = &self.store.reclaimer.clean_at_ms;
        if now.0 <= clean_at_ms.load(Ordering::Relaxed) {
            return false;
        }
        let is_due = self.due_shards(now).next().is_some();
        if !is_due {
            clean_at_ms.fetch_max(now.0, Ordering::Relaxed);
        }
        is_due
    }

    /// A time that is not after the soonest expiry time, if any key has one.
    #[must_use]
    pub fn soonest(self) -> Option<WallTime> {
        let notes = &self.store.table.notes;
        let shards = (0..self.store.shard_count()).filter(|shard| notes.expiring(*shard) > 0);
        self.had_expiring().then(|| shards.map(|shard| notes.soonest(shard)).min())?
    }

    /// Takes a step in the next due shard that it can lock, or returns `None` if it finds none.
    pub fn sweep_next(self, now: WallTime, lock_mode: LockMode) -> Option<Swept> {
        self.due_shards(now)
            .take(SKIPPED_SHARDS_MAX as usize)
            .find_map(|shard| self.step(shard, now, lock_mode).ok())
    }

    fn step(self, shard: usize, now: WallTime, lock_mode: LockMode) -> Result<Swept, ShardWouldBlock> {
        self.store.reclaimer.cursor.store(shard + 1, Ordering::Relaxed);
        self.sweep_shard(shard, now, STEP_CELLS_MAX, lock_mode)
    }

    /// The number of expired cells that writes at the limit have removed since the last call.
    #[must_use]
    pub fn take_reclaimed(self) -> u64 {
        let uncounted = &self.store.reclaimer.uncounted;
        if uncounted.load(Ordering::Relaxed) == 0 { 0 } else { uncounted.swap(0, Ordering::Relaxed) }
    }

    /// The store's time, after it has caught up with the keeper's clock.
    pub(crate) fn present_time(self) -> WallTime {
        let time = self.store.time();
        let later = self.store.table.keeper.get().map(|keeper| keeper.now()).filter(|now| *now > time);
        later.map_or(time, |now| self.store.advance_time(now))
    }

    /// Removes expired cells until `takes_room` succeeds, and returns whether it has. It is not called again then.
    /// Unless it sleeps, the caller may hold shards.
    ///
    /// # Errors
    /// [`ShardWouldBlock`] unless it sleeps: further expired cells may lie in a locked shard, or beyond its bounds.
    pub(crate) fn reclaim(
        self,
        otherwise: Otherwise,
        lock_mode: LockMode,
        takes_room: &dyn Fn() -> bool,
    ) -> Result<bool, ShardWouldBlock> {
        let now = self.present_time();
        let is_spent = self.store.reclaimer.spent_until.load(Ordering::Relaxed) / READS_PER_MS > now.0;
        if is_spent && otherwise == Otherwise::Evicts || !self.is_due(now) {
            return Ok(false);
        }
        match self.lap(now, READS_PER_WRITE_MAX, lock_mode, takes_room) {
            Lap::Room => return Ok(true),
            Lap::Whole => {}
            Lap::Fruitless if otherwise == Otherwise::Evicts => {}
            _ if lock_mode != LockMode::Sleeps => return Err(ShardWouldBlock),
            Lap::Blocked | Lap::Fruitless => {
                let keeper = self.store.table.keeper.get();
                while keeper.is_some_and(|keeper| keeper.await_sweep()) && self.is_due(now) {
                    if takes_room() {
                        return Ok(true);
                    }
                }
                loop {
                    match self.lap(now, u64::MAX, lock_mode, takes_room) {
                        Lap::Room => return Ok(true),
                        // A reader that stands still holds too much retired memory. A keeper's thread must go on.
                        Lap::Blocked if keeper.is_none() => self.store.table.admit_writer(lock_mode)?,
                        _ => break,
                    }
                }
            }
        }
        // Other threads may have removed the cells that this one has missed.
        Ok(takes_room())
    }

    fn lap(self, now: WallTime, reads_max: u64, lock_mode: LockMode, takes_room: &dyn Fn() -> bool) -> Lap {
        let (lock_mode, cells_max) = match lock_mode {
            LockMode::Sleeps => (LockMode::Sleeps, u32::MAX),
            _ => (LockMode::Skips, CELLS_PER_WRITE_MAX),
        };
        let mut cells = 0;
        let mut reads = 0;
        let mut skips = 0;
        let mut shards = self.due_shards(now);
        let mut unfinished = None;
        let end = loop {
            let Some(shard) = unfinished.take().or_else(|| shards.next()) else {
                break if skips > 0 { Lap::Blocked } else { Lap::Whole };
            };
            let swept = self.step(shard, now, lock_mode).inspect_err(|_| skips += 1).unwrap_or_default();
            unfinished = swept.has_stopped.then_some(shard);
            cells += swept.cells;
            reads += fruitless_reads(swept);
            if swept.cells > 0 && takes_room() {
                break Lap::Room;
            } else if cells >= cells_max || skips == SKIPPED_SHARDS_MAX {
                break Lap::Blocked;
            } else if reads >= reads_max {
                break Lap::Fruitless;
            }
        };
        let reclaimer = &self.store.reclaimer;
        reclaimer.uncounted.fetch_add(cells.into(), Ordering::Relaxed);
        let saved_from = now.0.saturating_sub(SAVED_MS_MAX).saturating_mul(READS_PER_MS);
        // A write that would be refused looks in any case, so the debt needs a bound.
        let until_max = now.0.saturating_mul(READS_PER_MS).saturating_add(READS_PER_WRITE_MAX);
        let spend = |until: u64| until.max(saved_from).saturating_add(reads).min(until_max);
        reclaimer.spent_until.update(Ordering::Relaxed, Ordering::Relaxed, spend);
        end
    }
}

fn fruitless_reads(swept: Swept) -> u64 {
    let reads = u64::from(swept.read) + swept.slots as u64 / SLOTS_PER_READ;
    reads.saturating_sub(u64::from(swept.cells) * READS_PER_REMOVAL)
}
