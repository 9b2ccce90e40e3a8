//! The description of a cluster for clients and operators.
//!
//! Invariant: readers ignore fields that they do not know. Numbers that may exceed 2^53 are strings, because many JSON
//! parsers use doubles.

mod layout;
mod mirror;
#[cfg(feature = "node")]
pub mod survey;

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::message::endpoint::Endpoint;

pub use crate::message::settings::ClusterSettings;
pub use mirror::{FollowerDescription, MemberDescription, MirrorDescription};

/// A cluster as a node knows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Cluster {
    /// Id of the cluster, in hexadecimal digits.
    pub id: String,
    /// The seed of all key hashes, in decimal digits.
    pub hash_seed: String,
    /// The name of the node that sends the description.
    pub reported_by: String,
    /// The name of the leader, if one is known.
    pub leader: Option<String>,
    /// The leader's term.
    pub term: u64,
    /// For how long the leader and its term have been known, in milliseconds.
    pub leader_known_for_ms: u64,
    /// The version number of the ownership of the ring.
    pub epoch: u64,
    /// The version of the protocol between nodes that all of them use.
    #[serde(default)]
    pub protocol: u8,
    /// Whether the cluster serves requests.
    pub open: bool,
    /// Whether a change of the voters is in progress: an election then also needs a majority of the previous ones.
    pub voters_changing: bool,
    /// How often keys became available again although acknowledged writes may be missing.
    pub losses: u32,
    /// The greatest loss; of equal ones, the latest.
    pub greatest_loss: Option<LossDescription>,
    /// Present number of replicas of each key, if there are enough nodes.
    pub replicas: u8,
    /// Settings of all nodes.
    pub settings: ClusterSettings,
    /// The rebalance in progress, if any.
    pub rebalance: Option<RebalanceDescription>,
    /// Whether rebalances are paused.
    #[serde(default)]
    pub paused: bool,
    /// The nodes, in the order of their numbers.
    pub nodes: Vec<ClusterNode>,
    /// The anti-entropy rounds that the node drives which sends the description.
    #[serde(default)]
    pub rounds: RoundsDescription,
    /// The state of the mirror; `None` if the layout is the ring.
    #[serde(default)]
    pub mirror: Option<MirrorDescription>,
}

impl Cluster {
    /// The name of its layout: `ring` or `mirror`. JSON has it as the field `layout`.
    #[must_use]
    pub const fn layout(&self) -> &'static str {
        if self.mirror.is_some() { "mirror" } else { "ring" }
    }

    /// The primary, if the cluster is a mirror whose term has opened.
    #[must_use]
    pub fn primary(&self) -> Option<&ClusterNode> {
        let name = self.mirror.as_ref()?.primary.as_ref()?;
        self.nodes.iter().find(|node| node.name == *name)
    }

    /// Whether the node that sends the description takes `node` for alive and not for recovering, and in a ring has a
    /// link to it.
    #[doc(hidden)]
    #[cfg(feature = "node")]
    pub fn can_use(&self, node: &ClusterNode) -> bool {
        let is_linked = node.links > 0 || self.mirror.is_some();
        node.is_alive() && is_linked && !["recovering", "revoked"].contains(&node.state.as_str())
    }
}

/// What anti-entropy rounds have found.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct RoundsDescription {
    /// An estimate of the cells that each node lacks, by its name.
    pub behind: BTreeMap<String, u64>,
    /// A bounded number of the sets of replicas: those that have not agreed for longest.
    pub sets: Vec<ReplicaSetDescription>,
}

/// The ranges that have the same replicas.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaSetDescription {
    /// The names of the replicas.
    pub nodes: Vec<String>,
    /// How many seconds ago a comparison left them equal; `None` if the driving process has not seen that.
    pub agreed_seconds_ago: Option<u64>,
    /// Keys that differed in the present or last comparison, and were repaired.
    pub repaired: u64,
    /// Bytes of the digests and lists in it.
    pub compared_bytes: u64,
    /// An estimate of their dead cells on the driving node.
    pub dead_cells: u64,
    /// What their comparison waits for: the name of a replica, `(rebalance)` or `(retry)`.
    pub waits_for: Option<String>,
}

/// A loss of acknowledged writes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LossDescription {
    /// The epoch that began with it.
    pub epoch: u64,
    /// The share of the ring, in thousandths, of which no replica had kept its data.
    pub permille: u16,
}

/// A rebalance: keys move to new owners.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RebalanceDescription {
    /// The epoch that began with it.
    pub since: u64,
    /// Number of replicas of each key after it.
    pub replicas: u8,
    /// The names of the nodes that have not received all their keys.
    pub pending: Vec<String>,
    /// The names of the nodes that leave the cluster when it ends.
    #[serde(default)]
    pub leaving: Vec<String>,
    /// The command that cancels it.
    pub cancel_with: Option<String>,
}

/// What a change of the ring would do.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RingPlan {
    /// Present number of replicas of each key.
    pub replicas_before: usize,
    /// Number of replicas of each key after it.
    pub replicas_after: usize,
    /// The share of all keys, 0 to 1, that each node would receive, by its name.
    pub receives: BTreeMap<String, f64>,
    /// The names of dead or recovering nodes without which it cannot end.
    pub waits_for: Vec<String>,
    /// The share of all keys, 0 to 1, that is available now and would not be until it ends.
    pub unavailable: f64,
}

/// A node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterNode {
    /// Its name.
    pub name: String,
    /// Its number, which is never reused.
    pub number: u16,
    /// The number from which its tokens are derived: its own, or that of the node that it replaced.
    pub token_owner: u16,
    /// Its failure domain.
    pub zone: String,
    /// Number of its virtual nodes.
    pub virtual_nodes: u16,
    /// Its state in the topology log: unassigned, cancelled, joining, active, recovering or
    /// revoked. In a mirror, the members are active; a member says of itself that it is recovering while it is not
    /// whole, and waiting while it has no primary.
    pub state: String,
    /// Its state according to gossip: alive, suspected or dead.
    pub liveness: String,
    /// Whether it is a voter of the topology log.
    pub votes: bool,
    /// Its present incarnation.
    pub incarnation: u32,
    /// Address for other nodes.
    pub peers: SocketAddr,
    /// Where clients connect to.
    pub clients: Endpoint,
    /// Where clients with TLS connect to, if the node has told that this is another address.
    #[serde(default)]
    pub tls_clients: Option<Endpoint>,
    /// Number of links to it from the node that sends the description.
    pub links: u64,
}

impl ClusterNode {
    /// Where a client connects to that uses TLS, or one that does not.
    #[must_use]
    pub fn address_for(&self, uses_tls: bool) -> &Endpoint {
        self.tls_clients.as_ref().filter(|_| uses_tls).unwrap_or(&self.clients)
    }

    /// Whether it is alive, according to gossip.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.liveness == "alive"
    }

    /// Whether it owns a part of the ring.
    #[must_use]
    pub fn owns(&self) -> bool {
        ["active", "recovering", "revoked"].contains(&self.state.as_str())
    }
}
