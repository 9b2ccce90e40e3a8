//! Signals between the workers and the threads that save their changes, and the state of those threads.
//!
//! Invariant: a worker asks after it has recorded its changes, and the log writer looks for changes and answers after
//! each time that it was asked. So no change waits while the log writer sleeps, and no worker for what is saved.

pub(crate) mod snapshot_requests;
pub mod until_saved;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::messages::{self, ToWorker};
use crate::saving::snapshot_requests::SnapshotRequests;
use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::Durability;
use annulus_core::types::{Timestamp, WallTime};
use annulus_machine::reserve::FREE_BYTES_UNKNOWN;
use annulus_machine::threads::Thread;
use annulus_reactor::net::mailbox::Mailbox;

/// A durability that threads share.
#[derive(Default)]
struct AtomicDurability(AtomicU8);

impl AtomicDurability {
    fn get(&self) -> Durability {
        Durability::ALL[usize::from(self.0.load(Ordering::SeqCst))]
    }

    fn set(&self, durability: Durability) {
        self.0.store(durability as u8, Ordering::SeqCst);
    }
}

/// Why the values that a process has loaded are used only where too few other replicas are intact.
#[derive(Clone, Copy, Default, Debug)]
pub struct Doubt {
    /// They are what could be read of damaged files.
    pub is_damaged: bool,
    /// The operator has accepted the loss of the rest.
    pub accepts_loss: bool,
    /// Some have versions of a clock that was ahead. The process has known the right time since then.
    pub is_ahead_since: Option<WallTime>,
    /// They include every write that the node has acknowledged.
    pub is_whole: bool,
}

/// The threads that save changes, and the way of an event loop to their log.
pub struct SavingThreads {
    pub log_writer: Thread,
    pub sync: Thread,
    pub files: Thread,
    /// Writes the groups that wait, if they are short, the disk is quick and no other thread is at the log. Returns
    /// whether they are saved.
    pub write_short: Box<dyn Fn() -> bool + Send + Sync>,
}

/// The signals and the state.
#[derive(Default)]
pub struct Saving {
    /// The setting of the node, that of its cluster, and the one that holds, with the time since when.
    own: AtomicDurability,
    of_cluster: AtomicDurability,
    present: AtomicDurability,
    since_ms: AtomicU64,
    /// Whether there is a place for values.
    pub has_directory: bool,
    /// Whether the values are being loaded, and the progress in percent.
    pub is_loading: AtomicBool,
    pub loaded_percent: AtomicU64,
    /// The last group that was loaded, and the last one that is on disk.
    pub loaded_group: AtomicU64,
    pub synced_group: AtomicU64,
    threads: OnceLock<SavingThreads>,
    /// Since when an event loop is in a write of the log; 0 if none is.
    loop_held_since: AtomicU64,
    /// How often clients have changed a setting that the files must follow before the next reply.
    changed_settings: AtomicU64,
    /// Whether each worker waits.
    waiting: Box<[AtomicBool]>,
    /// No worker changes anything any more.
    ends: AtomicBool,
    /// What the process has loaded.
    kept: Mutex<KeptValues>,
    /// Why it cannot trust that, if so.
    doubt: Mutex<Option<Doubt>>,
    /// How the values on disk are marked, and how they are to be.
    marks: Mutex<(Option<KeptValues>, Option<KeptValues>)>,
    /// Length of the commit log since the last snapshot.
    pub log_bytes: AtomicU64,
    /// How long the last sync took, in nanoseconds.
    pub sync_ns: AtomicU64,
    /// Snapshots that were written, and those that failed.
    pub snapshots: AtomicU64,
    pub snapshots_failed: AtomicU64,
    /// How many had failed when the last one was written.
    failed_before_snapshot: AtomicU64,
    pub writes_snapshot: AtomicBool,
    pub requests: SnapshotRequests,
    /// The writes that the workers have reported since the last snapshot.
    pub writes_since_snapshot: AtomicU64,
    /// Length of the last snapshot, and the Unix time in seconds at which this process has completed it.
    pub snapshot_bytes: AtomicU64,
    pub(crate) snapshot_at_s: AtomicU64,
    /// Checks of all files that have found damage.
    pub scrubs_failed: AtomicU64,
    /// Whether the node has chosen `keep-log-size` itself. That size holds only until an operator sets a limit.
    pub assumes_history_size: AtomicBool,
    /// Free space on the disk in bytes.
    pub free_bytes: AtomicU64,
}

