//! The node's [`Background`] budget, shared by its threads.
//!
//! Invariant: the lock is held for nanoseconds, and taken once per piece of background work and per report of a worker,
//! never for a request.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::cluster::background::{Background, ClientTurns, Job};
use crate::config::background::OBJECTIVE_DEFAULT;
use crate::types::Timestamp;

/// The budget.
#[derive(Debug)]
pub(crate) struct BackgroundBudget {
    machine: Mutex<Background>,
    objective_ns: AtomicU64,
}

impl BackgroundBudget {
    /// The budget of a node with this number of workers, and the default objective.
    pub(crate) fn new(workers: usize) -> Self {
        let objective_ns = AtomicU64::new(OBJECTIVE_DEFAULT.as_nanos() as u64);
        Self { machine: Mutex::new(Background::new(workers)), objective_ns }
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

    /// Adds the turns of a worker since its last report; returns the objective in nanoseconds, and whether there is
    /// background work.
    pub(crate) fn served(&self, now: Timestamp, turns: ClientTurns) -> (u64, bool) {
        let objective_ns = self.objective_ns.load(Ordering::Relaxed);
        (objective_ns, self.machine().served(now, turns, objective_ns))
    }

    /// How long one turn in a hundred may keep clients waiting, at most, while background work is done at full speed.
    pub(crate) fn objective(&self) -> Duration {
        Duration::from_nanos(self.objective_ns.load(Ordering::Relaxed))
    }

    pub(crate) fn set_objective(&self, objective: Duration) {
        self.objective_ns.store(u64::try_from(objective.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// The state for INFO and metrics.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Background) -> R) -> R {
        read(&self.machine())
    }
}
