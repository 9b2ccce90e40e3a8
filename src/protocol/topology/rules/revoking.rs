//! Revokes replicas: their data is given up, and the others continue without them.
//!
//! Invariant: unless an operator accepts a loss, a majority of the replicas of each key stays active. Every
//! acknowledged write is then on one of them, and they can go on comparing their cells.

use std::collections::BTreeSet;

use crate::message::topology::{Denial, NodeState, ProtocolVersions, Topology, TopologyChange};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;

impl Topology {
    /// Gives up the data of these nodes. They are left out until they ask to recover.
    pub(super) fn revoke(&mut self, nodes: &BTreeSet<NodeNumber>) {
        for number in nodes {
            let Some(node) = self.nodes.get_mut(number) else { continue };
            match node.state {
                NodeState::Active | NodeState::Recovering => {
                    node.state = NodeState::Revoked;
                    self.epoch.0 += 1;
                    seeded_bug!(RecoveringIgnored => if let Some(rebalance) = &mut self.rebalance {
                        rebalance.pending.remove(number);
                    });
                    // Its data is given up, including what it received in the rebalance.
                    self.await_if_lacking(*number);
                }
                NodeState::Joining => self.call_off(NodeState::Unassigned),
                NodeState::Unassigned | NodeState::Cancelled | NodeState::Revoked => {}
            }
        }
        self.end_move_if_due();
    }

    /// Whether none of these nodes is active or recovering.
    pub(super) fn are_revoked<'n>(&self, mut nodes: impl Iterator<Item = &'n NodeNumber>) -> bool {
        let awaited = |state| matches!(state, NodeState::Active | NodeState::Recovering);
        !nodes.any(|node| self.nodes.get(node).is_some_and(|node| awaited(node.state)))
    }

    /// Lets a revoked node recover.
    pub(super) fn begin_recovery(&mut self, node: NodeNumber) {
        seeded_bug!(RevocationForgotten => {
            self.nodes.entry(node).and_modify(|node| node.state = NodeState::Recovering);
            self.epoch.0 += 1;
            return;
        });
        // The process may end before it has dropped its values, and its successor must not take them for valid ones.
        self.record_predecessor(node);
        self.nodes.entry(node).and_modify(|node| node.state = NodeState::Recovering);
        self.epoch.0 += 1;
    }

    /// Checks whether the other replicas can do without the node that `command` revokes: those that are active and not
    /// in `dead` are a majority. Any other command passes.
    pub fn judge_revocation(
        &self,
        command: &TopologyChange,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<(), Denial> {
        let (node, epoch, needs_all) = match *command {
            TopologyChange::RevokeReplica { node, epoch } => (node, epoch, true),
            TopologyChange::LeaveOut { node, epoch } => (node, epoch, false),
            _ => return Ok(()),
        };
        self.judge_report(epoch)?;
        if let Some(rebalance) = &self.rebalance {
            return Err(Denial::KeysMove(rebalance.since));
        }
        let Some(present) = self.nodes.get(&node) else { return Err(Denial::NothingToRecover(node)) };
        let counts = |other: &&NodeNumber| {
            self.nodes[*other].state == NodeState::Active && !dead.contains(other) && **other != node
        };
        let can_do_without = |list: &[NodeNumber]| {
            let others = list.iter().filter(counts).count();
            others > list.len() / 2 && (others + 1 == list.len() || !needs_all)
        };
        let ring = self.ring();
        let all = ring.arcs().filter(|(_, list)| list.contains(&node)).all(|(_, list)| can_do_without(list));
        if all { Ok(()) } else { Err(Denial::IsNeeded(present.name.clone())) }
    }

    /// The other replicas of the keys that `node` owns.
    #[must_use]
    pub fn partners(&self, node: NodeNumber) -> BTreeSet<NodeNumber> {
        let ring = self.ring();
        let lists = ring.arcs().filter(|(_, list)| list.contains(&node));
        lists.flat_map(|(_, list)| list).copied().filter(|other| *other != node).collect()
    }

    /// A command that revokes one of the `hindering` nodes, if the other replicas of its keys can do without all of
    /// them. Before version 14 only a `dead` one can be revoked.
    #[must_use]
    pub fn revocation(
        &self,
        hindering: &BTreeSet<NodeNumber>,
        dead: &BTreeSet<NodeNumber>,
    ) -> Option<(NodeNumber, TopologyChange)> {
        let unwell = hindering | dead;
        let epoch = self.epoch;
        let command = |&node: &NodeNumber| match self.protocol {
            ProtocolVersions::V14.. => Some((node, TopologyChange::LeaveOut { node, epoch })),
            _ => dead.contains(&node).then_some((node, TopologyChange::RevokeReplica { node, epoch })),
        };
        let mut commands = hindering.iter().filter_map(command);
        commands.find(|(_, command)| !self.has(command) && self.judge_revocation(command, &unwell).is_ok())
    }
}
