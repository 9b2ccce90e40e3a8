//! The topology of a cluster: its nodes, their incarnations, the ownership of the ring, and the common settings.
//!
//! Invariant: these types only hold data; [`crate::topology`] has the rules by which a [`TopologyChange`]
//! changes a [`Topology`]. Every node applies the same changes in the same order. A [`Name`] is always valid. Maps
//! are ordered, so their iteration is the same on every node.

mod denial;
mod layout;
mod lineage;
mod mirror;
mod protocol_versions;
mod shared_settings;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::message::endpoint::Endpoint;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{ClusterId, Epoch, Incarnation, NodeNumber, ProcessId, Timestamp, WallTime, Zone};

pub use crate::message::settings::{ModeSetting, RedisMode, Setting, Settings};
pub use denial::Denial;
pub use lineage::{Lineage, PREDECESSORS_MAX, Predecessor};
pub use mirror::{
    ClusterLayout, GroupPosition, MemberProcess, MemberReport, Mirror, MirrorChange, Reign, Standing,
    Succession,
};
pub use protocol_versions::ProtocolVersions;
pub use shared_settings::{MEMORY_POLICIES, SharedSetting, SharedSettings};
pub use users::{StoredUser, UserChange, UserRules, UserTable};

/// Maximum length of a name.
pub const NAME_BYTES_MAX: usize = 64;

/// The name of a node or a zone: 1 to [`NAME_BYTES_MAX`] letters, digits, dots, hyphens and underscores.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Name(Box<str>);

/// The text is not a valid name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("a name is 1 to {NAME_BYTES_MAX} letters, digits, dots, hyphens and underscores")]
pub struct NotAName;

impl Name {
    /// The name.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Name {
    type Error = NotAName;

    fn try_from(text: String) -> Result<Self, NotAName> {
        text.parse()
    }
}

impl std::str::FromStr for Name {
    type Err = NotAName;

    fn from_str(text: &str) -> Result<Self, NotAName> {
        let valid = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let sound = (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(valid);
        if sound { Ok(Self(text.into())) } else { Err(NotAName) }
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.0.into()
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// The state of a node in the topology log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum NodeState {
    /// A member that owns no keys yet: the cluster is not open, or no rebalance has included the node.
    Unassigned,
    /// It receives the keys that it will own after the present rebalance.
    Joining,
    /// It owns keys and counts toward quorums.
    Active,
    /// It owns keys and has restarted without its data: it counts toward no quorum.
    Recovering,
    /// It owns keys, and its data was given up: it counts toward no quorum and gets nothing until its process asks to
    /// recover.
    Revoked,
    /// A member that owns no keys, because the rebalance that brought them was cancelled. None includes it until an
    /// operator continues rebalances.
    Cancelled,
}

impl NodeState {
    /// Whether a node in this state owns keys.
    #[must_use]
    pub const fn owns(self) -> bool {
        matches!(self, Self::Active | Self::Recovering | Self::Revoked)
    }

    /// Whether a node in this state owns no keys, and receives none.
    #[must_use]
    pub const fn is_idle(self) -> bool {
        matches!(self, Self::Unassigned | Self::Cancelled)
    }
}

impl std::fmt::Display for NodeState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::Unassigned => "unassigned",
            Self::Joining => "joining",
            Self::Active => "active",
            Self::Recovering => "recovering",
            Self::Revoked => "revoked",
            Self::Cancelled => "cancelled",
        })
    }
}

/// A node in the topology log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Node {
    /// Its name.
    pub name: Name,
    /// The number of its present process, assigned by the log.
    pub incarnation: Incarnation,
    /// The random id of its present process.
    pub process_id: ProcessId,
    /// Address for other nodes.
    pub peer_address: SocketAddr,
    /// Address for clients.
    pub client_address: Endpoint,
    /// Its failure domain.
    pub zone: Zone,
    /// Number of its virtual nodes.
    pub virtual_nodes: u16,
    /// The node number from which its tokens are derived: its own, or that of the node that it replaced.
    pub token_owner: NodeNumber,
    /// Its state.
    pub state: NodeState,
    /// The node may have received cells with versions up to this time by streaming. For such a cell it does not count
    /// toward a quorum.
    pub streamed_until: WallTime,
    /// What its program speaks.
    pub protocol: ProtocolVersions,
}

