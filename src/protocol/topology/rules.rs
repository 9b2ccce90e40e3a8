//! How commands change the topology: a pure function of both.
//!
//! Invariants: repeating a command changes nothing; numbers and incarnations are never reused; the epoch rises with
//! every change of ownership and every incarnation of an owner; a denied command changes nothing. Which nodes are alive
//! is not known here: the leader checks that before it proposes.

mod flushing;
mod lineage;
mod moves;
mod plan;
mod revoking;
mod terms;
mod users;
mod zones;

use crate::config::{NODES_MAX, VIRTUAL_NODES_MAX};
use crate::message::settings::ClusterRow;
use crate::message::topology::{
    Denial, JoinRequest, Loss, MirrorChange, Name, Node, NodeState, ProtocolVersions, RingMembers, Setting,
    Settings, SharedSettings, Topology, TopologyChange, UserChange, UserTable,
};
use crate::ring::{Member, Ring};
use crate::topology::validate::is_time_of_a_stamp;
use annulus_core::types::{ClusterId, Epoch, INCARNATIONS_MAX, Incarnation, NodeNumber, WallTime};
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;

pub use plan::RingChange;
pub use users::change_users;

use users::judge_users;

pub(crate) fn judge_setting(setting: Setting) -> Result<(), Denial> {
    let (ClusterRow { row, subject, .. }, number) = setting.parts();
    let unit = row.unit.word().map(|word| format!(" {word}")).unwrap_or_default();
    let text = || format!("{subject} is {} to {}{unit}", row.bounds.start(), row.bounds.end());
    if row.bounds.contains(&number) { Ok(()) } else { Err(Denial::OutOfBounds(text())) }
}

fn judge_shared(settings: &SharedSettings) -> Result<(), Denial> {
    match settings.iter().find(|(setting, number)| !setting.allows(**number)) {
        Some((setting, number)) => Err(Denial::OutOfBounds(format!("{} cannot be {number}", setting.name()))),
        None => Ok(()),
    }
}

pub(crate) fn judge_virtual_nodes(count: u16) -> Result<(), Denial> {
    let text = || format!("virtual nodes are 1 to {VIRTUAL_NODES_MAX}");
    if (1..=VIRTUAL_NODES_MAX).contains(&count) { Ok(()) } else { Err(Denial::OutOfBounds(text())) }
}

impl Topology {
    /// A cluster without nodes.
    #[must_use]
    pub fn new(cluster: ClusterId, hash_seed: u64, settings: Settings) -> Self {
        Self {
            protocol: ProtocolVersions::OWN.newest,
            cluster,
            hash_seed,
            epoch: Epoch(1),
            open: false,
            losses: 0,
            replicas_per_key: settings.replication_factor,
            forces_factor: false,
            rebalance: None,
            paused: false,
            settings,
            nodes: BTreeMap::new(),
            zones: Vec::new(),
            next_node: NodeNumber(1),
            next_incarnation: Incarnation(1),
            greatest_loss: None,
            users: UserTable::default(),
            flush: Box::default(),
            lineages: BTreeMap::new(),
            mirror: None,
        }
    }

