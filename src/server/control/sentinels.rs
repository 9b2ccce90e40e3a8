//! Tells the other nodes where this one answers clients of Sentinel.
//!
//! Invariant: the address is repeated, so a node that starts or was cut off learns it without asking.

use std::time::Duration;

use crate::message::control::ControlMessage;
use crate::message::topology::ProtocolVersions;
use crate::server::control::core::Core;
use crate::types::Timestamp;

const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct SentinelNotices {
    next_at: Timestamp,
}

impl SentinelNotices {
    pub(super) fn attend(&mut self, core: &mut Core, now: Timestamp) {
        let (own, topology) = (core.metadata.number, core.log.topology());
        if now < self.next_at || !core.admitted || topology.protocol < ProtocolVersions::V19 {
            return;
        }
        self.next_at = now.after(INTERVAL);
        let Some(address) = topology.nodes.get(&own).and_then(|node| core.cluster.sentinels.own(node)) else {
            return;
        };
        let message = ControlMessage::SentinelAt(address);
        for node in topology.nodes.keys().filter(|node| **node != own) {
            core.lines.send_to(*node, &message);
        }
    }
}
