//! Reads metadata of version 4, and converts it into that of a cluster which has not opened yet.
//!
//! The program that wrote it kept values in memory only, so who owned keys and what moved does not matter any more.
//! The cluster's id, its settings, its nodes and the clock bound are kept. The cluster opens again when enough of its
//! nodes have been started.
//!
//! Invariant: the log keeps its terms, indexes and voters, so the nodes elect one leader as after any restart. A
//! converted entry, applied to a converted snapshot, gives the converted snapshot that includes the entry. So all nodes
//! reach the same topology, although their snapshots and logs end at different places. The result depends on nothing
//! but the bytes, and must be the same in every release.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::Deserialize;

use crate::message::consensus::{
    Change, Index, LogEntry, Metadata, PersistentState, Role, Snapshot, Term, VoterSet,
};
use crate::message::topology::{
    JoinRequest, Name, Node, NodeState, ProtocolVersions, Setting, Settings, Topology, TopologyChange,
    UserTable,
};
use crate::types::{ClusterId, Durability, Epoch, Incarnation, NodeNumber, ProcessId, WallTime, Zone};

/// The version in the header.
pub(super) const VERSION: u32 = 4;

/// The maximum length of a value. It was an option of each node, which is not stored; this was its default.
const VALUE_BYTES_MAX: u32 = 16 << 20;

/// Decodes the content of a file; `None` if it has another layout.
pub(super) fn decode(content: &[u8]) -> Option<Metadata> {
    // The checksum does not cover the version. If damage has changed a later one into this, bytes are left over.
    let (stored, []) = postcard::take_from_bytes(content).ok()? else { return None };
    let StoredMetadata { name, number, clock_bound, term, vote, commit, snapshot, entries } = stored;
    let StoredSnapshot { index, term: snapshot_term, voter_set, topology } = snapshot;
    let snapshot = Snapshot { index, term: snapshot_term, voter_set, topology: topology.convert() };
    let entries = entries.into_iter().map(StoredEntry::convert).collect();
    let persistent_state = PersistentState { term, vote, commit, snapshot, entries };
    Some(Metadata { name, number, clock_bound, persistent_state })
}

// Postcard stores no names: the order of the fields and variants below is the format.

#[derive(Deserialize)]
struct StoredMetadata {
    name: Name,
    number: NodeNumber,
    clock_bound: WallTime,
    term: Term,
    vote: Option<NodeNumber>,
    commit: Index,
    snapshot: StoredSnapshot,
    entries: Vec<StoredEntry>,
}

#[derive(Deserialize)]
struct StoredSnapshot {
    index: Index,
    term: Term,
    voter_set: VoterSet,
    topology: StoredTopology,
}

#[derive(Deserialize)]
struct StoredTopology {
    cluster: ClusterId,
    hash_seed: u64,
    _epoch: Epoch,
    _open: bool,
    _losses: u32,
    replication_factor: u8,
    bootstrap_expect: u16,
    drift_max_ms: u32,
    operation_timeout_ms: u32,
    _replicas_per_key: u8,
    _rebalance: Option<(Epoch, u8, BTreeSet<NodeNumber>)>,
    nodes: BTreeMap<NodeNumber, StoredNode>,
    zones: Vec<Name>,
    next_node: NodeNumber,
    next_incarnation: Incarnation,
}

#[derive(Deserialize)]
struct StoredNode {
    name: Name,
    incarnation: Incarnation,
    process_id: ProcessId,
    peer_address: SocketAddr,
    client_address: SocketAddr,
    zone: Zone,
    virtual_nodes: u16,
    token_owner: NodeNumber,
    _state: u32,
    _streamed_until: WallTime,
}

#[derive(Deserialize)]
struct StoredEntry {
    term: Term,
    index: Index,
    change: StoredChange,
}

#[derive(Deserialize)]
enum StoredChange {
    Nothing,
    Topology(StoredCommand),
    Voters(Vec<(Role, NodeNumber)>),
}

