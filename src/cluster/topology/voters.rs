//! Chooses the voters of the topology log, on the leader.
//!
//! Invariant: there are 1, 3 or 5 voters, and their number changes in one step. A dead voter is replaced once there is
//! a live learner with an up-to-date log, not before. Live voters stay voters. Every node is a learner before it votes.

use std::collections::BTreeMap;

use crate::config::topology::VOTERS_MAX;
use crate::message::consensus::{Role, VoterSet};
use crate::types::NodeNumber;

/// A node as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct VoterHealth {
    /// It was not declared dead.
    pub(super) alive: bool,
    /// It has almost all entries of the log.
    pub(super) caught_up: bool,
    /// It is about to leave the cluster, and must not take a vote with it.
    pub(super) leaves: bool,
}

/// The number of voters that this cluster should have. Dead nodes without a vote do not count.
fn voters_among(nodes: &BTreeMap<NodeNumber, VoterHealth>, voter_set: &VoterSet) -> usize {
    let counts = |(node, health): &(&NodeNumber, &VoterHealth)| {
        !health.leaves && (health.alive || voter_set.voters.contains(node))
    };
    voters_of(nodes.iter().filter(counts).count())
}

const fn voters_of(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=4 => 3,
        _ => VOTERS_MAX,
    }
}

/// The changes that are needed now. The leader asks after every message, and mostly there are none.
pub(super) fn changes(
    nodes: impl ExactSizeIterator<Item = (NodeNumber, VoterHealth)> + Clone,
    voter_set: &VoterSet,
    leader: NodeNumber,
) -> Vec<(Role, NodeNumber)> {
    let VoterSet { voters, learners, .. } = voter_set;
    let is_well = |(node, health): (NodeNumber, VoterHealth)| {
        health.alive && !health.leaves && (voters.contains(&node) || learners.contains(&node))
    };
    let is_complete = voters.len() == voters_of(nodes.len()) && voters.len() + learners.len() == nodes.len();
    if is_complete && voters.contains(&leader) && nodes.clone().all(is_well) {
        return Vec::new();
    }
    plan(&nodes.collect(), voter_set, leader)
}

/// The same in any case; `leader` stays a voter, unless it leaves. If it does, the next leader removes it: the Raft
/// library needs to know how far the leader itself is.
fn plan(
    nodes: &BTreeMap<NodeNumber, VoterHealth>,
    voter_set: &VoterSet,
    leader: NodeNumber,
) -> Vec<(Role, NodeNumber)> {
    let votes = |node: &NodeNumber| voter_set.voters.contains(node);
    let learns = |node: &NodeNumber| voter_set.learners.contains(node);
    let mut changes: Vec<(Role, NodeNumber)> = nodes
        .keys()
        .filter(|node| !votes(node) && !learns(node))
        .map(|&node| (Role::Learner, node))
        .chain(
            voter_set
                .learners
                .iter()
                .filter(|node| !nodes.contains_key(node) && **node != leader)
                .map(|&node| (Role::Gone, node)),
        )
        .collect();
    let wanted = wanted(nodes, voter_set, leader);
    if wanted.len() == voters_among(nodes, voter_set) {
        changes.extend(wanted.iter().filter(|node| !votes(node)).map(|&node| (Role::Voter, node)));
        let leaving = voter_set.voters.iter().filter(|node| !wanted.contains(node));
        let stays = |node| nodes.contains_key(node) || *node == leader;
        let role = |node| if stays(node) { Role::Learner } else { Role::Gone };
        changes.extend(leaving.map(|node| (role(node), *node)));
    }
    changes
}