    /// Applies a command.
    ///
    /// # Errors
    /// [`Denial`]; nothing was changed.
    pub fn apply(&mut self, command: &TopologyChange) -> Result<(), Denial> {
        self.judge(command)?;
        match command {
            TopologyChange::Join(join_request) => self.join(join_request),
            TopologyChange::Set(setting) | TopologyChange::SetForced(setting) => {
                self.settings = self.settings.with(*setting);
                if let Setting::ReplicationFactor(_) = setting {
                    self.forces_factor = matches!(command, TopologyChange::SetForced(_));
                }
            }
            TopologyChange::Recovered { .. } | TopologyChange::CancelRebalance { .. }
                if self.has(command) => {}
            TopologyChange::Recovered { node, latest, complete, .. } => {
                self.recovered(*node, *latest, *complete);
            }
            TopologyChange::Remove { node } => _ = self.nodes.remove(node),
            TopologyChange::Rebalance { next, .. } if self.moves_to(next) => {}
            TopologyChange::Rebalance { next, .. } => self.begin_move(next),
            TopologyChange::ChangeZone { .. } if self.has(command) => {}
            TopologyChange::ChangeZone { node, zone, .. } => {
                self.zone(zone);
                self.begin_move(&self.members_with_zone(*node, zone));
            }
            TopologyChange::Transferred { node, latest, .. } => self.transferred(*node, *latest),
            TopologyChange::CancelRebalance { keeps_out, .. } => {
                self.call_off(if *keeps_out { NodeState::Cancelled } else { NodeState::Unassigned });
            }
            TopologyChange::PauseRebalances(paused) => self.pause(*paused),
            TopologyChange::UseProtocol(version) => self.protocol = self.protocol.max(*version),
            TopologyChange::Revoke { nodes } if self.mirror.is_some() => self.give_up_members(nodes),
            TopologyChange::Revoke { nodes } => self.revoke(nodes),
            TopologyChange::RevokeReplica { node, .. } | TopologyChange::LeaveOut { node, .. } => {
                self.revoke(&[*node].into());
            }
            TopologyChange::KeepsValues { .. } if self.has(command) => {}
            TopologyChange::KeepsValues { node, .. } => {
                self.lineages.entry(*node).or_default().keeps_values = true;
            }
            TopologyChange::BoundStreamed { .. } if self.has(command) => {}
            TopologyChange::BoundStreamed { node, until, .. } => {
                self.nodes.entry(*node).and_modify(|node| node.streamed_until = *until);
            }
            // Requests of the old epoch used the time before the step, and are refused in the new one.
            TopologyChange::StepClocks { .. } => self.epoch.0 += 1,
            TopologyChange::Users { .. } if self.has(command) => {}
            TopologyChange::Users { changes, .. } => change_users(&mut self.users, changes),
            TopologyChange::Flush { .. }
            | TopologyChange::FlushSpaces { .. }
            | TopologyChange::Flushed { .. }
                if self.has(command) => {}
            TopologyChange::Flush { node, incarnation, requested_at } => {
                self.begin_flush(*node, (*incarnation, *requested_at));
            }
            TopologyChange::FlushSpaces { node, incarnation, requested_at, spaces } => {
                self.begin_flush_of(*spaces, *node, (*incarnation, *requested_at));
            }
            TopologyChange::Flushed { node, .. } => self.flush.end_on(*node),
            TopologyChange::Recover { .. } if self.has(command) => {}
            TopologyChange::Recover { node, .. } => self.begin_recovery(*node),
            TopologyChange::Mirror(change) => self.change_mirror(change),
            TopologyChange::Share(settings) => {
                if let Some(mirror) = &mut self.mirror {
                    mirror.settings.extend(settings);
                }
            }
        }
        self.lineages.retain(|node, _| self.nodes.contains_key(node));
        Ok(())
    }

