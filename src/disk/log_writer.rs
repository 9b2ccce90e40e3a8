//! The thread that writes the commit log, and polls snapshots and checks of the files.
//!
//! Invariant: what arrives while a group is being written is the next group, so the cost of a sync is shared by all
//! clients that wait for it. While the disk is full, new values are refused, and what was recorded before waits. In a
//! shortage of descriptors, threads or the system's memory, a group that cannot be written waits too, and all other
//! work is left for later.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::Opened;
use crate::config::durability::{GATHERING_PAUSE, IDLE};
use crate::files::Directory;
use crate::gathering::Gathering;
use crate::history_limits::LimitsFile;
use crate::scrubs::Scrubs;
use crate::snapshots::Snapshots;
use crate::synced_log::SyncedLog;
use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::Durability;
use annulus_core::config::durability::RESERVE_BYTES_LEAST;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_durability::config::SPACE_INTERVAL;
use annulus_durability::{WrittenGroup, is_full, is_passing, unless_passing};
use annulus_machine::clock::{Clock, pause};
use annulus_machine::shortage::outlast;
use annulus_machine::threads;
use annulus_shared::Shared;
use annulus_store::Records;
use annulus_store::config::durability::CROWDED_BYTES;
use annulus_store::config::store::DOMAINS;

/// The state of the thread.
pub(super) struct LogThread {
    shared: Arc<Shared>,
    clock: Clock,
    disk: Directory,
    log: SyncedLog,
    /// The setting that writers can rely on: `None` until the first snapshot, if saving began while the node ran.
    durability: Durability,
    gathering: Gathering,
    history_limits: LimitsFile,
    snapshots: Snapshots,
    scrubs: Scrubs,
}

impl LogThread {
    pub(super) fn new(shared: Arc<Shared>, clock: Clock, opened: Opened) -> Self {
        let Opened { disk, log, snapshot: manifest, .. } = opened;
        Self {
            durability: shared.saving.durability(),
            log: SyncedLog::new(log, Arc::clone(&shared), clock),
            gathering: Gathering::default(),
            history_limits: LimitsFile::of(disk.clone()),
            snapshots: Snapshots::new(Arc::clone(&shared), clock, disk.clone(), manifest),
            scrubs: Scrubs::new(clock.now()),
            shared,
            clock,
            disk,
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
            self.poll()?;
            if has_saved {
                continue;
            }
            self.shared.saving.set_sleeps(true);
            if !self.save()? && !self.shared.saving.ends() {
                // A worker may have asked for something that was saved already.
                self.answer(None);
                threads::park_timeout(IDLE);
            }
            self.shared.saving.set_sleeps(false);
        };
        self.snapshots.cancel();
        if let Some(thread) = self.scrubs.running.take() {
            let _ = thread.join();
        }
        self.log.end().map(|()| (!is_wanted).then_some(self.disk))
    }

