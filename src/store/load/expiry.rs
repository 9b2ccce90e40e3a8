//! Frees expired values while the log is replayed, as the node that wrote it did without a record.
//!
//! Invariants: a value is freed only between groups, whose records have no order, and only if it has expired both by
//! the clock and by the time that the log has reached. So a later record rarely needs it, and a wrong clock frees
//! nothing that a replica had kept. A key whose patch does miss its base is [loaded again](Loader::reload_unpatched).

use std::cell::Cell;
use std::collections::HashSet;

use crate::cell::unresolved::is_unresolved;
use crate::load::Loading;
use crate::load::expired_values::{ExpiredValues, Sweeps};
use crate::load::{Loader, Wanted};
use crate::table::{LockMode, slept};
use crate::{Store, Sweeper, charged};
use annulus_core::config::StoreConfig;
use annulus_core::encoding::record::Record;
use annulus_core::patch::PATCHED_BYTES_ABOVE;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;

/// Between two sweeps, the log goes on by this share of the store, so that sweeps cost little for each record …
const SWEEP_SHARE: u64 = 8;

/// … or by this one near the memory limit …
const SWEEP_SHARE_NEAR_LIMIT: u64 = 16;

/// … but at least by so many bytes.
const SWEEP_BYTES_MIN: u64 = 1 << 20;

/// So many of a group's first records tell its time. A replica's repairs have older stamps than the others.
const DATING_RECORDS: usize = 8;

impl Sweeps {
    /// Removes the cells of a shard that have expired by this time, and returns their bytes.
    fn remove_expired(&self, store: &Store, shard: usize, by: WallTime) -> i64 {
        let bytes = Cell::new(0);
        let swept = store.table.sweep(shard, by, u32::MAX, LockMode::Spins, |cell| {
            // The log may end with a patch of a long value, so its removal needs a record. A log with patches has these
            // records. The record of a transaction is needed to resolve its locks.
            let stays = self.has_met_patch && cell.value().len() > PATCHED_BYTES_ABOVE
                || is_unresolved(cell.key(), cell.expires_at());
            bytes.set(bytes.get() + if stays { 0 } else { charged(cell) });
            !stays
        });
        store.memory.release(-swept.unwrap_or_default().bytes);
        bytes.get()
    }
}

