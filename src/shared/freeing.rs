//! Coordinates threads that free much memory with the workers that allocated it.
//!
//! Invariant: memory that other threads free costs a worker time when it collects its heap. So a thread that frees very
//! much does it in steps, and after each one waits until all workers have collected, or for a bounded time.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use annulus_machine::threads;
use annulus_store::Garbage;
use annulus_store::defragmentation::Defragmentation;

/// Cells that the background thread frees in one step, approximately. Small steps let workers keep up: each of
/// these cells costs the worker that allocated it a cache miss.
const STEP_CELLS: usize = 16 << 10;

/// Bytes that it frees in one step.
const STEP_BYTES: usize = 4 << 20;

/// Maximum number of steps. Steps become larger for more cells.
const STEPS_MAX: usize = 128;

/// Pause between steps, repeated while workers have not caught up, …
const STEP_PAUSE: Duration = Duration::from_millis(10);

/// … at most this often.
const STEP_PAUSES_MAX: u32 = 50;

/// The steps of a node.
#[derive(Default)]
pub struct Freeing {
    /// Unused memory of the allocator at the last measurement, in bytes.
    pub unused_bytes: AtomicU64,
    /// The recent peak of the memory outside the store, which decays with each measurement.
    pub(crate) outside_peak_bytes: AtomicU64,
    pub defragmentation: Defragmentation,
    /// An embedded node leaves the memory of its process alone.
    pub owns_process: bool,
    taken: AtomicU32,
    /// The step after which each worker has last collected.
    followed: Box<[AtomicU32]>,
}

impl Freeing {
    pub fn new(workers: usize, owns_process: bool) -> Self {
        Self { followed: (0..workers).map(|_| AtomicU32::new(0)).collect(), owns_process, ..Self::default() }
    }

    /// The number of the last step.
    pub fn last(&self) -> u32 {
        self.taken.load(Ordering::Relaxed)
    }

    /// Frees cleared cells in steps. Each costs the workers time for everything else in their heaps too, so there must
    /// not be too many.
    pub(super) fn free(&self, mut garbage: Garbage, stopping: &AtomicBool) {
        let cells = STEP_CELLS.max(garbage.cells() / STEPS_MAX);
        let bytes = STEP_BYTES.max(garbage.bytes() / STEPS_MAX);
        while garbage.free_some(cells, bytes) {
            let step = self.step();
            for _ in 0..STEP_PAUSES_MAX {
                threads::park_timeout(STEP_PAUSE);
                if self.is_followed(step) || stopping.load(Ordering::Relaxed) {
                    break;
                }
            }
        }
    }

    /// Records a step; returns its number.
    pub fn step(&self) -> u32 {
        self.taken.fetch_add(1, Ordering::Relaxed).wrapping_add(1)
    }

    /// Records that a worker has collected after this step.
    pub fn follow(&self, worker: usize, step: u32) {
        self.followed[worker].store(step, Ordering::Relaxed);
    }

    /// Whether all workers have collected after this step.
    pub(crate) fn is_followed(&self, step: u32) -> bool {
        self.followed
            .iter()
            .all(|followed| followed.load(Ordering::Relaxed).wrapping_sub(step) < u32::MAX / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_followed_when_all_workers_have_looked_after_it_or_a_later_one() {
        let freeing = Freeing::new(2, true);
        for first in [0, u32::MAX - 1] {
            freeing.taken.store(first, Ordering::Relaxed);
            (0..2).for_each(|worker| freeing.follow(worker, first));
            let step = freeing.step();
            let later = freeing.step();
            freeing.follow(0, later);
            assert!(!freeing.is_followed(step));
            freeing.follow(1, step);
            assert!(freeing.is_followed(step) && !freeing.is_followed(later));
            assert_eq!(freeing.last(), later);
        }
    }
}
