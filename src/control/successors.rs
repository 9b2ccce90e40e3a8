//! Gives up the link to a process whose machine has vanished, when another process of the same node has connected.
//!
//! Invariant: a second process never takes the link from one that answers. A vanished machine closes nothing, so the
//! answers to its successor would go into the old link until TCP gives that up.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::core::Core;
use crate::lines::Lines;
use annulus_cluster::membership::Liveness;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp};
use annulus_link::Link;
use annulus_protocol::codec::addresses::NodeAddress;
use annulus_protocol::codec::handshake::Handshake;

/// A process that has connected while the link to its node led to another one.
struct Successor {
    process_id: ProcessId,
    address: Option<SocketAddr>,
}

/// The latest such process of each node, for as long as that link is up.
#[derive(Default)]
pub(super) struct Successors(BTreeMap<NodeNumber, Successor>);

impl Successors {
    /// Handles the accepted handshake of a node, and the addresses in it.
    pub(super) fn handle_caller(&mut self, lines: &Lines, theirs: &Handshake, addresses: &[NodeAddress]) {
        seeded_bug!(LinkToVanishedProcessKept => return);
        let Handshake { node, process_id, .. } = *theirs;
        if lines.link(node).and_then(Link::process_id).is_some_and(|linked| linked != process_id) {
            let address = addresses.iter().find_map(|&(of, address)| (of == node).then_some(address));
            self.0.insert(node, Successor { process_id, address });
        }
    }

    /// Closes the links to processes that are gone, and has the addresses of their successors tried next.
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) {
        self.0.retain(|&node, successor| {
            let logged = core.log.topology().nodes.get(&node).map(|node| node.process_id);
            let is_gone = logged == Some(successor.process_id)
                || core.suspected_or_dead.get(&node) == Some(&Liveness::Dead);
            seeded_bug!(SecondProcessTakesLink => let is_gone = true);
            if is_gone {
                core.lines.give_up(node, now);
            } else if !core.admitted {
                // A starting node has no gossip yet, but asks for the clocks of the others several times a second.
                core.lines.expect_answer(node, now);
            }
            let is_up = core.lines.link(node).is_some_and(Link::is_up);
            if let Some(address) = successor.address.filter(|_| !is_up && (is_gone || !core.admitted)) {
                core.lines.learn((node, address));
            }
            is_up
        });
    }
}
