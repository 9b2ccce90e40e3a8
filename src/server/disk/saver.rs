//! The thread that writes the commit log, and begins snapshots and checks of the files.
//!
//! Invariant: what arrives while a group is being written is the next group, so the cost of a sync is shared by all
//! clients that wait for it. While the disk is full, new values are refused, and what was recorded before waits.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::cluster::kept_values::KeptValues;
use crate::config::Durability;
use crate::config::durability::{
    FULL_SNAPSHOT_RETRY_PAUSE, IDLE, LOG_BYTES_MIN, RESERVE_BYTES, RESERVE_BYTES_LEAST, SNAPSHOT_LEAD,
    SNAPSHOT_RETRY_PAUSE, SNAPSHOT_SYNC_PAUSE, SPACE_INTERVAL, SPACE_INTERVAL_BYTES, SYNC_INTERVAL,
};
use crate::config::store::DOMAINS;
use crate::durability::{
    CommitLog, DiskFile, LoadError, Manifest, SnapshotSizes, SnapshotStep, SnapshotWriter, is_full, scrub,
};
use crate::server::disk::Opened;
use crate::server::disk::files::Directory;
use crate::server::disk::pace::Pace;
use crate::server::disk::space::Space;
use crate::server::machine::clock::{Clock, pause};
use crate::server::machine::threads::{self, JoinHandle};
use crate::server::shared::Shared;
use crate::store::Records;
use crate::types::Timestamp;

/// A snapshot that is being written.
struct Writing {
    thread: JoinHandle<io::Result<Option<Manifest>>>,
    /// Length of the log that it replaces.
    replaces_bytes: u64,
    begun: Timestamp,
}

/// A sync that writers do not wait for.
struct Syncing {
    thread: JoinHandle<io::Result<()>>,
    /// The last group that it covers.
    group: u64,
    begun: Timestamp,
}

/// The state of the thread.
pub(super) struct Saver {
    shared: Arc<Shared>,
    clock: Clock,
    disk: Directory,
    log: CommitLog<Directory>,
    /// The setting that writers can rely on: `None` until the first snapshot, if saving began while the node ran.
    durability: Durability,
    /// The group that is being written.
    records: [Records; DOMAINS],
    synced_at: Timestamp,
    syncing: Option<Syncing>,
    snapshot: Option<Writing>,
    /// The last snapshot, the length of its parts that are outdated, and when the next one may begin.
    manifest: Manifest,
    outdated_bytes: u64,
    snapshot_at: Timestamp,
    /// The check of the files that is running, and when the last one ended.
    scrub: Option<JoinHandle<Result<(), LoadError>>>,
    scrubbed_at: Timestamp,
    /// Whether it has found damage that no snapshot has replaced.
    is_damaged: bool,
    /// Tells both threads to end, whatever the setting is changed to meanwhile.
    cancels: Arc<AtomicBool>,
    /// The space on the disk, when it was looked up, and the length of the log then.
    space: Space,
    space_at: Option<(Timestamp, u64)>,
    /// When a lack of space may begin the next snapshot.
    frees_at: Timestamp,
}

impl Saver {
    pub(super) fn new(shared: Arc<Shared>, clock: Clock, opened: Opened) -> Self {
        let Opened { disk, log, snapshot: manifest, .. } = opened;
        shared.saving.snapshot_bytes.store(manifest.bytes(), Ordering::Relaxed);
        Self {
            durability: shared.saving.durability(),
            shared,
            clock,
            disk,
            log,
            records: std::array::from_fn(|_| Records::default()),
            synced_at: Timestamp::default(),
            syncing: None,
            snapshot: None,
            manifest,
            outdated_bytes: 0,
            snapshot_at: Timestamp::default(),
            scrub: None,
            scrubbed_at: clock.now(),
            is_damaged: false,
            cancels: Arc::default(),
            space: Space::default(),
            space_at: None,
            frees_at: Timestamp::default(),
        }
    }

    /// Runs until the other threads have ended and everything is saved. If nothing is to be saved any more before that,
    /// returns the directory.
    ///
    /// # Errors
    /// An I/O error. The content of the disk is then unknown, and the node must stop.
    pub(super) fn run(mut self) -> io::Result<Option<Directory>> {
        let is_wanted = loop {
            if self.is_unwanted() {
                break false;
            }
            // This must be read before the last changes are looked for.
            let ends = self.shared.saving.ends();
            let has_saved = self.save()?;
            if ends && !has_saved {
                break true;
            }
            self.attend()?;
            if has_saved {
                continue;
            }
            self.shared.saving.set_sleeps(true);
            if !self.save()? && !self.shared.saving.ends() {
                // A worker may have asked for something that was saved already.
                self.shared.saving.answer(&self.shared.mailboxes);
                threads::park_timeout(IDLE);
            }
            self.shared.saving.set_sleeps(false);
        };
        self.cancels.store(true, Ordering::Relaxed);
        if let Some(Writing { thread, .. }) = self.snapshot.take() {
            // It stops with the node, and is not needed: the log is complete.
            let _ = thread.join();
        }
        self.scrub.take().into_iter().for_each(|thread| _ = thread.join());
        self.sync()?;
        self.log.end().map(|()| (!is_wanted).then_some(self.disk))
    }

