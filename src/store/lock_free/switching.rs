//! The points at which the simulator may switch threads in the middle of a turn: before a shard is locked.
//!
//! Invariant: simulated threads share a real one, so a thread that holds the lock of a shard is never switched away
//! from, and no thread may lock a shard while it holds another kind of lock. This module exists only with the feature
//! `simulation`.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether any thread of this process was ever simulated. To ask this takes fewer instructions than to ask the thread.
static IS_USED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static SWITCH: Cell<Option<fn()>> = const { Cell::new(None) };
    static IS_LOCKED: Cell<Option<fn() -> bool>> = const { Cell::new(None) };
}

/// Has this thread ask `is_taken` whether a try of a lock shall fail. No simulated thread ever meets a real holder.
pub fn set_contention(is_taken: Option<fn() -> bool>) {
    IS_LOCKED.set(is_taken);
}

#[cold]
pub(crate) fn feigns_locked() -> bool {
    IS_LOCKED.get().is_some_and(|is_taken| is_taken())
}

/// Has this thread call `switch` at each such point of any store.
pub fn set_switch(switch: Option<fn()>) {
    IS_USED.store(true, Ordering::Relaxed);
    SWITCH.set(switch);
}

#[inline(always)]
pub(crate) fn is_used() -> bool {
    IS_USED.load(Ordering::Relaxed)
}

/// What this thread calls at such a point.
pub(crate) fn switch() -> Option<fn()> {
    SWITCH.get()
}
