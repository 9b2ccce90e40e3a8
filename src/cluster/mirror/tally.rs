//! What the followers of one term have told its primary, and what follows from that.
//!
//! Invariants: only whole members count, and the primary counts itself by the same rule. Nothing is committed before
//! the first group of the term, because a later primary could replace an earlier group that a majority merely holds.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::mirror::{LEASE, MEMBERS_MAX};
use crate::message::topology::Standing;
use crate::protocol::mirror::{Beat, FollowerState};
use crate::seeded_bug::seeded_bug;
use crate::types::{NodeNumber, Timestamp, WallTime};

/// The tally of one term.
pub struct Tally {
    own: NodeNumber,
    members: BTreeSet<NodeNumber>,
    /// The first group of the term.
    first: u64,
    /// The last state in which each follower was whole.
    states: BTreeMap<NodeNumber, FollowerState>,
}

impl Tally {
    /// The tally of the primary `own`, whose term begins with the group `first`.
    #[must_use]
    pub const fn new(own: NodeNumber, members: BTreeSet<NodeNumber>, first: u64) -> Self {
        Self { own, members, first, states: BTreeMap::new() }
    }

    /// The first group of the term.
    #[must_use]
    pub const fn first(&self) -> u64 {
        self.first
    }

    /// The nodes that it counts.
    #[must_use]
    pub fn members(&self) -> &BTreeSet<NodeNumber> {
        &self.members
    }

    /// Adopts the members after one of them was replaced.
    pub fn set_members(&mut self, members: &BTreeSet<NodeNumber>) {
        self.members.clone_from(members);
    }

    /// Records the state of a follower.
    pub fn note(&mut self, node: NodeNumber, state: FollowerState) {
        let counts = state.standing == Standing::Whole;
        seeded_bug!(WitnessCounts => let counts = true);
        if counts {
            self.states.insert(node, state);
        }
    }

    /// The value of each member, the highest first.
    fn sorted(&self, own: u64, of: impl Fn(&FollowerState) -> u64) -> [u64; MEMBERS_MAX] {
        let mut values = [0; MEMBERS_MAX];
        for (value, member) in values.iter_mut().zip(&self.members) {
            *value = if *member == self.own { own } else { self.states.get(member).map_or(0, &of) };
        }
        values.sort_unstable_by(|one, other| other.cmp(one));
        values
    }

    /// The highest value that a majority has reached.
    fn of_majority(&self, own: u64, of: impl Fn(&FollowerState) -> u64) -> u64 {
        self.sorted(own, of)[self.members.len() / 2]
    }

    /// The last committed group, if the primary holds the groups up to `own`; `None` until the term has opened.
    #[must_use]
    pub fn committed(&self, own: u64) -> Option<u64> {
        seeded_bug!(CommittedByPrimaryAlone => return Some(own).filter(|own| *own >= self.first));
        let held = self.of_majority(own, |state| state.held);
        seeded_bug!(EarlierGroupsCommit => return Some(held).filter(|held| *held + 1 >= self.first && *held > 0));
        (held >= self.first).then_some(held)
    }

    /// The last group that all members hold.
    #[must_use]
    pub fn held_by_all(&self, own: u64) -> u64 {
        self.sorted(own, |state| state.held)[self.members.len().saturating_sub(1)]
    }

    /// Whether a majority has files.
    #[must_use]
    pub fn is_durable(&self, saves: bool) -> bool {
        saves && self.of_majority(1, |state| state.saves.into()) > 0
    }

    /// Whether the disk of another member was full when that member was last heard.
    #[must_use]
    pub fn has_full_disk(&self) -> bool {
        self.states.iter().any(|(node, state)| state.is_full && self.members.contains(node))
    }

    /// The lowest memory limit of the other members.
    #[must_use]
    pub fn memory_bytes_max(&self) -> Option<u64> {
        self.members.iter().filter_map(|member| self.states.get(member)?.memory_bytes_max).min()
    }

    /// The latest heartbeat that a majority has answered. The primary has answered `own`.
    #[must_use]
    pub fn confirmed(&self, own: Beat) -> Beat {
        let sent = Timestamp(self.of_majority(own.sent.0, |state| state.beat.sent.0));
        Beat { sent, time: WallTime(self.of_majority(own.time.0, |state| state.beat.time.0)) }
    }

    /// When the lease of that heartbeat ends, and the latest time of the store that it covers.
    #[must_use]
    pub fn lease(&self, own: Beat) -> (Timestamp, WallTime) {
        let Beat { sent, time } = self.confirmed(own);
        if sent == Timestamp::default() { (sent, time) } else { (sent.after(LEASE), time.after(LEASE)) }
    }
}

#[test]
fn a_majority_of_whole_members_commits_once_it_holds_a_group_of_the_term() {
    let mut tally = Tally::new(NodeNumber(1), (1..=3).map(NodeNumber).collect(), 10);
    let beat = |at| Beat { sent: Timestamp(at), time: WallTime(at) };
    let state = |standing, held| FollowerState {
        standing,
        held,
        beat: beat(held),
        saves: false,
        is_full: false,
        memory_bytes_max: Some(held),
    };
    tally.note(NodeNumber(2), state(Standing::Whole, 9));
    tally.note(NodeNumber(3), state(Standing::Forgetful, 12));
    tally.note(NodeNumber(4), state(Standing::Whole, 12));
    assert_eq!((tally.committed(12), tally.confirmed(beat(20))), (None, beat(9)));
    tally.note(NodeNumber(3), state(Standing::Whole, 12));
    assert_eq!([12, 11, 0].map(|own| tally.committed(own)), [Some(12), Some(11), None]);
    assert_eq!((tally.held_by_all(12), tally.memory_bytes_max()), (9, Some(9)));
    assert_eq!(tally.lease(beat(20)), (Timestamp(12).after(LEASE), WallTime(262)));
}
