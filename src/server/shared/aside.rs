//! Helpers: the threads that evaluate large programs, while the workers go on with their other clients.
//!
//! Invariant: jobs begin in their order, on at most a few more threads than there are workers, and a thread ends when
//! no job waits. Each job belongs to a request that waits for it, which bounds their number. A job only computes: its
//! worker takes the result, and stores or sends it.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::machine::threads;
use crate::shared::Shared;
use crate::shared::messages::ToWorker;
use annulus_core::config::program::SPARE_HELPERS;

type Job = Box<dyn FnOnce(&Arc<Shared>) + Send>;

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    threads: usize,
}

/// The helpers of a node.
pub(crate) struct Helpers {
    jobs: Mutex<Jobs>,
    /// For each worker, whether it has yet to look at what it has put aside.
    is_due: Box<[AtomicBool]>,
    /// For each worker of a node with all keys, the number of its programs that wait.
    pub(crate) waiting: Box<[AtomicUsize]>,
}

impl Helpers {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            jobs: Mutex::default(),
            is_due: (0..workers).map(|_| AtomicBool::new(false)).collect(),
            waiting: (0..workers).map(|_| AtomicUsize::new(0)).collect(),
        }
    }

    /// Whether a worker was [reminded](Shared::remind) since it has last asked.
    pub(crate) fn take_due(&self, worker: usize) -> bool {
        self.is_due[worker].swap(false, Ordering::AcqRel)
    }
}

/// The result of a job, when it has ended.
pub(crate) struct Aside<T>(Arc<Mutex<Option<T>>>);

impl<T> Aside<T> {
    pub(crate) fn take(&self) -> Option<T> {
        lock(&self.0).take()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Has a helper run a job, and then remind the `worker`.
    pub(crate) fn run_aside<T: Send + 'static>(
        self: &Arc<Self>,
        worker: usize,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
    ) -> Aside<T> {
        let result = Arc::new(Mutex::new(None));
        let (aside, mut jobs) = (Aside(Arc::clone(&result)), lock(&self.helpers.jobs));
        jobs.waiting.push_back(Box::new(move |shared| {
            let ended = job(shared);
            *lock(&result) = Some(ended);
            shared.remind(worker);
        }));
        if jobs.threads < self.mailboxes.len() + SPARE_HELPERS {
            jobs.threads += 1;
            drop(jobs);
            let shared = Arc::clone(self);
            if let Err(error) = threads::spawn("helper", move || shared.help()) {
                tracing::warn!(%error, "no thread for a large command: it runs in the event loop");
                self.help();
            }
        }
        aside
    }

    /// Runs jobs until none waits.
    fn help(self: &Arc<Self>) {
        loop {
            let mut jobs = lock(&self.helpers.jobs);
            let Some(job) = jobs.waiting.pop_front() else {
                jobs.threads -= 1;
                return;
            };
            drop(jobs);
            job(self);
        }
    }

    /// Reminds the workers that have programs which wait, because some keys have become free.
    pub(crate) fn remind_waiting(&self) {
        let waits = |worker: &usize| self.helpers.waiting[*worker].load(Ordering::SeqCst) > 0;
        (0..self.mailboxes.len()).filter(waits).for_each(|worker| self.remind(worker));
    }

    /// Has a worker look at the programs that it has put aside.
    pub(crate) fn remind(&self, worker: usize) {
        if !self.helpers.is_due[worker].swap(true, Ordering::AcqRel) {
            // If the mailbox is full, the worker finds the flag in its next housekeeping.
            let _ = self.mailboxes[worker].send(ToWorker::Aside);
        }
    }
}
