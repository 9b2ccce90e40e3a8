//! The thread of an engine: it removes expired keys, frees memory, syncs the log, and writes snapshots.
//!
//! Invariant: each kind of work takes a short step in a round, so that none delays a sync for long. The thread asks the
//! writers for [help](crate::housekeeping) with what it cannot finish. After a few rounds without writes and without
//! work it *rests*, until a key expires or the next writer wakes it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{Ordering, fence};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::clock::wall_time;
use crate::config::{FORK_PAUSE, URGENT_YIELD};
use crate::fork::Postponement;
use crate::housekeeping::Yield;
use crate::snapshots::Snapshots;
use crate::state::State;
use annulus_core::config::{HUGE_PAGE_PAUSE, REPORTED_SHARE, SLEW_SHARE, SWEEP_YIELD_MIN, SYNC_INTERVAL};
use annulus_core::types::{Timestamp, WallTime};
use annulus_store::config::{BLOCKED_PAUSE, SETTLING_LOOKS};
use annulus_store::{Chore, Defragmented, LockMode, Settler, allow_light_pins, collapse_next_span};

/// The longest time for which the engine's thread does one kind of work.
const STEP_TIME_MAX: Duration = Duration::from_millis(5);

/// It rests after so many rounds without writes and without work, …
const QUIET_ROUNDS: u32 = 4;

/// … for at most this time, after which it notices a step of the clock.
const REST_MAX: Duration = Duration::from_secs(3);

/// How often the thread looks for sparse slabs.
const MEASURING_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Maintenance(JoinHandle<()>);

impl Maintenance {
    pub(crate) fn start(state: &Arc<State>, snapshots: Option<Snapshots>) -> io::Result<Self> {
        let begun = Instant::now();
        let rounds = Rounds {
            time: (state.store.time(), begun),
            state: Arc::clone(state),
            snapshots,
            settler: Settler::new(0, 1),
            begun,
            measured_at: begun,
            unevictable_bytes: None,
            collapsing: has_huge_pages().then_some(Collapsing { next_span: None, used_bytes: 0 }),
            quiet_rounds: 0,
        };
        let thread = thread::Builder::new().name("annulus-engine".into()).spawn(move || rounds.run())?;
        state.housekeeping.thread.get_or_init(|| thread.thread().clone());
        Ok(Self(thread))
    }

    pub(crate) fn stop(self, state: &State) {
        state.housekeeping.is_stopped.store(true, Ordering::Relaxed);
        state.housekeeping.wake();
        // Its panic was printed, and has cost no saved change.
        let _ = self.0.join();
    }
}

struct Rounds {
    state: Arc<State>,
    snapshots: Option<Snapshots>,
    settler: Settler,
    /// The engine's time when the clock last led it, and that moment.
    time: (WallTime, Instant),
    begun: Instant,
    measured_at: Instant,
    /// The size of the store when nothing could be evicted. To find that out takes a walk through all keys.
    unevictable_bytes: Option<u64>,
    collapsing: Option<Collapsing>,
    /// The number of rounds in a row that have found neither a write nor much work.
    quiet_rounds: u32,
}

