//! Helpers: the threads that run large programs and wait for shards, while the workers go on with their other clients.
//!
//! Invariant: the jobs of a pool begin in their order, on at most a few more threads than there are workers, and a
//! thread ends when no job waits. Each job belongs to a request that waits for it, which bounds their number.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

use crate::Shared;
use crate::messages::ToWorker;
use annulus_machine::threads;
use annulus_program::script::Interpreter;
use annulus_protocol::message::trace::Culprit;

/// A node has so many more helpers than workers, so that a few long scripts do not hold up all large commands.
const SPARE_HELPERS: usize = 4;

type Job = Box<dyn FnOnce(&Arc<Shared>) + Send>;

#[derive(Default)]
struct Jobs {
    /// With their numbers, which rise.
    waiting: VecDeque<(u64, Job)>,
    last_number: u64,
    threads: usize,
}

/// The kind of a job. Each kind has threads of its own, so that long scripts hold up no short request.
#[derive(Clone, Copy)]
pub enum HelperPool {
    /// It may run until the time limit of programs.
    Long,
    /// It waits for shards, or its work is bounded by a number of keys.
    Brief,
}

/// The helpers of a node.
pub struct Helpers {
    /// By their [`HelperPool`].
    jobs: [Mutex<Jobs>; 2],
    /// What earlier jobs have compiled. A helper that has waited for shards would otherwise compile under their locks.
    interpreters: Mutex<Vec<Interpreter>>,
    /// The large commands that hold their shards, or are about to.
    committing: Mutex<Vec<Arc<Culprit>>>,
    /// For each worker of a ring, whether it has yet to take the results of its jobs.
    is_due: Box<[AtomicBool]>,
}

impl Helpers {
    pub fn new(workers: usize) -> Self {
        Self {
            jobs: Default::default(),
            interpreters: Mutex::default(),
            committing: Mutex::default(),
            is_due: (0..workers).map(|_| AtomicBool::new(false)).collect(),
        }
    }

    pub fn take_interpreter(&self) -> Interpreter {
        self.interpreters.lock().pop().unwrap_or_default()
    }

    /// Keeps an interpreter for a later job, unless there are enough.
    pub fn keep_interpreter(&self, interpreter: Interpreter) {
        let mut kept = self.interpreters.lock();
        if kept.len() < SPARE_HELPERS {
            kept.push(interpreter);
        }
    }

    /// Names a large command as the cause of locked shards, until the result is dropped.
    pub fn begin_commit<'h>(&'h self, command: &'h Arc<Culprit>) -> Committing<'h> {
        self.committing.lock().push(Arc::clone(command));
        Committing { helpers: self, command }
    }

    /// The large command that holds shards, if exactly one does.
    pub fn committing(&self) -> Option<Arc<Culprit>> {
        if let [only] = &self.committing.lock()[..] { Some(Arc::clone(only)) } else { None }
    }

    /// Whether a job of a ring's worker has ended since that has last asked.
    pub fn take_due(&self, worker: usize) -> bool {
        self.is_due[worker].swap(false, Ordering::AcqRel)
    }
}

pub struct Committing<'h> {
    helpers: &'h Helpers,
    command: &'h Arc<Culprit>,
}

impl Drop for Committing<'_> {
    fn drop(&mut self) {
        self.helpers.committing.lock().retain(|other| !Arc::ptr_eq(other, self.command));
    }
}

/// The result of a job, and who waits for it.
struct Slot<T> {
    result: Option<T>,
    waker: Option<Waker>,
}

/// A job that was given to a helper.
pub struct Offloaded<T> {
    slot: Arc<Mutex<Slot<T>>>,
    pool: HelperPool,
    number: u64,
}

impl<T> Offloaded<T> {
    /// Its result, if it has ended.
    pub fn take(&self) -> Option<T> {
        self.slot.lock().result.take()
    }

    /// The same, and otherwise has the waker called when it has.
    pub fn poll(&self, waker: &Waker) -> Option<T> {
        let mut slot = self.slot.lock();
        slot.waker = Some(waker.clone());
        slot.result.take()
    }

    /// Drops the job unless a helper has begun it, and returns whether it has done so.
    pub fn withdraw(&self, helpers: &Helpers) -> bool {
        let mut jobs = helpers.jobs[self.pool as usize].lock();
        let place = jobs.waiting.binary_search_by_key(&self.number, |(number, _)| *number);
        let job = place.ok().and_then(|place| jobs.waiting.remove(place));
        drop(jobs);
        job.is_some()
    }
}

impl Shared {
    /// Has a helper run a job for an operation of a ring, and then tell the `worker`.
    pub fn run_offloaded<T: Send + 'static>(
        self: &Arc<Self>,
        worker: usize,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
    ) -> Offloaded<T> {
        self.queue_job(HelperPool::Long, job, move |shared| {
            if !shared.helpers.is_due[worker].swap(true, Ordering::AcqRel) {
                // If the mailbox is full, the worker finds the flag in its next housekeeping.
                let _ = shared.mailboxes[worker].send(ToWorker::Offloaded);
            }
        })
    }

    /// Has a helper of this pool run a job for a task.
    pub fn run_in_pool<T: Send + 'static>(
        self: &Arc<Self>,
        pool: HelperPool,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
    ) -> Offloaded<T> {
        self.queue_job(pool, job, |_| {})
    }

    fn queue_job<T: Send + 'static>(
        self: &Arc<Self>,
        pool: HelperPool,
        job: impl FnOnce(&Arc<Self>) -> T + Send + 'static,
        then: impl FnOnce(&Self) + Send + 'static,
    ) -> Offloaded<T> {
        let slot = Arc::new(Mutex::new(Slot { result: None, waker: None }));
        let mut jobs = self.helpers.jobs[pool as usize].lock();
        jobs.last_number += 1;
        let offloaded = Offloaded { slot: Arc::clone(&slot), pool, number: jobs.last_number };
        let run = move |shared: &Arc<Self>| {
            let result = Some(job(shared));
            let earlier = std::mem::replace(&mut *slot.lock(), Slot { result, waker: None });
            if let Some(waker) = earlier.waker {
                waker.wake();
            }
            then(shared);
        };
        jobs.waiting.push_back((offloaded.number, Box::new(run)));
        if jobs.threads < self.mailboxes.len() + SPARE_HELPERS {
            jobs.threads += 1;
            drop(jobs);
            let shared = Arc::clone(self);
            if let Err(error) = threads::spawn("helper", move || shared.help(pool)) {
                tracing::warn!(%error, "no thread for a large command: it runs in the event loop");
                self.help(pool);
            }
        }
        offloaded
    }

    /// Runs jobs until none waits.
    fn help(self: &Arc<Self>, pool: HelperPool) {
        loop {
            let mut jobs = self.helpers.jobs[pool as usize].lock();
            let Some((_, job)) = jobs.waiting.pop_front() else {
                jobs.threads -= 1;
                return;
            };
            drop(jobs);
            job(self);
        }
    }
}
