//! What is known of each shard without looking at its cells, such as whether a walk over them is worthwhile.
//!
//! Invariant: notes are changed under the shard's lock. A walk that must not miss a cell reads them under that lock
//! too; others may miss what is stored meanwhile.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use crossbeam::utils::CachePadded;

use crate::config::LARGE_BYTES_MIN;
use crate::memory::space_counts::SpaceCounts;
use crate::memory::timed_hashes::TimedHashes;
use annulus_core::types::{Stamp, WallTime};

/// The notes of all shards, each kind in an array of its own, so that what is only read stays in every core's cache.
pub(crate) struct ShardNotes {
    pub(crate) spaces: SpaceCounts,
    pub(crate) timed: CachePadded<TimedHashes>,
    /// Number of fields that were removed because they had expired.
    pub(crate) expired_fields: CachePadded<AtomicU64>,
    /// Number of cells with a value that may expire.
    expiring: Box<[AtomicU32]>,
    /// No value of the shard expires before this time.
    soonest: Box<[AtomicU64]>,
    /// No field of a hash in the shard expires before this time.
    soonest_field: Box<[AtomicU64]>,
    /// Whether any shard has ever had a value that may expire.
    had_expiring: AtomicBool,
    /// Number of dead cells.
    dead: Box<[AtomicU32]>,
    /// The highest stamp of all cells that were removed: new keys get higher ones.
    removed: Box<[AtomicU64]>,
    /// How often cells were removed. It wraps around.
    removals: Box<[AtomicU32]>,
    /// Whether a replica has stored anything since the last comparison walked over the shard.
    written: Box<[AtomicBool]>,
    /// The highest stamp that the last comparison found.
    highest: Box<[AtomicU64]>,
    /// Whether any cell has changed since a snapshot asked. Stored cells count only while the journal records them.
    changed: Box<[AtomicBool]>,
    /// No large cell of the shard has more bytes.
    largest: Box<[AtomicU32]>,
}

impl ShardNotes {
    pub(crate) fn new(shards: usize) -> Self {
        let numbers = || (0..shards).map(|_| AtomicU64::new(0)).collect();
        let counts = || (0..shards).map(|_| AtomicU32::new(0)).collect();
        let flags = || (0..shards).map(|_| AtomicBool::new(false)).collect();
        Self {
            spaces: SpaceCounts::new(shards),
            timed: CachePadded::default(),
            expired_fields: CachePadded::default(),
            expiring: counts(),
            soonest: numbers(),
            soonest_field: (0..shards).map(|_| AtomicU64::new(u64::MAX)).collect(),
            had_expiring: AtomicBool::new(false),
            dead: counts(),
            removed: numbers(),
            removals: counts(),
            written: flags(),
            highest: numbers(),
            changed: flags(),
            largest: counts(),
        }
    }

    /// Number of cells with a value that may expire.
    pub(crate) fn expiring(&self, shard: usize) -> u32 {
        self.expiring[shard].load(Ordering::Relaxed)
    }

    /// Whether a value of the shard may have expired by this time.
    #[inline]
    pub(crate) fn may_have_expired(&self, shard: usize, by: WallTime) -> bool {
        self.soonest[shard].load(Ordering::Relaxed) <= by.0 && self.expiring(shard) > 0
    }

    /// A time that is not after the soonest expiry time of a value in the shard.
    pub(crate) fn soonest(&self, shard: usize) -> WallTime {
        WallTime(self.soonest[shard].load(Ordering::Relaxed))
    }

    /// Records the expiry time of a value. Mostly another one expires sooner, and the note is only read.
    #[inline]
    pub(crate) fn record_expiry(&self, shard: usize, at: WallTime) {
        if at.0 < self.soonest[shard].load(Ordering::Relaxed) {
            self.set_soonest(shard, at);
        }
    }

    /// Records the soonest expiry time of all values of a shard.
    #[inline]
    pub(crate) fn set_soonest(&self, shard: usize, at: WallTime) {
        self.soonest[shard].store(at.0, Ordering::Relaxed);
    }

    /// A time that is not after the soonest expiry time of a field in the shard.
    pub(crate) fn soonest_field(&self, shard: usize) -> WallTime {
        WallTime(self.soonest_field[shard].load(Ordering::Relaxed))
    }

    /// Records such a time.
    pub(crate) fn set_soonest_field(&self, shard: usize, at: WallTime) {
        self.soonest_field[shard].store(at.0, Ordering::Relaxed);
    }

    /// Whether any value has ever had an expiry time.
    #[inline]
    pub(crate) fn had_expiring(&self) -> bool {
        self.had_expiring.load(Ordering::Relaxed)
    }

    /// Number of dead cells.
    pub(crate) fn dead(&self, shard: usize) -> u32 {
        self.dead[shard].load(Ordering::Relaxed)
    }

