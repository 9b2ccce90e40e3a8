//! Chooses the voters of the topology log, on the leader.
//!
//! Invariant: there are 1, 3 or 5 voters, and their number changes in one step. A dead voter is replaced once there is
//! a live learner with an up-to-date log, not before. Live voters stay voters unless that spreads the voters less
//! evenly over the zones than a learner would. Every node is a learner before it votes. Of a mirror only
//! the members vote.

use std::collections::BTreeMap;

use super::{TopologyLog, convert};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Zone};
use annulus_protocol::config::VOTERS_MAX;
use annulus_protocol::message::consensus::{Role, VoterSet};
use annulus_protocol::message::topology::Node;

impl TopologyLog {
    /// As the leader, proposes changes of the voters. Returns whether it has proposed anything.
    pub(super) fn keep_voters(&mut self) -> bool {
        if !self.leads() || self.raft.raft.has_pending_conf() || !self.voter_set().voters_outgoing.is_empty()
        {
            return false;
        }
        let committed = self.raft.raft.raft_log.committed;
        let since = self.topology().rebalance.as_ref().map(|rebalance| rebalance.since);
        let ends = since.is_some() && since == self.ending;
        let health = |(&node, present): (&NodeNumber, &Node)| {
            let progress = self.raft.raft.prs().get(convert::id(node));
            let caught_up =
                progress.is_some_and(|progress| progress.matched + 1 >= committed && progress.recent_active);
            let alive = node == self.own || !self.dead.contains(&node);
            let leaves = ends && self.topology().is_leaving(node) || !self.keeps_vote(node);
            // A mirror needs most of its members whatever their zones, so fewer voters would survive nothing more.
            let zone = if self.topology().mirror.is_some() { Zone(0) } else { present.zone };
            seeded_bug!(VotersIgnoreZones => let zone = Zone(0));
            (node, VoterHealth { alive, caught_up, leaves, zone })
        };
        let changes = changes(self.topology().nodes.iter().map(health), self.voter_set(), self.own);
        !changes.is_empty()
            && self.raft.propose_conf_change(Vec::new(), convert::to_conf_change(&changes)).is_ok()
    }
}

/// A node as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct VoterHealth {
    /// It was not declared dead.
    alive: bool,
    /// It has almost all entries of the log.
    caught_up: bool,
    /// It is about to leave the cluster, and must not take a vote with it.
    leaves: bool,
    zone: Zone,
}

/// The number of voters that this cluster should have. Dead nodes without a vote do not count.
fn voters_among(nodes: &BTreeMap<NodeNumber, VoterHealth>, voter_set: &VoterSet) -> usize {
    let counts = |(node, health): &(&NodeNumber, &VoterHealth)| {
        !health.leaves && (health.alive || voter_set.voters.contains(node))
    };
    let mut zones: BTreeMap<Zone, usize> = BTreeMap::new();
    nodes.iter().filter(counts).for_each(|(_, health)| *zones.entry(health.zone).or_default() += 1);
    // Of five nodes in the zones a, a, a, b and c, three voters survive the loss of any zone, and five do not.
    let spreads =
        |voters: &usize| zones.values().map(|&nodes| nodes.min(voters / 2)).sum::<usize>() >= *voters;
    let most = voters_of(zones.values().sum());
    [most, 3].into_iter().find(spreads).unwrap_or(most)
}

const fn voters_of(nodes: usize) -> usize {
    match nodes {
        0..=2 => 1,
        3..=4 => 3,
        _ => VOTERS_MAX,
    }
}

