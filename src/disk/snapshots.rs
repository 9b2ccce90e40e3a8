//! Begins a snapshot when the commit log is long, space is short, a file is damaged or a client asks, and watches the
//! free space.
//!
//! Invariant: at most one snapshot or check of the files runs at a time, each in a thread of its own.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::backlog;
use crate::config::durability::{
    HISTORY_INTERVAL, SNAPSHOT_LEAD, SNAPSHOT_SYNC_PAUSE, SPACE_INTERVAL_BYTES, SPARES_UNUSED_MAX,
};
use crate::files::Directory;
use crate::history::{self, Keeping};
use crate::pace::Pace;
use crate::space::Space;
use annulus_core::config::durability::{
    FULL_SNAPSHOT_RETRY_PAUSE, LOG_BYTES_MIN, LOG_PER_OUTDATED, RESERVE_BYTES, RESERVE_BYTES_LEAST,
    SNAPSHOT_RETRY_PAUSE,
};
use annulus_core::types::Timestamp;
use annulus_durability::{
    CommitLog, Manifest, SnapshotSizes, SnapshotStep, SnapshotWriter, is_full, remove_spares,
};
use annulus_machine::clock::{Clock, pause};
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;
use annulus_shared::config::durability::SPACE_INTERVAL;

/// A snapshot that is being written.
pub(super) struct Writing {
    thread: JoinHandle<io::Result<Option<Manifest>>>,
    /// Length of the log that it replaces.
    replaces_bytes: u64,
    begun: Timestamp,
    /// The last request of a client that it answers.
    request: u64,
}

pub(super) struct Snapshots {
    pub(super) shared: Arc<Shared>,
    pub(super) clock: Clock,
    pub(super) disk: Directory,
    pub(super) writing: Option<Writing>,
    /// The last snapshot, the length of its parts that are outdated, and when the next one may begin.
    pub(super) manifest: Manifest,
    outdated_bytes: u64,
    snapshot_at: Timestamp,
    /// Whether a check has found damage that no snapshot has replaced.
    pub(super) is_damaged: bool,
    /// Tells the threads of snapshots and checks to end, whatever the setting is changed to meanwhile.
    cancels: Arc<AtomicBool>,
    /// The space on the disk, when it was looked up, and the length of the log then.
    space: Space,
    space_at: Option<(Timestamp, u64)>,
    /// When a lack of space may begin the next snapshot.
    frees_at: Timestamp,
    /// The segment of the commit log, and when it was first seen.
    segment_since: (u64, Timestamp),
    /// When the history is looked at next, and the thread that shortens it.
    history_at: Timestamp,
    shortening: Option<JoinHandle<()>>,
}

impl Snapshots {
    pub(super) fn new(shared: Arc<Shared>, clock: Clock, disk: Directory, manifest: Manifest) -> Self {
        shared.saving.snapshot_bytes.store(manifest.bytes(), Ordering::Relaxed);
        Self {
            shared,
            clock,
            disk,
            writing: None,
            manifest,
            outdated_bytes: 0,
            snapshot_at: Timestamp::default(),
            is_damaged: false,
            cancels: Arc::default(),
            space: Space::default(),
            space_at: None,
            frees_at: Timestamp::default(),
            segment_since: (0, clock.now()),
            history_at: Timestamp::default(),
            shortening: None,
        }
    }

    /// Ends a running snapshot, which is not needed because the log is complete, and tells a check to end.
    pub(super) fn cancel(&mut self) {
        self.cancels.store(true, Ordering::Relaxed);
        self.writing.take().into_iter().for_each(|writing| _ = writing.thread.join());
        self.shortening.take().into_iter().for_each(|thread| _ = thread.join());
    }

    /// Records that a write has found the disk full.
    pub(super) fn note_no_space(&mut self) {
        // If this fails, so does the next attempt to write.
        let _ = remove_spares(&self.disk);
        self.give_up_oldest();
        (self.space.free, self.space_at) = (0, None);
        self.note_space();
    }

