//! The rare states of a store in which a thread must not simply take a shard that is free.
//!
//! Invariant: they share one word, so that a lock costs a single test while none of them holds. The word guards no
//! data. A thread that misses a change of it passes a sleeper, or the bound of retired memory, once.

use std::sync::atomic::{AtomicU32, Ordering};

/// The bit that says that the retired memory is over its bound.
const OVER_BOUND: u32 = 1;
/// The bits from this one on count sleepers, and those between are the chores.
const SLEEPER: u32 = 64;
const CHORES: u32 = SLEEPER - 1 - OVER_BOUND;

/// What a store's [keeper](crate::Keeper) may ask of the next writers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Chore {
    /// To report that the store is in use.
    Report = 2,
    /// To remove expired keys.
    Sweep = 4,
    /// To remove idle keys.
    Age = 8,
    /// To measure the holes of the slabs, because much was freed.
    Measure = 16,
    /// To close those holes.
    Defragment = 32,
}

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

    /// Whether it is clear, apart from chores.
    pub(crate) fn is_calm(&self) -> bool {
        self.0.load(Ordering::Relaxed) & !CHORES == 0
    }

    pub(crate) fn has_chores(&self) -> bool {
        self.0.load(Ordering::Relaxed) & CHORES != 0
    }

    pub(crate) fn is_asked(&self, chore: Chore) -> bool {
        self.0.load(Ordering::Relaxed) & chore as u32 != 0
    }

    /// Asks for a chore, or takes that back. Returns whether it was asked for. Every lock reads the word, so only a
    /// change writes it.
    pub(crate) fn ask(&self, chore: Chore, is_asked: bool) -> bool {
        let before = match is_asked {
            _ if self.is_asked(chore) == is_asked => return is_asked,
            true => self.0.fetch_or(chore as u32, Ordering::SeqCst),
            false => self.0.fetch_and(!(chore as u32), Ordering::SeqCst),
        };
        before & chore as u32 != 0
    }

    /// Has all threads heed the queues of the shards while `sleep` runs.
    pub(crate) fn with_sleeper<R>(&self, sleep: impl FnOnce() -> R) -> R {
        self.0.fetch_add(SLEEPER, Ordering::SeqCst);
        let result = sleep();
        self.0.fetch_sub(SLEEPER, Ordering::Relaxed);
        result
    }
}
