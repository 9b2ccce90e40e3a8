//! Shows whether the loops of the workers turn, to the health checks, the status and a mirror's heartbeats.
//!
//! Invariant: nothing here takes a lock, because a stuck worker may hold any. `turn_observer` gives the verdicts.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use annulus_machine::threads::Thread;

#[derive(Default)]
pub(super) struct WorkerTurns {
    pub(super) count: AtomicU64,
    pub(super) is_stuck: AtomicBool,
}

/// The progress of all workers.
pub struct Turns {
    pub(super) workers: Box<[WorkerTurns]>,
    /// The number of large programs that run under the locks of their shards, on which a worker may sleep.
    pub(super) locking_programs: AtomicUsize,
    /// The observer of a standalone node.
    pub(super) thread: OnceLock<Thread>,
}

impl Turns {
    pub fn new(workers: usize) -> Self {
        Self {
            workers: (0..workers).map(|_| WorkerTurns::default()).collect(),
            locking_programs: AtomicUsize::new(0),
            thread: OnceLock::new(),
        }
    }

    /// Records that a worker turns. Its housekeeping calls this.
    pub fn record(&self, worker: usize) {
        self.workers[worker].count.fetch_add(1, Ordering::Relaxed);
    }

    pub fn is_stuck(&self, worker: usize) -> bool {
        self.workers[worker].is_stuck.load(Ordering::Relaxed)
    }

    pub fn is_any_stuck(&self) -> bool {
        (0..self.workers.len()).any(|worker| self.is_stuck(worker))
    }

    /// Runs a program that holds shards for up to the time limit of programs. That time makes no worker stuck.
    pub fn excusing<R>(&self, program: impl FnOnce() -> R) -> R {
        self.locking_programs.fetch_add(1, Ordering::Relaxed);
        let result = program();
        self.locking_programs.fetch_sub(1, Ordering::Relaxed);
        result
    }

    /// Wakes the observer of a standalone node that stops.
    pub(crate) fn wake_observer(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }
}