/// The nodes that should vote, the most reliable first.
fn wanted(
    nodes: &BTreeMap<NodeNumber, VoterHealth>,
    voter_set: &VoterSet,
    leader: NodeNumber,
) -> Vec<NodeNumber> {
    let rank = |(&node, health): (&NodeNumber, &VoterHealth)| {
        let votes = voter_set.voters.contains(&node);
        let learned = voter_set.learners.contains(&node) && health.caught_up;
        match (node == leader, votes, health.alive) {
            _ if health.leaves => None,
            (true, ..) => Some((0, node)),
            (_, true, true) => Some((1, node)),
            (_, false, true) if learned => Some((2, node)),
            (_, true, false) => Some((3, node)),
            _ => None,
        }
    };
    let mut ranked: Vec<_> = nodes.iter().filter_map(rank).collect();
    ranked.sort_unstable();
    ranked.truncate(voters_among(nodes, voter_set));
    ranked.into_iter().map(|(_, node)| node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeNumber = NodeNumber(1);
    const WELL: VoterHealth = VoterHealth { alive: true, caught_up: true, leaves: false };
    const DEAD: VoterHealth = VoterHealth { alive: false, caught_up: false, leaves: false };
    const BEHIND: VoterHealth = VoterHealth { alive: true, caught_up: false, leaves: false };
    const LEAVING: VoterHealth = VoterHealth { leaves: true, ..WELL };

    fn numbers(numbers: &[u16]) -> Vec<NodeNumber> {
        numbers.iter().copied().map(NodeNumber).collect()
    }

    fn planned(nodes: &[(u16, VoterHealth)], voters: &[u16], learners: &[u16]) -> Vec<(Role, u16)> {
        let nodes = nodes.iter().map(|&(node, health)| (NodeNumber(node), health)).collect();
        let voter_set =
            VoterSet { voters: numbers(voters), learners: numbers(learners), ..VoterSet::default() };
        plan(&nodes, &voter_set, LEADER).into_iter().map(|(role, node)| (role, node.0)).collect()
    }

    #[test]
    fn newcomers_learn_and_vote_three_at_once() {
        assert_eq!(planned(&[(1, WELL), (2, WELL)], &[1], &[]), [(Role::Learner, 2)]);
        assert_eq!(planned(&[(1, WELL), (2, WELL)], &[1], &[2]), []);
        assert_eq!(planned(&[(1, WELL), (2, WELL), (3, BEHIND)], &[1], &[2, 3]), [], "two do not vote");
        let three = [(1, WELL), (2, WELL), (3, WELL)];
        assert_eq!(planned(&three, &[1], &[2, 3]), [(Role::Voter, 2), (Role::Voter, 3)]);
        let five = [(1, WELL), (2, WELL), (3, WELL), (4, WELL), (5, WELL)];
        assert_eq!(planned(&five, &[1, 2, 3], &[4, 5]), [(Role::Voter, 4), (Role::Voter, 5)]);
        assert_eq!(planned(&five[..4], &[1, 2, 3], &[4]), [], "the fourth learns");
    }

    #[test]
    fn a_dead_voter_is_replaced_by_a_learner_and_never_by_nobody() {
        let dead = [(1, WELL), (2, DEAD), (3, WELL)];
        assert_eq!(planned(&dead, &[1, 2, 3], &[]), []);
        let spare = [(1, WELL), (2, DEAD), (3, WELL), (4, WELL)];
        assert_eq!(planned(&spare, &[1, 2, 3], &[4]), [(Role::Voter, 4), (Role::Learner, 2)]);
        let slow = [(1, WELL), (2, DEAD), (3, WELL), (4, BEHIND)];
        assert_eq!(planned(&slow, &[1, 2, 3], &[4]), []);
        let back = [(1, WELL), (2, WELL), (3, WELL), (4, WELL)];
        assert_eq!(planned(&back, &[1, 3, 4], &[2]), [], "voters go on voting");
    }

    #[test]
    fn nodes_that_joined_and_died_keep_no_voter_from_being_replaced() {
        let nodes = [(1, WELL), (2, DEAD), (3, WELL), (4, WELL), (5, DEAD), (6, DEAD)];
        assert_eq!(planned(&nodes, &[1, 2, 3], &[4, 5, 6]), [(Role::Voter, 4), (Role::Learner, 2)]);
        let alone = [(1, WELL), (2, DEAD), (3, DEAD)];
        assert_eq!(planned(&alone, &[1], &[2, 3]), [], "the dead do not vote");
        let five = [(1, WELL), (2, DEAD), (3, DEAD), (4, WELL), (5, WELL)];
        assert_eq!(planned(&five, &[1, 2, 3, 4, 5], &[]), [], "a dead voter still counts");
    }

    #[test]
    fn who_is_about_to_leave_gives_its_vote_to_another_and_learns_of_its_end() {
        let four = [(1, WELL), (2, LEAVING), (3, WELL), (4, WELL)];
        assert_eq!(planned(&four, &[1, 2, 3], &[4]), [(Role::Voter, 4), (Role::Learner, 2)]);
        let three = [(1, WELL), (2, LEAVING), (3, WELL)];
        assert_eq!(planned(&three, &[1, 2, 3], &[]), [(Role::Learner, 2), (Role::Learner, 3)]);
        let only = [(1, LEAVING), (2, WELL)];
        assert_eq!(planned(&only, &[1], &[2]), [(Role::Voter, 2), (Role::Learner, 1)], "even the leader");
        assert_eq!(planned(&[(1, LEAVING), (2, BEHIND)], &[1], &[2]), [], "the other has to know everything");
    }

    #[test]
    fn who_has_left_votes_no_more() {
        let replaced = [(1, WELL), (3, WELL), (4, WELL)];
        assert_eq!(planned(&replaced, &[1, 2, 3], &[4]), [(Role::Voter, 4), (Role::Gone, 2)]);
        assert_eq!(planned(&[(1, WELL), (3, WELL)], &[1], &[2, 3]), [(Role::Gone, 2)]);
        assert_eq!(
            planned(&[(2, WELL)], &[1], &[2]),
            [(Role::Voter, 2), (Role::Learner, 1)],
            "it still leads"
        );
        assert_eq!(planned(&[(2, WELL)], &[2], &[1]), [], "the next leader removes it");
    }
}
