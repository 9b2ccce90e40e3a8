//! Passes that keep pace with the writers, for a store whose writers may sleep.
//!
//! Writers can leave holes much faster than one thread closes them, and a pass returns most of its memory only at its
//! end. So under a memory limit they measure the holes themselves, and take steps of a pass that has fallen behind:
//! its share of the shards must match the share of the holes that may arise during one pass.
//!
//! Invariant: a thread that waits for the passes, or advances them, holds no shard.

use std::mem::take;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::PassPlanner;
use crate::allocation::slabs;
use crate::config::defragmentation::{
    BLOCKED_PAUSE, HOLE_BYTES_MIN, LIMITED_GROWTH_SHARE, LIMITED_HOLE_SHARE, MEASURING_BYTES_MIN,
    MEASURING_SHARE, MEASURING_SHARE_IN_PASS, PASS_GROWTH_SHARE, PATIENT_TRIES_MAX, TRIMMING_SHARE,
};
use crate::table::Table;
use crate::{Defragmented, Defragmenter, SlabUsage, Store};
use annulus_core::types::Timestamp;

/// The passes over a store, which a background thread advances with the help of the writers.
pub struct AssistedPasses(Arc<Mutex<Passes>>);

#[derive(Default)]
struct Passes {
    planner: PassPlanner,
    pass: Defragmenter,
    limit_bytes: Option<u64>,
    /// The holes that have arisen during the pass. What it has closed meanwhile does not count against them.
    grown_bytes: u64,
    /// About so many bytes were freed since the open slabs were trimmed.
    untrimmed_bytes: u64,
    /// The time that the background thread has told last.
    now: Timestamp,
}

fn lock(passes: &Mutex<Passes>) -> MutexGuard<'_, Passes> {
    passes.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AssistedPasses {
    /// Has the writers of the store help from now on, if it has a memory limit.
    #[must_use]
    pub fn begin(store: &Store) -> Self {
        let limit_bytes = store.memory().bytes_max();
        let passes = Arc::new(Mutex::new(Passes { limit_bytes, ..Passes::default() }));
        if let Some(limit_bytes) = limit_bytes {
            let shared = Arc::clone(&passes);
            store.table.assist.get_or_init(|| Box::new(move |table| assist(&shared, table, limit_bytes)));
            set_interval(&store.table, limit_bytes / MEASURING_SHARE);
        }
        Self(passes)
    }

    /// Measures the slabs, and begins a pass if one is due.
    pub fn plan(&self, store: &Store, now: Timestamp) {
        if let Ok(mut passes) = self.0.try_lock() {
            passes.now = now;
            passes.plan(&store.table);
        }
    }

    /// Takes a step of the running pass, unless a writer does. Returns `None` if it took none.
    pub fn step(&self, store: &Store) -> Option<Defragmented> {
        self.0.try_lock().ok()?.step(&store.table)
    }
}

/// Does what is due of a writer that is about to lock a shard.
fn assist(passes: &Mutex<Passes>, table: &Table, limit_bytes: u64) {
    let congestion = &table.outlets.retired.congestion;
    if !congestion.take_measurement() {
        if congestion.is_defragmenting() {
            drop(lock(passes));
        }
        return;
    }
    let mut passes = lock(passes);
    passes.untrimmed_bytes += table.outlets.retired.measuring_interval_bytes.load(Ordering::Relaxed) as u64;
    if passes.untrimmed_bytes >= limit_bytes / TRIMMING_SHARE {
        passes.untrimmed_bytes = 0;
        slabs::trim_open();
    }
    passes.plan(table);
    // The time of a measurement grows with the slabs of all stores in the process.
    let bytes = limit_bytes.max(passes.planner.usage.used_bytes);
    set_interval(table, bytes / if passes.is_running() { MEASURING_SHARE_IN_PASS } else { MEASURING_SHARE });
    let allowed_bytes = (limit_bytes / PASS_GROWTH_SHARE).max(HOLE_BYTES_MIN);
    let due_shards = (table.shards() as u64 * passes.grown_bytes / allowed_bytes) as usize;
    if passes.pass.passed_shards() < due_shards {
        congestion.while_defragmenting(|| passes.catch_up(table, due_shards));
    }
}

fn set_interval(table: &Table, bytes: u64) {
    let interval_bytes = bytes.max(MEASURING_BYTES_MIN);
    table.outlets.retired.measuring_interval_bytes.store(interval_bytes as usize, Ordering::Relaxed);
}

impl Passes {
    fn is_running(&self) -> bool {
        self.planner.begun_with.is_some()
    }

    /// Retired cells count as holes. Otherwise each move would close a hole at first, and open one later.
    fn measure(&mut self, table: &Table) {
        self.planner.usage = SlabUsage::measure();
        self.planner.usage.hole_bytes += table.outlets.retired.bytes() as u64;
    }

    fn plan(&mut self, table: &Table) {
        let before = self.planner.usage;
        self.measure(table);
        if self.is_running() {
            self.grown_bytes += self.planner.usage.hole_bytes.saturating_sub(before.hole_bytes);
            return;
        }
        let has_begun = match self.limit_bytes {
            Some(bytes) => {
                self.planner.begin_above(bytes / LIMITED_HOLE_SHARE, bytes / LIMITED_GROWTH_SHARE, self.now)
            }
            None => self.planner.begin(self.now),
        };
        if has_begun {
            self.pass = Defragmenter::with_tries(PATIENT_TRIES_MAX);
        }
    }

    fn catch_up(&mut self, table: &Table, due_shards: usize) {
        while self.pass.passed_shards() < due_shards
            && let Some(step) = self.step(table)
        {
            if step == Defragmented::Blocked {
                #[expect(clippy::disallowed_methods, reason = "the holder of the lock may need this core")]
                std::thread::sleep(BLOCKED_PAUSE);
            }
        }
    }

    /// `None` if no pass runs.
    fn step(&mut self, table: &Table) -> Option<Defragmented> {
        self.planner.begun_with?;
        let step = table.defragment(&mut self.pass);
        if step == Defragmented::Wholly {
            let last = take(&mut self.pass);
            self.measure(table);
            self.planner.end(last.moved > 0 || last.has_skipped, self.now);
            // About half of the new holes lie behind the pass, and count towards the next one.
            self.planner.least_bytes =
                self.planner.least_bytes.saturating_sub(take(&mut self.grown_bytes) / 2);
        }
        Some(step)
    }
}
