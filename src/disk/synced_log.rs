//! Syncs the commit log: at once if an answer waits for that, and otherwise now and then in the thread `sync`.
//!
//! Invariant: no sync depends on that thread. The log writer runs one itself if the thread cannot be started, or has
//! not begun the sync when its result is needed.

use std::io;
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, TryLockError, Weak};

use crate::config::durability::SYNC_THREAD_IDLE;
use crate::files::Directory;
use annulus_core::types::Timestamp;
use annulus_durability::LogWriter;
use annulus_machine::clock::Clock;
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::trace::EventKind;
use annulus_shared::Shared;
use annulus_shared::config::trace::SLOW_SYNC;

/// A sync that writers do not wait for. Whoever runs it holds its lock meanwhile.
#[derive(Default)]
enum SyncJob {
    #[default]
    None,
    Due(Box<dyn FnOnce() -> io::Result<u64> + Send>),
    Ended(io::Result<u64>),
}

impl SyncJob {
    fn run_if_due(&mut self) {
        *self = match mem::replace(self, Self::Ended(Err(io::Error::other("its thread has panicked")))) {
            Self::Due(sync) => Self::Ended(sync()),
            other => other,
        };
    }
}

/// Runs the syncs of a log, until that is dropped.
fn run_syncs(job: &Weak<Mutex<SyncJob>>) {
    while let Some(job) = job.upgrade() {
        threads::lock(&job).run_if_due();
        drop(job);
        threads::park_timeout(SYNC_THREAD_IDLE);
    }
}

pub(super) struct SyncedLog {
    pub(super) writer: LogWriter<Directory>,
    shared: Arc<Shared>,
    clock: Clock,
    job: Arc<Mutex<SyncJob>>,
    /// Whether the writer has yet to get the result of that job.
    is_syncing: bool,
    /// It is started for the first job, and stays.
    thread: Option<JoinHandle<()>>,
}

/// Records how long a sync has taken that ends now.
fn record_sync(shared: &Shared, clock: Clock, begun: Timestamp) {
    let ended = clock.now();
    shared.saving.sync_ns.store(ended.nanos_since(begun), Ordering::Relaxed);
    if ended >= begun.after(SLOW_SYNC) {
        shared.traces.record(begun..ended, EventKind::SlowSync, "A sync of the commit log was slow.");
    }
}

impl SyncedLog {
    pub(super) fn new(writer: LogWriter<Directory>, shared: Arc<Shared>, clock: Clock) -> Self {
        Self { writer, shared, clock, job: Arc::default(), is_syncing: false, thread: None }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.finish_job()?;
        let begun = self.clock.now();
        if self.writer.sync(begun)? {
            record_sync(&self.shared, self.clock, begun);
        }
        Ok(())
    }

    /// Syncs now and then in the thread `sync`, so that no answer waits for it.
    pub(super) fn sync_in_background(&mut self) -> io::Result<()> {
        if self.is_syncing && self.has_job_ended() {
            self.finish_job()?;
        }
        let clock = self.clock;
        let begun = clock.now();
        let Some(sync) = self.writer.begin_background_sync(begun)? else { return Ok(()) };
        let shared = Arc::clone(&self.shared);
        let run = move || sync.run().inspect(|_| record_sync(&shared, clock, begun));
        *threads::lock(&self.job) = SyncJob::Due(Box::new(run));
        self.is_syncing = true;
        if self.thread.is_none() {
            let job = Arc::downgrade(&self.job);
            self.thread = threads::spawn("sync", move || run_syncs(&job)).ok();
        }
        let Some(thread) = &self.thread else { return self.finish_job() };
        thread.thread().unpark();
        Ok(())
    }

    fn has_job_ended(&self) -> bool {
        match self.job.try_lock() {
            Ok(job) => matches!(*job, SyncJob::Ended(_)),
            Err(TryLockError::WouldBlock) => false,
            Err(TryLockError::Poisoned(_)) => true,
        }
    }

    /// Waits for the end of the job, if there is one, and gives its result to the writer.
    fn finish_job(&mut self) -> io::Result<()> {
        if !mem::take(&mut self.is_syncing) {
            return Ok(());
        }
        let mut job = threads::lock(&self.job);
        job.run_if_due();
        let SyncJob::Ended(synced) = mem::take(&mut *job) else {
            unreachable!("only this thread takes a result")
        };
        self.writer.end_background_sync(synced)
    }

    /// Syncs and ends the log, and the thread.
    pub(super) fn end(mut self) -> io::Result<()> {
        self.sync()?;
        drop(self.job);
        if let Some(thread) = self.thread {
            thread.thread().unpark();
            // A panic has cost the result of a sync, which was an error then.
            let _ = thread.join();
        }
        self.writer.end()
    }
}
