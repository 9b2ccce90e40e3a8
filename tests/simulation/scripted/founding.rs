//! The topology of a cluster that has just opened, for scenarios that run no whole nodes.

use std::num::NonZeroU64;

use annulus::config::Durability;
use annulus::message::consensus::{PersistentState, Snapshot, VoterSet};
use annulus::message::topology::{JoinRequest, ProtocolVersions, Settings, Topology, TopologyChange};
use annulus::types::{ClusterId, NodeNumber, ProcessId};

/// The request of a node's process to join the log.
pub(crate) fn join_request(node: usize, process_id: u64, was: Option<NodeNumber>) -> JoinRequest {
    let address = "127.0.0.1:1".parse().expect("an address");
    // A process that starts later has the next release of the program.
    let oldest = ProtocolVersions::OWN.newest;
    let protocol = ProtocolVersions { oldest, newest: oldest + u8::from(process_id >= 1 << 32) };
    JoinRequest {
        name: format!("n{node}").parse().expect("a name"),
        process_id: ProcessId(NonZeroU64::new(process_id).unwrap_or(NonZeroU64::MIN)),
        previous_number: was,
        keeps_data: false,
        replaces: false,
        peer_address: address,
        client_address: address.into(),
        zone: "z".parse().expect("a name"),
        virtual_nodes: 4,
        protocol,
    }
}

/// The initial disk contents of nodes in a cluster that has just opened.
pub(crate) fn founded(
    nodes: usize,
    voters_max: usize,
    owners: usize,
    replication_factor: u8,
    operation_timeout_ms: u32,
) -> PersistentState {
    let settings = Settings {
        replication_factor,
        bootstrap_expect: owners as u16,
        drift_max_ms: 500,
        primary_timeout_ms: 500,
        operation_timeout_ms,
        value_bytes_max: 16 << 20,
        durability: Durability::None,
        default_level: annulus::types::Level::Quorum,
        redis_mode: annulus::message::topology::ModeSetting::Cluster,
        notify_keyspace_events: annulus::message::notification::EventClasses::default(),
    };
    let mut topology = Topology::new(ClusterId(1), 7, settings);
    for node in 0..nodes {
        topology
            .apply(&TopologyChange::Join(join_request(node, node as u64 + 1, None)))
            .expect("it may enter");
    }
    let mut voters: Vec<_> = topology.nodes.keys().copied().collect();
    let learners = voters.split_off(voters.len().min(voters_max));
    let voter_set = VoterSet { voters, learners, ..VoterSet::default() };
    let snapshot = Snapshot { index: 1, term: 1, voter_set, topology };
    PersistentState { term: 1, vote: None, commit: 1, snapshot, entries: Vec::new() }
}
