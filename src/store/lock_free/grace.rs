//! Tells when no reader can still have what a writer has unlinked, by crossbeam's epochs.
//!
//! Invariant: a reader is [pinned](pin) while it has an address from a shard that it has not locked. A pin spans no
//! script, no closure of a user and no wait. The epochs only pass [`Grace`] periods and free nothing themselves, so no
//! reader runs a destructor of the store. They are the store's own, so other users of crossbeam cannot delay them.

use std::cell::Cell;
use std::marker::PhantomData;
use std::mem::{self, ManuallyDrop};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use crossbeam::epoch::{Collector, Guard, LocalHandle};
use crossbeam::utils::CachePadded;

static COLLECTOR: LazyLock<Collector> = LazyLock::new(Collector::new);

/// The numbers of the last period that has begun, and of the last one that has passed.
static BEGUN: CachePadded<AtomicU64> = CachePadded::new(AtomicU64::new(0));
static PASSED: CachePadded<AtomicU64> = CachePadded::new(AtomicU64::new(0));

/// A period passes when the epoch has advanced twice. A thread that is not pinned advances it once with each flush.
const FLUSHES: usize = 3;

thread_local! {
    static HANDLE: LocalHandle = COLLECTOR.register();
    /// The number of this thread's pins, and their one guard. Without destructors, an access is a single instruction.
    static PINS: Cell<usize> = const { Cell::new(0) };
    static GUARD: ManuallyDrop<Cell<Option<Guard>>> = const { ManuallyDrop::new(Cell::new(None)) };
}

/// While a thread has this, it may read shards without their locks. Further pins of the thread are only counted.
pub struct Pinned(PhantomData<*const ()>);

#[inline(always)]
pub(crate) fn pin() -> Pinned {
    if PINS.replace(PINS.get() + 1) == 0 {
        GUARD.with(|kept| mem::forget(kept.replace(Some(guard()))));
    }
    Pinned(PhantomData)
}

impl Drop for Pinned {
    #[inline(always)]
    fn drop(&mut self) {
        if PINS.replace(PINS.get() - 1) == 1 {
            unpin();
        }
    }
}

#[inline(never)]
fn unpin() {
    GUARD.with(|kept| drop(kept.take()));
}

#[inline(never)]
fn guard() -> Guard {
    HANDLE.try_with(LocalHandle::pin).unwrap_or_else(|_| pin_while_exiting())
}

#[cold]
fn pin_while_exiting() -> Guard {
    COLLECTOR.register().pin()
}

/// Whether this thread runs the simulator, whose threads are never switched in the middle of a read.
#[inline(always)]
pub(crate) fn is_simulated() -> bool {
    cfg_select! {
        all(feature = "simulation", debug_assertions) => {
            crate::lock_free::switching::is_used() && crate::lock_free::switching::switch().is_some()
        }
        _ => false,
    }
}

/// A period that passes when all threads that were pinned at its beginning have unpinned.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grace(u64);

impl Grace {
    pub(crate) fn begin() -> Self {
        // The course of a simulation must not depend on the readers of other tests.
        if is_simulated() {
            return Self(0);
        }
        // What was unlinked before an earlier period began is thereby unlinked before this one too.
        let number = BEGUN.fetch_add(1, Ordering::AcqRel) + 1;
        let guard = guard();
        guard.defer(move || PASSED.fetch_max(number, Ordering::Release));
        guard.flush();
        Self(number)
    }

    #[inline]
    pub(crate) fn has_passed(self) -> bool {
        PASSED.load(Ordering::Acquire) >= self.0
    }

    /// Advances the epochs as far as the readers allow, and returns whether it has passed then. It never waits.
    pub(crate) fn try_to_pass(self) -> bool {
        (0..FLUSHES).take_while(|_| !self.has_passed()).for_each(|_| guard().flush());
        self.has_passed()
    }
}
