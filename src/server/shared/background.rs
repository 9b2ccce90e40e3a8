//! The node's [`Background`] budget, shared by its threads.
//!
//! Invariant: the lock is held for nanoseconds, and taken once per piece of background work and per report of a worker,
//! never for a request.

use std::sync::{Mutex, MutexGuard, PoisonError};

use annulus_cluster::background::{Background, ClientTurns, Job};
use annulus_core::types::Timestamp;

/// The budget.
#[derive(Debug)]
pub(crate) struct BackgroundBudget {
    machine: Mutex<Background>,
}

impl BackgroundBudget {
    /// The budget of a node with this number of workers.
    pub(crate) fn new(workers: usize) -> Self {
        Self { machine: Mutex::new(Background::new(workers)) }
    }

    fn machine(&self) -> MutexGuard<'_, Background> {
        self.machine.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// When `job` may do its next piece: `now` means at once.
    pub(crate) fn next(&self, job: Job, now: Timestamp) -> Timestamp {
        self.machine().next(job, now)
    }

    /// Records that a piece of `job` took `worked_ns` nanoseconds until `now`; returns when the next one may follow.
    pub(crate) fn spent(&self, job: Job, now: Timestamp, worked_ns: u64) -> Timestamp {
        self.machine().spent(job, now, worked_ns)
    }

    /// The same for a job that must not be late, and goes on at once.
    pub(crate) fn spent_without_rest(&self, job: Job, now: Timestamp, worked_ns: u64) {
        self.machine().spent_without_rest(job, now, worked_ns);
    }

    /// Says whether the collection of dead cells is urgent, which waits for recoveries and rebalances.
    pub(crate) fn set_hurried(&self, is_hurried: bool) {
        self.machine().is_hurried = is_hurried;
    }

    /// Adds the turns of a worker since its last report; returns whether there is background work.
    pub(crate) fn served(&self, now: Timestamp, turns: ClientTurns, objective_ns: u64) -> bool {
        self.machine().served(now, turns, objective_ns)
    }

    /// The state for INFO and metrics.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Background) -> R) -> R {
        read(&self.machine())
    }
}
