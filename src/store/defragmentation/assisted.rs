//! Passes that keep pace with the writers, for a store whose writers may sleep.
//!
//! Writers can leave holes much faster than one thread closes them, and a pass returns most of its memory only at its
//! end. So under a memory limit they measure the holes themselves, and take steps of a pass that has fallen behind:
//! its share of the shards must match the share of the excess that may arise during one pass. The *excess* is the part
//! of the holes that does not fit into the limit, so a mass removal causes none.
//!
//! Invariant: a thread that waits for the passes, or advances them, holds no shard. Each step is short, whatever the
//! size of the store.

use std::mem::take;
use std::sync::Mutex;
use std::sync::atomic::Ordering;

use super::PassPlanner;
use crate::allocation::slabs;
use crate::config::{BLOCKED_PAUSE, HOLE_BYTES_MIN};
use crate::{Chore, Defragmented, Defragmenter, SlabUsage, Store};
use annulus_core::types::Timestamp;
use annulus_core::unpoisoned::Unpoisoned;

/// A thread that may sleep skips the rest of a shard only after so many tries, because one cell that stays can keep a
/// whole slab.
const PATIENT_TRIES_MAX: u32 = 256;

/// Where writers help with the passes, the memory limit divided by this takes the place of `HOLE_SHARE`, …
const LIMITED_HOLE_SHARE: u64 = 12;

/// … and the limit divided by this that of `GROWTH_SHARE`.
const LIMITED_GROWTH_SHARE: u64 = 32;

/// The holes beyond the limit then grow during a pass by at most the limit divided by this, …
const PASS_GROWTH_SHARE: u64 = 32;

/// … and writers measure the slabs whenever the limit divided by this was freed, …
const MEASURING_SHARE: u64 = 64;

/// … or by this during a pass, so that each of them helps only for a moment, …
const MEASURING_SHARE_IN_PASS: u64 = 512;

/// … but at least so many bytes.
const MEASURING_BYTES_MIN: u64 = 256 << 10;

/// Whenever the limit divided by this was freed, a writer returns the pages that open slabs have from an earlier use.
const TRIMMING_SHARE: u64 = 16;

/// The passes over a store, which a background thread advances with the help of the writers.
pub struct AssistedPasses(Mutex<Passes>);

/// Work that is done an item at a time, by any threads.
type Steps<T> = Box<dyn Iterator<Item = T> + Send>;

#[derive(Default)]
struct Passes {
    planner: PassPlanner,
    /// The running pass, until its last step.
    pass: Option<Defragmenter>,
    /// Whether the pass that has just ended has moved or skipped something. The planner learns that with a measurement.
    ended: Option<bool>,
    /// The rest of a measurement, and its sum so far.
    measuring: Option<(Steps<SlabUsage>, SlabUsage)>,
    trimming: Option<Steps<()>>,
    limit_bytes: Option<u64>,
    /// The excess at the last measurement.
    excess_bytes: u64,
    /// The excess that has arisen during the pass. What the pass has closed meanwhile does not count against that.
    grown_bytes: u64,
    /// About so many bytes were freed since the open slabs were trimmed.
    untrimmed_bytes: u64,
    /// The time that the background thread has told last.
    now: Timestamp,
}

impl AssistedPasses {
    /// Has the store ask its writers for measurements from now on, if it has a memory limit.
    #[must_use]
    pub fn begin(store: &Store) -> Self {
        let passes = Passes { limit_bytes: store.memory().bytes_max(), ..Passes::default() };
        passes.set_interval(store);
        Self(Mutex::new(passes))
    }

    /// Has the next steps measure the slabs, and begin a pass if one is due.
    pub fn plan(&self, now: Timestamp) {
        if let Ok(mut passes) = self.0.try_lock() {
            passes.now = now;
            passes.begin_measuring();
        }
    }

    /// Takes a step, or returns `None` if there is none to take.
    pub fn step(&self, store: &Store) -> Option<Defragmented> {
        let Ok(mut passes) = self.0.try_lock() else { return Some(Defragmented::Blocked) };
        passes.step(store)
    }

