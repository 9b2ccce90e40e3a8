//! The housekeeping that the [thread of an engine](crate::maintenance) shares with the writers when it falls behind.
//!
//! Invariant: a write does one share of each chore that is asked for, and a share takes a few hundred microseconds at
//! most. A share undoes far more than a short write causes, and a large write does several, so together they keep up.
//! Reads do none.

use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::sync::{Mutex, MutexGuard, OnceLock, Weak};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::clock::wall_time;
use crate::config::URGENT_YIELD;
use crate::fork::Origin;
use crate::log::Log;
use crate::state::State;
use annulus_core::types::WallTime;
use annulus_core::unpoisoned::Unpoisoned;
use annulus_store::defragmentation::AssistedPasses;
use annulus_store::expiry::idle::{IDLE_PERIODS, IdlePass};
use annulus_store::{Chore, Keeper, LockMode, Store, Swept};

/// Writers help with a pass over idle keys when the pass has taken its period divided by this.
const AGING_LATE_SHARE: u32 = 8;

/// A writer's share of either ends after so many cells, …
const SHARE_CELLS: u64 = 256;

/// … or shards.
const SHARE_SHARDS: u32 = 64;

/// Its share of closing holes ends after this time.
const DEFRAGMENTING_SHARE_TIME: Duration = Duration::from_micros(250);

/// A large write does a further share for so many keys, …
const SHARE_KEYS: usize = 16;

/// … or bytes.
const SHARE_BYTES: usize = 32 << 10;

/// How long a write that waits for a sweep sleeps, before it looks for room again.
const SWEEP_WAIT: Duration = Duration::from_millis(1);

pub(crate) struct Housekeeping {
    pub(crate) passes: AssistedPasses,
    aging: Option<Mutex<Aging>>,
    pub(crate) thread: OnceLock<Thread>,
    /// Whether the thread has ended, or is to end.
    pub(crate) is_stopped: AtomicBool,
    /// Whether the thread sleeps for long, so that a writer must wake it.
    pub(crate) is_resting: AtomicBool,
    /// Whether a write waits to learn if any key has expired.
    pub(crate) is_sweep_awaited: AtomicBool,
    origin: Origin,
}

/// The passes that remove idle keys.
struct Aging {
    period: Duration,
    pass: IdlePass,
    /// When that pass may begin, which is a period after the end of the last one.
    due_at: Instant,
}

impl Housekeeping {
    pub(crate) fn begin(store: &Store, time_to_idle: Option<Duration>) -> Self {
        let aging = time_to_idle.map(|time| {
            store.expiry().record_uses();
            let period = time / IDLE_PERIODS + Duration::from_nanos(1);
            Mutex::new(Aging { period, pass: IdlePass::default(), due_at: Instant::now() })
        });
        Self {
            passes: AssistedPasses::begin(store),
            aging,
            thread: OnceLock::new(),
            is_stopped: AtomicBool::new(false),
            is_resting: AtomicBool::new(false),
            is_sweep_awaited: AtomicBool::new(false),
            origin: Origin::present(),
        }
    }

    pub(crate) const fn removes_idle_keys(&self) -> bool {
        self.aging.is_some()
    }

    fn aging(&self) -> Option<MutexGuard<'_, Aging>> {
        self.aging.as_ref().map(|aging| aging.lock().unpoisoned())
    }

    /// The time until the next step of a pass over idle keys is due.
    pub(crate) fn until_aging(&self) -> Option<Duration> {
        self.aging().map(|aging| aging.due_at.saturating_duration_since(Instant::now()))
    }

    /// Ends the rest of the thread, after a change that it must not miss.
    pub(crate) fn end_rest(&self) {
        // The thread announces its rest, and then looks for changes once more.
        fence(Ordering::SeqCst);
        if self.is_resting.load(Ordering::Relaxed) && self.is_resting.swap(false, Ordering::Relaxed) {
            self.wake();
        }
    }

    pub(crate) fn wake(&self) {
        self.thread.get().into_iter().for_each(Thread::unpark);
    }
}

/// What some steps of a sweep have done together.
#[derive(Clone, Copy, Default)]
pub(crate) struct Yield {
    steps: u32,
    passed: u64,
    removed: u64,
}

