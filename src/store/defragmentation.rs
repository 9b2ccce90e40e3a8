//! Decides when sparse slabs are emptied, and lets the workers take turns at it.
//!
//! Invariant: at most one pass runs, and one worker at a time advances it. Only the thread that measures the memory of
//! the process begins a pass, so the simulator, whose nodes share the slabs of one process, never has one. The slabs
//! are not even measured while nothing changes.

mod assisted;

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::config::{CHANGE_BYTES_MIN, HOLE_BYTES_MIN};
use crate::{Defragmented, Defragmenter, SlabUsage, Store};
use annulus_core::types::Timestamp;
use annulus_core::unpoisoned::Unpoisoned;
pub use assisted::AssistedPasses;

/// A pass is worthwhile if the holes of all slabs exceed their used bytes divided by this.
const HOLE_SHARE: u64 = 6;

/// A pass begins at once if the holes have grown since the last one by the used bytes divided by this, and by
/// `HOLE_BYTES_MIN`.
const GROWTH_SHARE: u64 = 16;

/// Otherwise it begins only if the last pass has moved or skipped something, and after this pause, …
const PAUSE_MIN: Duration = Duration::from_millis(250);

/// … which doubles up to this after each pass that has gained less than `HOLE_BYTES_MIN`.
const PAUSE_MAX: Duration = Duration::from_secs(16);

/// The shortest interval at which the slabs are measured.
const MEASURING_PAUSE: Duration = Duration::from_millis(100);

/// The passes over a store.
#[derive(Default)]
pub struct Defragmentation {
    is_running: AtomicBool,
    /// The running pass, or else the last one.
    pass: Mutex<Defragmenter>,
    moved: AtomicU64,
    hole_bytes: AtomicU64,
}

impl Defragmentation {
    /// Whether a pass runs.
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    /// Number of cells and tables that all passes have moved.
    pub fn moved(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    /// Bytes of the holes in the slabs at the last measurement.
    pub fn hole_bytes(&self) -> u64 {
        self.hole_bytes.load(Ordering::Relaxed)
    }

    /// Takes a step of the running pass, unless another worker does. Returns whether the next one may follow at once.
    pub fn step(&self, store: &Store) -> bool {
        let Some(mut pass) = self.pass.try_lock().ok().filter(|_| self.is_running()) else { return false };
        let before = pass.moved;
        let step = store.defragment(&mut pass);
        self.moved.fetch_add(pass.moved - before, Ordering::Relaxed);
        self.is_running.store(step != Defragmented::Wholly, Ordering::Relaxed);
        step == Defragmented::Partly
    }

    /// Measures the slabs if they may have changed, and begins a pass if one is due. `unused_bytes` is the resident
    /// memory of the process beyond its data, which grows with the holes. If that is unknown, they are always measured.
    pub fn plan(&self, planner: &mut PassPlanner, unused_bytes: Option<u64>, now: Timestamp) {
        let has_ended = planner.begun_with.is_some() && !self.is_running();
        let (measured_at, measured_bytes) = planner.measured;
        let has_changed = unused_bytes.is_none_or(|bytes| bytes.abs_diff(measured_bytes) >= CHANGE_BYTES_MIN);
        if has_ended || has_changed && now >= measured_at.after(MEASURING_PAUSE) {
            planner.usage = SlabUsage::measure();
            planner.measured = (now, unused_bytes.unwrap_or(0));
            self.hole_bytes.store(planner.usage.hole_bytes, Ordering::Relaxed);
        }
        let pass = || self.pass.lock().unpoisoned();
        if has_ended {
            let last = std::mem::take(&mut *pass());
            planner.end(last.moved > 0 || last.has_skipped, now);
        }
        if planner.begin(now) {
            self.is_running.store(true, Ordering::Relaxed);
        }
    }
}

/// What the measuring thread remembers between its decisions.
#[derive(Default)]
pub struct PassPlanner {
    usage: SlabUsage,
    /// When that was measured, and the unused bytes of the process then.
    measured: (Timestamp, u64),
    /// Bytes of the holes when the running pass began.
    begun_with: Option<u64>,
    /// The fewest bytes of holes since the last pass.
    least_bytes: u64,
    /// When another pass may gain more, even without new holes.
    again_at: Option<Timestamp>,
    pause: Duration,
}

impl PassPlanner {
    /// Returns whether a pass begins now.
    fn begin(&mut self, now: Timestamp) -> bool {
        self.begin_above(self.usage.used_bytes / HOLE_SHARE, self.usage.used_bytes / GROWTH_SHARE, now)
    }

    /// The same if so many bytes of holes are tolerated, and so much growth since the last pass.
    fn begin_above(&mut self, tolerated_bytes: u64, growth_bytes: u64, now: Timestamp) -> bool {
        let hole_bytes = self.usage.hole_bytes;
        self.least_bytes = self.least_bytes.min(hole_bytes);
        let is_worthwhile = hole_bytes > tolerated_bytes.max(HOLE_BYTES_MIN);
        let has_grown = hole_bytes - self.least_bytes >= growth_bytes.max(HOLE_BYTES_MIN);
        let is_due = has_grown || self.again_at.is_some_and(|at| now >= at);
        let begins = self.begun_with.is_none() && is_worthwhile && is_due;
        if begins {
            self.begun_with = Some(hole_bytes);
        }
        begins
    }

    /// Records the end of a pass. Holes that arose during the pass may lie behind it, so they call for another one too.
    fn end(&mut self, has_found_work: bool, now: Timestamp) {
        let before = self.begun_with.take().unwrap_or(0);
        let after = self.usage.hole_bytes;
        let has_changed = before.abs_diff(after) >= HOLE_BYTES_MIN;
        self.pause = if has_changed { PAUSE_MIN } else { (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX) };
        self.again_at = (has_found_work || has_changed).then(|| now.after(self.pause));
        self.least_bytes = after;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The number of passes in ten minutes, if 60 MiB are used and the passes gain nothing.
    fn passes(planner: &mut PassPlanner, hole_bytes: u64, find_work: bool) -> usize {
        planner.usage = SlabUsage { used_bytes: 60 * MIB, hole_bytes };
        let times = (0..6000).map(|tenths| Timestamp::default().after(Duration::from_millis(100) * tenths));
        times.filter(|now| planner.begin(*now).then(|| planner.end(find_work, *now)).is_some()).count()
    }

    #[test]
    fn a_dense_node_has_no_pass_and_holes_that_cannot_be_closed_cause_one() {
        let mut planner = PassPlanner::default();
        assert_eq!(passes(&mut planner, 10 * MIB, true), 0);
        assert_eq!(passes(&mut planner, 11 * MIB, false), 1);
        assert_eq!(passes(&mut planner, 12 * MIB, false), 0);
        assert_eq!(passes(&mut planner, 20 * MIB, false), 1, "there are new holes");
    }

    #[test]
    fn passes_that_skip_something_are_repeated_ever_more_rarely() {
        assert!((30..50).contains(&passes(&mut PassPlanner::default(), 20 * MIB, true)));
    }

    #[test]
    fn holes_that_arise_during_a_pass_cause_another_one() {
        let mut planner = PassPlanner::default();
        let now = Timestamp::default();
        planner.usage = SlabUsage { used_bytes: 60 * MIB, hole_bytes: 20 * MIB };
        assert!(planner.begin(now) && !planner.begin(now));
        planner.usage.hole_bytes = 40 * MIB;
        planner.end(false, now);
        assert!(!planner.begin(now) && planner.begin(now.after(PAUSE_MIN)));
    }
}