    /// Checks whether a command can be applied.
    ///
    /// # Errors
    /// [`Denial`].
    pub fn judge(&self, command: &TopologyChange) -> Result<(), Denial> {
        let latest = match command {
            TopologyChange::Recovered { latest, .. } | TopologyChange::Transferred { latest, .. } => *latest,
            TopologyChange::BoundStreamed { until, .. } => *until,
            TopologyChange::Mirror(MirrorChange::Report { report, .. }) => report.time,
            _ => WallTime(0),
        };
        if !is_time_of_a_stamp(latest) {
            return Err(Denial::OutOfBounds(format!("no version is of the time {}", latest.0)));
        }
        self.judge_layout(command)?;
        match command {
            _ if command.protocol() > self.protocol => Err(Denial::NeedsUpgrade(command.protocol())),
            TopologyChange::Join(join_request) => self.judge_entrance(join_request),
            TopologyChange::Set(setting) | TopologyChange::SetForced(setting) => judge_setting(*setting),
            // Its node has not seen the upgrade yet, and its client may have meant database 0 alone.
            TopologyChange::Flush { .. } if self.protocol >= ProtocolVersions::V15 && !self.has(command) => {
                Err(Denial::JustUpgraded)
            }
            TopologyChange::BoundStreamed { node, incarnation, .. }
            | TopologyChange::FlushSpaces { node, incarnation, .. }
            | TopologyChange::KeepsValues { node, incarnation }
            | TopologyChange::Flush { node, incarnation, .. }
            | TopologyChange::Flushed { node, incarnation, .. } => match self.nodes.get(node) {
                Some(present) if present.incarnation == *incarnation => Ok(()),
                _ => Err(Denial::StaleIncarnation(*node)),
            },
            TopologyChange::Recovered { node, incarnation, epoch, .. } => match self.nodes.get(node) {
                Some(present) if present.incarnation != *incarnation => Err(Denial::StaleIncarnation(*node)),
                Some(Node { state: NodeState::Active, .. }) => Ok(()),
                Some(Node { state: NodeState::Recovering, .. }) => self.judge_report(*epoch),
                Some(_) | None => Err(Denial::NothingToRecover(*node)),
            },
            TopologyChange::Recover { node, incarnation, epoch } => match self.nodes.get(node) {
                Some(present) if present.incarnation != *incarnation => Err(Denial::StaleIncarnation(*node)),
                Some(Node { state: NodeState::Revoked, .. }) => self.judge_report(*epoch),
                Some(_) => Ok(()),
                None => Err(Denial::NothingToRecover(*node)),
            },
            TopologyChange::Remove { node } => match self.nodes.get(node) {
                Some(present) if !present.state.is_idle() => Err(Denial::OwnsRanges(*node)),
                _ => Ok(()),
            },
            TopologyChange::Rebalance { .. } | TopologyChange::ChangeZone { .. } if self.has(command) => {
                Ok(())
            }
            TopologyChange::ChangeZone { epoch, node, zone } => self.judge_other_zone(*epoch, *node, zone),
            TopologyChange::Rebalance { epoch, next } => self.judge_move(*epoch, next),
            TopologyChange::Transferred { node, incarnation, since, epoch, .. } => {
                self.judge_filled(*node, *incarnation, *since, *epoch)
            }
            TopologyChange::CancelRebalance { .. }
            | TopologyChange::PauseRebalances(_)
            | TopologyChange::Revoke { .. } => Ok(()),
            TopologyChange::RevokeReplica { .. } | TopologyChange::LeaveOut { .. } => {
                self.judge_revocation(command, &BTreeSet::new())
            }
            TopologyChange::StepClocks { epoch, .. } if *epoch != self.epoch => {
                Err(Denial::ReportOutdated(*epoch))
            }
            TopologyChange::StepClocks { .. } => Ok(()),
            TopologyChange::UseProtocol(version) if *version > self.common_protocol() => {
                Err(Denial::ProtocolUnknown(self.protocol))
            }
            TopologyChange::UseProtocol(_) => Ok(()),
            TopologyChange::Users { .. } if self.has(command) => Ok(()),
            TopologyChange::Users { since, changes } => judge_users(&self.users, *since, changes),
            TopologyChange::Mirror(change) => self.judge_in_mirror(change),
            TopologyChange::Share(settings) => judge_shared(settings),
        }
    }