impl Loader<'_> {
    /// Has it free expired values. The store must still be empty.
    #[must_use]
    pub fn freeing(self, values: ExpiredValues) -> Self {
        let never = WallTime(u64::MAX);
        // No sweep then walks a shard in which nothing has expired.
        (0..self.store.table.shards()).for_each(|shard| self.store.table.notes.set_soonest(shard, never));
        Self { sweeps: Some(Sweeps::new(values)), ..self }
    }

    /// Frees what had expired when this group was made, if a sweep is due.
    pub(super) fn sweep_before(&mut self, group: &[u8]) {
        let Some(sweeps) = &mut self.sweeps else { return };
        let stamps = Record::all(group).filter_map(|record| match record? {
            Record::Stored { cell, .. } => Some(cell.version.stamp),
            Record::Patched { version, .. } => Some(version.stamp),
            _ => None,
        });
        if let Some(stamp) = stamps.take(DATING_RECORDS).max() {
            sweeps.log_time = stamp.wall();
        }
        sweeps.bytes_left -= group.len() as i64;
        if sweeps.bytes_left >= 0 {
            return;
        }
        let expired_bytes = sweeps.share_count();
        let until = sweeps.values.freed_until(sweeps.log_time);
        if expired_bytes >= self.sweep_interval_bytes() / 2 {
            self.sweep(until);
        }
        let interval_bytes = self.sweep_interval_bytes();
        if let Some(sweeps) = &mut self.sweeps {
            sweeps.bytes_left = interval_bytes;
        }
    }

    fn sweep_interval_bytes(&self) -> i64 {
        let used_bytes = self.store.memory().used_bytes();
        let free_bytes = self.limit_afterwards().map_or(u64::MAX, |max| max.saturating_sub(used_bytes));
        let bytes = used_bytes + self.store.memory().dead_bytes();
        free_bytes.clamp(bytes / SWEEP_SHARE_NEAR_LIMIT, bytes / SWEEP_SHARE).max(SWEEP_BYTES_MIN) as i64
    }

    /// Frees the values in its shards that have expired by this time.
    fn sweep(&mut self, by: WallTime) {
        let (store, Some(sweeps)) = (self.store, &mut self.sweeps) else { return };
        // The cell that has made up for a patch without a base may be gone afterwards.
        self.unpatched.retain(|key, version| store.lacks_version(key, *version));
        for shard in (self.part.0..store.table.shards()).step_by(self.part.1) {
            let freed_bytes = match sweeps.values {
                ExpiredValues::Removed { .. } => sweeps.remove_expired(store, shard, by),
                ExpiredValues::Hollowed { .. } => {
                    slept(store.expiry().hollow_expired(shard, by, u32::MAX, LockMode::Sleeps)).0.bytes_before
                }
            };
            sweeps.uncounted_bytes -= freed_bytes;
            sweeps.has_freed |= freed_bytes > 0;
        }
        sweeps.share_count();
    }

    /// Frees the last expired values, after the last group and [`reload_unpatched`](Self::reload_unpatched).
    /// [`finish`](Self::finish) does that too, but this lets each loader do it on its own thread.
    pub fn free_expired(&mut self) {
        let Some(Sweeps { values, log_time, .. }) = self.sweeps else { return };
        match values {
            ExpiredValues::Removed { now } => self.sweep(now),
            // The clock of a ring's node counts only when it has been compared with those of the others.
            ExpiredValues::Hollowed { .. } => {
                seeded_bug!(HollowedByMachineClock => let log_time = WallTime(u64::MAX));
                self.sweep(values.freed_until(log_time));
                // The expiry of a hollow cell may still have to be announced.
                for shard in (self.part.0..self.store.table.shards()).step_by(self.part.1) {
                    self.store.table.notes.set_soonest(shard, WallTime(0));
                }
            }
        }
        self.sweeps = None;
    }

    /// Leaves the last expired values to `Loading::remove_expired`, which can record their removal.
    #[must_use]
    pub fn keeping_last_expired(self) -> Self {
        Self { sweeps: None, ..self }
    }

    /// Loads the keys again whose patches may lack their base only because that was freed. `load` must pass all files
    /// to the loader that it gets. It is not called if there is no such key.
    ///
    /// # Errors
    /// That of `load`.
    pub fn reload_unpatched<T, E>(
        loaders: &mut [Self],
        load: impl FnOnce(&mut Loader<'_>) -> Result<T, E>,
    ) -> Result<(), E> {
        let has_freed = |loader: &&Self| loader.sweeps.as_ref().is_some_and(|sweeps| sweeps.has_freed);
        let keys: HashSet<Box<[u8]>> =
            loaders.iter().filter(has_freed).flat_map(Self::unpatched).map(Box::from).collect();
        let Some(loader) = loaders.first_mut().filter(|_| !keys.is_empty()) else { return Ok(()) };
        // In the store itself, the log's removals would hit other keys that were stored again.
        let apart = Store::new(&StoreConfig::default());
        let filter = |key: &[u8]| if keys.contains(key) { Wanted::Value } else { Wanted::Nothing };
        load(&mut Loader::selecting(&apart, &filter))?;
        for key in &keys {
            apart.replica().inspect(apart.hash(key), key, |cell| {
                if let Some(cell) = cell {
                    loader.put(loader.store.hash(key), key, &cell);
                }
            });
            apart.remove(apart.table.entry(apart.hash(key), key), loader.latest);
        }
        Ok(())
    }
}

impl<'s> Loading<'s> {
    /// Removes the expired values that a standalone store's loader has left, because their removal needs a record. The
    /// journal must have begun.
    pub fn remove_expired(self, now: WallTime) {
        self.store.expiry().sweep(&mut Sweeper::new(0, 1), now, usize::MAX);
        // No answer of this thread depends on these records.
        self.store.journal().take_awaited();
    }
}
