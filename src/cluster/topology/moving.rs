//! What a leader does about rebalances: it starts and cancels them, and lets nodes leave without their votes.
//!
//! Invariant: one rebalance runs at a time, and none starts that could not end. When a node leaves, the others keep a
//! majority of the voters, and a leader. The rules of the topology are in `rules`.

use super::{TopologyLog, convert};
use crate::config::{LEAVE_LASTS_MIN, REQUEST_STANDS_FOR, TRANSFER_INTERVAL};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::consensus::{Change, VoterSet};
use annulus_protocol::message::topology::{Denial, MirrorChange, RingMembers, Setting, TopologyChange};

impl TopologyLog {
    /// Why a command should not be proposed now: nodes that a rebalance needs are missing, or a node that would be
    /// revoked is alive or needed.
    pub(super) fn missing_for(&self, command: &TopologyChange) -> Option<Denial> {
        let topology = self.topology();
        let alive = |node: &NodeNumber| {
            let present = topology.nodes.get(node).filter(|_| !self.dead.contains(node));
            present.map(|present| Denial::Alive(present.name.clone()))
        };
        match command {
            TopologyChange::Set(Setting::ReplicationFactor(replicas_per_key)) => {
                let next = RingMembers { replicas_per_key: *replicas_per_key, ..topology.members() };
                topology.denies_move(&next, &self.dead)
            }
            TopologyChange::Rebalance { next, .. } if topology.judge(command).is_ok() => {
                topology.denies_move(next, &self.dead)
            }
            TopologyChange::ChangeZone { node, zone, .. } if topology.judge(command).is_ok() => {
                topology.denies_move(&topology.members_with_zone(*node, zone), &self.dead)
            }
            TopologyChange::Revoke { nodes } => nodes
                .iter()
                .find_map(alive)
                .or_else(|| topology.judge_majority(nodes, true, &self.dead).err()),
            // A dead member that goes only makes the majority easier to reach.
            TopologyChange::Mirror(MirrorChange::Leave { node }) if !self.dead.contains(node) => {
                topology.judge_majority(&[*node].into(), false, &self.dead).err()
            }
            TopologyChange::RevokeReplica { node, .. } => {
                alive(node).or_else(|| topology.judge_revocation(command, &self.dead).err())
            }
            TopologyChange::LeaveOut { .. } => topology.judge_revocation(command, &self.dead).err(),
            _ => None,
        }
    }

    /// As the leader, starts rebalances, and cancels those that cannot succeed. Returns whether it has proposed
    /// anything.
    pub(super) fn keep_moving(&mut self) -> bool {
        let term = self.raft.raft.term;
        let last = self.raft.raft.raft_log.last_index();
        let proposed = self.moved.0 == term && self.applied() < self.moved.1;
        if !self.leads() || proposed || self.topology().mirror.is_some() {
            return false;
        }
        let topology = self.topology();
        let command = match &topology.rebalance {
            Some(rebalance) if topology.moves_to_other_factor() || topology.joins_while_dead(&self.dead) => {
                TopologyChange::CancelRebalance { since: rebalance.since, keeps_out: false }
            }
            Some(_) => return false,
            None if topology.is_as_wanted() => return false,
            None => {
                let live = topology.nodes.keys().copied().filter(|node| self.is_reachable(*node)).collect();
                let Some(next) = topology.wanted_move(&live) else { return false };
                let other_factor = next.replicas_per_key != topology.replicas_per_key;
                // The setting may have been changed before an owner died.
                if other_factor
                    && !topology.forces_factor
                    && topology.denies_move(&next, &self.dead).is_some()
                {
                    return false;
                }
                TopologyChange::Rebalance { epoch: topology.epoch, next }
            }
        };
        let bytes = convert::command_bytes(&Change::Topology(command));
        self.moved = (term, last + 1);
        self.raft.propose(Vec::new(), bytes).is_ok()
    }

    /// As the leader, whether the reports of a rebalance have to wait, because a node that leaves may still be busy
    /// with the requests of others. Those close their links to it at the end, and would never learn the outcomes.
    pub(super) fn is_leave_too_recent(&mut self, now: Timestamp) -> bool {
        seeded_bug!(LeaveEndsAtOnce => return false);
        let topology = self.topology();
        let has_leaving =
            topology.nodes.keys().any(|node| topology.is_leaving(*node) && !self.dead.contains(node));
        let Some(since) = topology.rebalance.as_ref().filter(|_| has_leaving).map(|it| it.since) else {
            return false;
        };
        self.leaving.take_if(|(epoch, _)| *epoch != since);
        now < self.leaving.get_or_insert((since, now)).1.after(LEAVE_LASTS_MIN)
    }

    /// As the leader, whether a report that may end the rebalance has to wait, because a node that leaves still votes.
    /// If its process ended as a voter, the others could lack a majority.
    pub(super) fn must_take_votes(&mut self) -> bool {
        let topology = self.topology();
        let last = topology.rebalance.as_ref().filter(|rebalance| rebalance.pending.len() <= 1);
        let since = last.map(|rebalance| rebalance.since);
        let VoterSet { voters, voters_outgoing, .. } = self.voter_set();
        let votes = voters.iter().chain(voters_outgoing).any(|voter| topology.is_leaving(*voter));
        // Two reports that arrive together would each see the other node as pending, and end the rebalance together.
        let unapplied = self.raft.raft.raft_log.last_index().saturating_sub(self.applied());
        seeded_bug!(ReportsEndMoveTogether => let unapplied = 0);
        let may_be_last =
            topology.rebalance.as_ref().is_some_and(|it| it.pending.len() as u64 <= 1 + unapplied);
        self.ending = since;
        may_be_last && votes
    }

    /// As the leader, whether the departure of a mirror's node has to wait, because that node still votes. Its vote is
    /// taken while the request is being repeated.
    pub(super) fn must_take_vote_of(&mut self, now: Timestamp, node: NodeNumber) -> bool {
        self.departing.insert(node, now.after(REQUEST_STANDS_FOR));
        let VoterSet { voters, voters_outgoing, .. } = self.voter_set();
        voters.contains(&node) || !voters_outgoing.is_empty() || self.raft.raft.has_pending_conf()
    }

    /// Whether a node may vote as far as a mirror is concerned.
    pub(super) fn keeps_vote(&self, node: NodeNumber) -> bool {
        self.topology().may_vote(node) && !self.departing.contains_key(&node)
    }

    /// A leader that leaves the cluster passes leadership to a node that stays. Returns whether it does.
    ///
    /// Until the heir leads, nothing is added to the log. So if it does not, because it has taken over from another
    /// leader just before, the next attempt waits until it may again.
    pub(super) fn pass_on(&mut self, now: Timestamp) -> bool {
        let topology = self.topology();
        let stays = |node: &NodeNumber| {
            topology.nodes.contains_key(node) && !topology.is_leaving(*node) && self.keeps_vote(*node)
        };
        if !self.leads() || stays(&self.own) || now < self.passes_on_again {
            return false;
        }
        let heir = self.voter_set().voters.iter().find(|node| stays(node) && self.is_reachable(**node));
        let Some(&heir) = heir else { return false };
        self.raft.transfer_leader(convert::id(heir));
        self.passes_on_again = now.after(TRANSFER_INTERVAL);
        true
    }
}
