//! The rare states of a store in which a thread must not simply take a shard that is free.
//!
//! Invariant: they share one word, so that a lock costs a single test while none of them holds. The word guards no
//! data. A thread that misses a change of it passes a sleeper, or the bound of retired memory, once.

use std::sync::atomic::{AtomicU32, Ordering};

/// The bit that says that the retired memory is over its bound.
const OVER_BOUND: u32 = 1;
/// So much was freed that a writer should measure the holes of the slabs.
const UNMEASURED: u32 = 2;
/// A writer is closing holes, and the others wait for it.
const DEFRAGMENTING: u32 = 4;
/// The bits from this one on count sleepers.
const SLEEPER: u32 = 8;

#[derive(Default)]
pub(crate) struct Congestion(AtomicU32);

impl Congestion {
    /// Whether no thread sleeps on any shard, and writers need neither wait nor help.
    #[inline(always)]
    pub(crate) fn is_clear(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }

    pub(crate) fn is_over_bound(&self) -> bool {
        self.0.load(Ordering::Relaxed) & OVER_BOUND != 0
    }

    pub(crate) fn set_over_bound(&self, is_over: bool) {
        if is_over {
            self.0.fetch_or(OVER_BOUND, Ordering::Relaxed);
        } else {
            self.0.fetch_and(!OVER_BOUND, Ordering::Relaxed);
        }
    }

    pub(crate) fn ask_for_measurement(&self) {
        self.0.fetch_or(UNMEASURED, Ordering::Relaxed);
    }

    /// Whether a measurement was asked for. Of several threads, one gets `true`.
    pub(crate) fn take_measurement(&self) -> bool {
        self.0.load(Ordering::Relaxed) & UNMEASURED != 0
            && self.0.fetch_and(!UNMEASURED, Ordering::Relaxed) & UNMEASURED != 0
    }

    pub(crate) fn is_defragmenting(&self) -> bool {
        self.0.load(Ordering::Relaxed) & DEFRAGMENTING != 0
    }

    /// Says so while `defragment` runs. Only one thread at a time may call this.
    pub(crate) fn while_defragmenting(&self, defragment: impl FnOnce()) {
        self.0.fetch_or(DEFRAGMENTING, Ordering::Relaxed);
        defragment();
        self.0.fetch_and(!DEFRAGMENTING, Ordering::Relaxed);
    }

    /// Has all threads heed the queues of the shards while `sleep` runs.
    pub(crate) fn with_sleeper<R>(&self, sleep: impl FnOnce() -> R) -> R {
        self.0.fetch_add(SLEEPER, Ordering::SeqCst);
        let result = sleep();
        self.0.fetch_sub(SLEEPER, Ordering::Relaxed);
        result
    }
}