    /// Adds to the number of expiring values and to that of dead cells; negative amounts are subtracted.
    #[inline]
    pub(crate) fn count(&self, shard: usize, expiring: i32, dead: i32) {
        // Subtracts by wrapping. The counts never become negative, because each cell was counted when it was stored.
        if expiring != 0 {
            self.expiring[shard].fetch_add(expiring as u32, Ordering::Relaxed);
            // It is written once, so that it stays in every core's cache.
            if !self.had_expiring() {
                self.had_expiring.store(true, Ordering::Relaxed);
            }
        }
        if dead != 0 {
            self.dead[shard].fetch_add(dead as u32, Ordering::Relaxed);
            self.record_changed(shard);
        }
    }

    /// The highest stamp of a removed cell.
    #[inline]
    pub(crate) fn removed(&self, shard: usize) -> Stamp {
        Stamp(self.removed[shard].load(Ordering::Relaxed))
    }

    /// Records the stamp of a removal.
    #[inline]
    pub(crate) fn record_removed(&self, shard: usize, stamp: Stamp) {
        self.record_issued(shard, stamp);
        self.record_changed(shard);
    }

    /// A reader that finds a key absent twice, with the same number here, knows that it was absent in between.
    #[inline]
    pub(crate) fn removals(&self, shard: usize) -> u32 {
        self.removals[shard].load(Ordering::Relaxed)
    }

    /// Counts a removal of any kind, while the shard's seqlock is open.
    #[inline]
    pub(crate) fn count_removal(&self, shard: usize) {
        self.removals[shard].store(self.removals(shard).wrapping_add(1), Ordering::Relaxed);
    }

    /// Has new keys of a shard get stamps above this one.
    #[inline]
    pub(crate) fn record_issued(&self, shard: usize, stamp: Stamp) {
        self.removed[shard].fetch_max(stamp.0, Ordering::Relaxed);
    }

    /// The highest stamp of a removed cell, in all shards.
    pub(crate) fn all_removed(&self) -> Stamp {
        Stamp(self.removed.iter().map(|stamp| stamp.load(Ordering::Relaxed)).max().unwrap_or(0))
    }

    /// Records that an earlier process may have removed cells up to this stamp from any shard.
    pub(crate) fn record_all_removed(&self, stamp: Stamp) {
        self.removed.iter().for_each(|removed| _ = removed.fetch_max(stamp.0, Ordering::Relaxed));
    }

    /// Records that a cell changes, before the journal does. Mostly the flag is set already, and is only read.
    #[inline]
    pub(crate) fn record_changed(&self, shard: usize) {
        if !self.changed[shard].load(Ordering::Relaxed) {
            self.changed[shard].store(true, Ordering::Relaxed);
        }
    }

    /// Whether a cell has changed since the last call.
    pub(crate) fn take_changed(&self, shard: usize) -> bool {
        self.changed[shard].swap(false, Ordering::Relaxed)
    }

    /// Records the size of a stored cell.
    #[inline]
    pub(crate) fn record_size(&self, shard: usize, bytes: usize) {
        if bytes >= LARGE_BYTES_MIN && bytes > self.largest(shard) {
            self.set_largest(shard, bytes);
        }
    }

    /// An upper bound of the sizes of a shard's large cells.
    pub(crate) fn largest(&self, shard: usize) -> usize {
        self.largest[shard].load(Ordering::Relaxed) as usize
    }

    pub(crate) fn set_largest(&self, shard: usize, bytes: usize) {
        self.largest[shard].store(bytes as u32, Ordering::Relaxed);
    }

    /// Records that a replica has stored a cell. Mostly the flag is set already, and is only read.
    #[inline]
    pub(crate) fn record_written(&self, shard: usize) {
        if !self.written[shard].load(Ordering::Relaxed) {
            self.written[shard].store(true, Ordering::Relaxed);
        }
    }

    /// Whether the shard has no cell above `stamp`, as far as that is known without a walk. The caller holds its lock.
    pub(crate) fn is_quiet(&self, shard: usize, stamp: Stamp) -> bool {
        !self.written[shard].load(Ordering::Relaxed) && self.highest[shard].load(Ordering::Relaxed) <= stamp.0
    }

    /// Records the highest stamp that a walk under the shard's lock has found.
    pub(crate) fn record_walked(&self, shard: usize, highest: Stamp) {
        self.written[shard].store(false, Ordering::Relaxed);
        self.highest[shard].store(highest.0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shard_is_quiet_until_something_is_written_or_lies_above() {
        let notes = ShardNotes::new(2);
        assert!(notes.is_quiet(1, Stamp(0)));
        notes.record_written(1);
        assert!(!notes.is_quiet(1, Stamp(9)) && notes.is_quiet(0, Stamp(9)));
        notes.record_walked(1, Stamp(7));
        assert!(notes.is_quiet(1, Stamp(7)) && !notes.is_quiet(1, Stamp(6)));
    }
}
