//! Decides how long the primary of a term may answer reads by itself.
//!
//! Invariants: a lease counts from the sending of a heartbeat that a majority has answered, in the stream or on the
//! link for heartbeats. There is none before the term has opened.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::tally::highest_first;
use crate::config::ISOLATION_MAX;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp, WallTime};
use annulus_protocol::codec::mirror::Beat;
use annulus_protocol::config::LEASE;

/// How long a primary may answer reads by itself. The default has ended.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Lease {
    /// Its end by the monotonic clock.
    pub until: Timestamp,
    /// Its end by the clock that goes on while the machine is suspended.
    pub until_uptime: Timestamp,
    /// The latest time of the store that it covers.
    pub time: WallTime,
}

/// The heartbeats of one term, and the answers of members in sync.
pub struct Grants {
    own: NodeNumber,
    members: BTreeSet<NodeNumber>,
    is_open: bool,
    /// The heartbeats whose answers may still come, the latest first, each with the uptime at its sending.
    sent: VecDeque<(Beat, Timestamp)>,
    /// When the latest heartbeat that each node has answered was sent.
    answered: BTreeMap<NodeNumber, Timestamp>,
}

impl Grants {
    /// The state of the primary `own` before its first heartbeat.
    #[must_use]
    pub const fn new(own: NodeNumber, members: BTreeSet<NodeNumber>) -> Self {
        Self { own, members, is_open: false, sent: VecDeque::new(), answered: BTreeMap::new() }
    }

    /// Adopts the members after one of them was replaced.
    pub fn set_members(&mut self, members: &BTreeSet<NodeNumber>) {
        self.members.clone_from(members);
    }

    /// Records that the first group of the term is committed.
    pub fn open(&mut self) {
        assert_invariants(first_violation!([(!self.is_open, "a term opens once")]));
        self.is_open = true;
    }

    /// Records a heartbeat before it is sent, and returns it. Two at the same instant are one.
    pub fn begin(&mut self, beat: Beat, uptime: Timestamp) -> Beat {
        let last = self.latest();
        assert_invariants(first_violation!([(
            last.sent <= beat.sent,
            "heartbeats begin in the order of their times"
        )]));
        if last.sent < beat.sent {
            self.sent.retain(|(earlier, _)| earlier.sent.after(ISOLATION_MAX) > beat.sent);
            self.sent.push_front((beat, uptime));
            self.answered.insert(self.own, beat.sent);
        }
        self.latest()
    }

    fn latest(&self) -> Beat {
        self.sent.front().map_or_else(Beat::default, |(beat, _)| *beat)
    }

    /// Records the answer of a node in sync, unless it names a heartbeat that was not sent yet.
    pub fn record_answer(&mut self, node: NodeNumber, beat: Beat) {
        seeded_bug!(LeaseFromAnswer => let beat = self.latest());
        if beat.sent <= self.latest().sent {
            let answered = self.answered.entry(node).or_default();
            *answered = beat.sent.max(*answered);
        }
    }

    /// The lease that these answers grant. It may have ended already.
    #[must_use]
    pub fn lease(&self) -> Lease {
        let answers = highest_first(&self.members, |member| self.answered.get(&member).map_or(0, |at| at.0));
        let confirmed = Timestamp(answers[self.members.len() / 2]);
        let found = self.sent.iter().find(|(beat, _)| self.is_open && beat.sent <= confirmed);
        found.map_or_else(Lease::default, |(beat, uptime)| Lease {
            until: beat.sent.after(LEASE),
            until_uptime: uptime.after(LEASE),
            time: beat.time.after(LEASE),
        })
    }
}

#[test]
fn the_lease_of_an_open_term_counts_from_the_latest_heartbeat_that_most_members_have_answered() {
    use super::at;
    let mut grants = Grants::new(NodeNumber(1), (1..=5).map(NodeNumber).collect());
    let beat = |ms| Beat { sent: at(ms), time: WallTime(ms) };
    for ms in [10, 20, 30] {
        grants.begin(beat(ms), at(1_000 + ms));
    }
    // One answer is overtaken, one is made up, and one is from a node without a seat.
    for (node, ms) in [(2, 30), (3, 20), (3, 10), (4, 99), (6, 30)] {
        grants.record_answer(NodeNumber(node), beat(ms));
    }
    assert_eq!(grants.lease(), Lease::default());
    grants.open();
    assert_eq!(grants.lease(), Lease { until: at(270), until_uptime: at(1_270), time: WallTime(270) });
    grants.begin(beat(3_020), at(4_020));
    assert_eq!(grants.lease(), Lease::default());
    assert!(annulus_core::invariant::violated(|| grants.open()).contains("once"));
    assert!(annulus_core::invariant::violated(|| _ = grants.begin(beat(1), at(1))).contains("order"));
}
