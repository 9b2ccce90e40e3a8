//! Changes of the ring that operators request, and what each would do.
//!
//! Invariant: a request becomes one command with the members of the next ring, whatever the change is. A mirror
//! has departures and switch-overs instead. Nothing is changed here. Which nodes are dead is an argument, because the
//! topology does not know it.

use std::collections::{BTreeMap, BTreeSet};

use crate::message::description::RingPlan;
use crate::message::topology::{
    Denial, MirrorChange, Name, Node, RingMembers, Setting, Topology, TopologyChange,
};
use crate::ring::{lacks, share};
use crate::topology::rules::{judge_setting, judge_virtual_nodes};
use annulus_core::types::NodeNumber;

/// A change of the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RingChange {
    /// These live nodes move their keys to the others, and leave the cluster.
    Leave(Vec<String>),
    /// These dead nodes are removed, and the others take over their keys.
    Remove(Vec<String>),
    /// A node gets another number of virtual nodes, and so another share of the keys.
    Weight(String, u16),
    /// All owners get the median of their numbers of virtual nodes.
    EqualWeights,
    /// A node is in another zone.
    Zone(String, Name),
    /// Each key gets another number of replicas.
    Replicas(u8),
}

impl Topology {
    /// The command that makes this change.
    ///
    /// # Errors
    /// [`Denial`]; the change is impossible.
    pub fn command_for(
        &self,
        change: &RingChange,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<TopologyChange, Denial> {
        if self.mirror.is_some() {
            return self.command_in_mirror(change, dead);
        }
        let mut next = self.members();
        match change {
            RingChange::Leave(names) | RingChange::Remove(names) => {
                for name in names {
                    let (number, node) = self.departing(change, name, dead)?;
                    match names.len() {
                        1 if node.state.is_idle() => return Ok(TopologyChange::Remove { node: number }),
                        2.. if node.state.is_idle() => return Err(Denial::OwnsNothing(node.name.clone())),
                        _ => {}
                    }
                    next.owners.remove(&number);
                }
                if next.owners.is_empty() {
                    return Err(Denial::NobodyStays);
                }
            }
            RingChange::Weight(name, virtual_nodes) => {
                judge_virtual_nodes(*virtual_nodes)?;
                let (number, node) = self.known(name)?;
                if !node.state.owns() {
                    return Err(Denial::NothingToRecover(number));
                }
                next.owners.insert(number, *virtual_nodes);
            }
            RingChange::EqualWeights => {
                let mut weights: Vec<u16> = next.owners.values().copied().collect();
                weights.sort_unstable();
                next.owners.values_mut().for_each(|weight| *weight = weights[weights.len() / 2]);
            }
            RingChange::Zone(name, zone) => {
                let node = self.known(name)?.0;
                let zone = zone.clone();
                return Ok(TopologyChange::ChangeZone { epoch: self.epoch, node, zone });
            }
            RingChange::Replicas(replicas) => {
                judge_setting(Setting::ReplicationFactor(*replicas))?;
                next.replicas_per_key = *replicas;
            }
        }
        Ok(TopologyChange::Rebalance { epoch: self.epoch, next })
    }

    /// The same for a mirror, which only lets nodes go, one at a time.
    fn command_in_mirror(
        &self,
        change: &RingChange,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<TopologyChange, Denial> {
        let what = match change {
            RingChange::Leave(names) | RingChange::Remove(names) => {
                let [name] = &names[..] else {
                    let why =
                        "nothing was changed: the members of a mirror change one at a time, so name one node";
                    return Err(Denial::OutOfBounds(why.into()));
                };
                let (node, _) = self.departing(change, name, dead)?;
                return Ok(TopologyChange::Mirror(MirrorChange::Leave { node }));
            }
            RingChange::Weight(..) => "the weight of a node",
            RingChange::EqualWeights => "a rebalance",
            RingChange::Zone(..) => "a change of a node's zone",
            RingChange::Replicas(_) => "the replication factor",
        };
        Err(Denial::OtherLayout(self.layout(), what.into()))
    }

    /// The command that has the primary of a mirror hand over to the node of this name, or to any other member.
    pub fn switch_over(
        &self,
        to: Option<&str>,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<TopologyChange, Denial> {
        let other_layout = || Denial::OtherLayout(self.layout(), "a switch-over".into());
        let term = self.mirror.as_ref().ok_or_else(other_layout)?.term;
        let to = to.map(|name| self.known(name)).transpose()?;
        if let Some((_, node)) = to.filter(|(number, _)| dead.contains(number)) {
            return Err(Denial::OutOfBounds(format!("nothing was changed: {} is dead", node.name)));
        }
        Ok(TopologyChange::Mirror(MirrorChange::SwitchOver { term, to: to.map(|(number, _)| number) }))
    }

    /// Refuses a command that the primary of a mirror carries out, while no primary is alive.
    pub fn judge_primary(&self, command: &TopologyChange, dead: &[NodeNumber]) -> Result<(), Denial> {
        let without_primary =
            self.mirror.as_ref().filter(|it| it.primary_node().is_none_or(|it| dead.contains(&it)));
        let (Some(mirror), TopologyChange::Mirror(change)) = (without_primary, command) else {
            return Ok(());
        };
        let why = match change {
            MirrorChange::Leave { node } if mirror.members.contains(node) => {
                "the primary changes the members, and the mirror has none at present. Start or replace the dead members"
            }
            MirrorChange::SwitchOver { .. } => "the mirror has no primary at present",
            _ => return Ok(()),
        };
        Err(Denial::OutOfBounds(format!("nothing was changed: {why}, see `annulus cluster status`")))
    }

    /// The node of this name, which must be alive to leave and dead to be removed.
    fn departing(
        &self,
        change: &RingChange,
        name: &str,
        dead: &BTreeSet<NodeNumber>,
    ) -> Result<(NodeNumber, &Node), Denial> {
        let (number, node) = self.known(name)?;
        match (change, dead.contains(&number)) {
            (RingChange::Leave(_), true) => Err(Denial::IsDead(node.name.clone())),
            (RingChange::Remove(_), false) => Err(Denial::IsAlive(node.name.clone())),
            _ => Ok((number, node)),
        }
    }

    /// The command that ends the present rebalance, and keeps the leader from starting it again: joining nodes stay
    /// without keys, and the replication factor is set back.
    #[must_use]
    pub fn cancellation(&self) -> Option<TopologyChange> {
        let rebalance = self.rebalance.as_ref()?;
        Some(if rebalance.next.replicas_per_key == self.replicas_per_key {
            TopologyChange::CancelRebalance { since: rebalance.since, keeps_out: self.moves_to_joining() }
        } else {
            TopologyChange::Set(Setting::ReplicationFactor(self.replicas_per_key))
        })
    }

    fn known(&self, name: &str) -> Result<(NodeNumber, &Node), Denial> {
        let node = name.parse().ok().and_then(|name| self.node_named(&name));
        node.ok_or_else(|| {
            let names: Vec<&str> = self.nodes.values().map(|node| node.name.text()).collect();
            Denial::UnknownNode(name.chars().take(64).collect(), names.join(", "))
        })
    }

    /// What a rebalance to `next` would do.
    #[must_use]
    pub fn plan(&self, next: &RingMembers, dead: &BTreeSet<NodeNumber>) -> RingPlan {
        let old = self.ring();
        let new = self.ring_of(next);
        let name = |number: &NodeNumber| Some(self.nodes.get(number)?.name.to_string());
        let receives = |number: &NodeNumber| {
            let part = share(&old, &new, |old, new| lacks(*number, old, new) && !old.contains(number));
            Some((name(number)?, part))
        };
        let (awaited, unavailable) = self.unavailable_during_move(next, dead);
        RingPlan {
            replicas_before: old.replicas(),
            replicas_after: new.replicas(),
            receives: next.owners.keys().filter_map(receives).collect::<BTreeMap<_, _>>(),
            waits_for: awaited.iter().filter_map(name).collect(),
            unavailable,
        }
    }
}