impl Yield {
    pub(crate) fn add(&mut self, swept: Swept) {
        self.steps += 1;
        self.passed += u64::from(swept.passed);
        self.removed += u64::from(swept.cells);
    }

    /// Whether more than one of so many cells was removed.
    pub(crate) const fn exceeds_one_of(self, cells: u64) -> bool {
        self.removed * cells > self.passed
    }

    const fn is_a_share(self) -> bool {
        self.passed >= SHARE_CELLS || self.steps >= SHARE_SHARDS
    }
}

impl State {
    /// Whether keys may be removed. A removal that can never be saved would make reads fail.
    pub(crate) fn may_remove(&self) -> bool {
        !self.log.as_ref().is_some_and(Log::is_barred)
    }

    /// Does the further shares of a write of so many keys and bytes, before it locks a shard.
    pub(crate) fn assist_for(&self, keys: usize, bytes: usize) {
        let shares = (keys / SHARE_KEYS).max(bytes / SHARE_BYTES);
        (0..shares).take_while(|_| self.store.has_chores()).for_each(|_| self.assist());
    }

    fn assist(&self) {
        let store = &self.store;
        if store.ask(Chore::Report, false) {
            self.housekeeping.end_rest();
        }
        if store.is_asked(Chore::Sweep) && !(self.may_remove() && self.sweep_share()) {
            store.ask(Chore::Sweep, false);
        }
        // The child of a `fork` may have inherited the lock of the passes.
        if store.is_asked(Chore::Age) && !self.housekeeping.origin.is_ancestor() {
            self.age_share(LockMode::Skips);
        }
        self.collect_events();
        self.housekeeping.passes.assist(store, || {
            let end = Instant::now() + DEFRAGMENTING_SHARE_TIME;
            move || Instant::now() < end
        });
    }

    /// Returns whether so many keys had expired that the next writer should go on.
    fn sweep_share(&self) -> bool {
        let now = self.store.time();
        let mut share = Yield::default();
        while !share.is_a_share() {
            let Some(swept) = self.store.expiry().sweep_next(now, LockMode::Skips) else { return false };
            share.add(swept);
        }
        share.exceeds_one_of(URGENT_YIELD)
    }

    /// Advances the pass over idle keys if one is due, and returns whether the next share may follow at once.
    pub(crate) fn age_share(&self, lock_mode: LockMode) -> bool {
        let Some(mut aging) = self.housekeeping.aging() else { return false };
        let late = Instant::now().checked_duration_since(aging.due_at).filter(|_| self.may_remove());
        self.store.ask(Chore::Age, late.is_some_and(|late| late > aging.period / AGING_LATE_SHARE));
        let mut share = Yield::default();
        while late.is_some() {
            match self.store.expiry().sweep_idle(&mut aging.pass, lock_mode) {
                Ok(Some(swept)) => share.add(swept),
                Ok(None) => {
                    aging.pass = IdlePass::default();
                    aging.due_at = Instant::now() + aging.period;
                    self.store.ask(Chore::Age, false);
                    break;
                }
                Err(_) => break,
            }
            if share.is_a_share() {
                return true;
            }
        }
        false
    }
}

/// The engine as its store knows it.
pub(crate) struct StoreKeeper(pub(crate) Weak<State>);

impl Keeper for StoreKeeper {
    fn now(&self) -> WallTime {
        wall_time()
    }

    fn assist(&self) {
        if let Some(state) = self.0.upgrade() {
            state.assist();
        }
    }

    fn await_sweep(&self) -> bool {
        let Some(state) = self.0.upgrade() else { return false };
        let housekeeping = &state.housekeeping;
        let sweeps = housekeeping.thread.get().is_some_and(|thread| thread.id() != thread::current().id())
            && !housekeeping.is_stopped.load(Ordering::Relaxed)
            && !housekeeping.origin.is_ancestor()
            && state.may_remove();
        if sweeps {
            housekeeping.is_sweep_awaited.store(true, Ordering::Relaxed);
            housekeeping.wake();
            // The room may also come from other writers, who tell nobody.
            thread::sleep(SWEEP_WAIT);
        }
        sweeps
    }
}
