//! Rebalances: keys move from their present owners to their future owners.
//!
//! Invariants: there is one rebalance at a time, and it takes two epochs. In the first, every consistency level needs
//! its quorum among both the present and the future owners. When every pending node has what it lacked, the second
//! epoch begins, and only the future owners remain. A node that lacks data is pending whatever its state: if it
//! restarts without its data, is revoked or is replaced, it becomes pending again, and counts toward no quorum
//! meanwhile. So a rebalance never ends with fewer intact copies of an arc than a recovery needs, unless there were
//! fewer before. The leader does not let it end while most future owners of an arc are dead, because they may return
//! without their data. A rebalance can be cancelled at any time, because the present owners still have everything; the
//! others drop what they have received. A node that stays an owner may then hold streamed cells below its own promises,
//! so its `streamed_until` is unlimited until it reports a bound.

use std::collections::BTreeSet;

use crate::config::VIRTUAL_NODES_MAX;
use crate::message::topology::{Denial, Node, NodeState, Rebalance, RingMembers, Topology, TopologyChange};
use crate::ring::{gains, lacks, pairs, share};
use annulus_core::config::REPLICAS_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, Incarnation, NodeNumber, Stamp, WallTime};

/// Any cell may have been streamed.
const UNBOUNDED: WallTime = Stamp(u64::MAX).wall();

impl Topology {
    /// The members of the present ring.
    #[must_use]
    pub fn members(&self) -> RingMembers {
        let owners = self.nodes.iter().filter(|(_, node)| node.state.owns());
        RingMembers {
            owners: owners.map(|(&number, node)| (number, node.virtual_nodes)).collect(),
            replicas_per_key: self.replicas_per_key,
            other_zone: None,
        }
    }

    /// Whether no node waits for keys, and keys have the configured number of replicas.
    pub fn is_as_wanted(&self) -> bool {
        self.replicas_per_key == self.settings.replication_factor
            && self.nodes.values().all(|node| node.state != NodeState::Unassigned)
    }

    /// The members of the ring to which keys are to move now, if any: with the unassigned nodes that are in `live`, or
    /// else with the configured replication factor.
    #[must_use]
    pub fn wanted_move(&self, live: &BTreeSet<NodeNumber>) -> Option<RingMembers> {
        let mut next = self.members();
        let joins = |(number, node): &(&NodeNumber, &Node)| {
            node.state == NodeState::Unassigned && live.contains(*number)
        };
        let joining = self.nodes.iter().filter(joins).map(|(&number, node)| (number, node.virtual_nodes));
        next.owners.extend(joining);
        if next == self.members() {
            next.replicas_per_key = self.settings.replication_factor;
        }
        self.judge_move(self.epoch, &next).is_ok().then_some(next)
    }

    pub(super) fn judge_move(&self, epoch: Epoch, next: &RingMembers) -> Result<(), Denial> {
        let is_possible = |(number, virtual_nodes): (&NodeNumber, &u16)| {
            self.nodes.contains_key(number) && (1..=VIRTUAL_NODES_MAX).contains(virtual_nodes)
        };
        let possible = self.open && !next.owners.is_empty() && next.owners.iter().all(is_possible);
        let bounded = (1..=REPLICAS_MAX).contains(&usize::from(next.replicas_per_key));
        match &self.rebalance {
            Some(rebalance) => Err(Denial::KeysMove(rebalance.since)),
            None if epoch != self.epoch => Err(Denial::RingChanged(epoch)),
            None if self.paused => Err(Denial::Paused),
            None if possible && bounded && *next != self.members() => Ok(()),
            None => Err(Denial::CannotRebalance),
        }
    }

    /// Whether keys move to these members, or have done so.
    pub(super) fn moves_to(&self, next: &RingMembers) -> bool {
        self.rebalance.as_ref().map_or(self.members() == *next, |rebalance| *rebalance.next == *next)
    }

    pub(super) fn begin_move(&mut self, next: &RingMembers) {
        self.epoch.0 += 1;
        for (number, node) in &mut self.nodes {
            if node.state.is_idle() && next.owners.contains_key(number) {
                node.state = NodeState::Joining;
            }
        }
        let old = self.ring();
        let new = self.ring_of(next);
        let lacking = gains(&old, &new);
        seeded_bug!(RecoveringIgnored => let lacking =
            lacking.into_iter().filter(|node| self.nodes[node].state != NodeState::Recovering).collect());
        self.rebalance =
            Some(Rebalance { since: self.epoch, next: Box::new(next.clone()), pending: lacking });
        self.end_move_if_due();
    }

