//! Replaces the older part of an engine's log by a snapshot, and watches the space on the disk.
//!
//! Invariant: a snapshot that fails leaves the log complete, and is tried again later. Values are refused while there
//! is still space for removals, and for the snapshot that frees their space.

use std::time::Instant;

use crate::directory::Directory;
use crate::error::EngineError;
use crate::log::Log;
use annulus_core::config::durability::{
    FREE_BYTES_MIN, FULL_SNAPSHOT_RETRY_PAUSE, LOG_BYTES_MIN, LOG_PER_OUTDATED, RESERVE_BYTES_LEAST,
    SNAPSHOT_LEAVES_BYTES,
};
use annulus_durability::{Manifest, SnapshotSizes, SnapshotStep, SnapshotWriter, remove_spares};
use annulus_store::Store;

pub(crate) struct Snapshots {
    directory: Directory,
    last: Manifest,
    /// The snapshot that is being written, and the length of the log that it replaces.
    writing: Option<(SnapshotWriter<Directory>, u64)>,
    /// The last group on disk, and the length of the log.
    synced: u64,
    log_bytes: u64,
    free_bytes: u64,
    /// When a snapshot may begin, after one that has failed or was written for lack of space.
    next_at: Instant,
}

impl Snapshots {
    pub(crate) fn new(directory: Directory, last: Manifest) -> Self {
        let next_at = Instant::now();
        Self { directory, last, writing: None, synced: 0, log_bytes: 0, free_bytes: u64::MAX, next_at }
    }

    /// Refuses new values if the disk has little space, and takes them again otherwise.
    pub(crate) fn attend_space(&mut self, store: &Store) {
        if let Ok(free) = annulus_durability::layout::free_bytes(&self.directory.values) {
            self.free_bytes = free.unwrap_or(u64::MAX);
        }
        store.set_disk_full(self.free_bytes < FREE_BYTES_MIN);
    }

    /// Syncs the log, and begins a snapshot if one is due.
    pub(crate) fn attend(&mut self, store: &Store, log: &Log) -> Result<(), EngineError> {
        (self.synced, self.log_bytes) = log.sync_beside(store)?;
        self.attend_space(store);
        if self.writing.is_some() || Instant::now() < self.next_at {
            return Ok(());
        }
        let is_tight = self.free_bytes < store.used_bytes() + 2 * FREE_BYTES_MIN;
        let least = if is_tight { self.free_bytes.saturating_sub(FREE_BYTES_MIN) / 2 } else { u64::MAX };
        // The removal of a long value makes a short log, and outdates much.
        let is_short = is_tight && self.free_bytes < FREE_BYTES_MIN && self.last.note_changes(store) > 0;
        let is_long = self.log_bytes > least.clamp(RESERVE_BYTES_LEAST, LOG_BYTES_MIN)
            && (is_tight || self.log_bytes > self.last.note_changes(store) * LOG_PER_OUTDATED);
        if is_short || is_long {
            let (segment, replaced_bytes) = log.begin_segment(store)?;
            let (disk, sizes) = (self.directory.clone(), SnapshotSizes::of(store));
            let mut writer =
                SnapshotWriter::begin(disk, store, &mut self.last, segment, sizes, fastrand::u64(..));
            if is_tight {
                // Those that a node has left. What cannot be removed only takes space.
                let _ = remove_spares(&self.directory);
                writer.free_space_early();
            }
            self.writing = Some((writer, replaced_bytes));
        }
        Ok(())
    }

    /// Writes a page of the snapshot; returns whether the next one can follow at once.
    pub(crate) fn advance(&mut self, store: &Store, log: &Log) -> Result<bool, EngineError> {
        let Some((writer, replaced_bytes)) = &mut self.writing else { return Ok(false) };
        let has_failed = match writer.advance(store, self.synced) {
            Ok(SnapshotStep::Waits) => return Ok(false),
            Ok(SnapshotStep::Complete(manifest)) => {
                log.note_replaced(store, *replaced_bytes)?;
                self.last = manifest;
                false
            }
            Ok(SnapshotStep::Wrote) => {
                self.attend_space(store);
                if self.free_bytes >= SNAPSHOT_LEAVES_BYTES {
                    return Ok(true);
                }
                true
            }
            Err(_) => true,
        };
        self.writing = None;
        self.attend_space(store);
        if has_failed || self.free_bytes < FREE_BYTES_MIN {
            self.next_at = Instant::now() + FULL_SNAPSHOT_RETRY_PAUSE;
        }
        Ok(false)
    }
}
