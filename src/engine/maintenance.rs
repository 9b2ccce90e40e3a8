//! The thread of an engine: it removes expired keys, frees memory, syncs the log, and writes snapshots.
//!
//! Invariant: each kind of work takes a short step in a round, so that none delays a sync for long.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::config::engine::{FORK_PAUSE, MEASURING_INTERVAL, STEP_TIME_MAX};
use crate::fork::Postponement;
use crate::log::Log;
use crate::snapshots::Snapshots;
use crate::state::State;
use annulus_core::config::control::SLEW_SHARE;
use annulus_core::config::durability::SYNC_INTERVAL;
use annulus_core::config::huge_pages;
use annulus_core::config::turn::{SWEEP_SLOTS, SWEEP_YIELD_MIN};
use annulus_core::types::{Timestamp, WallTime};
use annulus_store::config::defragmentation::BLOCKED_PAUSE;
use annulus_store::defragmentation::AssistedPasses;
use annulus_store::{Defragmented, LockMode, Settler, Sweeper, allow_light_pins, collapse_next_span};

pub(crate) struct Maintenance {
    thread: JoinHandle<()>,
    /// The thread ends when this is dropped.
    stop: Sender<()>,
}

impl Maintenance {
    pub(crate) fn start(state: Arc<State>, snapshots: Option<Snapshots>) -> io::Result<Self> {
        let (stop, stopped) = channel();
        let begun = Instant::now();
        let mut sweeper = Sweeper::new(0, 1);
        sweeper.set_lock_mode(LockMode::Sleeps);
        let rounds = Rounds {
            time: (state.store.time(), begun),
            passes: AssistedPasses::begin(&state.store),
            state,
            snapshots,
            sweeper,
            settler: Settler::new(0, 1),
            begun,
            measured_at: begun,
            unevictable_bytes: None,
            collapsing: has_huge_pages().then_some(Collapsing { next_span: None, used_bytes: 0 }),
        };
        let thread =
            thread::Builder::new().name("annulus-engine".into()).spawn(move || rounds.run(&stopped))?;
        Ok(Self { thread, stop })
    }

    pub(crate) fn stop(self) {
        drop(self.stop);
        // Its panic was printed, and has cost no saved change.
        let _ = self.thread.join();
    }
}

struct Rounds {
    state: Arc<State>,
    snapshots: Option<Snapshots>,
    sweeper: Sweeper,
    settler: Settler,
    passes: AssistedPasses,
    /// The engine's time when the clock last led it, and that moment.
    time: (WallTime, Instant),
    begun: Instant,
    measured_at: Instant,
    /// The size of the store when nothing could be evicted. To find that out takes a walk through all keys.
    unevictable_bytes: Option<u64>,
    collapsing: Option<Collapsing>,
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
    fn run(mut self, stopped: &Receiver<()>) {
        let mut pause = SYNC_INTERVAL;
        let postponement = Postponement::begin();
        allow_light_pins(Instant::now);
        drop(postponement);
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            self.advance_time();
            // A `fork` does not wait for the disk, and a sync does not wait for a `fork`.
            let pause_max = Postponement::try_begin().map_or(FORK_PAUSE, |_postponement| self.tidy());
            let is_busy = self.save();
            let until_sync = match (&self.snapshots, &self.state.log) {
                (Some(snapshots), Some(log)) => snapshots.until_poll(log),
                _ => SYNC_INTERVAL,
            };
            pause = if is_busy { Duration::ZERO } else { until_sync.min(pause_max) };
        }
    }

    /// Takes a step of each kind of work on the memory, and returns the time until the next one.
    fn tidy(&mut self) -> Duration {
        let store = &self.state.store;
        let frees = store.memory().free_retired();
        step(|| store.settle(&mut self.settler));
        // A removal that can never be saved would make reads fail.
        let may_remove = !self.state.log.as_ref().is_some_and(Log::is_barred);
        let removes = may_remove && (self.evict() | self.sweep());
        self.state.collect_events();
        let until_defragmenting = self.defragment();
        let pause = if self.collapse() { huge_pages::PAUSE } else { SYNC_INTERVAL };
        if frees | removes { Duration::ZERO } else { pause.min(until_defragmenting) }
    }

    /// Evicts what was loaded beyond the limit, and returns whether it should go on at once.
    fn evict(&mut self) -> bool {
        let store = &self.state.store;
        if self.unevictable_bytes == Some(store.memory().used_bytes()) {
            return false;
        }
        let goes_on = step(|| store.cache().evict_excess(LockMode::Sleeps) == Ok(true));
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
        let has_changed = used_bytes.abs_diff(pass.used_bytes) > pass.used_bytes / huge_pages::REPORTED_SHARE;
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

    /// Returns whether so many keys had expired that it should go on at once.
    fn sweep(&mut self) -> bool {
        let store = &self.state.store;
        let mut is_fruitful = false;
        step(|| {
            let swept = store
                .expiry()
                .had_expiring()
                .then(|| store.expiry().sweep(&mut self.sweeper, store.time(), SWEEP_SLOTS));
            is_fruitful |= swept.is_some_and(|swept| swept * SWEEP_YIELD_MIN > SWEEP_SLOTS as u64);
            swept.is_some() && !self.sweeper.has_come_round()
        }) && is_fruitful
    }

    /// Returns the time until the next step of a pass.
    fn defragment(&mut self) -> Duration {
        if self.measured_at.elapsed() >= MEASURING_INTERVAL {
            self.measured_at = Instant::now();
            self.passes.plan(&self.state.store, Timestamp::default().after(self.begun.elapsed()));
        }
        let mut last = None;
        step(|| {
            last = self.passes.step(&self.state.store);
            last == Some(Defragmented::Partly)
        });
        match last {
            Some(Defragmented::Partly) => Duration::ZERO,
            Some(Defragmented::Blocked) => BLOCKED_PAUSE,
            Some(Defragmented::Wholly) | None => SYNC_INTERVAL,
        }
    }

    /// Returns whether a snapshot should go on at once.
    fn save(&mut self) -> bool {
        let store = &self.state.store;
        let (Some(log), Some(snapshots)) = (&self.state.log, &mut self.snapshots) else {
            return false;
        };
        // The log keeps an error for the callers. After a passing one, the next round tries again.
        if snapshots.poll(store, log).is_err() || log.is_barred() {
            return false;
        }
        step(|| snapshots.advance(store, log).unwrap_or(false))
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
