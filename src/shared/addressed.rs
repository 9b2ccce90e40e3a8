//! Finds the member of a mirror that a client has connected to.
//!
//! Invariant: the id of a session names the process that has accepted it, and stays wherever the session goes.

use crate::Shared;
use crate::session::proxied::first_id;
use annulus_core::types::NodeNumber;
use annulus_protocol::codec::handshake::Handshake;

/// So many of the low bits of an id count the connections of its process.
const COUNT_BITS: u32 = 36;

/// The member that has proxied the session with this id; `None` if its client has connected to this node.
pub fn proxying_member(shared: &Shared, id: u64) -> Option<NodeNumber> {
    let cluster = shared.mirror.as_ref().and(shared.cluster.as_ref())?;
    let has_accepted = |process: &Handshake| first_id(process) >> COUNT_BITS == id >> COUNT_BITS;
    if has_accepted(&cluster.own) {
        return None;
    }
    let topology = &cluster.snapshot().topology;
    let nodes = topology.nodes.iter();
    let mut processes = nodes.map(|(&node, it)| Handshake { node, process_id: it.process_id, ..cluster.own });
    processes.find(has_accepted).map(|process| process.node)
}
