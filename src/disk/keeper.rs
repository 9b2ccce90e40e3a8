//! The work of the thread `files` while a log is open: segments, snapshots, checks, markers and the space on the disk.
//!
//! Invariant: it has the log only for moments, so no reply waits for this work. The exceptions are a disk with little
//! space, which must be measured as the log grows, and a setting that a client has changed. In a shortage of
//! descriptors, threads or the system's memory, all work is left for later.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::Opened;
use crate::config::TICK;
use crate::files::Directory;
use crate::gathering::Gathering;
use crate::history_limits::LimitsFile;
use crate::log_writer::save;
use crate::node_log::NodeLog;
use crate::open_log::OpenLog;
use crate::scrubs::Scrubs;
use crate::snapshots::Snapshots;
use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::Durability;
use annulus_core::config::RESERVE_BYTES_LEAST;
use annulus_core::types::Timestamp;
use annulus_durability::{is_full, unless_passing};
use annulus_machine::clock::Clock;
use annulus_machine::shortage::outlast;
use annulus_machine::threads;
use annulus_shared::Shared;

/// How often the thread `files` looks for the end of a snapshot or a check.
const BUSY_TICK: Duration = Duration::from_millis(20);

/// The state of the thread.
pub(super) struct Keeper<'l> {
    shared: Arc<Shared>,
    clock: Clock,
    disk: Directory,
    log: &'l NodeLog,
    /// The setting that writers can rely on: `None` until the first snapshot, if saving began while the node ran.
    durability: Durability,
    history_limits: LimitsFile,
    snapshots: Snapshots,
    scrubs: Scrubs,
    /// When the next segment may be tried again after a passing error.
    segment_at: Timestamp,
}

impl<'l> Keeper<'l> {
    /// Opens the log for all threads.
    pub(super) fn new(shared: Arc<Shared>, log: &'l NodeLog, opened: Opened) -> Self {
        let Opened { disk, log: writer, snapshot: manifest, .. } = opened;
        let (clock, durability) = (log.clock, shared.saving.durability());
        log.open(&shared, OpenLog::new(writer, disk.clone(), clock, durability == Durability::Always));
        Self {
            durability,
            log,
            history_limits: LimitsFile::of(disk.clone()),
            snapshots: Snapshots::new(Arc::clone(&shared), clock, disk.clone(), manifest),
            scrubs: Scrubs::new(clock.now()),
            segment_at: Timestamp::default(),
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
        let is_wanted = self.keep().inspect_err(|_| _ = self.log.close(false))?;
        self.snapshots.cancel();
        if let Some(thread) = self.scrubs.running.take() {
            let _ = thread.join();
        }
        self.log.close(true).map(|()| (!is_wanted).then_some(self.disk))
    }

    /// Returns whether the values are still to be saved when it ends.
    fn keep(&mut self) -> io::Result<bool> {
        let mut handled_full_writes = 0;
        loop {
            // This must be read before the last changes are looked for.
            let ends = self.shared.saving.ends();
            let full_writes = self.log.full_writes.load(Ordering::Relaxed);
            let is_news = std::mem::replace(&mut handled_full_writes, full_writes) != full_writes;
            if full_writes > 0 && !ends {
                // Any other work would take the space that the waiting group needs.
                self.log.state(&self.shared)?;
                if is_news {
                    self.snapshots.record_no_space();
                }
            } else if self.is_unwanted() {
                return Ok(false);
            } else if ends {
                while save(self.log, &self.shared, &mut Gathering::default())? > 0 {}
                return self.poll_settings().map(|()| true);
            } else {
                self.poll()?;
            }
            threads::park_timeout(if full_writes > 0 { TICK } else { self.idle() });
        }
    }

    /// How long the thread may sleep after a poll. All its periodic work goes with the measurement of the space.
    fn idle(&self) -> Duration {
        let is_busy = self.snapshots.policy.is_writing() || self.scrubs.running.is_some();
        let due_at = self.snapshots.policy.space_due_at().filter(|_| !is_busy);
        due_at.map_or(BUSY_TICK, |at| Duration::from_nanos(at.nanos_since(self.clock.now())))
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

    /// Does what is due.
    fn poll(&mut self) -> io::Result<()> {
        self.poll_settings()?;
        self.snapshots.poll_space(self.log)?;
        // After a passing error the marker is still wanted at the next poll.
        unless_passing(self.write_marker())?;
        let is_saving = self.durability != Durability::None;
        self.scrubs.poll(&mut self.snapshots, self.log, is_saving)?;
        self.snapshots.poll(self.log, is_saving, self.scrubs.running.is_some())?;
        self.poll_first_snapshot()?;
        self.poll_segment()
    }

    /// Begins the next segment when the present one is long enough. After a passing error that one grows on.
    fn poll_segment(&mut self) -> io::Result<()> {
        let Self { shared, log, .. } = self;
        if self.clock.now() >= self.segment_at
            && log.with(shared, |log| Ok(log.writer.log().wants_segment()))?
        {
            let begun = self.disk.reserve().spend(RESERVE_BYTES_LEAST, || log.begin_segment(shared));
            if unless_passing(begun)?.is_none() {
                self.segment_at = self.clock.now().after(TICK);
            }
        }
        Ok(())
    }

    /// Has the files follow the settings, and releases the replies that wait for that.
    fn poll_settings(&mut self) -> io::Result<()> {
        let changed = self.shared.saving.changed_settings();
        self.poll_durability()?;
        self.history_limits.update(&self.shared)?;
        let applied = |log: &mut OpenLog| Ok(std::mem::replace(&mut log.applied_settings, changed));
        if self.log.with(&self.shared, applied)? < changed { self.log.answer(&self.shared) } else { Ok(()) }
    }

    /// Adopts a setting for the next groups. All groups before them are on disk afterwards.
    fn adopt(&mut self, durability: Durability) -> io::Result<()> {
        self.log.with(&self.shared, |log| {
            log.syncs_all = durability == Durability::Always;
            Ok(())
        })?;
        self.durability = durability;
        self.log.sync(&self.shared)
    }

    /// Applies a changed setting. The marker on disk never promises more than writers can rely on.
    fn poll_durability(&mut self) -> io::Result<()> {
        let Shared { saving, store, cluster, .. } = &*self.shared;
        let wanted = saving.wanted();
        let marked = saving.marked();
        if wanted == self.durability || wanted == Durability::None || self.durability == Durability::None {
            return Ok(());
        }
        if wanted == Durability::Always {
            self.adopt(wanted)?;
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
            saving.wake();
            self.adopt(wanted)?;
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
        self.adopt(wanted)?;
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
