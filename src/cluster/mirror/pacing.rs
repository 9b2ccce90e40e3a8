//! Decides when a primary whose followers answer very quickly makes its groups, and sends them beyond a majority.
//!
//! On such a network a message costs about as much CPU time as it takes to travel. The followers that the majority does
//! not need therefore get several groups at once. If they are *near*, requests that arrive during a commit also share
//! the next group.
//!
//! Invariant: with a slower network or disk nothing is delayed, so a write there takes one round trip. No group is kept
//! from a follower unless the thread `mirror` is about to wake by itself. A worker wakes it sooner if a commit is late.

use std::time::Duration;

use crate::config::{BEAT_INTERVAL, PACED_DELAY_MAX};
use annulus_core::types::Timestamp;

/// If a group is committed within this time, the followers are near, and the next group waits for the last commit.
const NEAR_ROUND_TRIP: Duration = Duration::from_micros(150);

/// The primary sends fewer messages if a round trip is within this time, which includes the wake-ups of two idle cores.
const PACED_ROUND_TRIP: Duration = Duration::from_micros(500);

/// While commits come in time, the followers that they do not need get their groups at this interval.
const PACED_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// The state of one term.
#[derive(Default)]
pub struct Pacing {
    /// The oldest group whose commit is being timed, and when it was made.
    timed: Option<(u64, Timestamp)>,
    /// Until when groups are paced because a commit was quick, and until when the followers count as near.
    paced_until: Timestamp,
    near_until: Timestamp,
    /// When all followers get the groups that only a majority has got.
    flush_at: Option<Timestamp>,
    /// The last group when they last did.
    last_flushed: u64,
}

impl Pacing {
    /// Records that a group was made.
    pub fn record_made(&mut self, group: u64, now: Timestamp) {
        self.timed.get_or_insert((group, now));
    }

    /// Records a commit.
    pub fn record_committed(&mut self, group: u64, now: Timestamp) {
        let timed = self.timed.take_if(|(timed, _)| *timed <= group);
        for (round_trip, until) in
            [(PACED_ROUND_TRIP, &mut self.paced_until), (NEAR_ROUND_TRIP, &mut self.near_until)]
        {
            if timed.is_some_and(|(_, made_at)| now < made_at.after(round_trip)) {
                *until = now.after(BEAT_INTERVAL);
            }
        }
    }

    /// Whether the next group waits for a commit that is about to come.
    #[must_use]
    pub fn defers(&self, now: Timestamp) -> bool {
        now < self.near_until && self.timed.is_some_and(|(_, made_at)| now < made_at.after(PACED_DELAY_MAX))
    }

    /// Whether commits are quick, but nothing is paced before the thread `mirror` takes a turn.
    #[must_use]
    pub fn is_due_to_begin(&self, now: Timestamp) -> bool {
        self.flush_at.is_none() && now < self.paced_until
    }

    /// When all followers get their groups; `None` if they get them at once.
    #[must_use]
    pub const fn flush_at(&self) -> Option<Timestamp> {
        self.flush_at
    }

    /// Begins a turn of the thread `mirror`, whose last group is `last`. Returns whether all followers get their groups
    /// in this turn, as they do if a commit `is_late`.
    pub fn flushes(&mut self, last: u64, is_late: bool, now: Timestamp) -> bool {
        if !is_late && self.flush_at.is_some_and(|at| now < at) {
            return false;
        }
        let is_busy = std::mem::replace(&mut self.last_flushed, last) < last && now < self.paced_until;
        self.flush_at = is_busy.then(|| now.after(PACED_FLUSH_INTERVAL));
        true
    }
}

#[test]
fn only_quick_commits_delay_anything_and_only_for_a_moment() {
    let at = |us: u64| Timestamp(1_000 * us);
    let mut pacing = Pacing::default();
    for (group, round_trip_us, is_paced, is_near) in
        [(1, 1_000, false, false), (2, 300, true, false), (3, 50, true, true)]
    {
        let made_at = 100_000 * group;
        pacing.record_made(2 * group, at(made_at));
        pacing.record_committed(2 * group, at(made_at + round_trip_us));
        assert!(!pacing.defers(at(made_at + round_trip_us)), "nothing is in flight");
        pacing.record_made(2 * group + 1, at(made_at + 2_000));
        assert_eq!([2_010, 4_000].map(|us| pacing.defers(at(made_at + us))), [is_near, false]);
        assert!(pacing.flushes(2 * group, false, at(made_at + 2_000)));
        assert_eq!(pacing.flushes(2 * group + 1, false, at(made_at + 2_500)), !is_paced);
        assert!(pacing.flushes(2 * group + 1, true, at(made_at + 3_000)), "the commit is late");
        pacing.record_committed(2 * group + 1, at(made_at + 4_000));
        assert!(pacing.flushes(2 * group + 1, false, at(made_at + 23_000)) && pacing.flush_at().is_none());
    }
}
