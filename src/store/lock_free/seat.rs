//! What one thread tells of its pins, and what those who free memory conclude from it.
//!
//! Invariant: time is divided into numbered *periods*, and a new one begins after memory was unlinked. A pin notes the
//! last period that has begun, so its thread cannot reach what was unlinked before that. Usually a fence follows the
//! note, and a seat that shows no pin then has none. A *light* seat saves that fence, and its pin may be invisible for
//! a moment. Others believe only the period that it shows, until a barrier of the process has made it fence again.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release, SeqCst};

use super::word::Word;

/// The difference between the numbers of two periods, which leaves a bit for the pin.
pub const PERIOD_STEP: u64 = 2;
const PINNED: u64 = 1;

/// In the place of a period: no thread has the seat.
pub(crate) const VACANT: u64 = !PINNED;

const FENCES: u64 = 0;
const LIGHT: u64 = 1;
/// Its next pins fence, but a light one may still be under way.
const REVOKED: u64 = 2;

/// The pins of one thread.
#[derive(Default)]
pub struct Seat<W> {
    /// The period of its last pin, and whether that lasts.
    state: W,
    mode: W,
}

/// Why a seat keeps periods from passing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    /// The last period that has passed for it.
    pub period: u64,
    /// Whether it is only idle and light, so that a barrier would help.
    pub is_idle: bool,
}

impl<W: Word> Seat<W> {
    /// Whether its thread, which calls this, is pinned.
    #[inline(always)]
    pub fn is_pinned(&self) -> bool {
        self.state.load(Relaxed) & PINNED != 0
    }

    /// Pins its thread, and returns the period. It calls `fence` unless it is light.
    #[inline(always)]
    pub fn pin(&self, begun: &W, fence: impl FnOnce()) -> u64 {
        let period = begun.load(Acquire);
        self.state.store(period | PINNED, Release);
        W::await_barrier();
        if self.mode.load(Relaxed) != LIGHT {
            fence();
        }
        period
    }

    /// The fence of a pin.
    #[inline(always)]
    pub fn fence() {
        W::fence(SeqCst);
    }

    /// Ends the pin of this period.
    #[inline(always)]
    pub fn unpin(&self, period: u64) {
        self.state.store(period, Release);
    }

    /// Has its thread, which calls this before the fence of a pin, go on without fences. No barrier is under way.
    pub fn lighten(&self) {
        self.mode.store(LIGHT, Relaxed);
    }

    /// Has a light seat fence again, and returns whether it was one. A barrier and [`trust`](Self::trust) must follow.
    pub fn revoke(&self) -> bool {
        let is_light = self.mode.load(Relaxed) == LIGHT;
        if is_light {
            self.mode.store(REVOKED, Relaxed);
        }
        is_light
    }

    /// Records that no light pin of it is invisible.
    pub fn trust(&self) {
        self.mode.store(FENCES, Release);
    }

    /// The last period that has begun, before a look at the [lag](Self::lag) of each seat.
    pub fn begin_look(begun: &W) -> u64 {
        let period = begun.load(Relaxed);
        W::fence(SeqCst);
        period
    }

    /// What it may still have from before that period. A thread always knows its own pins.
    pub fn lag(&self, begun: u64, is_own: bool) -> Option<Lag> {
        let is_exact = is_own || self.mode.load(Acquire) == FENCES;
        let state = self.state.load(Acquire);
        let lag = Lag { period: state & !PINNED, is_idle: state & PINNED == 0 };
        (lag.period < begun && !(lag.is_idle && is_exact)).then_some(lag)
    }
}

impl Seat<AtomicU64> {
    /// Takes a vacant seat, and returns whether it was one. A fence must follow.
    pub(crate) fn take(&self) -> bool {
        self.state.load(Relaxed) == VACANT && self.state.compare_exchange(VACANT, 0, Acquire, Relaxed).is_ok()
    }
}
