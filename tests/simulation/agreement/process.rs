//! A simulated process and its disk, which survives it.
//!
//! Invariant: the disk contains everything that was written before the last effect that was carried out, and nothing
//! later.

use std::num::NonZeroU64;

use annulus::cluster::topology::TopologyLog;
use annulus::message::consensus::PersistentState;
use annulus::message::topology::{JoinRequest, Name, ProtocolVersions, Topology};
use annulus::types::{ClusterId, NodeNumber, ProcessId, Timestamp};

/// A process that runs or has ended.
pub(crate) struct Process {
    pub(crate) name: Name,
    /// The letter that names its zone.
    pub(crate) zone: char,
    /// Number of starts. Events for an earlier process are dropped.
    pub(crate) restarts: u32,
    pub(crate) up: bool,
    /// Number of faults that pause it.
    pub(crate) paused: u32,
    /// Events that arrived while it was paused.
    pub(crate) deferred: Vec<crate::agreement::world::Event>,
    /// Its node number and persistent state.
    pub(crate) disk: Option<(NodeNumber, PersistentState)>,
    pub(crate) machine: Option<TopologyLog>,
    /// Whether the disk was lost, so that it replaces its former node.
    pub(crate) replaces: bool,
    pub(crate) process_id: ProcessId,
    /// Whether the log contains this process.
    pub(crate) joined: bool,
    /// Messages that it has sent, and their length.
    pub(crate) sent: [u64; 2],
}

impl Process {
    pub(crate) fn new(place: usize, process_id: u64) -> Self {
        Self {
            name: format!("n{place}").parse().expect("a name"),
            zone: 'z',
            restarts: 0,
            up: true,
            paused: 0,
            deferred: Vec::new(),
            disk: None,
            machine: None,
            replaces: false,
            process_id: ProcessId(NonZeroU64::new(process_id).unwrap_or(NonZeroU64::MIN)),
            joined: false,
            sent: [0; 2],
        }
    }

    /// Its request to join.
    pub(crate) fn join_request(&self) -> JoinRequest {
        let address = "127.0.0.1:1".parse().expect("an address");
        JoinRequest {
            name: self.name.clone(),
            process_id: self.process_id,
            previous_number: self.disk.as_ref().map(|&(number, _)| number),
            keeps_data: false,
            replaces: self.replaces,
            peer_address: address,
            client_address: address.into(),
            zone: self.zone.to_string().parse().expect("a name"),
            virtual_nodes: 4,
            protocol: ProtocolVersions::OWN,
        }
    }

    /// Creates a new cluster.
    pub(crate) fn found(&mut self, bootstrap_expect: u16) {
        let topology = Topology::new(ClusterId(1), 1, annulus::config::settings(3, Some(bootstrap_expect)));
        let persistent_state =
            PersistentState::founding(topology, self.join_request()).expect("a founder that can be let in");
        self.disk = Some((NodeNumber(1), persistent_state));
    }

    /// Starts with the state on the disk.
    pub(crate) fn start(&mut self, seed: u64, now: Timestamp) {
        if let Some((number, persistent_state)) = &self.disk {
            self.machine = Some(TopologyLog::new(persistent_state, *number, seed, now));
        }
    }

    pub(crate) fn number(&self) -> Option<NodeNumber> {
        self.disk.as_ref().map(|&(number, _)| number)
    }

    pub(crate) fn runs(&self) -> bool {
        self.up && self.paused == 0
    }
}