    /// Whether nothing is to be saved any more. If so, no durable request is accepted from now on, although the setting
    /// may be raised again before the files are removed.
    fn is_unwanted(&self) -> bool {
        let Shared { saving, store, .. } = &*self.shared;
        if saving.wanted() != Durability::None {
            return false;
        }
        store.journal().set_partial(true);
        // If the setting was raised meanwhile, a client may rely on the files already.
        let is_unwanted = saving.wanted() == Durability::None;
        store.journal().set_partial(is_unwanted || self.durability == Durability::None);
        is_unwanted
    }

    /// Does what is due beside the commit log.
    fn attend(&mut self) -> io::Result<()> {
        self.shared.saving.synced_group.store(self.log.synced(), Ordering::Relaxed);
        self.attend_space()?;
        self.attend_mark()?;
        self.attend_scrub()?;
        self.attend_snapshot()?;
        self.attend_first_snapshot()
    }

    /// Saves what has changed; returns whether there was anything.
    fn save(&mut self) -> io::Result<bool> {
        let group = self.shared.store.journal().take(&mut self.records);
        if let Some(group) = group {
            self.write(group)?;
            self.records.iter_mut().for_each(Records::clear);
        }
        self.attend_setting()?;
        if self.durability == Durability::Always
            || group.is_some_and(|group| self.shared.store.journal().is_relied_on(group))
        {
            self.sync()?;
        } else {
            self.sync_beside()?;
        }
        if let Some(group) = group {
            self.shared.store.journal().set_saved(group);
            self.shared.saving.answer(&self.shared.mailboxes);
        }
        Ok(group.is_some())
    }

    /// Applies a changed setting. The mark on disk never promises more than writers can rely on.
    fn attend_setting(&mut self) -> io::Result<()> {
        let Shared { saving, store, cluster, .. } = &*self.shared;
        let (wanted, marked) = (saving.wanted(), saving.marked());
        if wanted == self.durability || wanted == Durability::None || self.durability == Durability::None {
            return Ok(());
        }
        if wanted == Durability::Always {
            self.sync()?;
            self.durability = wanted;
            // The old mark promises less until it is replaced.
            self.shared.saving.mark_again();
        } else {
            // Until a node of a cluster has joined, it is not known whose values these are.
            let Some(mark) = marked.or(cluster.is_none().then_some(KeptValues::Nothing)) else {
                return Ok(());
            };
            match self.disk.mark(mark, wanted) {
                // It is tried again.
                Err(error) if is_full(&error) => return Ok(()),
                marked => marked?,
            }
            store.journal().set_syncs_later();
            // What was compared before this call must be synced too.
            store.journal().begin_synced_group();
            self.durability = wanted;
        }
        self.note_setting();
        Ok(())
    }

    fn note_setting(&self) {
        self.shared.saving.set_durability(self.durability, self.clock.wall());
        tracing::info!("changed durability to {}", self.durability.name());
    }

