//! Drives the [policy of snapshots](SnapshotPolicy) in a node: runs their threads, answers the clients that ask for
//! one, keeps the replaced log where that is wanted, and reports the space on the disk.
//!
//! Invariant: at most one snapshot or check of the files runs at a time, each in a thread of its own.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::backlog;
use crate::files::Directory;
use crate::history::{self, Keeping};
use crate::node_log::NodeLog;
use crate::pace::Pace;
use annulus_core::config::{RESERVE_BYTES, RESERVE_BYTES_LEAST};
use annulus_core::types::Timestamp;
use annulus_durability::{
    LogState, Manifest, SnapshotPolicy, SnapshotStep, is_passing, is_shortage, unless_passing,
};
use annulus_machine::clock::{Clock, pause};
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;

/// A snapshot rests only while it has written this many times what the commit log has grown by since its beginning.
const SNAPSHOT_LEAD: u64 = 2;

/// How often a node looks for old files that it need not keep any more.
const HISTORY_INTERVAL: Duration = Duration::from_secs(2);

/// How often a snapshot that is written looks whether the commit log has been synced as far.
const SNAPSHOT_SYNC_PAUSE: Duration = Duration::from_millis(2);

/// A snapshot that is being written.
struct Writing {
    thread: JoinHandle<io::Result<Option<Manifest>>>,
    /// Length of the log that it replaces.
    replaces_bytes: u64,
    /// The last request of a client that it answers.
    request: u64,
}

pub(super) struct Snapshots {
    pub(super) shared: Arc<Shared>,
    pub(super) clock: Clock,
    pub(super) disk: Directory,
    pub(super) policy: SnapshotPolicy<Directory>,
    writing: Option<Writing>,
    /// Tells the threads of snapshots and checks to end, whatever the setting is changed to meanwhile.
    cancels: Arc<AtomicBool>,
    /// When the history is looked at next, and the thread that shortens it.
    history_at: Timestamp,
    shortening: Option<JoinHandle<()>>,
}

impl Snapshots {
    pub(super) fn new(shared: Arc<Shared>, clock: Clock, disk: Directory, manifest: Manifest) -> Self {
        shared.saving.snapshot_bytes.store(manifest.bytes(), Ordering::Relaxed);
        Self {
            policy: SnapshotPolicy::new(disk.clone(), manifest, clock.now()),
            shared,
            clock,
            disk,
            writing: None,
            cancels: Arc::default(),
            history_at: Timestamp::default(),
            shortening: None,
        }
    }

    /// Ends a running snapshot, which is not needed because the log is complete, and tells a check to end.
    pub(super) fn cancel(&mut self) {
        self.cancels.store(true, Ordering::Relaxed);
        if let Some(writing) = self.writing.take() {
            let _ = writing.thread.join();
        }
        if let Some(thread) = self.shortening.take() {
            let _ = thread.join();
        }
    }

    /// Records that a write has found the disk full.
    pub(super) fn record_no_space(&mut self) {
        self.policy.on_full_disk();
        self.record_space();
    }

    /// Looks up the free space now and then, and refuses new values if there is little.
    pub(super) fn poll_space(&mut self, log: &NodeLog) -> io::Result<()> {
        let now = self.clock.now();
        let (state, written_bytes, is_awaited) = log.with(&self.shared, |log| {
            Ok((log.writer.log().state(), log.written_bytes, log.awaits_measurement()))
        })?;
        if is_awaited || self.policy.is_space_stale(state, now) {
            if self.writing.is_none() {
                self.disk.reserve().fill(RESERVE_BYTES);
            }
            // After a passing error, the last measurement stays in force.
            if unless_passing(self.policy.measure_space(&self.shared.store, state, now))?.is_some() {
                self.record_space();
            }
            log.with(&self.shared, |log| {
                log.record_space(self.policy.space(), written_bytes);
                Ok(())
            })?;
            self.shorten_history(now);
        }
        Ok(())
    }