    /// Makes a node pending again if it lacks data of the present rebalance.
    pub(super) fn await_if_lacking(&mut self, node: NodeNumber) {
        let Some(new) = self.next_ring() else { return };
        let lacks = gains(&self.ring(), &new).contains(&node);
        seeded_bug!(RecoveringIgnored => let lacks = lacks && self.nodes[&node].state != NodeState::Recovering);
        if let Some(rebalance) = self.rebalance.as_mut().filter(|_| lacks) {
            rebalance.pending.insert(node);
        }
    }

    /// The epoch of the rebalance for which a node still has to receive data. A node that has lost its data first gets
    /// that back.
    #[must_use]
    pub fn receiving(&self, node: NodeNumber) -> Option<Epoch> {
        let rebalance = self.rebalance.as_ref().filter(|rebalance| rebalance.pending.contains(&node))?;
        let lacks_own = matches!(self.nodes.get(&node)?.state, NodeState::Recovering | NodeState::Revoked);
        (!lacks_own).then_some(rebalance.since)
    }

    /// Whether a joining node is dead, so that the rebalance must be cancelled. Dead owners do not count: without them
    /// the rebalance would only start again.
    pub fn joins_while_dead(&self, dead: &BTreeSet<NodeNumber>) -> bool {
        let joins = |node: &NodeNumber| {
            self.nodes.get(node).is_some_and(|present| present.state == NodeState::Joining)
        };
        dead.iter().any(joins)
    }

    /// Returns whether a report of `node` would end the rebalance while, for some arc, no majority of the future owners
    /// is in `live`. A dead one may return without its data.
    pub fn ends_too_early(&self, node: NodeNumber, live: impl Fn(&NodeNumber) -> bool) -> bool {
        let last = self.rebalance.as_ref().is_some_and(|rebalance| rebalance.pending.iter().eq([&node]));
        let Some(next) = self.next_ring().filter(|_| last) else { return false };
        let ring = self.ring();
        let few = |new: &[NodeNumber]| new.iter().filter(|node| live(node)).count() <= new.len() / 2;
        pairs(&ring, &next).any(|(_, new)| few(new))
    }

    /// Returns why a rebalance to `next` should not start now: it could not end, because nodes that it waits for are
    /// dead or have lost their data. Going back to the present ring is always possible.
    pub fn denies_move(&self, next: &RingMembers, dead: &BTreeSet<NodeNumber>) -> Option<Denial> {
        if !self.open || *next == self.members() {
            return None;
        }
        let (missing, share) = self.unavailable_during_move(next, dead);
        if missing.is_empty() {
            return None;
        }
        // If dead ones are to be removed, this is possible only together with the others.
        let removed = self.members().owners.into_keys();
        let removed = removed.filter(|node| dead.contains(node) && !next.owners.contains_key(node));
        let mut nodes: BTreeSet<NodeNumber> = removed.collect();
        let removes_all_missing = missing.iter().all(|node| nodes.contains(node));
        nodes.extend(missing);
        let names = nodes.iter().filter_map(|node| Some(self.nodes.get(node)?.name.text()));
        let nodes = names.collect::<Vec<_>>().join(" ");
        if removes_all_missing {
            // `NodesMissing` would advise this very removal.
            return Some(Denial::OutOfBounds(format!(
                "nothing was changed, because most replicas of some keys are dead or recovering: {nodes}. These keys \
                 are unavailable, and the other nodes may lack their last writes. Start these nodes again. If they \
                 are gone for good, give up what only they have with `annulus cluster recover --accept-loss \
                 --confirm-stopped {nodes}`, and then repeat the removal"
            )));
        }
        Some(Denial::NodesMissing { nodes, permille: (share * 1000.0).round() as u16 })
    }

    /// The dead nodes and those without their data that a rebalance to `next` would wait for, as new owners or as
    /// sources, and the share of the ring, from 0 to 1, that is available now and would not be meanwhile.
    #[must_use]
    pub fn unavailable_during_move(
        &self,
        next: &RingMembers,
        dead: &BTreeSet<NodeNumber>,
    ) -> (Vec<NodeNumber>, f64) {
        let counts = |number: &NodeNumber| {
            let node = self.nodes.get(number);
            node.is_some_and(|node| !matches!(node.state, NodeState::Recovering | NodeState::Revoked))
                && !dead.contains(number)
        };
        let ring = self.ring();
        let new = self.ring_of(next);
        let awaited = |node: &&NodeNumber| !self.is_abandoned(**node, next);
        let lacks_sources = |old: &[NodeNumber], new: &[NodeNumber]| {
            let enough = ring.sources().min(old.iter().filter(awaited).count());
            new.iter().any(|&node| lacks(node, old, new))
                && old.iter().filter(|node| counts(node)).count() < enough
        };
        let stuck = pairs(&ring, &new).filter(|(old, new)| lacks_sources(old, new)).flat_map(|(old, _)| old);
        let stuck = stuck.filter(awaited);
        let gaining = gains(&ring, &new);
        let missing: BTreeSet<NodeNumber> =
            gaining.iter().chain(stuck).filter(|number| !counts(number)).copied().collect();
        let served = |list: &[NodeNumber]| list.iter().filter(|node| counts(node)).count() > list.len() / 2;
        let lost = |old: &[NodeNumber], new: &[NodeNumber]| served(old) && !served(new);
        (missing.into_iter().collect(), share(&ring, &new, lost))
    }

