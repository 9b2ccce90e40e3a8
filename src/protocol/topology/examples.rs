//! Topologies for the unit tests of several crates.

use std::num::NonZeroU64;

use crate::message::topology::{Denial, JoinRequest, ProtocolVersions, Topology, TopologyChange};
use annulus_core::types::{ClusterId, ProcessId};

/// A cluster without nodes.
pub fn topology(bootstrap_expect: u16) -> Topology {
    Topology::new(ClusterId(7), 11, crate::node::settings(3, Some(bootstrap_expect)))
}

/// The request of a new node.
pub fn join_request(name: &str, process_id: u64) -> JoinRequest {
    let address = "127.0.0.1:7500".parse().expect("the example is valid");
    JoinRequest {
        name: name.parse().expect("the example is valid"),
        process_id: ProcessId(NonZeroU64::new(process_id).expect("the example is valid")),
        previous_number: None,
        keeps_data: false,
        replaces: false,
        peer_address: address,
        client_address: address.into(),
        zone: "east".parse().expect("the example is valid"),
        virtual_nodes: 16,
        protocol: ProtocolVersions::OWN,
    }
}

/// Applies the request twice, and checks that the second time changes nothing.
pub fn join(topology: &mut Topology, join_request: &JoinRequest) -> Result<(), Denial> {
    let command = TopologyChange::Join(join_request.clone());
    assert!(!topology.has(&command));
    topology.apply(&command)?;
    assert!(topology.has(&command));
    let once = topology.clone();
    topology.apply(&command).expect("the example is valid");
    assert_eq!(*topology, once, "the same command again changes nothing");
    Ok(())
}
