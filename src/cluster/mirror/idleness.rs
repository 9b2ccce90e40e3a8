//! Decides whether a member is idle: it has had no group for a while, and all is well between it and the others.
//!
//! Invariant: idleness only lengthens the intervals of heartbeats and of turns. Leases and timeouts count as always,
//! and one late heartbeat or answer ends it.

use std::time::Duration;

use super::contact::Timeouts;
use crate::config::BEAT_INTERVAL;
use annulus_core::types::Timestamp;

/// A member is idle when it has had no group for so long.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// The number of a member's last group, and since when it has been the last.
#[derive(Default)]
pub struct Idleness {
    last_group: u64,
    since: Timestamp,
}

/// The pace of an idle member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Idle {
    /// Until when it counts as idle, and so not as busy, if its thread `mirror` takes no further turn.
    pub until: Timestamp,
    /// The interval on the links for heartbeats. It is short enough to keep the lease while a stream stands still.
    pub link_interval: Duration,
}

impl Idleness {
    /// Judges a turn of a member. If it `is_steady`, it waits for nothing but the next heartbeat.
    pub fn judge(
        &mut self,
        last_group: u64,
        is_steady: bool,
        timeouts: Timeouts,
        now: Timestamp,
    ) -> Option<Idle> {
        if last_group != self.last_group {
            *self = Self { last_group, since: now };
        }
        (is_steady && now >= self.since.after(IDLE_AFTER)).then(|| Idle {
            until: now.after(timeouts.idle_beat + BEAT_INTERVAL),
            link_interval: 2 * timeouts.idle_beat - BEAT_INTERVAL,
        })
    }
}

#[test]
fn a_steady_member_is_idle_a_second_after_its_last_group_and_its_links_keep_the_lease() {
    let at = |ms: u64| Timestamp(ms * 1_000_000);
    let mut idleness = Idleness::default();
    let turns = [(7, true, 100), (7, true, 1_099), (7, true, 1_100), (7, false, 1_200), (8, true, 1_300)];
    let verdicts =
        turns.map(|(group, is_steady, ms)| idleness.judge(group, is_steady, Timeouts::new(500), at(ms)));
    assert_eq!(verdicts.map(|idle| idle.map(|it| it.until)), [None, None, Some(at(1_250)), None, None]);
    for (timeout_ms, interval_ms) in [(250, 50), (500, 150), (60_000, 150)] {
        let idle = idleness.judge(8, true, Timeouts::new(timeout_ms), at(9_000)).unwrap();
        assert_eq!(idle.link_interval, Duration::from_millis(interval_ms));
        assert!(idle.link_interval + 2 * BEAT_INTERVAL <= annulus_protocol::config::LEASE);
    }
}
