//! Where the nodes of a cluster have a port that the topology does not name: for Sentinel, or with TLS.
//!
//! Invariant: an address counts only for the process that has told it, because the next one may have another, or none.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;

use parking_lot::Mutex;

use annulus_core::types::{NodeNumber, ProcessId};
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::topology::{Node, Topology};

#[derive(Default)]
pub struct OtherPorts {
    listens_on: OnceLock<SocketAddr>,
    others: Mutex<BTreeMap<NodeNumber, (ProcessId, Endpoint)>>,
}

impl OtherPorts {
    pub fn set_own(&self, listens_on: SocketAddr) {
        self.listens_on.get_or_init(|| listens_on);
    }

    /// The address that clients are told for this node, which is `own`. Its host is the one that they know the node by,
    /// unless only one of the two ports is on loopback.
    pub fn own(&self, own: &Node) -> Option<Endpoint> {
        let address = *self.listens_on.get()?;
        let is_known_by_loopback = own.client_address.ip().is_some_and(|ip| ip.is_loopback());
        Some(match address.ip() {
            ip if ip.is_unspecified() && is_known_by_loopback => {
                SocketAddr::new(own.peer_address.ip(), address.port()).into()
            }
            ip if ip.is_loopback() || is_known_by_loopback => address.into(),
            _ => own.client_address.with_port(address.port()),
        })
    }

    /// Records what another node has told.
    pub fn record(&self, topology: &Topology, node: NodeNumber, address: Endpoint) {
        let mut others = self.others.lock();
        others.retain(|other, _| topology.nodes.contains_key(other));
        others.extend(topology.nodes.get(&node).map(|present| (node, (present.process_id, address))));
    }

    /// The addresses of the present processes of the other nodes.
    pub(crate) fn others(&self, topology: &Topology) -> Vec<(NodeNumber, Endpoint)> {
        let is_present = |node, process| topology.nodes.get(node).is_some_and(|it| it.process_id == process);
        let others = self.others.lock();
        let present = others.iter().filter(|(node, (process, _))| is_present(*node, *process));
        present.map(|(node, (_, address))| (*node, address.clone())).collect()
    }
}