    /// Whether the command has already been applied.
    #[must_use]
    pub fn has(&self, command: &TopologyChange) -> bool {
        match command {
            _ if self.judge_layout(command).is_err() => false,
            TopologyChange::Mirror(change) => self.has_in_mirror(change),
            TopologyChange::Join(join_request) => self
                .node_named(&join_request.name)
                .is_some_and(|(_, node)| node.process_id == join_request.process_id),
            // The same factor may have been set before an owner died: then only this command starts the rebalance.
            TopologyChange::SetForced(Setting::ReplicationFactor(replication_factor)) => {
                self.settings.replication_factor == *replication_factor && self.forces_factor
            }
            TopologyChange::Set(setting) | TopologyChange::SetForced(setting) => {
                self.settings == self.settings.with(*setting)
            }
            TopologyChange::Share(settings) => self.mirror.as_ref().is_some_and(|mirror| {
                settings.iter().all(|(setting, number)| mirror.settings.get(setting) == Some(number))
            }),
            TopologyChange::BoundStreamed { node, .. } => !self.is_to_bound_streamed(*node),
            TopologyChange::Recovered { node, incarnation, .. } => {
                self.nodes.get(node).is_some_and(|present| {
                    present.incarnation == *incarnation && present.state == NodeState::Active
                })
            }
            TopologyChange::Remove { node } => !self.nodes.contains_key(node),
            TopologyChange::Rebalance { next, .. } => self.moves_to(next),
            TopologyChange::ChangeZone { node, zone, .. } => {
                self.moves_to(&self.members_with_zone(*node, zone))
            }
            TopologyChange::Transferred { node, since, .. } => {
                let moves = self.rebalance.as_ref().filter(|rebalance| rebalance.since == *since);
                moves.is_none_or(|rebalance| !rebalance.pending.contains(node))
            }
            TopologyChange::CancelRebalance { since, .. } => {
                self.rebalance.as_ref().is_none_or(|rebalance| rebalance.since != *since)
            }
            TopologyChange::PauseRebalances(paused) => {
                self.paused == *paused && (*paused || !self.keeps_out())
            }
            TopologyChange::UseProtocol(version) => self.protocol >= *version,
            TopologyChange::Revoke { nodes } if let Some(mirror) = &self.mirror => {
                mirror.primary_node().is_some_and(|primary| !nodes.contains(&primary))
            }
            TopologyChange::Revoke { nodes } => self.are_revoked(nodes.iter()),
            TopologyChange::RevokeReplica { node, .. } | TopologyChange::LeaveOut { node, .. } => {
                self.are_revoked([*node].iter())
            }
            TopologyChange::KeepsValues { node, .. } => {
                self.keeps_values(*node)
                    || self.nodes.get(node).is_none_or(|it| it.state != NodeState::Recovering)
            }
            TopologyChange::Recover { node, incarnation, .. } => {
                self.nodes.get(node).is_some_and(|present| {
                    present.incarnation == *incarnation && present.state != NodeState::Revoked
                })
            }
            TopologyChange::Flush { node, incarnation, requested_at }
            | TopologyChange::FlushSpaces { node, incarnation, requested_at, .. } => {
                self.flush.requests.get(node) >= Some(&(*incarnation, *requested_at))
            }
            TopologyChange::Flushed { node, epoch, .. } => {
                *epoch != self.flush.epoch || !self.flush.pending.contains(node)
            }
            TopologyChange::StepClocks { epoch, .. } => *epoch < self.epoch,
            TopologyChange::Users { since, changes } => {
                changes.iter().all(|UserChange { name, rules }| match (self.users.users.get(name), rules) {
                    (Some(present), Some(rules)) => present.rules == *rules && present.changed_at > *since,
                    (present, rules) => present.is_none() && rules.is_none(),
                })
            }
        }
    }

    fn judge_entrance(&self, join_request: &JoinRequest) -> Result<(), Denial> {
        let name = || join_request.name.clone();
        judge_virtual_nodes(join_request.virtual_nodes)?;
        let numbered = join_request.previous_number.is_none();
        if self.next_incarnation.0 >= INCARNATIONS_MAX || numbered && self.next_node.0 == u16::MAX {
            return Err(Denial::NumbersSpent);
        }
        let holder = self.node_named(&join_request.name);
        if holder.is_some_and(|(_, node)| node.process_id == join_request.process_id) {
            return Ok(());
        }
        let program = join_request.protocol;
        if !program.contain(self.protocol) {
            return Err(Denial::OtherProtocol { cluster: self.protocol, program });
        }
        match (join_request.previous_number, holder) {
            (Some(was), Some((number, _))) if number == was => Ok(()),
            (Some(_), _) => Err(Denial::NotThatNode(name())),
            (None, Some(_)) if join_request.replaces => Ok(()),
            (None, Some(_)) => Err(Denial::NameTaken(name())),
            (None, None) if join_request.replaces => Err(Denial::NoNodeToReplace(name())),
            (None, None) if self.nodes.len() >= usize::from(NODES_MAX) => {
                Err(Denial::TooManyNodes(NODES_MAX))
            }
            (None, None) => self.judge_zone(&join_request.zone),
        }
    }