    /// Lets the files count once the first snapshot is complete.
    fn attend_first_snapshot(&mut self) -> io::Result<()> {
        let wanted = self.shared.saving.wanted();
        if self.durability != Durability::None || self.manifest.parts.is_empty() || wanted == Durability::None
        {
            return Ok(());
        }
        self.sync()?;
        self.disk.validate()?;
        self.durability = wanted;
        self.shared.saving.mark_again();
        self.attend_mark()?;
        self.shared.store.journal().set_partial(false);
        self.note_setting();
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        // The system reports an error once, and the other thread may have received it.
        if let Some(syncing) = self.syncing.take() {
            self.end_sync(syncing)?;
        }
        if self.log.is_dirty() {
            let begun = self.clock.now();
            self.log.sync()?;
            self.synced_at = self.clock.now();
            let took = self.synced_at.nanos_since(begun);
            self.shared.saving.sync_ns.store(took, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Syncs now and then in a thread of its own, so that no answer waits for it.
    fn sync_beside(&mut self) -> io::Result<()> {
        let now = self.clock.now();
        if let Some(syncing) = self.syncing.take_if(|syncing| syncing.thread.is_finished()) {
            self.end_sync(syncing)?;
        }
        if self.syncing.is_none() && self.log.is_dirty() && now >= self.synced_at.after(SYNC_INTERVAL) {
            let (mut file, group) = self.log.begin_sync()?;
            let thread = threads::spawn("sync", move || file.sync())?;
            self.syncing = Some(Syncing { thread, group, begun: now });
            self.synced_at = now;
        }
        Ok(())
    }

    fn end_sync(&mut self, Syncing { thread, group, begun }: Syncing) -> io::Result<()> {
        thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked")))?;
        self.log.note_synced(group);
        self.shared.saving.sync_ns.store(self.clock.now().nanos_since(begun), Ordering::Relaxed);
        Ok(())
    }

    /// Writes a group, as soon as there is space for it.
    fn write(&mut self, group: u64) -> io::Result<()> {
        let mut is_blocked = false;
        loop {
            // FLUSHALL needs a little space before it frees any, also after removals have used up the rest.
            let kept_bytes = if is_blocked && self.shared.store.is_empty() { 0 } else { RESERVE_BYTES_LEAST };
            match self.disk.reserve().spend(kept_bytes, || self.log.write(group, &self.records)) {
                Err(error) if is_full(&error) && !self.shared.saving.ends() => {
                    (is_blocked, self.space.free, self.space_at) = (true, 0, None);
                    self.note_space();
                    self.sync()?;
                    pause(SPACE_INTERVAL);
                }
                written => return written,
            }
        }
    }

    /// Looks up the free space now and then, and refuses new values if there is little.
    fn attend_space(&mut self) -> io::Result<()> {
        let (now, log_bytes) = (self.clock.now(), self.log.bytes());
        let is_due = |(at, bytes): (Timestamp, u64)| {
            now >= at.after(SPACE_INTERVAL) || log_bytes >= bytes + SPACE_INTERVAL_BYTES
        };
        if self.space_at.is_none_or(is_due) {
            self.space_at = Some((now, log_bytes));
            if self.snapshot.is_none() {
                self.disk.reserve().fill(RESERVE_BYTES);
                self.outdated_bytes = self.manifest.note_changes(&self.shared.store);
            }
            self.space = Space::look_up(&self.disk, &self.shared.store, log_bytes)?;
            self.note_space();
        }
        Ok(())
    }

    fn note_space(&self) {
        let (Shared { saving, store, .. }, is_full) = (&*self.shared, self.space.is_full());
        saving.free_bytes.store(self.space.free, Ordering::Relaxed);
        if store.journal().set_full(is_full) != is_full {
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

    /// Marks the values as the control thread has asked for.
    fn attend_mark(&self) -> io::Result<()> {
        let Shared { saving, .. } = &*self.shared;
        if let Some(mark) = saving.wanted_mark().filter(|_| self.durability != Durability::None) {
            match self.disk.mark(mark, self.durability) {
                // It is tried again.
                Err(error) if is_full(&error) => return Ok(()),
                marked => marked?,
            }
            saving.set_marked(mark);
        }
        Ok(())
    }

    /// Begins a snapshot if the log has become long, and notes when it is complete.
    fn attend_snapshot(&mut self) -> io::Result<()> {
        if let Some(ended) = self.snapshot.take_if(|writing| writing.thread.is_finished()) {
            self.note_ended(ended);
            self.attend_space()?;
        }
        self.shared.saving.log_bytes.store(self.log.bytes(), Ordering::Relaxed);
        let is_long = self.log.bytes() > LOG_BYTES_MIN.max(self.outdated_bytes) || self.frees_space();
        let may_begin = self.clock.now() >= self.snapshot_at && !self.shared.saving.ends();
        let is_first = self.durability == Durability::None && self.manifest.parts.is_empty();
        if (is_long || is_first || self.is_damaged)
            && self.snapshot.is_none()
            && self.scrub.is_none()
            && may_begin
        {
            // One that does not fit would only take the space that removals need.
            let fits = self.space.fits_snapshot().then_some(()).ok_or(io::ErrorKind::StorageFull.into());
            match fits.and_then(|()| self.begin_snapshot()) {
                Err(error) if is_full(&error) => self.note_failed(&error),
                begun => begun?,
            }
        }
        Ok(())
    }

    /// Whether space is short, and a snapshot may free some.
    fn frees_space(&self) -> bool {
        let is_stale = self.manifest.parts.is_empty()
            || self.outdated_bytes > 0
            || self.log.bytes() > RESERVE_BYTES_LEAST;
        let is_short = self.space.is_full() && is_stale || self.space.is_log_too_long();
        is_short && self.space.fits_snapshot() && self.clock.now() >= self.frees_at
    }

    fn note_ended(&mut self, Writing { thread, replaces_bytes, begun }: Writing) {
        // While removals go on, such snapshots take at most half of the time.
        let now = self.clock.now();
        self.frees_at = now.after(SPACE_INTERVAL.max(Duration::from_nanos(now.nanos_since(begun))));
        self.space_at = None;
        match thread.join().unwrap_or_else(|_| Err(io::Error::other("its thread has panicked"))) {
            Ok(Some(manifest)) => {
                let new = manifest.parts.iter().filter(|part| part.snapshot == manifest.segment);
                let written_bytes: u64 = new.map(|part| part.bytes).sum();
                let cells: u64 = manifest.parts.iter().map(|part| part.cells).sum();
                tracing::info!(cells, bytes = manifest.bytes(), written_bytes, "wrote a snapshot");
                self.log.note_replaced(replaces_bytes);
                (self.manifest, self.is_damaged) = (manifest, false);
                self.outdated_bytes = self.manifest.note_changes(&self.shared.store);
                self.shared.saving.note_snapshot(self.manifest.bytes(), self.clock.wall());
            }
            Ok(None) if self.shared.stopping.load(Ordering::Relaxed) => {}
            Ok(None) => self.note_failed(&io::ErrorKind::StorageFull.into()),
            Err(error) => self.note_failed(&error),
        }
    }

    fn note_failed(&mut self, error: &io::Error) {
        let retry_pause = if is_full(error) { FULL_SNAPSHOT_RETRY_PAUSE } else { SNAPSHOT_RETRY_PAUSE };
        self.snapshot_at = self.clock.now().after(retry_pause);
        self.shared.saving.snapshots_failed.fetch_add(1, Ordering::Relaxed);
        tracing::error!(
            "cannot write a snapshot: {error}; the commit log goes on growing, and the next try is in {} s",
            retry_pause.as_secs()
        );
    }

    /// Checks the files now and then, between two snapshots.
    fn attend_scrub(&mut self) -> io::Result<()> {
        let (saving, now) = (&self.shared.saving, self.clock.now());
        if let Some(thread) = self.scrub.take_if(|thread| thread.is_finished()) {
            self.scrubbed_at = now;
            let Ok(Err(error)) = thread.join() else { return Ok(()) };
            let found = error.finding();
            tracing::error!(
                "{}: {found}: writing all values again; check the disk",
                self.disk.path().display()
            );
            saving.scrubs_failed.fetch_add(1, Ordering::Relaxed);
            self.is_damaged = true;
            self.manifest.outdate();
        }
        let is_due = now >= self.scrubbed_at.after(self.shared.settings.scrub_interval());
        if !is_due
            || self.durability == Durability::None
            || self.is_damaged
            || self.scrub.is_some()
            || self.snapshot.is_some()
        {
            return Ok(());
        }
        self.scrubbed_at = now;
        let open = match self.log.begin_segment() {
            Err(error) if is_full(&error) => return Ok(()),
            begun => begun?,
        };
        let (disk, mut pace) = (self.disk.clone(), self.pace());
        // Beyond this, a snapshot may be waiting for the end of the check.
        let log_bytes_max = LOG_BYTES_MIN.max(self.manifest.bytes());
        let check = move || {
            disk.forget_cached();
            scrub(&disk, open, || pace.rest(log_bytes_max))
        };
        self.scrub = Some(threads::spawn("scrub", check)?);
        Ok(())
    }

    fn pace(&self) -> Pace {
        Pace::new(Arc::clone(&self.shared), self.clock, Arc::clone(&self.cancels))
    }

    fn begin_snapshot(&mut self) -> io::Result<()> {
        let (space, reserve) = (self.space, self.disk.reserve());
        let left_bytes = space.left_by_snapshot();
        if space.is_tight {
            reserve
                .shrink_to(space.free.saturating_sub(space.needed() + RESERVE_BYTES_LEAST).max(left_bytes));
        }
        let segment = reserve.spend(left_bytes, || self.log.begin_segment())?;
        let replaces_bytes = self.log.bytes();
        let (disk, shared, mut pace) = (self.disk.clone(), Arc::clone(&self.shared), self.pace());
        let (sizes, seed) = (SnapshotSizes::of(&shared.store), fastrand::u64(..));
        let mut snapshot =
            SnapshotWriter::begin(disk, &shared.store, &mut self.manifest, segment, sizes, seed);
        if space.is_tight {
            snapshot.free_space_early();
        }
        let write = move || loop {
            match snapshot.advance(&shared.store, shared.saving.synced_group.load(Ordering::Relaxed))? {
                SnapshotStep::Complete(manifest) => return Ok(Some(manifest)),
                SnapshotStep::Waits => pause(SNAPSHOT_SYNC_PAUSE),
                SnapshotStep::Wrote => {}
            }
            let has_space = shared.saving.free_bytes.load(Ordering::Relaxed) >= left_bytes;
            if !has_space || !pace.rest(replaces_bytes + snapshot.written_bytes() / SNAPSHOT_LEAD) {
                return Ok(None);
            }
        };
        let thread = threads::spawn("snapshot", write)?;
        self.snapshot = Some(Writing { thread, replaces_bytes, begun: self.clock.now() });
        Ok(())
    }
}
