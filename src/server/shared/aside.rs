//! Helpers: the threads that run large programs and wait for shards, while the workers go on with their other clients.
//!
//! Invariant: the jobs of a lane begin in their order, on at most a few more threads than there are workers, and a
//! thread ends when no job waits. Each job belongs to a request that waits for it, which bounds their number. A job
//! changes the store only under a [`Permit`] of its worker.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::machine::threads;
use crate::shared::Shared;
use crate::shared::messages::ToWorker;
use annulus_core::config::program::SPARE_HELPERS;
use annulus_program::script::Interpreter;

type Job = Box<dyn FnOnce(&Arc<Shared>) + Send>;

#[derive(Default)]
struct Jobs {
    waiting: VecDeque<Job>,
    threads: usize,
}

/// The kind of a job. Each kind has threads of its own, so that long scripts hold up no short request.
#[derive(Clone, Copy)]
pub(crate) enum Lane {
    /// It may run until the time limit of programs.
    Long,
    /// It waits for shards, or its work is bounded by a number of keys.
    Brief,
}

/// Which jobs of a worker may change the store.
#[derive(Default)]
struct Permits {
    /// How often the worker has revoked them.
    revocations: AtomicU64,
    in_use: AtomicUsize,
}

/// The permission of a job to change the store, until its worker [revokes](Helpers::revoke_permits) it.
#[derive(Clone, Copy)]
pub(crate) struct Permit {
    worker: usize,
    revocations: u64,
}

/// The helpers of a node.
pub(crate) struct Helpers {
    /// By their [`Lane`].
    jobs: [Mutex<Jobs>; 2],
    permits: Box<[Permits]>,
    /// What earlier jobs have compiled. A helper that has waited for shards would otherwise compile under their locks.
    interpreters: Mutex<Vec<Interpreter>>,
    /// For each worker, whether it has yet to look at what it has put aside.
    is_due: Box<[AtomicBool]>,
    /// For each worker of a node with all keys, the number of its programs that wait.
    pub(crate) waiting: Box<[AtomicUsize]>,
}

impl Helpers {
    pub(crate) fn new(workers: usize) -> Self {
        Self {
            jobs: Default::default(),
            permits: (0..workers).map(|_| Permits::default()).collect(),
            interpreters: Mutex::default(),
            is_due: (0..workers).map(|_| AtomicBool::new(false)).collect(),
            waiting: (0..workers).map(|_| AtomicUsize::new(0)).collect(),
        }
    }

    pub(crate) fn take_interpreter(&self) -> Interpreter {
        lock(&self.interpreters).pop().unwrap_or_default()
    }

    /// Keeps an interpreter for a later job, unless there are enough.
    pub(crate) fn keep_interpreter(&self, interpreter: Interpreter) {
        let mut kept = lock(&self.interpreters);
        if kept.len() < SPARE_HELPERS {
            kept.push(interpreter);
        }
    }

    pub(crate) fn permit(&self, worker: usize) -> Permit {
        Permit { worker, revocations: self.permits[worker].revocations.load(Ordering::SeqCst) }
    }

    /// Calls `change`, unless the permit was revoked.
    pub(crate) fn with_permit<R>(&self, permit: Permit, change: impl FnOnce() -> R) -> Option<R> {
        let Permits { revocations, in_use } = &self.permits[permit.worker];
        in_use.fetch_add(1, Ordering::SeqCst);
        let result = (revocations.load(Ordering::SeqCst) == permit.revocations).then(change);
        in_use.fetch_sub(1, Ordering::SeqCst);
        result
    }

    /// Revokes the permits that a worker has given so far. Returns whether none of them is still in use.
    pub(crate) fn revoke_permits(&self, worker: usize) -> bool {
        self.permits[worker].revocations.fetch_add(1, Ordering::SeqCst);
        self.permits[worker].in_use.load(Ordering::SeqCst) == 0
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

    pub(crate) fn has_ended(&self) -> bool {
        lock(&self.0).is_some()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Has a helper run a job that may take long, and then remind the `worker`.
    pub(crate) fn run_aside<T: Send + 'static>(
        self: &Arc<Self>,
        worker: usize,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
    ) -> Aside<T> {
        self.run_in_lane(Lane::Long, worker, job)
    }

    /// Has a helper of this lane run a job, and then remind the `worker`.
    pub(crate) fn run_in_lane<T: Send + 'static>(
        self: &Arc<Self>,
        lane: Lane,
        worker: usize,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
    ) -> Aside<T> {
        let result = Arc::new(Mutex::new(None));
        let (aside, mut jobs) = (Aside(Arc::clone(&result)), lock(&self.helpers.jobs[lane as usize]));
        jobs.waiting.push_back(Box::new(move |shared| {
            let ended = job(shared);
            *lock(&result) = Some(ended);
            shared.remind(worker);
        }));
        if jobs.threads < self.mailboxes.len() + SPARE_HELPERS {
            jobs.threads += 1;
            drop(jobs);
            let shared = Arc::clone(self);
            if let Err(error) = threads::spawn("helper", move || shared.help(lane)) {
                tracing::warn!(%error, "no thread for a large command: it runs in the event loop");
                self.help(lane);
            }
        }
        aside
    }

    /// Runs jobs until none waits.
    fn help(self: &Arc<Self>, lane: Lane) {
        loop {
            let mut jobs = lock(&self.helpers.jobs[lane as usize]);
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

#[test]
fn a_worker_knows_when_no_job_changes_the_store_any_more() {
    let helpers = Helpers::new(2);
    let (early, other) = (helpers.permit(0), helpers.permit(1));
    assert_eq!(helpers.with_permit(early, || helpers.revoke_permits(0)), Some(false), "it is in use");
    assert_eq!(helpers.with_permit(early, || ()), None);
    assert!(helpers.revoke_permits(0));
    assert!([other, helpers.permit(0)].iter().all(|permit| helpers.with_permit(*permit, || ()).is_some()));
}