    /// The newest version of the protocol that all nodes speak, the dead ones included.
    #[must_use]
    pub fn common_protocol(&self) -> u8 {
        self.nodes.values().map(|node| node.protocol.newest).min().unwrap_or(self.protocol)
    }

    /// The node with this name, and its number.
    #[must_use]
    pub fn node_named(&self, name: &Name) -> Option<(NodeNumber, &Node)> {
        self.nodes.iter().find(|(_, node)| node.name == *name).map(|(&number, node)| (number, node))
    }

    fn join(&mut self, join_request: &JoinRequest) {
        let holder = self.node_named(&join_request.name).map(|(number, node)| (number, node.clone()));
        if holder.as_ref().is_some_and(|(_, node)| node.process_id == join_request.process_id) {
            return;
        }
        // A converted entry must lead to the same state as a converted snapshot that includes it. The conversion of
        // versions 4 to 7 lists the zone of every process, and makes no lineages.
        let is_converted = join_request.protocol == ProtocolVersions::CONVERTED;
        let zone = match &holder {
            Some((_, before)) if !is_converted => before.zone,
            _ => self.zone(&join_request.zone),
        };
        let incarnation = self.next_incarnation;
        self.next_incarnation.0 += 1;
        let mut node = Node {
            name: join_request.name.clone(),
            incarnation,
            process_id: join_request.process_id,
            peer_address: join_request.peer_address,
            client_address: join_request.client_address.clone(),
            zone,
            virtual_nodes: join_request.virtual_nodes,
            token_owner: self.next_node,
            state: NodeState::Unassigned,
            streamed_until: WallTime(0),
            protocol: join_request.protocol,
        };
        let number = match holder {
            // What determines its ranges stays as it was: changing it would need a rebalance.
            Some((number, ref before)) => {
                let keeps = join_request.previous_number.is_some() && join_request.keeps_data;
                if before.state == NodeState::Joining {
                    self.call_off(NodeState::Unassigned);
                }
                node.streamed_until = if keeps { before.streamed_until } else { WallTime(0) };
                node.token_owner = before.token_owner;
                node.zone = before.zone;
                node.virtual_nodes = before.virtual_nodes;
                node.state = match before.state {
                    NodeState::Cancelled if join_request.previous_number.is_some() => NodeState::Cancelled,
                    NodeState::Unassigned | NodeState::Joining | NodeState::Cancelled => {
                        NodeState::Unassigned
                    }
                    // The members of a mirror tell each other what they have kept.
                    NodeState::Active if keeps || self.mirror.is_some() => NodeState::Active,
                    NodeState::Active | NodeState::Recovering | NodeState::Revoked => NodeState::Recovering,
                };
                if node.state.owns() {
                    self.epoch.0 += 1;
                }
                if join_request.previous_number.is_some() {
                    number
                } else {
                    self.nodes.remove(&number);
                    self.number()
                }
            }
            None => self.number(),
        };
        let lost = node.state == NodeState::Recovering;
        if !is_converted {
            self.record_predecessor(number);
        }
        self.nodes.insert(number, node);
        holder.iter().for_each(|(before, _)| self.rejoin_mirror(*before, number));
        if lost {
            self.lose_data(holder.map(|(number, _)| number), number);
        }
        self.open_if_due();
    }

    fn number(&mut self) -> NodeNumber {
        let number = self.next_node;
        self.next_node.0 += 1;
        number
    }

    /// Opens the cluster when it has enough nodes. A converted node counts once it has been started again.
    fn open_if_due(&mut self) {
        let is_there = |node: &Node| node.protocol != ProtocolVersions::CONVERTED;
        let there = self.nodes.values().filter(|node| is_there(node)).count();
        if !self.open && there >= usize::from(self.settings.bootstrap_expect) {
            self.open = true;
            self.epoch.0 += 1;
            self.replicas_per_key = self.settings.replication_factor;
            self.nodes.values_mut().filter(|it| is_there(it)).for_each(|it| it.state = NodeState::Active);
            self.open_mirror();
        }
    }

