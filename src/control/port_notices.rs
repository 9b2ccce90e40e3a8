//! Tells the other nodes where this one answers clients of Sentinel, and clients with TLS.
//!
//! Invariant: the address is repeated, so a node that starts or was cut off learns it without asking.

use std::time::Duration;

use crate::core::Core;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::control::ControlMessage;

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct PortNotices {
    next_at: Timestamp,
}

impl PortNotices {
    pub(super) fn poll(&mut self, core: &mut Core, now: Timestamp) {
        let own = core.metadata.number;
        let topology = core.log.topology();
        if now < self.next_at || !core.admitted {
            return;
        }
        self.next_at = now.after(INTERVAL);
        let Some(node) = topology.nodes.get(&own) else { return };
        let tls = core.cluster.tls_ports.own(node);
        let sentinel = core.cluster.sentinels.own(node);
        for message in
            sentinel.map(ControlMessage::SentinelAt).into_iter().chain(tls.map(ControlMessage::TlsAt))
        {
            for node in topology.nodes.keys().filter(|node| **node != own) {
                core.lines.send_to(*node, &message);
            }
        }
    }
}

/// Records the notice of another node.
pub(super) fn record(core: &Core, from: NodeNumber, notice: &ControlMessage) {
    let (ports, address) = match notice {
        ControlMessage::SentinelAt(address) => (&core.cluster.sentinels, address),
        ControlMessage::TlsAt(address) => (&core.cluster.tls_ports, address),
        _ => return,
    };
    ports.record(core.log.topology(), from, address.clone());
}
