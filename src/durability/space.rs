//! The space on the disk, and what follows from it: when values are refused, and when a snapshot begins early.
//!
//! Invariant: values of clients leave enough space for a snapshot that replaces one part after another. Only a snapshot
//! frees the space of removed keys, so otherwise a disk that the store has filled could never be emptied.

use std::io;

use crate::config::PART_BYTES;
use crate::disk::LogDirectory;
use annulus_core::config::{FREE_BYTES_MIN, RESERVE_BYTES, SNAPSHOT_LEAVES_BYTES};
use annulus_store::Store;

/// By how much a cell may be longer in a file than in memory.
const CELL_BYTES_ON_DISK_MORE: u64 = 16;

/// What was found at one time, in bytes.
#[derive(Clone, Copy, Default, Debug)]
pub struct Space {
    /// The free space, including a node's reserve.
    pub free: u64,
    /// Whether a second snapshot fits with room to spare, beside the log that grows while it is written.
    pub(crate) is_ample: bool,
    /// Whether a second snapshot may not fit beside the first. Otherwise the remaining fields are not measured.
    pub is_tight: bool,
    /// An upper estimate of the length of a snapshot of the store.
    live: u64,
    /// The length of the parts of snapshots, and of the commit log.
    parts: u64,
    log: u64,
}

impl Space {
    pub(crate) fn measure(disk: &impl LogDirectory, store: &Store, log: u64) -> io::Result<Self> {
        let free = disk.available_bytes()?;
        let used = store.memory().used_bytes() + store.memory().dead_bytes();
        if free > used + 2 * FREE_BYTES_MIN {
            return Ok(Self { free, is_ample: free > 2 * (used + FREE_BYTES_MIN), ..Self::default() });
        }
        let live =
            used.saturating_sub(store.memory().table_bytes()) + store.len() as u64 * CELL_BYTES_ON_DISK_MORE;
        Ok(Self {
            free,
            is_ample: false,
            is_tight: true,
            live,
            parts: disk.file_bytes()?.saturating_sub(log),
            log,
        })
    }

    /// What only the commit log has: the parts grow by this before the log can be removed.
    fn growth(self) -> u64 {
        self.live.saturating_sub(self.parts).min(self.log)
    }

    /// What a snapshot needs beside the present files: that, and one part beside the one that it replaces.
    pub fn needed(self) -> u64 {
        self.growth() + self.live.min(self.parts).min(PART_BYTES + PART_BYTES / 4)
    }

    /// What a snapshot leaves for the commit log. One of an empty store may take the last bytes.
    pub fn left_by_snapshot(self) -> u64 {
        if self.is_tight { self.live.min(SNAPSHOT_LEAVES_BYTES) } else { SNAPSHOT_LEAVES_BYTES }
    }

    /// Values of clients are refused while less than this is free.
    pub fn free_min(self) -> u64 {
        FREE_BYTES_MIN.max(self.needed() + RESERVE_BYTES)
    }

    /// Whether values of clients are refused.
    pub fn is_full(self) -> bool {
        self.free < self.free_min()
    }

    /// Whether a snapshot fits. One that does not would only take the space that removals need.
    pub fn fits_snapshot(self) -> bool {
        self.free >= self.needed() + self.left_by_snapshot()
    }

    /// Whether the commit log must be replaced soon, or values would be refused for its sake.
    pub(crate) fn is_log_too_long(self) -> bool {
        self.growth() > RESERVE_BYTES && self.free < 2 * self.growth() + FREE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_before_new_keys_are_refused_and_fits_when_they_are() {
        for (disk_mib, parts_mib) in [(200, 0), (370, 0), (370, 150), (4_000, 0), (100_000, 99_000)] {
            let with_log = |log_mib: u64| {
                let parts = parts_mib << 20;
                let log = log_mib << 20;
                let free = (disk_mib << 20) - parts - log;
                Space { free, is_ample: false, is_tight: true, live: parts + log, parts, log }
            };
            let full_at = (0..).find(|mib| with_log(*mib).is_full()).expect("it fills");
            assert!(with_log(full_at).fits_snapshot(), "{disk_mib}, {parts_mib}");
            assert!(with_log(full_at * 3 / 4).is_log_too_long(), "{disk_mib}, {parts_mib}");
        }
    }
}
