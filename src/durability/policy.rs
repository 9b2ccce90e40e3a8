//! Decides when a snapshot replaces the older part of the log, and watches the space on the disk. A node and an engine
//! share these decisions.
//!
//! Invariant: at most one snapshot is written at a time. One that fails leaves the log complete, and is tried again
//! later. Spares, and other files that are only kept, never take space that anything else needs.
//!
//! The caller provides the time, drives the [`SnapshotWriter`], and refuses values while the [`Space`] is full.

use std::io;
use std::time::Duration;

use crate::commit_log::LogState;
use crate::config::{SEGMENT_BYTES, SHORT_SEGMENTS_MAX, SPACE_INTERVAL, SPACE_INTERVAL_BYTES};
use crate::disk::{LogDirectory, is_passing, unless_passing};
use crate::manifest::Manifest;
use crate::snapshot::{SnapshotSizes, SnapshotWriter};
use crate::space::Space;
use crate::spares::remove_spares;
use annulus_core::config::{FULL_SNAPSHOT_RETRY_PAUSE, LOG_BYTES_MIN, RESERVE_BYTES_LEAST};
use annulus_core::types::Timestamp;
use annulus_store::Store;

/// Pause before a failed snapshot is tried again.
const SNAPSHOT_RETRY_PAUSE: Duration = Duration::from_secs(60);

/// Spares are removed if no segment of the commit log has begun for this long.
const SPARES_UNUSED_MAX: Duration = Duration::from_secs(600);

/// While the disk has ample space, the log may be this many times as long as the outdated parts of the last snapshot.
const LOG_PER_OUTDATED: u64 = 2;

/// The pause before work on the files is tried again that has failed with this error, and for which no write waits.
#[must_use]
pub fn retry_pause(error: &io::Error) -> Duration {
    if is_passing(error) { FULL_SNAPSHOT_RETRY_PAUSE } else { SNAPSHOT_RETRY_PAUSE }
}

/// The snapshots of one directory.
pub struct SnapshotPolicy<D> {
    disk: D,
    /// The last snapshot, and the length of its parts that are outdated.
    manifest: Manifest,
    outdated_bytes: u64,
    /// Whether a check has found damage that no snapshot has replaced.
    is_damaged: bool,
    /// When the snapshot began that is being written.
    writing_since: Option<Timestamp>,
    /// When the next snapshot may begin after a failure, and when a lack of space may begin it.
    retry_at: Timestamp,
    frees_at: Timestamp,
    /// The space on the disk, when it was measured, and the length of the log then.
    space: Space,
    measured_at: Option<(Timestamp, u64)>,
    /// The segment of the log, and when it was first seen.
    segment_since: (u64, Timestamp),
}

impl<D: LogDirectory> SnapshotPolicy<D> {
    /// The policy of a directory whose last snapshot has this manifest.
    pub fn new(disk: D, manifest: Manifest, now: Timestamp) -> Self {
        Self {
            disk,
            manifest,
            outdated_bytes: 0,
            is_damaged: false,
            writing_since: None,
            retry_at: Timestamp::default(),
            frees_at: Timestamp::default(),
            space: Space::default(),
            measured_at: None,
            segment_since: (0, now),
        }
    }

    /// The manifest of the last snapshot.
    pub const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The space on the disk when it was last measured.
    pub const fn space(&self) -> Space {
        self.space
    }

    /// Whether a snapshot is being written.
    pub const fn is_writing(&self) -> bool {
        self.writing_since.is_some()
    }

    /// Whether the files have damage that no snapshot has replaced.
    pub const fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    /// Has the next snapshot begin at once and write all values, because a file is damaged.
    pub fn on_damage(&mut self) {
        self.is_damaged = true;
        self.manifest.outdate();
    }

    /// Frees what space it can, because a write has found the disk full.
    pub fn on_full_disk(&mut self) {
        // If this fails, so does the next attempt to write.
        let _ = remove_spares(&self.disk);
        self.disk.give_up_oldest();
        self.space.free = 0;
        self.measured_at = None;
    }

    /// Whether [`measure_space`](Self::measure_space) is due.
    pub fn is_space_stale(&self, log: LogState, now: Timestamp) -> bool {
        self.measured_at.is_none_or(|(at, bytes)| {
            now >= at.after(SPACE_INTERVAL) || log.bytes >= bytes + SPACE_INTERVAL_BYTES
        })
    }

    /// When that is due at the latest.
    pub fn space_due_at(&self) -> Option<Timestamp> {
        self.measured_at.map(|(at, _)| at.after(SPACE_INTERVAL))
    }

