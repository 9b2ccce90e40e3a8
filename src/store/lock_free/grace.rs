//! Tells when no reader can still have what a writer has unlinked, by the [seats](super::seat) of all threads.
//!
//! Invariant: a reader is [pinned](pin) while it has an address from a shard that it has not locked. A pin spans no
//! script, no closure of a user and no wait. This file only passes [`Grace`] periods and frees nothing, so no reader
//! runs a destructor of the store.
//!
//! In a process that [allows](allow_light_pins) it, a thread that reads much gets a light seat. Periods pass for that
//! as it pins again. If it has stopped reading, a barrier of the process makes all seats fence. None becomes light for
//! [`BARRIER_PAUSE`] afterwards, so barriers are that far apart, and no writer ever waits for the right to make one.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, Ordering, fence};
use std::sync::{Mutex, OnceLock};
use std::time::Instant;

use crossbeam::utils::CachePadded;

use super::seat::{Lag, PERIOD_STEP, Seat, VACANT};
use crate::config::{BARRIER_PAUSE, FENCED_PINS};

/// Writers make a barrier for a batch that has waited for so many later ones. Together they stay below `BYTES_MIN`.
const PERIODS_BEFORE_BARRIER: u64 = 16;

/// The numbers of the last period that has begun, and of the last one that has passed.
static BEGUN: CachePadded<AtomicU64> = CachePadded::new(AtomicU64::new(0));
static PASSED: CachePadded<AtomicU64> = CachePadded::new(AtomicU64::new(0));
/// The last period that a thread has tried to pass in vain.
static TRIED: AtomicU64 = AtomicU64::new(0);

static ALLOWS_LIGHT_PINS: AtomicBool = AtomicBool::new(false);
static CLOCK: OnceLock<fn() -> Instant> = OnceLock::new();
static BARRIERS: AtomicU64 = AtomicU64::new(0);
/// The time of the last barrier. Seats become light, and cease to be so, only under this lock, which nobody waits for.
static LAST_BARRIER: Mutex<Option<Instant>> = Mutex::new(None);

/// The list of all seats, which are never freed. There are as many as threads have ever read at one time.
static SEATS: AtomicPtr<Listed> = AtomicPtr::new(std::ptr::null_mut());

#[repr(align(128))]
struct Listed {
    seat: Seat<AtomicU64>,
    next: AtomicPtr<Listed>,
}

fn seats() -> impl Iterator<Item = &'static Seat<AtomicU64>> {
    // SAFETY: a link is null, or leads to a box that was leaked before the link was stored.
    let follow = |link: &AtomicPtr<Listed>| unsafe { link.load(Ordering::Acquire).as_ref::<'static>() };
    std::iter::successors(follow(&SEATS), move |listed| follow(&listed.next)).map(|listed| &listed.seat)
}

thread_local! {
    /// The seat of this thread, and how often it has fenced. Without destructors, an access is a single instruction.
    static OWN: Cell<Option<&'static Seat<AtomicU64>>> = const { Cell::new(None) };
    static FENCES: Cell<u32> = const { Cell::new(0) };
    static LEAVES: Leaves = const { Leaves };
}

/// Leaves the seat of a thread to others when it ends.
struct Leaves;

impl Drop for Leaves {
    fn drop(&mut self) {
        // A pin in another thread-local value may outlive this one, and then keeps the seat from other threads.
        if let Some(seat) = OWN.take().filter(|seat| !seat.is_pinned()) {
            seat.unpin(VACANT);
        }
    }
}

/// While a thread has this, it may read shards without their locks. Further pins of the thread do nothing. So no code
/// of a caller, which could drop the first one, runs between a pin and the last use of what it protects.
pub struct Pinned {
    seat: Option<&'static Seat<AtomicU64>>,
    period: u64,
    thread: PhantomData<*const ()>,
}

#[inline(always)]
pub(crate) fn pin() -> Pinned {
    let Some(seat) = OWN.get() else { return pin_without_seat() };
    if seat.is_pinned() {
        return Pinned { seat: None, period: 0, thread: PhantomData };
    }
    Pinned { seat: Some(seat), period: seat.pin(&BEGUN, fence_pin), thread: PhantomData }
}

impl Pinned {
    /// A cheap test of whether the thread is still pinned, for use after a caller's code has run.
    #[inline(always)]
    pub(crate) fn check(&self) -> impl Fn() -> bool {
        let seat = self.seat.or_else(|| OWN.get()).expect("a further pin relies on the thread's own seat");
        move || seat.is_pinned()
    }
}

impl Drop for Pinned {
    #[inline(always)]
    fn drop(&mut self) {
        if let Some(seat) = self.seat {
            seat.unpin(self.period);
        }
    }
}

#[cold]
#[inline(never)]
fn pin_without_seat() -> Pinned {
    let seat = seats().find(|seat| seat.take()).unwrap_or_else(add_seat);
    fence(Ordering::SeqCst);
    // The destructor of a user's thread-local value may read, and then has a seat for this pin only.
    let stays = LEAVES.try_with(|_| ()).is_ok();
    OWN.set(stays.then_some(seat));
    let period = seat.pin(&BEGUN, fence_pin);
    Pinned { seat: Some(seat), period: if stays { period } else { VACANT }, thread: PhantomData }
}

