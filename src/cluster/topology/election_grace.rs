//! Extends the timeouts of elections on overloaded machines.
//!
//! The rule: on an overloaded machine threads run late, and so heartbeats of a healthy leader arrive late. A node
//! measures how late its own thread runs, and extends its timeouts by twice the longest recent delay.
//!
//! Invariant: the extension is at most [`ELECTION_GRACE_TICKS_MAX`], and applies only while a leader is known;
//! elections in progress are not delayed. Meanwhile the node grants votes as usual.

use std::time::Duration;

use raft::{INVALID_ID, Raft, StateRole, Storage};

use crate::config::RAFT_TICK;
use annulus_core::types::Timestamp;

/// Maximum extension of the election timeout on a machine that runs late.
const ELECTION_GRACE_TICKS_MAX: u64 = 450;

/// Half-life of a recorded delay.
const ELECTION_GRACE_HALVED_AFTER: Duration = Duration::from_secs(30);

/// The longest recent delay of this node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ElectionGrace {
    /// The delay in ticks, and when it was measured.
    late_ticks: u64,
    at: Timestamp,
    /// Ticks by which the present timeout was extended.
    passed: u64,
}

impl ElectionGrace {
    /// Records that the node runs at `now`, and should have run at `due`. Earlier delays are halved after each
    /// interval.
    pub(super) fn record(&mut self, now: Timestamp, due: Timestamp) {
        let late_ticks = now.nanos_since(due) / RAFT_TICK.as_nanos() as u64;
        let intervals = now.nanos_since(self.at) / ELECTION_GRACE_HALVED_AFTER.as_nanos() as u64;
        let left = self.late_ticks.checked_shr(intervals as u32).unwrap_or(0);
        if late_ticks >= left || intervals > 0 {
            self.late_ticks = late_ticks.max(left);
            self.at = now;
        }
    }

    /// Resets the extension: a message of the leader has arrived.
    pub(super) const fn begin(&mut self) {
        self.passed = 0;
    }

    /// Repeats the last tick before an election, or before a leader checks its quorum, while the timeout is extended.
    pub(super) fn hold<T: Storage>(&mut self, raft: &mut Raft<T>) {
        let leads = raft.state == StateRole::Leader;
        let limit = if leads { raft.election_timeout() } else { raft.randomized_election_timeout() };
        if raft.election_elapsed == 0 {
            self.begin();
        } else if raft.leader_id != INVALID_ID && raft.election_elapsed + 1 >= limit && self.lets_one_go() {
            raft.election_elapsed -= 1;
        }
    }

    /// The ticks by which the present timeout will still be extended.
    pub(super) fn ticks_left(&self) -> u64 {
        self.late_ticks.saturating_mul(2).min(ELECTION_GRACE_TICKS_MAX).saturating_sub(self.passed)
    }

    /// Returns whether the timeout is extended by one more tick.
    fn lets_one_go(&mut self) -> bool {
        let goes = self.ticks_left() > 0;
        self.passed += u64::from(goes);
        goes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Number of ticks by which a timeout is extended.
    fn passing(mut election_grace: ElectionGrace) -> u64 {
        election_grace.begin();
        (0..).find(|_| !election_grace.lets_one_go()).expect("it ends")
    }

    #[test]
    fn a_node_waits_twice_as_long_as_it_was_late_and_forgets_that() {
        let mut election_grace = ElectionGrace::default();
        assert_eq!(passing(election_grace), 0);
        let hour = Duration::from_secs(3600);
        let at = |intervals: u32| Timestamp(0).after(hour + ELECTION_GRACE_HALVED_AFTER * intervals);
        let mut note = |intervals: u32, late_ticks: u64| {
            let now = at(intervals);
            election_grace.record(now, Timestamp(now.0 - late_ticks * RAFT_TICK.as_nanos() as u64));
            passing(election_grace)
        };
        assert_eq!(note(0, 100), 200);
        assert_eq!(note(0, 3), 200, "the longest counts");
        assert_eq!(note(1, 3), 100);
        assert_eq!(note(3, 3), 24);
        assert_eq!(note(3, 1 << 20), ELECTION_GRACE_TICKS_MAX);
        assert_eq!(note(100, 0), 0);
    }
}