impl Saving {
    /// The state of a node with its `own` setting and that `of_cluster`, before it has loaded anything.
    pub fn new(own: Durability, of_cluster: Durability, has_directory: bool, workers: usize) -> Self {
        Self {
            own: AtomicDurability((own as u8).into()),
            of_cluster: AtomicDurability((of_cluster as u8).into()),
            has_directory,
            is_loading: AtomicBool::new(has_directory),
            waiting: (0..workers).map(|_| AtomicBool::new(false)).collect(),
            ..Self::default()
        }
    }

    /// What acknowledged writes survive.
    pub fn durability(&self) -> Durability {
        self.present.get()
    }

    /// Since when they do, by the machine's clock.
    pub fn since(&self) -> WallTime {
        WallTime(self.since_ms.load(Ordering::Relaxed))
    }

    /// Records what they survive from `now` on.
    pub fn set_durability(&self, durability: Durability, now: WallTime) {
        self.since_ms.store(now.0, Ordering::Relaxed);
        self.present.set(durability);
    }

    /// What they are to survive: the stricter one of the node's setting and the cluster's.
    pub fn wanted(&self) -> Durability {
        self.own.get().max(self.of_cluster())
    }

    /// Whether the node is to save its changes.
    pub fn is_wanted(&self) -> bool {
        self.wanted() != Durability::None
    }

    /// Whether a snapshot that a client has asked for has not ended yet.
    pub fn owes_snapshot(&self) -> bool {
        self.is_wanted() && self.requests.are_pending()
    }

    /// The cluster's setting.
    pub fn of_cluster(&self) -> Durability {
        self.of_cluster.get()
    }

    /// Changes the node's setting.
    pub fn set_own(&self, durability: Durability) {
        self.own.set(durability);
        self.record_changed_setting();
    }

    /// Leaves the setting to the cluster from now on, if that of the cluster is at least as strict.
    pub fn defer_to_cluster(&self) {
        let is_covered = |own| (own <= self.of_cluster() as u8).then_some(Durability::None as u8);
        let _ = self.own.0.try_update(Ordering::SeqCst, Ordering::SeqCst, is_covered);
    }

    /// Records the cluster's setting.
    pub fn set_of_cluster(&self, durability: Durability) {
        self.of_cluster.set(durability);
        self.wake_files();
    }