    /// Does what the store asks of a writer. `begin` is called when it is the turn of this one, and its result tells
    /// after each step whether the writer takes another one.
    pub fn assist<F: FnMut() -> bool>(&self, store: &Store, begin: impl FnOnce() -> F) {
        let measures = store.ask(Chore::Measure, false);
        if !measures && !store.is_asked(Chore::Defragment) {
            return;
        }
        // The writer waits for its turn, or it would leave further holes while the one before it has lost its core.
        let mut passes = self.0.lock().unpoisoned();
        if measures {
            passes.on_freed(store);
        }
        let mut goes_on = begin();
        while passes.is_behind(store) {
            if passes.step(store) == Some(Defragmented::Blocked) {
                #[expect(clippy::disallowed_methods, reason = "the holder of the lock may need this core")]
                std::thread::sleep(BLOCKED_PAUSE);
            }
            if !goes_on() {
                break;
            }
        }
        store.ask(Chore::Defragment, passes.is_behind(store));
    }
}

impl Passes {
    fn is_behind(&self, store: &Store) -> bool {
        let allowed_bytes = (self.limit_bytes.unwrap_or(0) / PASS_GROWTH_SHARE).max(HOLE_BYTES_MIN);
        let due_shards = store.shard_count() as u64 * self.grown_bytes / allowed_bytes;
        self.measuring.is_some()
            || self.trimming.is_some()
            || self.pass.as_ref().is_some_and(|pass| (pass.passed_shards() as u64) < due_shards)
    }

    fn begin_measuring(&mut self) {
        self.measuring.get_or_insert_with(|| (Box::new(SlabUsage::of_regions()), SlabUsage::default()));
    }

    /// Another interval of bytes was freed.
    fn on_freed(&mut self, store: &Store) {
        self.begin_measuring();
        let interval_bytes = &store.table.outlets.retired.measuring_interval_bytes;
        self.untrimmed_bytes += interval_bytes.load(Ordering::Relaxed) as u64;
        if self.limit_bytes.is_some_and(|bytes| self.untrimmed_bytes >= bytes / TRIMMING_SHARE) {
            self.untrimmed_bytes = 0;
            self.trimming.get_or_insert_with(|| Box::new(slabs::trim_open()));
        }
    }

    fn set_interval(&self, store: &Store) {
        let Some(limit_bytes) = self.limit_bytes else { return };
        // The time of a measurement grows with the slabs of all stores in the process.
        let bytes = limit_bytes.max(self.planner.usage.used_bytes);
        let share = if self.pass.is_some() { MEASURING_SHARE_IN_PASS } else { MEASURING_SHARE };
        let interval_bytes = (bytes / share).max(MEASURING_BYTES_MIN) as usize;
        store.table.outlets.retired.measuring_interval_bytes.store(interval_bytes, Ordering::Relaxed);
    }

    fn step(&mut self, store: &Store) -> Option<Defragmented> {
        if let Some((mut regions, sum)) = self.measuring.take() {
            match regions.next() {
                Some(usage) => self.measuring = Some((regions, sum.and(usage))),
                None => self.on_measured(store, sum),
            }
            return Some(Defragmented::Partly);
        }
        if let Some(mut trimming) = self.trimming.take() {
            self.trimming = trimming.next().map(|()| trimming);
            return Some(Defragmented::Partly);
        }
        let step = store.defragment(self.pass.as_mut()?);
        if step != Defragmented::Wholly {
            return Some(step);
        }
        self.ended = self.pass.take().map(|last| last.moved > 0 || last.has_skipped);
        self.begin_measuring();
        Some(Defragmented::Partly)
    }

    fn on_measured(&mut self, store: &Store, mut usage: SlabUsage) {
        // Retired cells count as holes. Otherwise each move would close a hole at first, and open one later.
        usage.hole_bytes += store.memory().retired_bytes();
        self.planner.usage = usage;
        let excess_bytes = usage.hole_bytes.saturating_sub(store.memory.free_bytes().max(0).cast_unsigned());
        let growth_bytes =
            excess_bytes.saturating_sub(std::mem::replace(&mut self.excess_bytes, excess_bytes));
        if let Some(has_found_work) = self.ended.take() {
            self.planner.end(has_found_work, self.now);
            // About half of the new holes lie behind the pass, and count towards the next one.
            self.planner.least_bytes =
                self.planner.least_bytes.saturating_sub(take(&mut self.grown_bytes) / 2);
        } else if self.pass.is_some() {
            self.grown_bytes += growth_bytes;
        } else if self.begins() {
            self.pass = Some(Defragmenter::with_tries(PATIENT_TRIES_MAX));
        }
        self.set_interval(store);
    }

    fn begins(&mut self) -> bool {
        match self.limit_bytes {
            Some(bytes) => {
                self.planner.begin_above(bytes / LIMITED_HOLE_SHARE, bytes / LIMITED_GROWTH_SHARE, self.now)
            }
            None => self.planner.begin(self.now),
        }
    }
}