    /// Looks up the free space now and then, and refuses new values if there is little.
    pub(super) fn attend_space(&mut self, log: &CommitLog<Directory>) -> io::Result<()> {
        let (now, log_bytes) = (self.clock.now(), log.bytes());
        let is_due = |(at, bytes): (Timestamp, u64)| {
            now >= at.after(SPACE_INTERVAL) || log_bytes >= bytes + SPACE_INTERVAL_BYTES
        };
        if self.space_at.is_none_or(is_due) {
            self.space_at = Some((now, log_bytes));
            if self.writing.is_none() {
                self.disk.reserve().fill(RESERVE_BYTES);
                self.outdated_bytes = self.manifest.note_changes(&self.shared.store);
            }
            if self.segment_since.0 != log.written().segment {
                self.segment_since = (log.written().segment, now);
            }
            let look_up = || Space::look_up(&self.disk, &self.shared.store, log_bytes);
            let (space, is_idle) = (look_up()?, now >= self.segment_since.1.after(SPARES_UNUSED_MAX));
            // Spares never take space that anything else may need.
            self.space =
                if (space.is_tight || is_idle) && remove_spares(&self.disk)? { look_up()? } else { space };
            while self.space.is_tight && self.give_up_oldest() {
                self.space = look_up()?;
            }
            self.note_space();
            self.shorten_history(now);
        }
        Ok(())
    }

    /// Removes the oldest part of the backlog or the history for its space; returns whether there was one.
    fn give_up_oldest(&self) -> bool {
        if self.disk.give_up_oldest_backlog() {
            return true;
        }
        let is_removed = self.disk.give_up_earliest() || {
            let oldest = self.disk.history().map(|history| history.oldest()).unwrap_or_default();
            history::remove(&oldest);
            oldest.first().is_some_and(|path| !path.exists())
        };
        if is_removed {
            tracing::warn!("space on the disk is short: the oldest part of the kept log was removed");
        }
        is_removed
    }

    /// Has a thread remove what is not to be kept any more, because that takes long for large files.
    fn shorten_history(&mut self, now: Timestamp) {
        self.shortening.take_if(|thread| thread.is_finished());
        if now < self.history_at || self.shortening.is_some() || !self.disk.has_history() {
            return;
        }
        self.history_at = now.after(HISTORY_INTERVAL);
        let (disk, keeping, wall) =
            (self.disk.clone(), Keeping::of(&self.shared.settings), self.clock.wall());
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

    fn note_space(&self) {
        let (Shared { saving, store, .. }, is_full) = (&*self.shared, self.space.is_full());
        saving.free_bytes.store(self.space.free, Ordering::Relaxed);
        if store.set_disk_full(is_full) != is_full {
            let path = self.disk.path().display();
            if is_full {
                tracing::error!(
                    "the disk of {path} is full: values are refused until {} MiB are free",
                    self.space.free_min() >> 20
                );
            } else {
                tracing::info!("the disk of {path} has space again");
            }
        }
    }

    /// Begins a snapshot if the log has become long, and notes when it is complete.
    pub(super) fn attend(
        &mut self,
        log: &mut CommitLog<Directory>,
        is_saving: bool,
        is_checking: bool,
    ) -> io::Result<()> {
        if let Some(ended) = self.writing.take_if(|writing| writing.thread.is_finished()) {
            self.note_ended(ended, log);
            self.attend_space(log)?;
        }
        self.shared.saving.log_bytes.store(log.bytes(), Ordering::Relaxed);
        let worth_bytes = self.outdated_bytes * if self.space.is_ample { LOG_PER_OUTDATED } else { 1 };
        let is_long = log.bytes() > LOG_BYTES_MIN.max(worth_bytes) || self.frees_space(log.bytes());
        let (is_asked, request) =
            (self.shared.saving.requests.are_pending(), self.shared.saving.requests.last());
        let may_begin = (is_asked || self.clock.now() >= self.snapshot_at) && !self.shared.saving.ends();
        let is_first = !is_saving && self.manifest.parts.is_empty();
        let is_due = is_long || is_first || is_asked || self.is_damaged;
        if is_due && self.writing.is_none() && !is_checking && may_begin {
            // One that does not fit would only take the space that removals need.
            let fits = self.space.fits_snapshot().then_some(()).ok_or(io::ErrorKind::StorageFull.into());
            match fits.and_then(|()| self.begin(log, request, is_saving)) {
                Err(error) if is_full(&error) => self.note_failed(&error, request),
                begun => begun?,
            }
        }
        self.shared.saving.writes_snapshot.store(self.writing.is_some(), Ordering::Relaxed);
        Ok(())
    }

    /// Whether space is short, and a snapshot may free some.
    fn frees_space(&self, log_bytes: u64) -> bool {
        let is_stale =
            self.manifest.parts.is_empty() || self.outdated_bytes > 0 || log_bytes > RESERVE_BYTES_LEAST;
        let is_short = self.space.is_full() && is_stale || self.space.is_log_too_long();
        is_short && self.space.fits_snapshot() && self.clock.now() >= self.frees_at
    }

    fn note_ended(
        &mut self,
        Writing { thread, replaces_bytes, begun, request }: Writing,
        log: &mut CommitLog<Directory>,
    ) {
        // While removals go on, such snapshots take at most half of the time.
        let now = self.clock.now();
        self.frees_at = now.after(SPACE_INTERVAL.max(Duration::from_nanos(now.nanos_since(begun))));
        self.space_at = None;
        self.shared.traces.note(now..now, EventKind::Snapshot, "A snapshot ended.");
        match thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked"))) {
            Ok(Some(manifest)) => {
                let new = manifest.parts.iter().filter(|part| part.snapshot == manifest.segment);
                let written_bytes: u64 = new.map(|part| part.bytes).sum();
                let cells: u64 = manifest.parts.iter().map(|part| part.cells).sum();
                tracing::info!(cells, bytes = manifest.bytes(), written_bytes, "wrote a snapshot");
                log.note_replaced(replaces_bytes);
                (self.manifest, self.is_damaged) = (manifest, false);
                self.outdated_bytes = self.manifest.note_changes(&self.shared.store);
                self.shared.saving.note_snapshot(self.manifest.bytes(), self.clock.wall());
                self.shared.saving.requests.note_ended(request, true);
            }
            Ok(None) if self.shared.run.stopping.load(Ordering::Relaxed) => {}
            Ok(None) => self.note_failed(&io::ErrorKind::StorageFull.into(), request),
            Err(error) => self.note_failed(&error, request),
        }
    }

