//! Signals between the workers and the thread that saves their changes, and the state of that thread.
//!
//! Invariant: a worker asks after it has recorded its changes, and the saver looks for changes after it has announced
//! that it sleeps. So no change waits while the saver sleeps, and no worker for what is saved.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread::Thread;

use crate::cluster::kept_values::KeptValues;
use crate::config::Durability;
use crate::config::durability::SCRUB_INTERVAL_SECONDS_DEFAULT;
use crate::server::net::mailbox::Mailbox;
use crate::server::shared::messages::ToWorker;

/// The signals and the state.
#[derive(Default)]
pub(crate) struct Saving {
    /// Whether values are saved.
    is_on: bool,
    /// Whether acknowledged writes survive a loss of power.
    syncs: AtomicBool,
    saver: OnceLock<Thread>,
    sleeps: AtomicBool,
    /// Whether each worker waits.
    waiting: Box<[AtomicBool]>,
    /// No worker changes anything any more.
    ends: AtomicBool,
    /// What the process has loaded.
    kept: OnceLock<KeptValues>,
    /// How the values on disk are marked, and how they are to be.
    marks: Mutex<(Option<KeptValues>, Option<KeptValues>)>,
    /// Length of the commit log since the last snapshot.
    pub(crate) log_bytes: AtomicU64,
    /// How long the last sync took, in nanoseconds.
    pub(crate) sync_ns: AtomicU64,
    /// Snapshots that were written, and those that failed.
    pub(crate) snapshots: AtomicU64,
    pub(crate) snapshots_failed: AtomicU64,
    /// Checks of all files that have found damage.
    pub(crate) scrubs_failed: AtomicU64,
    /// Pause between two such checks, in seconds.
    pub(crate) scrub_interval_s: AtomicU64,
    /// Free space on the disk in bytes.
    pub(crate) free_bytes: AtomicU64,
}

impl Saving {
    pub(crate) fn new(durability: Durability, workers: usize) -> Self {
        Self {
            is_on: durability != Durability::None,
            syncs: AtomicBool::new(durability == Durability::Always),
            waiting: (0..workers).map(|_| AtomicBool::new(false)).collect(),
            scrub_interval_s: AtomicU64::new(SCRUB_INTERVAL_SECONDS_DEFAULT),
            ..Self::default()
        }
    }

    /// What acknowledged writes survive.
    pub(crate) fn durability(&self) -> Durability {
        match (self.is_on, self.syncs.load(Ordering::SeqCst)) {
            (false, _) => Durability::None,
            (true, false) => Durability::Interval,
            (true, true) => Durability::Always,
        }
    }

    /// Sets whether writes that are acknowledged from now on survive a loss of power.
    pub(crate) fn set_syncs(&self, syncs: bool) {
        self.syncs.store(syncs, Ordering::SeqCst);
    }

    /// The state, with the names that INFO and the metrics share.
    pub(crate) fn named(&self) -> [(&'static str, u64); 6] {
        [
            ("commit_log_bytes", &self.log_bytes),
            ("commit_log_sync_ns", &self.sync_ns),
            ("snapshots", &self.snapshots),
            ("snapshots_failed", &self.snapshots_failed),
            ("scrubs_failed", &self.scrubs_failed),
            ("disk_free_bytes", &self.free_bytes),
        ]
        .map(|(name, value)| (name, value.load(Ordering::Relaxed)))
    }

    /// Records which thread saves changes.
    pub(crate) fn begin(&self, saver: Thread) {
        let _ = self.saver.set(saver);
    }

    /// Has this worker woken when what it has recorded is saved.
    pub(crate) fn ask(&self, worker: usize) {
        self.waiting[worker].store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Records what the process has loaded.
    pub(crate) fn set_kept(&self, kept: KeptValues) {
        let _ = self.kept.set(kept);
    }

    /// What the process has loaded.
    pub(crate) fn kept(&self) -> KeptValues {
        self.kept.get().copied().unwrap_or_default()
    }

    /// Has the values on disk marked; returns whether that is done.
    pub(crate) fn mark(&self, mark: KeptValues) -> bool {
        if !self.is_on {
            return true;
        }
        let mut marks = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        marks.1 = Some(mark);
        let is_done = marks.0 == marks.1;
        drop(marks);
        if !is_done {
            self.wake();
        }
        is_done
    }

    /// The mark that the values are to get.
    pub(crate) fn wanted_mark(&self) -> Option<KeptValues> {
        let marks = self.marks.lock().unwrap_or_else(PoisonError::into_inner);
        marks.1.filter(|_| marks.0 != marks.1)
    }

    /// Has them marked again, because the setting has changed.
    pub(crate) fn mark_again(&self) {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner).0 = None;
    }

    /// The mark that they have.
    pub(crate) fn marked(&self) -> Option<KeptValues> {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner).0
    }

    /// Records that they have it.
    pub(crate) fn set_marked(&self, mark: KeptValues) {
        self.marks.lock().unwrap_or_else(PoisonError::into_inner).0 = Some(mark);
    }

    /// Has the saver look for changes.
    pub(crate) fn wake(&self) {
        if self.sleeps.swap(false, Ordering::SeqCst) {
            self.saver.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Records whether the saver is about to sleep; then it must look for changes once more.
    pub(crate) fn set_sleeps(&self, sleeps: bool) {
        self.sleeps.store(sleeps, Ordering::SeqCst);
    }

    /// Wakes the workers that wait.
    pub(crate) fn answer(&self, mailboxes: &[Mailbox<ToWorker>]) {
        for (waiting, mailbox) in self.waiting.iter().zip(mailboxes) {
            if waiting.load(Ordering::SeqCst) && waiting.swap(false, Ordering::SeqCst) {
                // If the mailbox is full, the worker is awake.
                let _ = mailbox.send(ToWorker::Saved);
            }
        }
    }

    /// Has the saver end when everything is saved.
    pub(crate) fn end(&self) {
        self.ends.store(true, Ordering::SeqCst);
        self.wake();
    }

    /// Whether it should end.
    pub(crate) fn ends(&self) -> bool {
        self.ends.load(Ordering::SeqCst)
    }
}