/// The members of a ring: with the cluster's seed, they determine the owners of every key.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct RingMembers {
    /// The nodes, each with the number of its virtual nodes.
    pub owners: BTreeMap<NodeNumber, u16>,
    /// Number of replicas of each key, if there are enough nodes.
    pub replicas_per_key: u8,
    /// A node that is in another zone than at present. Since version 13; only [`TopologyChange::ChangeZone`] sets it.
    #[serde(skip)]
    pub other_zone: Option<(NodeNumber, Zone)>,
}

/// A rebalance: keys move from their present owners to their future owners.
///
/// Until it ends, a request must meet its consistency level among the present owners and among the future ones.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rebalance {
    /// The epoch that it began with: its identity.
    pub since: Epoch,
    /// The members of the ring after it. Owners that are not among them leave the cluster.
    ///
    /// In a box, because most topologies that are sent have none.
    pub next: Box<RingMembers>,
    /// The nodes that still lack data.
    pub pending: BTreeSet<NodeNumber>,
}

/// What the nodes of a cluster agree on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Topology {
    /// The version of the protocol that all nodes use. It rises when all speak a newer one, and determines the layout
    /// of what follows.
    pub protocol: u8,
    /// The random id of the cluster.
    pub cluster: ClusterId,
    /// The seed of all key hashes.
    pub hash_seed: u64,
    /// The version number of the ownership.
    pub epoch: Epoch,
    /// Whether the cluster serves requests. Once it is open, only rebalances change the ring.
    pub open: bool,
    /// How often keys became available again although acknowledged writes may be missing.
    pub losses: u32,
    /// The common settings.
    pub settings: Settings,
    /// The replication factor in effect: it changes when a rebalance ends.
    pub replicas_per_key: u8,
    /// Whether a rebalance to the configured replication factor starts although an owner is dead or recovering.
    pub forces_factor: bool,
    /// The rebalance in progress.
    pub rebalance: Option<Rebalance>,
    /// Whether rebalances are paused: none starts, and nodes request no data of the present one.
    pub paused: bool,
    /// The nodes, by number.
    pub nodes: BTreeMap<NodeNumber, Node>,
    /// The names of the zones, indexed by their numbers.
    pub zones: Vec<Name>,
    /// The number that the next node gets.
    pub next_node: NodeNumber,
    /// The incarnation that the next process gets.
    pub next_incarnation: Incarnation,
    /// The greatest loss; of equal ones, the latest.
    pub greatest_loss: Option<Loss>,
    /// The users that operators have created or changed.
    pub users: UserTable,
    /// The last removal of all keys of some spaces. Since version 13.
    #[serde(skip)]
    pub flush: Box<Flush>,
    /// The past of the nodes that have restarted or were revoked. Since version 14.
    #[serde(skip)]
    pub lineages: BTreeMap<NodeNumber, Lineage>,
    /// The terms and members, if the cluster is a mirror. Since version 18.
    #[serde(skip)]
    pub mirror: Option<Box<Mirror>>,
}

/// A flush: an epoch that every node begins without the keys of some spaces.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Flush {
    /// The epoch; 0 if there was no flush.
    pub epoch: Epoch,
    /// The nodes that may still have cells of earlier epochs. Their replicas serve nothing.
    pub pending: BTreeSet<NodeNumber>,
    /// The latest request of each node that has led to a flush, so that a repeated one leads to no other.
    pub requests: BTreeMap<NodeNumber, (Incarnation, Timestamp)>,
    /// Which spaces were flushed when. Since version 15.
    #[serde(skip)]
    pub spaces: FlushedSpaces,
}

/// What tells the flushes of different spaces apart. It is empty until the first [`TopologyChange::FlushSpaces`].
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct FlushedSpaces {
    /// The epoch of the last flush of each space that has had one.
    pub epochs: BTreeMap<Space, Epoch>,
    /// For pending nodes, the epoch up to which they have carried out all flushes; 0 if it is missing.
    pub done: BTreeMap<NodeNumber, Epoch>,
}

/// A loss of acknowledged writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    /// The epoch that began with it.
    pub epoch: Epoch,
    /// The share of the ring, in thousandths, of which no replica had kept its data.
    pub permille: u16,
    /// Nodes that have become active since the last loss, while some range still lacks a majority of active replicas:
    /// they belong to the same loss.
    pub reopened: BTreeSet<NodeNumber>,
}