    /// Measures the space on the disk, and frees some if it is tight.
    ///
    /// # Errors
    /// An I/O error.
    pub fn measure_space(&mut self, store: &Store, log: LogState, now: Timestamp) -> io::Result<()> {
        self.measured_at = Some((now, log.bytes));
        if !self.is_writing() {
            self.outdated_bytes = self.manifest.record_changes(store);
        }
        if self.segment_since.0 != log.segment {
            self.segment_since = (log.segment, now);
        }
        let measure = || Space::measure(&self.disk, store, log.bytes);
        let mut space = measure()?;
        let is_idle = now >= self.segment_since.1.after(SPARES_UNUSED_MAX);
        if (space.is_tight || is_idle) && unless_passing(remove_spares(&self.disk))? == Some(true) {
            space = measure()?;
        }
        while space.is_tight && self.disk.give_up_oldest() {
            space = measure()?;
        }
        self.space = space;
        Ok(())
    }

    /// Whether a snapshot may begin: none is being written, and none has failed a moment ago.
    pub fn may_begin(&self, now: Timestamp) -> bool {
        !self.is_writing() && now >= self.retry_at
    }

    /// Whether a snapshot is needed, because the log is long or has many short segments, space is short, or a file is
    /// damaged.
    pub fn is_due(&self, log: LogState, now: Timestamp) -> bool {
        self.is_damaged
            || log.bytes > self.log_bytes_max()
            || self.is_overdue(log)
            || self.frees_space(log, now)
    }

    /// The length of the log above which a snapshot is worth its cost.
    fn log_bytes_max(&self) -> u64 {
        LOG_BYTES_MIN.max(self.outdated_bytes * if self.space.is_ample { LOG_PER_OUTDATED } else { 1 })
    }

    /// Whether short runs have left many segments, or a log that is twice as long as it should be. A process that may
    /// end soon too writes a snapshot before it serves.
    pub fn is_overdue(&self, log: LogState) -> bool {
        let segments = log.segment.saturating_sub(self.manifest.segment);
        segments > log.bytes / SEGMENT_BYTES + SHORT_SEGMENTS_MAX || log.bytes / 2 > self.log_bytes_max()
    }

    /// Whether space is short, and a snapshot may free some.
    fn frees_space(&self, log: LogState, now: Timestamp) -> bool {
        // The removal of a long value makes a short log, and outdates much.
        let is_stale =
            self.manifest.parts.is_empty() || self.outdated_bytes > 0 || log.bytes > RESERVE_BYTES_LEAST;
        let is_short = self.space.is_full() && is_stale || self.space.is_log_too_long();
        is_short && self.space.fits_snapshot() && now >= self.frees_at
    }

    /// Whether so many bytes of replaced segments are worth keeping as spares, for a log that wants spares. Only a log
    /// that grows will overwrite them, and segments with bad sectors are to go.
    pub const fn keeps_spares(&self, replaced_bytes: u64) -> bool {
        replaced_bytes > LOG_BYTES_MIN && !self.space.is_tight && !self.is_damaged
    }

    /// Begins a snapshot that replaces the log before `segment`, which has just begun. `seed` determines the ids of
    /// files. Its end must be reported to [`on_complete`](Self::on_complete) or [`on_failure`](Self::on_failure).
    ///
    /// # Panics
    /// If a snapshot is being written.
    pub fn begin(&mut self, store: &Store, segment: u64, seed: u64, now: Timestamp) -> SnapshotWriter<D> {
        assert!(!self.is_writing(), "one snapshot is written at a time");
        self.writing_since = Some(now);
        let sizes = SnapshotSizes::of(store);
        let mut writer =
            SnapshotWriter::begin(self.disk.clone(), store, &mut self.manifest, segment, sizes, seed);
        if self.space.is_tight {
            writer.free_space_early();
        }
        writer
    }

    /// Records that the snapshot has replaced the last one.
    pub fn on_complete(&mut self, store: &Store, manifest: Manifest, now: Timestamp) {
        self.end(now);
        self.manifest = manifest;
        self.is_damaged = false;
        self.outdated_bytes = self.manifest.record_changes(store);
    }

    /// Records that a snapshot has failed, or could not begin. Returns the pause before the next try.
    pub fn on_failure(&mut self, error: &io::Error, now: Timestamp) -> Duration {
        self.end(now);
        let pause = retry_pause(error);
        self.retry_at = now.after(pause);
        pause
    }

    fn end(&mut self, now: Timestamp) {
        if let Some(begun) = self.writing_since.take() {
            // While removals go on, snapshots that free space take at most half of the time.
            self.frees_at = now.after(SPACE_INTERVAL.max(Duration::from_nanos(now.nanos_since(begun))));
            self.measured_at = None;
        }
    }
}