    /// Has a thread remove what is not to be kept any more, because that takes long for large files.
    fn shorten_history(&mut self, now: Timestamp) {
        self.shortening.take_if(|thread| thread.is_finished());
        if now < self.history_at || self.shortening.is_some() || !self.disk.has_history() {
            return;
        }
        self.history_at = now.after(HISTORY_INTERVAL);
        let disk = self.disk.clone();
        let keeping = Keeping::of(&self.shared.settings);
        let wall = self.clock.wall();
        let shorten = move || {
            disk.shorten_earlier(keeping, wall);
            if !keeping.is_on() {
                let _ = disk.forget_history();
            } else if let Ok(history) = disk.history() {
                history::remove(&history.outdated(keeping, wall));
            }
        };
        // Without a thread, the next look tries again.
        self.shortening = threads::spawn("history", shorten).ok();
    }

    fn record_space(&self) {
        let Shared { saving, store, .. } = &*self.shared;
        let is_full = self.policy.space().is_full();
        saving.free_bytes.store(self.policy.space().free, Ordering::Relaxed);
        if store.memory().set_disk_full(is_full) != is_full {
            let path = self.disk.path().display();
            if is_full {
                tracing::error!(
                    "the disk of {path} is full: values are refused until {} MiB are free",
                    self.policy.space().free_min() >> 20
                );
            } else {
                tracing::info!("the disk of {path} has space again");
            }
        }
    }

    /// Begins a snapshot if the log has become long, and notes when it is complete.
    pub(super) fn poll(&mut self, log: &NodeLog, is_saving: bool, is_checking: bool) -> io::Result<()> {
        if let Some(ended) = self.writing.take_if(|writing| writing.thread.is_finished()) {
            self.record_ended(ended, log)?;
            self.poll_space(log)?;
        }
        let state = log.state(&self.shared)?;
        self.shared.saving.log_bytes.store(state.bytes, Ordering::Relaxed);
        let now = self.clock.now();
        let is_asked = self.shared.saving.requests.are_pending();
        let request = self.shared.saving.requests.last();
        let is_first = !is_saving && self.policy.manifest().parts.is_empty();
        let is_due = is_asked || self.policy.may_begin(now) && (is_first || self.policy.is_due(state, now));
        if is_due && self.writing.is_none() && !is_checking && !self.shared.saving.ends() {
            let fits =
                self.policy.space().fits_snapshot().then_some(()).ok_or(io::ErrorKind::StorageFull.into());
            match fits.and_then(|()| self.begin(log, request, is_saving)) {
                Err(error) if is_passing(&error) => self.record_failed(&error, request),
                begun => begun?,
            }
        }
        self.shared.saving.writes_snapshot.store(self.writing.is_some(), Ordering::Relaxed);
        Ok(())
    }