    /// Whether the data of an owner was given up and it leaves with a rebalance to `next`: no node waits for it.
    fn is_abandoned(&self, node: NodeNumber, next: &RingMembers) -> bool {
        !next.owners.contains_key(&node)
            && self.nodes.get(&node).is_some_and(|node| node.state == NodeState::Revoked)
    }

    /// Counts a loss if abandoned owners left `node` so few sources that acknowledged writes may be missing. The other
    /// nodes of the same rebalance belong to the same loss.
    fn count_abandoned(&mut self, node: NodeNumber) {
        let Some(rebalance) = &self.rebalance else { return };
        let ring = self.ring();
        let new = self.ring_of(&rebalance.next);
        let left = |owner: &&NodeNumber| !self.is_abandoned(**owner, &rebalance.next);
        let few = |(old, new): (&[NodeNumber], &[NodeNumber])| {
            lacks(node, old, new) && old.iter().filter(left).count() < ring.sources()
        };
        if !pairs(&ring, &new).any(few) {
            return;
        }
        if self.greatest_loss.as_ref().is_none_or(|loss| loss.reopened.is_empty()) {
            self.add_loss();
        }
        self.greatest_loss.iter_mut().for_each(|loss| _ = loss.reopened.insert(node));
    }

    pub(super) fn judge_filled(
        &self,
        node: NodeNumber,
        incarnation: Incarnation,
        since: Epoch,
        epoch: Epoch,
    ) -> Result<(), Denial> {
        match (&self.rebalance, self.nodes.get(&node)) {
            (Some(rebalance), Some(present)) if rebalance.since == since => {
                if present.incarnation != incarnation {
                    Err(Denial::StaleIncarnation(node))
                } else if matches!(present.state, NodeState::Recovering | NodeState::Revoked) {
                    Err(Denial::StillRecovering(node))
                } else {
                    self.judge_report(epoch)
                }
            }
            _ => Err(Denial::RebalanceOver(since)),
        }
    }

    /// A report about an earlier epoch is outdated: the node may have started again, and received pages that the report
    /// does not cover.
    pub(super) fn judge_report(&self, epoch: Epoch) -> Result<(), Denial> {
        if epoch == self.epoch { Ok(()) } else { Err(Denial::ReportOutdated(epoch)) }
    }

    /// Whether a node's report refers to an epoch or incarnation that this topology does not have yet.
    #[must_use]
    pub fn is_behind(&self, command: &TopologyChange) -> bool {
        let (incarnation, epoch) = match command {
            TopologyChange::Recovered { incarnation, epoch, .. }
            | TopologyChange::Transferred { incarnation, epoch, .. }
            | TopologyChange::Flushed { incarnation, epoch, .. }
            | TopologyChange::Recover { incarnation, epoch, .. } => (*incarnation, *epoch),
            TopologyChange::RevokeReplica { epoch, .. } | TopologyChange::LeaveOut { epoch, .. } => {
                (Incarnation(0), *epoch)
            }
            TopologyChange::BoundStreamed { incarnation, .. }
            | TopologyChange::KeepsValues { incarnation, .. }
            | TopologyChange::FlushSpaces { incarnation, .. }
            | TopologyChange::Flush { incarnation, .. } => (*incarnation, self.epoch),
            TopologyChange::Mirror(change) => {
                let is_later = self.mirror.as_ref().is_some_and(|mirror| change.term() > Some(mirror.term));
                return is_later
                    || change.speaker().is_some_and(|it| it.incarnation >= self.next_incarnation);
            }
            _ => return false,
        };
        incarnation >= self.next_incarnation || epoch > self.epoch
    }

    pub(super) fn transferred(&mut self, node: NodeNumber, latest: WallTime) {
        if self.rebalance.as_mut().is_some_and(|rebalance| rebalance.pending.remove(&node)) {
            self.nodes.entry(node).and_modify(|node| node.streamed_until = node.streamed_until.max(latest));
            self.count_abandoned(node);
            self.end_move_if_due();
        }
    }

