//! What the followers of one term have told its primary, and what follows from that.
//!
//! Invariants: only members in sync count, and the primary counts itself by the same rule. Nothing is committed before
//! the first group of the term, because a later primary could replace an earlier group that a majority merely holds.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_protocol::codec::mirror::{Beat, FollowerState};
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::topology::Standing;

/// The tally of one term.
pub struct Tally {
    own: NodeNumber,
    members: BTreeSet<NodeNumber>,
    /// The first group of the term.
    first: u64,
    committed: Option<u64>,
    /// The last state in which each follower was in sync.
    states: BTreeMap<NodeNumber, FollowerState>,
    /// The members that have reported further groups since [`Self::forget_progress`], each with its last one.
    progress: Vec<(NodeNumber, u64)>,
}

impl Tally {
    /// The tally of the primary `own`, whose term begins with the group `first`.
    #[must_use]
    pub const fn new(own: NodeNumber, members: BTreeSet<NodeNumber>, first: u64) -> Self {
        Self { own, members, first, committed: None, states: BTreeMap::new(), progress: Vec::new() }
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

    /// Records the state of a follower, unless it names a group after the primary's `last`. Returns the heartbeat that
    /// it answers, if that is news and counts.
    pub fn record(&mut self, node: NodeNumber, state: FollowerState, last: u64) -> Option<Beat> {
        let counts = state.standing == Standing::InSync;
        seeded_bug!(WitnessCounts => let counts = true);
        if !counts || state.held > last {
            return None;
        }
        let before = self.states.insert(node, state);
        if before.is_none_or(|before| before.held < state.held) && self.members.contains(&node) {
            self.progress.push((node, state.held));
        }
        before.is_none_or(|before| before.beat != state.beat).then_some(state.beat)
    }

    /// The member that was waited for, if enough members have only just come to hold this group. If no follower has
    /// reported it, that is the primary, whose own disk was last.
    #[must_use]
    pub fn last_to_hold(&self, group: u64) -> NodeNumber {
        let holders = self.progress.iter().filter(|(_, held)| *held >= group);
        holders.min_by_key(|(_, held)| *held).map_or(self.own, |(node, _)| *node)
    }

    /// Begins the time that [`Self::last_to_hold`] looks at.
    pub fn forget_progress(&mut self) {
        self.progress.clear();
    }

    /// The value of each member, the highest first.
    fn sorted(&self, own: u64, of: impl Fn(&FollowerState) -> u64) -> [u64; MEMBERS_MAX] {
        highest_first(&self.members, |member| {
            if member == self.own { own } else { self.states.get(&member).map_or(0, &of) }
        })
    }

    /// The highest value that a majority has reached.
    fn of_majority(&self, own: u64, of: impl Fn(&FollowerState) -> u64) -> u64 {
        self.sorted(own, of)[self.members.len() / 2]
    }

    /// The last committed group; `None` until the term has opened.
    #[must_use]
    pub const fn committed(&self) -> Option<u64> {
        self.committed
    }

    /// Commits what a majority holds, and returns the last committed group, which never falls. The primary has made
    /// the groups up to `last`, and holds those up to `own`.
    pub fn commit(&mut self, own: u64, last: u64) -> Option<u64> {
        self.committed = self.committed.max(self.held_in_term(own));
        assert_invariants(first_violation!([
            (self.committed <= Some(last), "a primary commits only groups that it has made"),
            (self.committed.is_none_or(|it| it >= self.first), "the first commit is one of the present term"),
        ]));
        self.committed
    }

    fn held_in_term(&self, own: u64) -> Option<u64> {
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
}

/// The value of each member, the highest first.
pub(super) fn highest_first(
    members: &BTreeSet<NodeNumber>,
    of: impl Fn(NodeNumber) -> u64,
) -> [u64; MEMBERS_MAX] {
    let mut values = [0; MEMBERS_MAX];
    values.iter_mut().zip(members).for_each(|(value, member)| *value = of(*member));
    values.sort_unstable_by(|one, other| other.cmp(one));
    values
}

#[test]
fn a_majority_of_whole_members_commits_once_it_holds_a_group_of_the_term() {
    use annulus_core::types::{Timestamp, WallTime};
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
    assert_eq!(
        [9, 9, 13].map(|held| tally.record(NodeNumber(2), state(Standing::InSync, held), 12)),
        [Some(beat(9)), None, None]
    );
    assert_eq!(tally.record(NodeNumber(3), state(Standing::Recovering, 12), 12), None);
    tally.record(NodeNumber(4), state(Standing::InSync, 12), 12);
    assert_eq!(tally.commit(12, 12), None);
    tally.record(NodeNumber(3), state(Standing::InSync, 12), 12);
    assert_eq!([0, 11, 12, 11].map(|own| tally.commit(own, 12)), [None, Some(11), Some(12), Some(12)]);
    assert_eq!((tally.held_by_all(12), tally.memory_bytes_max()), (9, Some(9)));
    assert!(annulus_core::invariant::violated(|| _ = tally.commit(11, 11)).contains("has made"));
}

#[test]
fn the_member_whose_answer_completes_a_group_was_waited_for() {
    let mut tally = Tally::new(NodeNumber(1), (1..=3).map(NodeNumber).collect(), 1);
    let mut last_to_hold = |group, answers: &[(_, u64)]| {
        tally.forget_progress();
        for &(node, held) in answers {
            let state = FollowerState {
                standing: Standing::InSync,
                held,
                beat: Beat::default(),
                saves: true,
                is_full: false,
                memory_bytes_max: None,
            };
            tally.record(NodeNumber(node), state, 20);
        }
        tally.last_to_hold(group).0
    };
    assert_eq!(last_to_hold(10, &[(4, 10), (2, 10), (3, 5)]), 2, "3 lacks the group, and 4 is no member");
    assert_eq!(last_to_hold(10, &[(2, 12), (3, 10)]), 3, "2 had it before");
    assert_eq!(last_to_hold(12, &[(2, 12), (3, 10)]), 1, "no follower has news");
}