    fn record_ended(
        &mut self,
        Writing { thread, replaces_bytes, request }: Writing,
        log: &NodeLog,
    ) -> io::Result<()> {
        let now = self.clock.now();
        self.shared.traces.record(now..now, EventKind::Snapshot, "A snapshot ended.");
        match thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked"))) {
            Ok(Some(manifest)) => {
                let new = manifest.parts.iter().filter(|part| part.snapshot == manifest.segment);
                let written_bytes: u64 = new.map(|part| part.bytes).sum();
                let cells: u64 = manifest.parts.iter().map(|part| part.cells).sum();
                tracing::info!(cells, bytes = manifest.bytes(), written_bytes, "wrote a snapshot");
                log.with(&self.shared, |log| {
                    log.writer.log_mut().record_replaced(replaces_bytes);
                    Ok(())
                })?;
                let bytes = manifest.bytes();
                self.policy.on_complete(&self.shared.store, manifest, now);
                self.shared.saving.record_snapshot(bytes, self.clock.wall());
                self.shared.saving.requests.record_ended(request, true);
            }
            Ok(None) if self.shared.run.stopping.load(Ordering::Relaxed) => {
                self.policy.on_failure(&io::ErrorKind::Interrupted.into(), now);
            }
            Ok(None) => self.record_failed(&io::ErrorKind::StorageFull.into(), request),
            Err(error) => self.record_failed(&error, request),
        }
        Ok(())
    }

    fn record_failed(&mut self, error: &io::Error, request: u64) {
        let retry_pause = self.policy.on_failure(error, self.clock.now());
        self.shared.saving.snapshots_failed.fetch_add(1, Ordering::Relaxed);
        self.shared.saving.requests.record_ended(request, false);
        tracing::error!(
            "cannot write a snapshot: {error}; the commit log goes on growing, and the next try is in {} s",
            retry_pause.as_secs()
        );
    }

    pub(super) fn pace(&self) -> Pace {
        Pace::new(Arc::clone(&self.shared), self.clock, Arc::clone(&self.cancels))
    }

    fn begin(&mut self, log: &NodeLog, request: u64, is_saving: bool) -> io::Result<()> {
        let space = self.policy.space();
        let reserve = self.disk.reserve();
        let left_bytes = space.left_by_snapshot();
        if space.is_tight {
            reserve
                .shrink_to(space.free.saturating_sub(space.needed() + RESERVE_BYTES_LEAST).max(left_bytes));
        }
        let LogState { segment, bytes: replaces_bytes, .. } =
            reserve.spend(left_bytes, || log.begin_segment(&self.shared))?;
        let wants_spares = log.with(&self.shared, |log| Ok(log.writer.log_mut().take_wants_spares()))?;
        // Before its first snapshot, the log of a node that has begun to save while it ran lacks the earlier values.
        if Keeping::of(&self.shared.settings).is_on()
            && is_saving
            && !space.is_tight
            && let Err(error) = self.disk.add_to_history(segment)
        {
            // The snapshot would remove what the next try can keep.
            if is_shortage(&error) {
                return Err(error);
            }
            tracing::error!("cannot keep the log that the next snapshot replaces: {error}");
        }
        let is_worth_keeping = is_saving && !space.is_tight && !self.policy.is_damaged();
        let backlog_bytes = if is_worth_keeping { backlog::kept_bytes_max(&self.shared) } else { 0 };
        if backlog_bytes > 0
            && let Err(error) = self.disk.add_to_backlog(segment)
        {
            if is_shortage(&error) {
                return Err(error);
            }
            tracing::warn!("cannot keep the replaced log for followers: {error}");
        }
        let disk = self.disk.clone();
        let shared = Arc::clone(&self.shared);
        let mut pace = self.pace();
        let mut snapshot = self.policy.begin(&shared.store, segment, fastrand::u64(..), self.clock.now());
        if let Some(mirror) = &shared.mirror {
            // Only the log names the position, so a group must follow those that the snapshot replaces.
            shared.store.journal().begin_group();
            snapshot.wait_for(shared.store.journal().last());
            mirror.wake();
        }
        let keeps_spares =
            wants_spares && self.policy.keeps_spares(replaces_bytes) && !self.disk.has_history();
        if keeps_spares && backlog_bytes == 0 {
            snapshot.keep_spares();
        }
        let write = move || loop {
            match snapshot.advance(&shared.store, shared.saving.synced_group.load(Ordering::Relaxed))? {
                SnapshotStep::Complete(manifest) => {
                    disk.shorten_backlog(backlog_bytes, keeps_spares);
                    return Ok(Some(manifest));
                }
                SnapshotStep::Waits => pause(SNAPSHOT_SYNC_PAUSE),
                SnapshotStep::Wrote => {}
            }
            let has_space = shared.saving.free_bytes.load(Ordering::Relaxed) >= left_bytes;
            if !has_space || !pace.rest(replaces_bytes + snapshot.written_bytes() / SNAPSHOT_LEAD) {
                return Ok(None);
            }
        };
        let thread = threads::spawn("snapshot", write)?;
        let begun = self.clock.now();
        self.shared.traces.record(begun..begun, EventKind::Snapshot, "A snapshot began.");
        self.writing = Some(Writing { thread, replaces_bytes, request });
        Ok(())
    }
}