/// A process that wants to join the cluster, or to rejoin it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Its name.
    pub name: Name,
    /// Its random id.
    pub process_id: ProcessId,
    /// Its node number, according to its metadata.
    pub previous_number: Option<NodeNumber>,
    /// Whether it still has all values that it acknowledged, so that it can count toward quorums at once. It has no
    /// promises: it refuses ballots up to its persisted clock bound.
    pub keeps_data: bool,
    /// Whether it replaces the dead node of this name.
    pub replaces: bool,
    /// Address for other nodes.
    pub peer_address: SocketAddr,
    /// Address for clients.
    pub client_address: Endpoint,
    /// Its zone.
    pub zone: Name,
    /// Number of its virtual nodes.
    pub virtual_nodes: u16,
    /// What its program speaks.
    pub protocol: ProtocolVersions,
}

/// A change of the topology.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TopologyChange {
    /// A process joins as a new node, or as the next incarnation of a node.
    Join(JoinRequest),
    /// Changes a setting.
    Set(Setting),
    /// A node has recovered its data, and counts toward quorums again.
    Recovered {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// The epoch of the report.
        epoch: Epoch,
        /// The latest time of any version that its sources had stored or promised.
        latest: WallTime,
        /// Whether enough sources have delivered all their cells, so that no acknowledged write is missing.
        complete: bool,
    },
    /// Removes a node that owns no keys.
    Remove {
        /// The node.
        node: NodeNumber,
    },
    /// Starts a rebalance.
    Rebalance {
        /// The epoch whose ring it changes.
        epoch: Epoch,
        /// The members of the ring after it.
        next: RingMembers,
    },
    /// A node has received everything that the rebalance brings it.
    Transferred {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// The epoch that the rebalance began with.
        since: Epoch,
        /// The epoch of the report.
        epoch: Epoch,
        /// The latest time of any version that its sources had stored or promised.
        latest: WallTime,
    },
    /// Cancels a rebalance.
    CancelRebalance {
        /// The epoch that it began with.
        since: Epoch,
        /// Whether its joining nodes get no keys until rebalances are continued: else it would start again.
        keeps_out: bool,
    },
    /// Gives up the data of dead nodes. Each is left out until its process asks to recover, or restarts.
    Revoke {
        /// The nodes. The leader must consider them dead too.
        nodes: BTreeSet<NodeNumber>,
    },
    /// Changes a setting although a node is dead or recovering: keys may be unavailable until it is back.
    SetForced(Setting),
    /// A node reports a bound on the streamed cells that it holds, after a rebalance was cancelled.
    BoundStreamed {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// A time above all that the node had stored or promised.
        until: WallTime,
    },
    /// The cluster's time steps forward to that of most machines.
    StepClocks {
        /// The epoch in which it was proposed; the step begins the next one.
        epoch: Epoch,
        /// The time of most machines when the leader proposed the step. After it, no node's time is earlier.
        to: WallTime,
    },
    /// Changes users: all of these, or none.
    Users {
        /// The revision of the users that the changes were made from. If one of them has changed since, this is an
        /// outdated or repeated command, and would undo that.
        since: u64,
        /// The changes.
        changes: Vec<UserChange>,
    },
    /// A revoked node asks to recover: its process is alive, and knows that its data was given up.
    Recover {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// The epoch of the request.
        epoch: Epoch,
    },
    /// Pauses rebalances, or continues them, also for nodes whose joining was cancelled.
    PauseRebalances(bool),
    /// From now on, all nodes use this version of the protocol.
    UseProtocol(u8),
    /// Revokes a dead replica, so that the others can drop dead cells without it. Nothing is lost: it is denied unless
    /// the others are active and a majority. Since version 14, nodes request [`LeaveOut`](Self::LeaveOut) instead.
    RevokeReplica {
        /// The node.
        node: NodeNumber,
        /// The epoch of the request.
        epoch: Epoch,
    },
    /// Removes all keys. Since version 15, nodes request [`FlushSpaces`](Self::FlushSpaces) instead.
    Flush {
        /// The node whose client requests it.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Its monotonic time after the request had arrived.
        requested_at: Timestamp,
    },
    /// A node has emptied the flushed spaces of its store, on disk too.
    Flushed {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// The epoch of the flush.
        epoch: Epoch,
    },
    /// Starts a rebalance after which an owner is in another zone.
    ChangeZone {
        /// The epoch whose ring it changes.
        epoch: Epoch,
        /// The node.
        node: NodeNumber,
        /// Its new zone.
        zone: Name,
    },
    /// A recovering node has kept the values that it had saved, so at most its last writes are missing.
    KeepsValues {
        /// The node.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// Revokes a replica, dead or alive, that keeps the others from dropping dead cells. Nothing is lost: it is denied
    /// unless a majority of the replicas of each key stays active.
    LeaveOut {
        /// The node.
        node: NodeNumber,
        /// The epoch of the request.
        epoch: Epoch,
    },
    /// Removes all keys of some spaces.
    FlushSpaces {
        /// The node whose client requests it.
        node: NodeNumber,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Its monotonic time after the request had arrived.
        requested_at: Timestamp,
        /// The spaces.
        spaces: Spaces,
    },
    /// Changes the term or the members of a mirror.
    Mirror(MirrorChange),
    /// Gives all members of a mirror these settings. Since version 25.
    Share(SharedSettings),
}