impl Drop for Rounds {
    /// After a panic, no writer may wait for the thread.
    fn drop(&mut self) {
        self.state.housekeeping.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// The passes that give dense slabs huge pages.
struct Collapsing {
    next_span: Option<usize>,
    /// The size of the store when the last pass began.
    used_bytes: u64,
}

/// Whether the operator allows them. The kernel would not ask that of a collapse.
fn has_huge_pages() -> bool {
    let setting = std::fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    setting.is_ok_and(|setting| !setting.contains("[never]"))
}

impl Rounds {
    fn run(mut self) {
        let postponement = Postponement::begin();
        allow_light_pins(Instant::now);
        drop(postponement);
        thread::park_timeout(self.until_aging().min(SYNC_INTERVAL));
        while !self.state.housekeeping.is_stopped.load(Ordering::Relaxed) {
            if !self.state.store.ask(Chore::Report, true) {
                self.quiet_rounds = 0;
            }
            self.advance_time();
            // A `fork` does not wait for the disk, and a sync does not wait for a `fork`.
            let until_tidying = Postponement::try_begin().map_or(FORK_PAUSE, |_postponement| self.tidy());
            let until_saving = self.save();
            let is_quiet = until_tidying == SYNC_INTERVAL && self.is_idle();
            self.quiet_rounds = if is_quiet { self.quiet_rounds.saturating_add(1) } else { 0 };
            if self.quiet_rounds >= QUIET_ROUNDS {
                self.rest();
            } else {
                thread::park_timeout(until_tidying.min(until_saving).min(self.until_aging()));
            }
        }
    }

    /// Whether nothing is left that the next rounds would do.
    fn is_idle(&self) -> bool {
        let store = &self.state.store;
        store.is_asked(Chore::Report)
            && store.memory().retired_bytes() == 0
            && !self.settler.is_in_wave()
            && store.time() <= wall_time()
            && self.snapshots.as_ref().is_none_or(|snapshots| snapshots.is_idle(store))
    }

    fn until_aging(&self) -> Duration {
        let state = &self.state;
        let has_work = || state.may_remove() && !state.store.is_empty();
        // Even a pass that is blocked, or due again at once, leaves the core to others.
        state
            .housekeeping
            .until_aging()
            .filter(|_| has_work())
            .map_or(REST_MAX, |time| time.max(BLOCKED_PAUSE))
    }

    fn rest(&mut self) {
        let State { store, housekeeping, .. } = &*self.state;
        let until =
            |at: WallTime| Duration::from_millis(at.0.saturating_sub(store.time().0)).max(SYNC_INTERVAL);
        let rest = store.expiry().soonest().map_or(REST_MAX, until).min(self.until_aging()).min(REST_MAX);
        housekeeping.is_resting.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if self.is_idle() {
            thread::park_timeout(rest);
        }
        housekeeping.is_resting.store(false, Ordering::Relaxed);
        // If the clock was set back meanwhile, to make up for the rest would shorten lifetimes that have just begun.
        if rest > SYNC_INTERVAL {
            self.time = (self.state.now(), Instant::now());
        }
    }

    /// Takes a step of each kind of work on the memory, and returns the time until the next one.
    fn tidy(&mut self) -> Duration {
        let frees = self.state.store.memory().free_retired();
        let settles = self.settle();
        let removes = self.state.may_remove() && (self.evict() | self.sweep() | self.age());
        self.state.computations.wake_overdue();
        let until_defragmenting = self.defragment();
        let pause = if self.collapse() { HUGE_PAGE_PAUSE } else { SYNC_INTERVAL };
        if frees | settles | removes { Duration::ZERO } else { pause.min(until_defragmenting) }
    }

    /// A shard settles at the second look that finds it unchanged, so the rounds before a rest look at all shards.
    /// Returns whether they should go on at once.
    fn settle(&mut self) -> bool {
        let store = &self.state.store;
        let precedes_rest = (1..QUIET_ROUNDS).contains(&self.quiet_rounds);
        let mut steps = if precedes_rest { store.shard_count().div_ceil(SETTLING_LOOKS) } else { 1 };
        let goes_on = step(|| {
            steps -= usize::from(!store.settle(&mut self.settler));
            steps > 0
        });
        goes_on && precedes_rest
    }

    /// Evicts what was loaded beyond the limit, and returns whether it should go on at once.
    fn evict(&mut self) -> bool {
        let store = &self.state.store;
        if self.unevictable_bytes == Some(store.memory().used_bytes()) {
            return false;
        }
        let goes_on = step(|| {
            let has_evicted = store.cache().evict_excess(LockMode::Sleeps) == Ok(true);
            self.state.collect_events();
            has_evicted
        });
        let used_bytes = store.memory().used_bytes();
        let is_above = store.memory().bytes_max().is_some_and(|max| used_bytes > max);
        self.unevictable_bytes = (is_above && !goes_on).then_some(used_bytes);
        goes_on
    }

    /// Collapses a span, and returns whether the pass goes on. One begins when the store's size has changed much.
    fn collapse(&mut self) -> bool {
        let (Some(pass), used_bytes) = (&mut self.collapsing, self.state.store.memory().used_bytes()) else {
            return false;
        };
        let has_changed = used_bytes.abs_diff(pass.used_bytes) > pass.used_bytes / REPORTED_SHARE;
        if pass.next_span.is_none() && has_changed {
            *pass = Collapsing { next_span: Some(0), used_bytes };
        }
        pass.next_span = pass.next_span.and_then(collapse_next_span);
        pass.next_span.is_some()
    }

    /// After the clock was set back, the time goes on a little slower until the clock has caught up, as in a node.
    fn advance_time(&mut self) {
        let now = self.state.now_for_saving();
        let elapsed = self.time.1.elapsed();
        let slewed = self.time.0.after(elapsed - elapsed / SLEW_SHARE as u32);
        if slewed < now {
            self.time = (now, Instant::now());
        } else {
            self.state.store.advance_time(slewed);
        }
    }

    /// Returns whether it should go on at once, because many keys had expired or a write waits for it.
    fn sweep(&self) -> bool {
        let State { store, housekeeping, .. } = &*self.state;
        let now = store.time();
        let next = |lock_mode| store.expiry().sweep_next(now, lock_mode);
        let mut all = Yield::default();
        let has_more = store.expiry().is_due(now)
            && step(|| {
                let swept = next(LockMode::Skips).or_else(|| next(LockMode::Sleeps));
                // A writer who collects its own events would otherwise get all of these too.
                self.state.collect_events();
                swept.map(|swept| all.add(swept)).is_some()
            });
        store.ask(Chore::Sweep, has_more && all.exceeds_one_of(URGENT_YIELD));
        let is_awaited = housekeeping.is_sweep_awaited.swap(false, Ordering::Relaxed);
        has_more && (is_awaited || all.exceeds_one_of(SWEEP_YIELD_MIN))
    }

    /// Returns whether a pass over idle keys should go on at once.
    fn age(&self) -> bool {
        step(|| {
            let goes_on = self.state.age_share(LockMode::Sleeps);
            self.state.collect_events();
            goes_on
        })
    }

    /// Returns the time until the next step of a pass.
    fn defragment(&mut self) -> Duration {
        let State { store, housekeeping, .. } = &*self.state;
        if self.measured_at.elapsed() >= MEASURING_INTERVAL || self.quiet_rounds == QUIET_ROUNDS - 1 {
            self.measured_at = Instant::now();
            housekeeping.passes.plan(Timestamp::default().after(self.begun.elapsed()));
        }
        let mut last = None;
        step(|| {
            last = housekeeping.passes.step(store);
            last == Some(Defragmented::Partly)
        });
        match last {
            Some(Defragmented::Partly) => Duration::ZERO,
            Some(Defragmented::Blocked) => BLOCKED_PAUSE,
            Some(Defragmented::Wholly) | None => SYNC_INTERVAL,
        }
    }

    /// Returns the time until the next sync, or the next step of a snapshot.
    fn save(&mut self) -> Duration {
        let store = &self.state.store;
        let (Some(log), Some(snapshots)) = (&self.state.log, &mut self.snapshots) else {
            return SYNC_INTERVAL;
        };
        // The next writer would otherwise write the records of all removals. The log keeps an error for the callers,
        // and after a passing one, the next round tries again.
        let _ = self.state.await_saved();
        let goes_on = snapshots.poll(store, log).is_ok()
            && !log.is_barred()
            && step(|| snapshots.advance(store, log).unwrap_or(false));
        if goes_on { Duration::ZERO } else { snapshots.until_poll(log) }
    }
}

/// Repeats `work` while it has more to do, for a short time. Returns whether it has more then.
fn step(mut work: impl FnMut() -> bool) -> bool {
    let deadline = Instant::now() + STEP_TIME_MAX;
    while work() {
        if Instant::now() >= deadline {
            return true;
        }
    }
    false
}