#[derive(Deserialize)]
enum StoredCommand {
    Join(StoredJoin),
    Set(StoredSetting),
    Recovered { _node: NodeNumber, _incarnation: Incarnation, _latest: WallTime },
    Remove { node: NodeNumber },
    Rebalance { _joining: BTreeSet<NodeNumber>, _replicas_per_key: u8 },
    Transferred { _node: NodeNumber, _incarnation: Incarnation, _since: Epoch, _latest: WallTime },
    CancelRebalance { _since: Epoch },
    Revoke { _nodes: BTreeSet<NodeNumber> },
}

#[derive(Deserialize)]
struct StoredJoin {
    name: Name,
    process_id: ProcessId,
    previous_number: Option<NodeNumber>,
    _keeps_data: bool,
    replaces: bool,
    peer_address: SocketAddr,
    client_address: SocketAddr,
    zone: Name,
    virtual_nodes: u16,
}

#[derive(Deserialize)]
enum StoredSetting {
    DriftMaxMs(u32),
    OperationTimeoutMs(u32),
    ReplicationFactor(u8),
}

impl StoredTopology {
    fn convert(self) -> Topology {
        Topology {
            protocol: ProtocolVersions::CONVERTED.newest,
            cluster: self.cluster,
            hash_seed: self.hash_seed,
            epoch: Epoch(1),
            open: false,
            losses: 0,
            settings: Settings {
                replication_factor: self.replication_factor,
                bootstrap_expect: self.bootstrap_expect,
                drift_max_ms: self.drift_max_ms,
                operation_timeout_ms: self.operation_timeout_ms,
                value_bytes_max: VALUE_BYTES_MAX,
                durability: Durability::None,
            },
            // The cluster takes its setting when it opens. Until then no entry changes this, so it must not depend on
            // which entries the snapshot includes.
            replicas_per_key: 1,
            forces_factor: false,
            rebalance: None,
            paused: false,
            nodes: self.nodes.into_iter().map(|(number, node)| (number, node.convert())).collect(),
            zones: self.zones,
            next_node: self.next_node,
            next_incarnation: self.next_incarnation,
            greatest_loss: None,
            users: UserTable::default(),
            flush: Box::default(),
            lineages: BTreeMap::new(),
        }
    }
}

impl StoredNode {
    fn convert(self) -> Node {
        Node {
            name: self.name,
            incarnation: self.incarnation,
            process_id: self.process_id,
            peer_address: self.peer_address,
            client_address: self.client_address.into(),
            zone: self.zone,
            virtual_nodes: self.virtual_nodes,
            token_owner: self.token_owner,
            state: NodeState::Unassigned,
            streamed_until: WallTime(0),
            protocol: ProtocolVersions::CONVERTED,
        }
    }
}

impl StoredEntry {
    fn convert(self) -> LogEntry {
        let change = match self.change {
            StoredChange::Nothing => Change::Nothing,
            StoredChange::Topology(command) => command.convert().map_or(Change::Nothing, Change::Topology),
            StoredChange::Voters(roles) => Change::Voters(roles),
        };
        LogEntry { term: self.term, index: self.index, change }
    }
}

impl StoredCommand {
    /// The change that has the same effect on nodes and settings; `None` if the command was about values only.
    fn convert(self) -> Option<TopologyChange> {
        match self {
            Self::Join(join) => Some(TopologyChange::Join(JoinRequest {
                name: join.name,
                process_id: join.process_id,
                previous_number: join.previous_number,
                keeps_data: false,
                replaces: join.replaces,
                peer_address: join.peer_address,
                client_address: join.client_address.into(),
                zone: join.zone,
                virtual_nodes: join.virtual_nodes,
                protocol: ProtocolVersions::CONVERTED,
            })),
            Self::Set(setting) => Some(TopologyChange::Set(match setting {
                StoredSetting::DriftMaxMs(ms) => Setting::DriftMaxMs(ms),
                StoredSetting::OperationTimeoutMs(ms) => Setting::OperationTimeoutMs(ms),
                StoredSetting::ReplicationFactor(factor) => Setting::ReplicationFactor(factor),
            })),
            Self::Remove { node } => Some(TopologyChange::Remove { node }),
            Self::Recovered { .. }
            | Self::Rebalance { .. }
            | Self::Transferred { .. }
            | Self::CancelRebalance { .. }
            | Self::Revoke { .. } => None,
        }
    }
}