/// The changes that are needed now. The leader asks after every message, and mostly there are none.
fn changes(
    nodes: impl ExactSizeIterator<Item = (NodeNumber, VoterHealth)> + Clone,
    voter_set: &VoterSet,
    leader: NodeNumber,
) -> Vec<(Role, NodeNumber)> {
    let VoterSet { voters, learners, .. } = voter_set;
    let zone = nodes.clone().next().map(|(_, health)| health.zone);
    let is_well = |(node, health): (NodeNumber, VoterHealth)| {
        let has_role = voters.contains(&node) || learners.contains(&node);
        health.alive && !health.leaves && has_role && Some(health.zone) == zone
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
    // A voter that has just failed is not known to be dead yet. If it were needed for the majority of the new voters,
    // the change could not be completed, although the present voters have a majority.
    let answering = wanted.iter().filter(|node| **node == leader || nodes[node].caught_up).count();
    if wanted.len() == voters_among(nodes, voter_set) && answering > wanted.len() / 2 {
        changes.extend(wanted.iter().filter(|node| !votes(node)).map(|&node| (Role::Voter, node)));
        let leaving = voter_set.voters.iter().filter(|node| !wanted.contains(node));
        let stays = |node| nodes.contains_key(node) || *node == leader;
        let role = |node| if stays(node) { Role::Learner } else { Role::Gone };
        changes.extend(leaving.map(|node| (role(node), *node)));
    }
    changes
}

/// The nodes that should vote. Each further vote goes to a live node in a zone that has the fewest so far, and among
/// those to the most reliable one.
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
    let mut chosen: Vec<NodeNumber> = Vec::new();
    for _ in 0..voters_among(nodes, voter_set) {
        let order = |&(rank, node): &(u8, NodeNumber)| {
            let VoterHealth { alive, zone, .. } = nodes[&node];
            (!alive, chosen.iter().filter(|other| nodes[other].zone == zone).count(), rank, node)
        };
        let Some((_, next)) = ranked.iter().copied().min_by_key(order) else { break };
        ranked.retain(|&(_, node)| node != next);
        chosen.push(next);
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: NodeNumber = NodeNumber(1);
    const WELL: VoterHealth = VoterHealth { alive: true, caught_up: true, leaves: false, zone: Zone(0) };
    const DEAD: VoterHealth = VoterHealth { alive: false, caught_up: false, ..WELL };
    const BEHIND: VoterHealth = VoterHealth { caught_up: false, ..WELL };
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

    /// Nodes from 1 on, in the zones of these letters; a capital one is dead.
    fn zoned(zones: &str) -> Vec<(u16, VoterHealth)> {
        let health = |letter: u8| VoterHealth {
            zone: Zone(letter.to_ascii_lowercase().into()),
            ..if letter.is_ascii_lowercase() { WELL } else { DEAD }
        };
        (1..).zip(zones.bytes().map(health)).collect()
    }

    #[test]
    fn no_zone_has_most_voters_if_there_are_three_zones() {
        let nine = zoned("aaabbbccc");
        assert_eq!(planned(&nine, &[1, 2, 3, 4, 5], &[6, 7, 8, 9]), [(Role::Voter, 7), (Role::Learner, 3)]);
        assert_eq!(planned(&nine, &[1, 5, 6, 8, 9], &[2, 3, 4, 7]), [], "voters that are spread stay");
        assert_eq!(planned(&zoned("aabc"), &[1, 2, 3], &[4]), [(Role::Voter, 4), (Role::Learner, 2)]);
        let uneven = zoned("aaabc");
        assert_eq!(planned(&uneven, &[1, 2, 3, 4, 5], &[]), [(Role::Learner, 2), (Role::Learner, 3)]);
        assert_eq!(planned(&uneven, &[1, 4, 5], &[2, 3]), []);
        assert_eq!(planned(&zoned("aaabb"), &[1, 2, 3, 4, 5], &[]), [], "with two zones nothing helps");
    }

    #[test]
    fn a_lost_zone_gives_up_its_vote_and_gets_it_back() {
        let swapped = |to, from| [(Role::Voter, to), (Role::Learner, from)];
        assert_eq!(planned(&zoned("aaabbCC"), &[1, 2, 4, 5, 6], &[3, 7]), swapped(3, 6));
        assert_eq!(planned(&zoned("aaabbcc"), &[1, 2, 3, 4, 5], &[6, 7]), swapped(6, 3));
    }

    #[test]
    fn no_votes_are_left_to_nodes_of_which_most_do_not_answer() {
        let mut uneven = zoned("aaabc");
        uneven[3..].iter_mut().for_each(|(_, health)| health.caught_up = false);
        assert_eq!(planned(&uneven, &[1, 2, 3, 4, 5], &[]), []);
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
