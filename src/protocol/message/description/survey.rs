//! What the nodes of a cluster report about themselves when an operator asks.
//!
//! Invariant: a report was made after the question was asked. The topology log and gossip learn of a stop or a restart
//! only a moment later, so a node counts as serving only if it has just said so itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::message::description::{Cluster, MemberDescription, RoundsDescription};
use annulus_core::types::Durability;

/// A cluster as one node knows it, and the answers that this node got from all nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Survey {
    /// The topology and the gossip of the node that asked.
    pub cluster: Cluster,
    /// The reports of the nodes that answered, by their names.
    pub reports: BTreeMap<String, NodeReport>,
    /// In a mirror, what these nodes say of their part in it.
    #[serde(default)]
    pub members: BTreeMap<String, MemberDescription>,
    /// What the nodes that answered name as the causes of delays and of their use of memory.
    #[serde(default)]
    pub culprits: BTreeMap<String, Culprits>,
    /// Whether every node was asked.
    pub asked_all: bool,
}

/// The state of one node. Its layout is part of version 14 of the protocol between nodes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct NodeReport {
    /// Its state in its own topology log, or `starting` or `stopping`; in a mirror `stalled` while its disk hangs.
    pub state: String,
    /// Its incarnation in that log.
    pub incarnation: u32,
    /// The latest epoch that it knows.
    pub epoch: u64,
    /// The release of its program.
    pub release: String,
    /// The keys of which it holds a replica.
    pub keys: u64,
    /// Those of them that have an expiry time.
    pub keys_expiring: u64,
    /// Memory of keys and values, in bytes.
    pub memory_bytes: Usage,
    /// Which keys it evicts at the limit: `noeviction`, `allkeys` or `volatile`.
    pub memory_policy: String,
    /// Memory of dead cells, including what is reserved for them, in bytes.
    pub dead_bytes: Usage,
    /// Connections of clients.
    pub connections: Usage,
    /// Number of its event loops.
    pub workers: u64,
    /// What its acknowledged writes survive now.
    pub durability: Durability,
    /// What they are to survive.
    pub durability_wanted: Durability,
    /// The disk of its values; `None` if it saves none.
    pub disk: Option<DiskReport>,
    /// How far its machine's clock is ahead of the cluster's time, in milliseconds.
    pub clock_offset_ms: i64,
    /// The progress of its latest recovery or rebalance, in thousandths.
    pub recovery_permille: u64,
    /// The time that this still takes.
    pub recovery_left_seconds: u64,
    /// How long ago this process learnt of a new loss of acknowledged writes, if it has.
    pub loss_seconds_ago: Option<u64>,
    /// The names of the nodes that it does not reach, or that it takes for dead or for recovering.
    pub misses: Vec<String>,
    /// The anti-entropy rounds that it drives.
    pub rounds: RoundsDescription,
}

/// What an operator looks for on a node. Its layout is part of version 22 of the protocol between nodes.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Culprits {
    /// The lock in its replica that has outlived its transaction for the longest time.
    pub staying_lock: Option<StayingLock>,
    /// Its largest keys, the largest first.
    pub largest_keys: Vec<LargeKey>,
    /// The number of its clients that wait in a blocking command.
    pub blocked_clients: u64,
    /// The keys for which most clients of any node wait at this one.
    pub awaited_keys: Vec<AwaitedKey>,
}

impl Culprits {
    /// Removes all that names a key.
    pub fn hide_keys(&mut self) {
        *self = Self { blocked_clients: self.blocked_clients, ..Self::default() };
    }
}

/// A key for people to read. A long name is cut.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KeyName {
    /// Its database.
    pub database: u8,
    /// Its name.
    pub name: String,
}

/// A lock that nobody has resolved yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StayingLock {
    /// The locked key.
    pub key: KeyName,
    /// The time since the deadline of its transaction.
    pub overdue_ms: u64,
}

/// A large key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LargeKey {
    /// The key.
    pub key: KeyName,
    /// Its type, as TYPE names it.
    #[serde(rename = "type")]
    pub value_type: String,
    /// The length of its name and its value.
    pub bytes: u64,
}

/// A key that blocked clients wait for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AwaitedKey {
    /// The key.
    pub key: KeyName,
    /// The number of these clients.
    pub clients: u64,
}

/// How much of something limited is in use.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Usage {
    /// The amount in use.
    pub used: u64,
    /// The limit; 0 means no limit.
    pub max: u64,
}

impl Usage {
    /// The share of the limit that is in use; 0 without a limit.
    #[must_use]
    pub fn share(self) -> f64 {
        if self.max == 0 { 0.0 } else { self.used as f64 / self.max as f64 }
    }
}

/// The disk on which a node saves its values.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct DiskReport {
    /// Length of the snapshot and of the commit log, in bytes.
    pub used_bytes: u64,
    /// Free space in bytes; 0 until the node has measured it.
    pub free_bytes: u64,
    /// Whether the node refuses writes because the disk is full.
    pub full: bool,
}