    fn note_failed(&mut self, error: &io::Error, request: u64) {
        let retry_pause = if is_full(error) { FULL_SNAPSHOT_RETRY_PAUSE } else { SNAPSHOT_RETRY_PAUSE };
        self.snapshot_at = self.clock.now().after(retry_pause);
        self.shared.saving.snapshots_failed.fetch_add(1, Ordering::Relaxed);
        self.shared.saving.requests.note_ended(request, false);
        tracing::error!(
            "cannot write a snapshot: {error}; the commit log goes on growing, and the next try is in {} s",
            retry_pause.as_secs()
        );
    }

    pub(super) fn pace(&self) -> Pace {
        Pace::new(Arc::clone(&self.shared), self.clock, Arc::clone(&self.cancels))
    }

    fn begin(&mut self, log: &mut CommitLog<Directory>, request: u64, is_saving: bool) -> io::Result<()> {
        let (space, reserve) = (self.space, self.disk.reserve());
        let left_bytes = space.left_by_snapshot();
        if space.is_tight {
            reserve
                .shrink_to(space.free.saturating_sub(space.needed() + RESERVE_BYTES_LEAST).max(left_bytes));
        }
        let segment = reserve.spend(left_bytes, || log.begin_segment())?;
        let replaces_bytes = log.bytes();
        // Before its first snapshot, the log of a node that has begun to save while it ran lacks the earlier values.
        if Keeping::of(&self.shared.settings).is_on()
            && is_saving
            && !space.is_tight
            && let Err(error) = self.disk.add_to_history(segment)
        {
            tracing::error!("cannot keep the log that the next snapshot replaces: {error}");
        }
        let is_worth_keeping = is_saving && !space.is_tight && !self.is_damaged;
        let backlog_bytes = if is_worth_keeping { backlog::kept_bytes_max(&self.shared) } else { 0 };
        if backlog_bytes > 0
            && let Err(error) = self.disk.add_to_backlog(segment)
        {
            tracing::warn!("cannot keep the replaced log for followers: {error}");
        }
        let (disk, shared, mut pace) = (self.disk.clone(), Arc::clone(&self.shared), self.pace());
        let (sizes, seed) = (SnapshotSizes::of(&shared.store), fastrand::u64(..));
        let mut snapshot =
            SnapshotWriter::begin(disk.clone(), &shared.store, &mut self.manifest, segment, sizes, seed);
        if let Some(mirror) = &shared.mirror {
            // Only the log names the position, so a group must follow those that the snapshot replaces.
            shared.store.journal().begin_group();
            snapshot.wait_for(shared.store.journal().last());
            mirror.wake();
        }
        if space.is_tight {
            snapshot.free_space_early();
        }
        // Only a log that grows will overwrite its old segments, and those with bad sectors are to go.
        let may_reuse = !space.is_tight && !self.is_damaged && !self.disk.has_history();
        let keeps_spares = log.take_wants_spares() && replaces_bytes > LOG_BYTES_MIN && may_reuse;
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
        self.shared.traces.note(begun..begun, EventKind::Snapshot, "A snapshot began.");
        self.writing = Some(Writing { thread, replaces_bytes, begun, request });
        Ok(())
    }
}