    /// Whether nothing is to be saved any more. If so, no durable request is accepted from now on, although the setting
    /// may be raised again before the files are removed.
    fn is_unwanted(&self) -> bool {
        let Shared { saving, store, mirror, .. } = &*self.shared;
        if mirror.as_ref().is_some_and(|mirror| !mirror.handover.is_taking()) {
            return true;
        }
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
    fn poll(&mut self) -> io::Result<()> {
        self.shared.saving.synced_group.store(self.log.writer.log().synced(), Ordering::Relaxed);
        self.snapshots.poll_space(self.log.writer.log())?;
        // After a passing error the marker is still wanted at the next poll.
        unless_passing(self.write_marker())?;
        let is_saving = self.durability != Durability::None;
        self.scrubs.poll(&mut self.snapshots, self.log.writer.log_mut(), is_saving)?;
        self.snapshots.poll(self.log.writer.log_mut(), is_saving, self.scrubs.running.is_some())?;
        self.poll_first_snapshot()
    }

    /// Saves what has changed; returns whether there was anything.
    fn save(&mut self) -> io::Result<bool> {
        let mut group = None;
        let mut bytes = 0;
        let mut is_relied_on = false;
        while let Some(WrittenGroup { number: next, bytes: group_bytes }) = self.write_next()? {
            bytes += group_bytes;
            is_relied_on |= self.shared.store.journal().is_relied_on(next);
            group = Some(next);
            // The groups that a mirror has made meanwhile share one sync.
            if self.shared.mirror.is_none() || bytes > CROWDED_BYTES as u64 {
                break;
            }
        }
        self.poll_setting()?;
        self.history_limits.update(&self.shared)?;
        is_relied_on |= group.is_some_and(|group| self.shared.store.journal().is_relied_on(group));
        if self.durability == Durability::Always || is_relied_on {
            self.log.sync()?;
        } else {
            self.log.sync_in_background()?;
        }
        self.log.writer.write_note()?;
        if group.is_some() {
            self.answer(group);
            if self.durability == Durability::Always && self.gathering.pauses_after(bytes, self.clock.now()) {
                pause(GATHERING_PAUSE);
            }
        }
        Ok(group.is_some())
    }

    /// Tells whoever waits that the groups up to `saved` are saved. In a mirror, replies wait for a majority.
    fn answer(&self, saved: Option<u64>) {
        let Shared { mirror, store, saving, mailboxes, .. } = &*self.shared;
        let log = self.log.writer.log();
        assert_invariants(first_violation!([
            (saved <= Some(log.written().group), "only a written group is acknowledged"),
            (
                self.durability != Durability::Always || saved <= Some(log.synced()),
                "`always` acknowledges only what is synced"
            ),
        ]));
        match (mirror, saved) {
            (Some(mirror), Some(group)) => {
                mirror.handover.set_saved(group);
                mirror.wake();
            }
            (Some(_), None) => {}
            (None, _) => {
                if let Some(group) = saved {
                    store.journal().set_saved(group);
                }
                saving.answer(mailboxes);
            }
        }
    }

    /// Applies a changed setting. The marker on disk never promises more than writers can rely on.
    fn poll_setting(&mut self) -> io::Result<()> {
        let Shared { saving, store, cluster, .. } = &*self.shared;
        let wanted = saving.wanted();
        let marked = saving.marked();
        if wanted == self.durability || wanted == Durability::None || self.durability == Durability::None {
            return Ok(());
        }
        if wanted == Durability::Always {
            self.log.sync()?;
            self.durability = wanted;
            // The old marker promises less until it is replaced.
            self.shared.saving.mark_again();
        } else {
            // Until a node of a cluster has joined, it is not known whose values these are.
            let Some(mark) = marked.or(cluster.is_none().then_some(KeptValues::Nothing)) else {
                return Ok(());
            };
            // After a passing error the setting still differs at the next poll.
            if unless_passing(self.disk.mark(mark, wanted))?.is_none() {
                return Ok(());
            }
            store.journal().set_syncs_later();
            // What was compared before this call must be synced too.
            store.journal().begin_synced_group();
            self.durability = wanted;
        }
        self.record_setting();
        Ok(())
    }

    fn record_setting(&self) {
        self.shared.saving.set_durability(self.durability, self.clock.wall());
        tracing::info!("changed durability to {}", self.durability.name());
    }

    /// Lets the files count once the first snapshot is complete.
    fn poll_first_snapshot(&mut self) -> io::Result<()> {
        let wanted = self.shared.saving.wanted();
        if self.durability != Durability::None
            || self.snapshots.policy.manifest().parts.is_empty()
            || wanted == Durability::None
        {
            return Ok(());
        }
        self.log.sync()?;
        self.durability = wanted;
        // The marker comes first, because the previous files lose theirs when these count.
        self.shared.saving.mark_again();
        let ends = || self.shared.saving.ends();
        match outlast("mark the saved values", ends, || self.write_marker()) {
            // The next poll tries again.
            Err(error) if is_full(&error) => {}
            marked => marked?,
        }
        outlast("let the saved values count", ends, || self.disk.validate())?;
        if let Some(mirror) = &self.shared.mirror {
            mirror.handover.record_left_files_gone();
        }
        self.shared.store.journal().set_partial(false);
        self.record_setting();
        Ok(())
    }

    /// Writes the next group, if there is one, as soon as there is space for it and no shortage prevents it.
    fn write_next(&mut self) -> io::Result<Option<WrittenGroup>> {
        let mut is_blocked = false;
        loop {
            // FLUSHALL needs a little space before it frees any, also after removals have used up the rest.
            let is_flushed = || self.shared.store.counts(annulus_core::space::Spaces::DATABASES).cells == 0;
            let kept_bytes = if is_blocked && is_flushed() { 0 } else { RESERVE_BYTES_LEAST };
            let write = || {
                let write = || self.log.writer.write_next(|records| take_group(&self.shared, records));
                let written = self.disk.reserve().spend(kept_bytes, write);
                // The earlier groups must not wait for this one.
                if written.as_ref().is_err_and(is_passing) {
                    self.log.sync()?;
                }
                written
            };
            match outlast("write the commit log", || self.shared.saving.ends(), write) {
                Err(error) if is_full(&error) && !self.shared.saving.ends() => {
                    is_blocked = true;
                    self.snapshots.record_no_space();
                    pause(SPACE_INTERVAL);
                }
                written => return written,
            }
        }
    }

    /// Marks the values as the control thread has asked for.
    fn write_marker(&self) -> io::Result<()> {
        let Shared { saving, .. } = &*self.shared;
        if let Some(mark) = saving.wanted_marker().filter(|_| self.durability != Durability::None) {
            self.disk.mark(mark, self.durability)?;
            saving.set_marked(mark);
            if let Some(mirror) = &self.shared.mirror {
                mirror.wake();
            }
        }
        Ok(())
    }
}

/// Takes the next group from the journal, or in a mirror from the thread that has made or received it.
fn take_group(shared: &Shared, records: &mut [Records; DOMAINS]) -> Option<u64> {
    let Some(mirror) = &shared.mirror else { return shared.store.journal().take(records) };
    let (group, handed_over) = mirror.handover.take()?;
    records[0] = handed_over;
    Some(group)
}