fn add_seat() -> &'static Seat<AtomicU64> {
    let listed: &Listed = Box::leak(Box::new(Listed { seat: Seat::default(), next: AtomicPtr::default() }));
    SEATS.update(Ordering::AcqRel, Ordering::Acquire, |first| {
        listed.next.store(first, Ordering::Relaxed);
        std::ptr::from_ref(listed).cast_mut()
    });
    &listed.seat
}

#[inline(never)]
fn fence_pin() {
    if ALLOWS_LIGHT_PINS.load(Ordering::Relaxed) {
        try_to_lighten();
    }
    Seat::<AtomicU64>::fence();
}

#[inline(never)]
fn try_to_lighten() {
    FENCES.set((FENCES.get() + 1) % FENCED_PINS);
    if FENCES.get() == 0
        && let Some(seat) = OWN.get()
        && let Ok(last_barrier) = LAST_BARRIER.try_lock()
        && ALLOWS_LIGHT_PINS.load(Ordering::Relaxed)
        && let Some(now) = CLOCK.get()
        && last_barrier.is_none_or(|at| now() >= at + BARRIER_PAUSE)
    {
        seat.lighten();
    }
}

/// Lets threads that read much pin without a fence, if the system has a barrier for all threads of a process. That
/// interrupts the running ones, so `clock` keeps barriers apart. The first call may take some milliseconds.
pub fn allow_light_pins(clock: fn() -> Instant) {
    if CLOCK.set(clock).is_ok() {
        ALLOWS_LIGHT_PINS.store(barrier::register(), Ordering::Relaxed);
    }
}

/// Leaves the seats of all other threads, whose pins would otherwise keep every period from passing.
///
/// # Safety
/// The process has no other thread, as in the child of a `fork`.
pub unsafe fn vacate_other_seats() {
    for seat in seats() {
        // A thread that is gone may hold `LAST_BARRIER`, without which no seat could cease to be light.
        seat.trust();
        if !OWN.get().is_some_and(|own| std::ptr::eq(own, seat)) {
            seat.unpin(VACANT);
        }
    }
}

/// The number of barriers that this process has made.
#[must_use]
pub fn barriers() -> u64 {
    BARRIERS.load(Ordering::Relaxed)
}

/// Has all seats fence again, unless another thread is changing them.
#[cold]
fn revoke_light_pins() {
    let Ok(mut last_barrier) = LAST_BARRIER.try_lock() else { return };
    if seats().filter(|seat| seat.revoke()).count() == 0 {
        return;
    }
    if !barrier::run() {
        ALLOWS_LIGHT_PINS.store(false, Ordering::Relaxed);
        #[expect(
            clippy::disallowed_methods,
            reason = "it happens once, and nothing else replaces the barrier"
        )]
        // A filter of system calls was installed since. No processor keeps a store to itself for so long.
        std::thread::sleep(BARRIER_PAUSE);
    }
    seats().for_each(Seat::trust);
    BARRIERS.fetch_add(1, Ordering::Relaxed);
    *last_barrier = CLOCK.get().map(|now| now());
}

#[cfg(all(target_os = "linux", not(miri)))]
mod barrier {
    use rustix::thread::{MembarrierCommand, membarrier};

    pub(super) fn register() -> bool {
        membarrier(MembarrierCommand::RegisterPrivateExpedited).is_ok()
    }

    pub(super) fn run() -> bool {
        membarrier(MembarrierCommand::PrivateExpedited).is_ok()
    }
}

#[cfg(not(all(target_os = "linux", not(miri))))]
mod barrier {
    pub(super) const fn register() -> bool {
        false
    }

    pub(super) const fn run() -> bool {
        false
    }
}

/// Passes the periods that all seats allow. Returns whether only idle ones keep `wanted` from passing.
fn advance(wanted: u64) -> bool {
    let begun = Seat::begin_look(&*BEGUN);
    let is_own = |seat| OWN.get().is_some_and(|own| std::ptr::eq(own, seat));
    let mut passed = begun;
    let mut is_read = false;
    for Lag { period, is_idle } in seats().filter_map(|seat| seat.lag(begun, is_own(seat))) {
        passed = passed.min(period);
        is_read |= period < wanted && !is_idle;
    }
    PASSED.fetch_max(passed, Ordering::Release);
    passed < wanted && !is_read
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
        let number = BEGUN.fetch_add(PERIOD_STEP, Ordering::AcqRel) + PERIOD_STEP;
        let overdue = number.saturating_sub(PERIODS_BEFORE_BARRIER * PERIOD_STEP);
        if advance(overdue) {
            revoke_light_pins();
            advance(overdue);
        }
        Self(number)
    }

    #[inline]
    pub(crate) fn has_passed(self) -> bool {
        PASSED.load(Ordering::Acquire) >= self.0
    }

    /// Passes the periods that the readers allow, and returns whether this one has passed then. It waits for no reader.
    /// A light seat has until the second try to pin again.
    pub(crate) fn try_to_pass(self) -> bool {
        if !self.has_passed() && advance(self.0) && TRIED.fetch_max(self.0, Ordering::Relaxed) >= self.0 {
            revoke_light_pins();
            advance(self.0);
        }
        self.has_passed()
    }
}