    /// Lets a recovered node count toward quorums again.
    fn recovered(&mut self, node: NodeNumber, latest: WallTime, complete: bool) {
        if !complete {
            self.count_loss(node);
        }
        self.epoch.0 += 1;
        if let Some(node) = self.nodes.get_mut(&node) {
            node.state = NodeState::Active;
            node.streamed_until = latest;
        }
        self.close_loss();
        self.await_if_lacking(node);
    }

    /// Counts a loss if a node becomes active although acknowledged writes may be missing. Further nodes that become
    /// active before every range has enough nodes for a write belong to the same loss.
    fn count_loss(&mut self, node: NodeNumber) {
        let ring = self.ring();
        let enough = ring.sources();
        let active = |other: &&NodeNumber| self.nodes[*other].state == NodeState::Active;
        let reopened = self.greatest_loss.as_ref().map(|loss| loss.reopened.clone()).unwrap_or_default();
        let mut own = ring.arcs().filter(|(_, list)| list.contains(&node));
        let is_new = own.any(|(_, list)| {
            let mut intact = list.iter().filter(active).filter(|other| !reopened.contains(other));
            list.iter().filter(active).count() < enough
                && (intact.next().is_some() || !list.iter().any(|other| active(&other)))
        });
        if is_new {
            self.add_loss();
        }
        self.greatest_loss.iter_mut().for_each(|loss| _ = loss.reopened.insert(node));
    }

    /// Counts a loss that comes with the next epoch.
    fn add_loss(&mut self) {
        let ring = self.ring();
        let has_data =
            |other: &NodeNumber| self.nodes[other].state == NodeState::Active || self.keeps_values(*other);
        let empty = ring.arcs().filter(|(_, list)| !list.iter().any(has_data));
        let length: u128 = empty.map(|(arc, _)| u128::from(arc.end() - arc.start()) + 1).sum();
        let permille = u16::try_from((length * 1000) >> 64).expect("arcs do not overlap");
        self.losses += 1;
        let epoch = Epoch(self.epoch.0 + 1);
        match &mut self.greatest_loss {
            Some(greatest) if greatest.permille > permille => greatest.reopened.clear(),
            greatest => *greatest = Some(Loss { epoch, permille, reopened: BTreeSet::new() }),
        }
    }

    /// Ends the present loss once every range has enough nodes for a write again.
    fn close_loss(&mut self) {
        if self.greatest_loss.as_ref().is_none_or(|loss| loss.reopened.is_empty()) {
            return;
        }
        let active = |other: &&NodeNumber| self.nodes[*other].state == NodeState::Active;
        let open = self.ring().arcs().all(|(_, list)| list.iter().filter(active).count() > list.len() / 2);
        self.greatest_loss.iter_mut().filter(|_| open).for_each(|loss| loss.reopened.clear());
    }

    /// The ring of this epoch; during a rebalance, that of the present owners.
    #[must_use]
    pub fn ring(&self) -> Ring {
        self.ring_of(&self.members())
    }

    /// The ring of the future owners during a rebalance.
    #[must_use]
    pub fn next_ring(&self) -> Option<Ring> {
        self.rebalance.as_ref().map(|rebalance| self.ring_of(&rebalance.next))
    }

    /// The ring of these members.
    #[must_use]
    pub fn ring_of(&self, members: &RingMembers) -> Ring {
        let member = |(&number, &virtual_nodes): (&NodeNumber, &u16)| {
            let Node { token_owner, zone, .. } = *self.nodes.get(&number)?;
            let zone =
                members.other_zone.filter(|(node, _)| *node == number).map_or(zone, |(_, other)| other);
            Some(Member { node: number, token_owner, zone, virtual_nodes })
        };
        let present: Vec<Member> = members.owners.iter().filter_map(member).collect();
        let replicas = NonZeroUsize::new(usize::from(members.replicas_per_key)).unwrap_or(NonZeroUsize::MIN);
        Ring::new(&present, replicas, self.hash_seed)
    }
}

#[cfg(test)]
mod tests;
