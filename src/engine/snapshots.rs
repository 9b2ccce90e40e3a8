//! Drives the [policy of snapshots](SnapshotPolicy) in an engine, in short steps of its one thread, between the syncs.
//!
//! Invariant: an error of a snapshot, or of measuring the space, is no error of the engine: the log is still complete.

use std::io;
use std::time::Duration;

use crate::directory::Directory;
use crate::error::EngineError;
use crate::log::Log;
use annulus_core::config::SYNC_INTERVAL;
use annulus_core::types::Timestamp;
use annulus_durability::{
    LogDirectory, LogState, Manifest, SnapshotPolicy, SnapshotStep, SnapshotWriter, is_passing,
};
use annulus_store::Store;

/// How often an engine checks that the files of its directory are still there.
const CHECKING_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Snapshots {
    directory: Directory,
    policy: SnapshotPolicy<Directory>,
    /// The snapshot that is being written, and the length of the log that it replaces.
    writing: Option<(SnapshotWriter<Directory>, u64)>,
    /// How far the log had come at the last poll, and when the next poll is due.
    log: LogState,
    poll_at: Timestamp,
    /// When the files are to be checked next.
    check_at: Timestamp,
}

impl Snapshots {
    pub(crate) fn new(directory: Directory, last: Manifest, store: &Store, log: &Log) -> Self {
        let policy = SnapshotPolicy::new(directory.clone(), last, log.now());
        let mut snapshots = Self {
            directory,
            policy,
            writing: None,
            log: LogState::default(),
            poll_at: log.now(),
            check_at: log.now(),
        };
        // If this fails, the log keeps the error for the callers.
        let _ = snapshots.poll(store, log).and_then(|()| snapshots.catch_up(store, log));
        snapshots
    }

    /// Writes a snapshot at once if many runs have ended before their threads could write one.
    fn catch_up(&mut self, store: &Store, log: &Log) -> Result<(), EngineError> {
        if !self.policy.is_overdue(self.log) {
            return Ok(());
        }
        self.begin(store, log)?;
        while self.writing.is_some() {
            if !self.advance(store, log)? {
                log.sync(store)?;
                self.log = log.sync_in_background(store)?.0;
            }
        }
        Ok(())
    }

    /// Whether all changes are synced, and neither a snapshot nor a full disk needs further polls.
    pub(crate) fn is_idle(&self, store: &Store) -> bool {
        self.writing.is_none() && self.log.synced >= store.journal().last() && !store.journal().is_full()
    }

    /// The time until the next [`poll`](Self::poll) is due.
    pub(crate) fn until_poll(&self, log: &Log) -> Duration {
        Duration::from_nanos(self.poll_at.nanos_since(log.now()))
    }

    /// Syncs the log, checks the files, measures the space, and begins a snapshot or a segment, each if it is due.
    pub(crate) fn poll(&mut self, store: &Store, log: &Log) -> Result<(), EngineError> {
        let now = log.now();
        if now < self.poll_at {
            return Ok(());
        }
        self.poll_at = now.after(SYNC_INTERVAL);
        let (state, sync_at) = log.sync_in_background(store).inspect_err(|_| {
            if !log.is_barred() {
                self.policy.on_full_disk();
            }
        })?;
        self.log = state;
        if sync_at > now {
            self.poll_at = sync_at;
        }
        if now >= self.check_at {
            self.check_at = now.after(CHECKING_INTERVAL);
            log.check_files(store)?;
        }
        self.measure_space(store, log, now);
        if self.policy.is_due(self.log, now) {
            self.begin(store, log)?;
        }
        if log.wants_segment(store)? && !self.policy.space().is_full() {
            // After a passing error the segment grows on. The log keeps any other one for the callers.
            let _ = log.begin_segment(store);
        }
        Ok(())
    }

    /// Begins a snapshot, unless one is being written, has failed a moment ago, or does not fit.
    fn begin(&mut self, store: &Store, log: &Log) -> Result<(), EngineError> {
        let now = log.now();
        if self.policy.may_begin(now) && self.policy.space().fits_snapshot() {
            let LogState { segment, bytes, .. } = log.begin_segment(store)?;
            let wants_spares = log.take_wants_spares(store)?;
            let mut writer = self.policy.begin(store, segment, fastrand::u64(..), now);
            if wants_spares && self.policy.keeps_spares(bytes) {
                writer.keep_spares();
            }
            self.writing = Some((writer, bytes));
        }
        Ok(())
    }

    /// Refuses new values if the disk has little space, and takes them again otherwise.
    fn measure_space(&mut self, store: &Store, log: &Log, now: Timestamp) {
        let has_write_failed = store.journal().is_full() && !self.policy.space().is_full();
        if has_write_failed || self.policy.is_space_stale(self.log, now) {
            match self.policy.measure_space(store, self.log, now) {
                Err(error) if is_passing(&error) => {}
                measured => log.set_disk_full(store, measured.is_ok() && self.policy.space().is_full()),
            }
        }
    }

    /// Writes a page of the snapshot; returns whether the next one can follow at once.
    pub(crate) fn advance(&mut self, store: &Store, log: &Log) -> Result<bool, EngineError> {
        let Some((writer, replaced_bytes)) = &mut self.writing else { return Ok(false) };
        let left_bytes = self.policy.space().left_by_snapshot();
        let ended = match writer.advance(store, self.log.synced) {
            Ok(SnapshotStep::Waits) => return Ok(false),
            Ok(SnapshotStep::Wrote)
                if self.directory.available_bytes().is_ok_and(|free| free < left_bytes) =>
            {
                Err(io::ErrorKind::StorageFull.into())
            }
            Ok(SnapshotStep::Wrote) => return Ok(true),
            Ok(SnapshotStep::Complete(manifest)) => {
                self.log = log.on_replaced(store, *replaced_bytes)?;
                Ok(manifest)
            }
            Err(error) => Err(error),
        };
        self.writing = None;
        let now = log.now();
        match ended {
            Ok(manifest) => self.policy.on_complete(store, manifest, now),
            Err(error) => _ = self.policy.on_failure(&error, now),
        }
        self.measure_space(store, log, now);
        Ok(false)
    }
}