    /// The state, with the names that INFO and the metrics share.
    pub fn named(&self) -> [(&'static str, u64); 8] {
        [
            ("commit_log_bytes", &self.log_bytes),
            ("commit_log_sync_ns", &self.sync_ns),
            ("snapshots", &self.snapshots),
            ("snapshots_failed", &self.snapshots_failed),
            ("snapshot_bytes", &self.snapshot_bytes),
            ("snapshot_timestamp_seconds", &self.snapshot_at_s),
            ("scrubs_failed", &self.scrubs_failed),
            ("disk_free_bytes", &AtomicU64::new(self.known_free_bytes())),
        ]
        .map(|(name, value)| (name, value.load(Ordering::Relaxed)))
    }

    /// The free space on the disk as it is reported, with 0 for unknown.
    pub(crate) fn known_free_bytes(&self) -> u64 {
        Some(self.free_bytes.load(Ordering::Relaxed)).filter(|free| *free != FREE_BYTES_UNKNOWN).unwrap_or(0)
    }

    /// Records that a snapshot of this length is complete.
    pub fn record_snapshot(&self, bytes: u64, now: WallTime) {
        self.snapshot_bytes.store(bytes, Ordering::Relaxed);
        self.snapshot_at_s.store(now.0 / 1000, Ordering::Relaxed);
        self.writes_since_snapshot.store(0, Ordering::Relaxed);
        self.failed_before_snapshot.store(self.snapshots_failed.load(Ordering::Relaxed), Ordering::Relaxed);
        self.snapshots.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether the last attempt to write a snapshot has failed.
    pub fn has_snapshot_failed(&self) -> bool {
        self.snapshots_failed.load(Ordering::Relaxed) > self.failed_before_snapshot.load(Ordering::Relaxed)
    }

    /// Records that there are no files any more.
    pub fn forget_files(&self) {
        for gauge in [&self.log_bytes, &self.sync_ns, &self.snapshot_bytes, &self.free_bytes] {
            gauge.store(0, Ordering::Relaxed);
        }
    }

    /// Records which threads save changes.
    pub fn begin(&self, threads: SavingThreads) {
        let _ = self.threads.set(threads);
    }

    /// Has no later group count as saved until the files follow a setting that a client has just changed.
    pub fn record_changed_setting(&self) {
        self.changed_settings.fetch_add(1, Ordering::SeqCst);
        self.wake_files();
    }

    /// How often that was recorded.
    pub fn changed_settings(&self) -> u64 {
        self.changed_settings.load(Ordering::SeqCst)
    }

    /// Runs a write of the log that an event loop begins now. Only one loop at a time writes.
    pub fn holding_loop<T>(&self, now: Timestamp, write: impl FnOnce() -> T) -> T {
        self.loop_held_since.store(now.0.max(1), Ordering::Relaxed);
        let result = write();
        self.loop_held_since.store(0, Ordering::Relaxed);
        result
    }

    /// Since when an event loop is in such a write, if one is.
    pub fn loop_held_since(&self) -> Option<Timestamp> {
        Some(Timestamp(self.loop_held_since.load(Ordering::Relaxed))).filter(|since| since.0 > 0)
    }

    /// Has this worker woken when what it has recorded is saved.
    pub fn ask(&self, worker: usize) {
        self.record_waiting(worker);
        self.wake();
    }

    /// Has this worker woken by the next [answer](Self::answer).
    pub fn record_waiting(&self, worker: usize) {
        self.waiting[worker].store(true, Ordering::SeqCst);
    }

    /// Takes back such a wish; returns whether there was one.
    pub fn take_waiting(&self, worker: usize) -> bool {
        self.waiting[worker].swap(false, Ordering::SeqCst)
    }

    /// Records what the process has loaded.
    pub fn set_loaded(&self, kept: KeptValues, group: u64) {
        self.loaded_group.store(group, Ordering::Relaxed);
        *self.kept.lock() = kept;
    }

    /// Records that what it has loaded must not be used.
    pub fn forget_kept(&self) {
        self.set_loaded(KeptValues::Nothing, 0);
    }

    /// What the process has loaded.
    pub fn kept(&self) -> KeptValues {
        *self.kept.lock()
    }

    /// Why it cannot trust what it has loaded, if so.
    pub fn doubt(&self) -> Option<Doubt> {
        *self.doubt.lock()
    }

    /// Records that, before the process joins its cluster.
    pub fn set_doubt(&self, doubt: Doubt) {
        *self.doubt.lock() = Some(doubt);
    }

    /// Has the values on disk marked; returns whether that is done, or no next process would load them.
    pub fn mark(&self, mark: KeptValues) -> bool {
        let mut marks = self.marks.lock();
        marks.1 = Some(mark);
        let is_done = marks.0 == marks.1 || self.durability() == Durability::None;
        drop(marks);
        if !is_done {
            self.wake_files();
        }
        is_done
    }

    /// The mark that the values are to get.
    pub fn wanted_marker(&self) -> Option<KeptValues> {
        let marks = self.marks.lock();
        marks.1.filter(|_| marks.0 != marks.1)
    }

    /// Has them marked again, because the setting has changed.
    pub fn mark_again(&self) {
        self.marks.lock().0 = None;
    }

    /// The mark that they have.
    pub fn marked(&self) -> Option<KeptValues> {
        self.marks.lock().0
    }

    /// Records that they have it.
    pub fn set_marked(&self, mark: KeptValues) {
        self.marks.lock().0 = Some(mark);
    }

    /// Has an event loop write what waits for the log, or else the log writer. Returns whether the loop has saved it.
    pub fn write_log(&self) -> bool {
        let is_saved = self.threads.get().is_some_and(|threads| (threads.write_short)());
        if !is_saved {
            self.wake();
        }
        is_saved
    }

    /// Has the log writer look for changes.
    pub fn wake(&self) {
        self.threads.get().inspect(|threads| threads.log_writer.unpark());
    }

    /// Has the thread `sync` look whether the log needs a sync.
    pub fn wake_sync(&self) {
        self.threads.get().inspect(|threads| threads.sync.unpark());
    }

    /// Has the thread `files` look for work.
    pub fn wake_files(&self) {
        self.threads.get().inspect(|threads| threads.files.unpark());
    }

    /// Wakes the workers that wait.
    pub fn answer(&self, mailboxes: &[Mailbox<ToWorker>]) {
        for (waiting, mailbox) in self.waiting.iter().zip(mailboxes) {
            if waiting.load(Ordering::SeqCst) && waiting.swap(false, Ordering::SeqCst) {
                messages::wake(mailbox);
            }
        }
    }

    /// Has the threads end when everything is saved.
    pub fn end(&self) {
        self.ends.store(true, Ordering::SeqCst);
        self.wake_files();
    }

    /// Whether they should end.
    pub fn ends(&self) -> bool {
        self.ends.load(Ordering::SeqCst)
    }
}