/// The change in words, for the log.
impl std::fmt::Display for TopologyChange {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (what, NodeNumber(node)) = match self {
            Self::Join(request) => return write!(out, "the join of {}", request.name),
            Self::Set(setting) | Self::SetForced(setting) => {
                let (it, number) = setting.parts();
                return write!(out, "setting {} to {}", it.row.name, it.row.unit.text(number));
            }
            Self::Rebalance { .. } => return out.write_str("a rebalance"),
            Self::CancelRebalance { .. } => return out.write_str("the cancellation of a rebalance"),
            Self::PauseRebalances(true) => return out.write_str("the pause of rebalances"),
            Self::PauseRebalances(false) => return out.write_str("the end of the pause of rebalances"),
            Self::Revoke { nodes } => return write!(out, "the revocation of {} node(s)", nodes.len()),
            Self::StepClocks { .. } => return out.write_str("a step of the cluster's time"),
            Self::Users { .. } => return out.write_str("a change of users"),
            Self::UseProtocol(version) => return write!(out, "the change to protocol version {version}"),
            Self::Mirror(change) => return change.fmt(out),
            Self::Share(settings) => {
                let names: Vec<&str> = settings.keys().map(|setting| setting.name()).collect();
                return write!(out, "setting {} for all members", names.join(", "));
            }
            Self::Remove { node } => ("the removal of", node),
            Self::RevokeReplica { node, .. } | Self::LeaveOut { node, .. } => ("the revocation of", node),
            Self::ChangeZone { node, .. } => ("a new zone for", node),
            Self::Recover { node, .. } => ("a recovery of", node),
            Self::Recovered { node, .. } => ("the end of the recovery of", node),
            Self::Transferred { node, .. } => ("the end of the transfer to", node),
            Self::BoundStreamed { node, .. } => ("the bound on streamed cells of", node),
            Self::KeepsValues { node, .. } => ("the report of kept values of", node),
            Self::Flush { node, .. } | Self::FlushSpaces { node, .. } => ("a flush through", node),
            Self::Flushed { node, .. } => ("the end of a flush on", node),
        };
        write!(out, "{what} node {node}")
    }
}

impl TopologyChange {
    /// Whether it only gives values to settings.
    #[must_use]
    pub const fn is_setting(&self) -> bool {
        matches!(self, Self::Set(_) | Self::SetForced(_) | Self::Share(_))
    }

    /// The version of the protocol that a cluster must use before this may be sent or logged.
    #[must_use]
    pub fn protocol(&self) -> u8 {
        match self {
            Self::Flush { .. } | Self::Flushed { .. } | Self::ChangeZone { .. } => ProtocolVersions::V13,
            Self::Set(Setting::RedisMode(ModeSetting::Replicated))
            | Self::SetForced(Setting::RedisMode(ModeSetting::Replicated)) => ProtocolVersions::V25,
            Self::Set(setting) | Self::SetForced(setting) => setting.parts().0.since,
            Self::KeepsValues { .. } | Self::LeaveOut { .. } => ProtocolVersions::V14,
            Self::FlushSpaces { .. } => ProtocolVersions::V15,
            Self::Mirror(_) => ProtocolVersions::V18,
            Self::Share(_) => ProtocolVersions::V25,
            Self::Users { changes, .. } if changes.iter().any(UserChange::gives_default_a_password) => {
                ProtocolVersions::V21
            }
            _ => 0,
        }
    }
}