    /// The nodes that hold streamed cells, and up to which time. Such cells do not count toward quorums.
    pub fn streamed(&self) -> impl Iterator<Item = (NodeNumber, WallTime)> {
        let until = |(number, node): (&NodeNumber, &Node)| {
            let pending = self.rebalance.as_ref().is_some_and(|rebalance| rebalance.pending.contains(number));
            (*number, if pending { UNBOUNDED } else { node.streamed_until })
        };
        self.nodes.iter().map(until).filter(|(_, until)| until.0 > 0)
    }

    /// Begins the epoch of the future owners once they have everything. Owners that are not among them have left.
    pub(super) fn end_move_if_due(&mut self) {
        let Some(rebalance) = self.rebalance.take_if(|rebalance| rebalance.pending.is_empty()) else {
            return;
        };
        self.epoch.0 += 1;
        let RingMembers { owners, replicas_per_key, other_zone } = *rebalance.next;
        if let Some((number, zone)) = other_zone {
            self.nodes.entry(number).and_modify(|node| node.zone = zone);
        }
        self.replicas_per_key = replicas_per_key;
        self.nodes.retain(|number, node| !node.state.owns() || owners.contains_key(number));
        for (number, virtual_nodes) in owners {
            let Some(node) = self.nodes.get_mut(&number) else { continue };
            node.virtual_nodes = virtual_nodes;
            if node.state == NodeState::Joining {
                node.state = NodeState::Active;
            }
        }
        self.close_loss();
    }

    /// Whether a node leaves the cluster when the present rebalance ends.
    #[must_use]
    pub fn is_leaving(&self, node: NodeNumber) -> bool {
        let leaves = |rebalance: &Rebalance| !rebalance.next.owners.contains_key(&node);
        self.nodes.get(&node).is_some_and(|node| node.state.owns())
            && self.rebalance.as_ref().is_some_and(leaves)
    }

    /// Whether the present rebalance adds nodes.
    #[must_use]
    pub fn moves_to_joining(&self) -> bool {
        self.rebalance.is_some() && self.nodes.values().any(|node| node.state == NodeState::Joining)
    }

    /// Whether the replication factor was changed again since the present rebalance began.
    #[must_use]
    pub fn moves_to_other_factor(&self) -> bool {
        let wanted = self.settings.replication_factor;
        let next = self.rebalance.as_ref().map(|rebalance| rebalance.next.replicas_per_key);
        next.is_some_and(|next| next != self.replicas_per_key && next != wanted)
    }

    /// Cancels the rebalance. Its joining nodes become `joining`.
    pub(super) fn call_off(&mut self, joining: NodeState) {
        let Some(rebalance) = self.rebalance.take() else { return };
        self.epoch.0 += 1;
        for (number, node) in &mut self.nodes {
            match node.state {
                NodeState::Joining => node.state = joining,
                // It keeps its keys, and the cells that were streamed to it.
                NodeState::Active if rebalance.pending.contains(number) => {
                    seeded_bug!(CalledOffVouched => continue);
                    node.streamed_until = UNBOUNDED;
                }
                _ => {}
            }
        }
    }

    /// Whether nodes get no keys because their joining was cancelled.
    pub(super) fn keeps_out(&self) -> bool {
        self.nodes.values().any(|node| node.state == NodeState::Cancelled)
    }

    /// Pauses rebalances, or continues them, also for the nodes whose joining was cancelled.
    pub(super) fn pause(&mut self, paused: bool) {
        self.paused = paused;
        let kept_out = |node: &&mut Node| !paused && node.state == NodeState::Cancelled;
        self.nodes.values_mut().filter(kept_out).for_each(|node| node.state = NodeState::Unassigned);
    }

    /// A node has restarted without its data, perhaps with another number. It has lost what the rebalance had brought
    /// it too, so it becomes pending again.
    pub(super) fn lose_data(&mut self, before: Option<NodeNumber>, now: NodeNumber) {
        let Some(rebalance) = &mut self.rebalance else { return };
        before.iter().for_each(|before| _ = rebalance.pending.remove(before));
        if let Some(virtual_nodes) = before.and_then(|before| rebalance.next.owners.remove(&before)) {
            rebalance.next.owners.insert(now, virtual_nodes);
        }
        if let Some((node, _)) = rebalance.next.other_zone.as_mut().filter(|(node, _)| Some(*node) == before)
        {
            *node = now;
        }
        self.await_if_lacking(now);
        self.end_move_if_due();
    }

    /// Whether a node should report up to which time it may hold streamed cells, because a rebalance was cancelled.
    #[must_use]
    pub fn is_to_bound_streamed(&self, node: NodeNumber) -> bool {
        let pending = self.rebalance.as_ref().is_some_and(|rebalance| rebalance.pending.contains(&node));
        let unbounded = |node: &Node| node.streamed_until == UNBOUNDED && node.state == NodeState::Active;
        !pending && self.nodes.get(&node).is_some_and(unbounded)
    }
}
