//! Decides whether a worker is stuck: whether its loop has ceased to turn while the rest of its process runs.
//!
//! Invariant: only the time in which the observer has run counts, so a process that was suspended or starved as a whole
//! has no stuck worker. One turn ends the verdict.

use std::time::Duration;

use crate::config::WATCH_INTERVAL;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// A worker whose loop has made no turn for so long is stuck.
const STUCK_AFTER: Duration = Duration::from_secs(10);

/// The progress of one worker.
#[derive(Clone, Default, Debug)]
pub struct WorkerWatch {
    looked_at: Timestamp,
    turns: u64,
    /// The time without a turn that counts, and the time that was excused.
    silent: Duration,
    excused: Duration,
}

impl WorkerWatch {
    /// Returns whether the worker is stuck, whose count of `turns` rises while it runs. If it may be waiting for long
    /// work of another thread now, `excuse` is the most time that this work may take.
    pub fn judge(&mut self, turns: u64, excuse: Duration, now: Timestamp) -> bool {
        let gap = Duration::from_nanos(now.nanos_since(std::mem::replace(&mut self.looked_at, now)));
        let step = gap.min(2 * WATCH_INTERVAL);
        seeded_bug!(SuspensionIsStuck => let step = gap);
        if turns != self.turns {
            *self = Self { looked_at: now, turns, ..Self::default() };
        } else if self.excused < excuse {
            self.excused += step;
        } else {
            self.silent += step;
        }
        self.silent >= STUCK_AFTER
    }
}

#[test]
fn a_worker_is_stuck_after_ten_seconds_that_nothing_excuses_and_until_its_next_turn() {
    let at = |ms: u64| Timestamp(ms * 1_000_000);
    let stuck_at = |step_ms: usize, excuse_s: fn(u64) -> u64| {
        let mut watch = WorkerWatch::default();
        let mut times = (0..100_000).step_by(step_ms);
        let found = times.find(|ms| watch.judge(1, Duration::from_secs(excuse_s(*ms)), at(*ms)));
        assert!(!watch.judge(2, Duration::ZERO, at(100_000)));
        found
    };
    assert_eq!(stuck_at(250, |_| 0), Some(10_000));
    assert_eq!(stuck_at(30_000, |_| 0), None, "the observer has not run either");
    assert_eq!(stuck_at(250, |ms| if ms <= 20_000 { 30 } else { 0 }), Some(30_000));
    assert_eq!(stuck_at(250, |_| 30), Some(40_000));
}
