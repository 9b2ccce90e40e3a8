//! Holds a passed client to the `timeout` of the member that it has connected to.
//!
//! Invariant: the primary closes the client, because only it knows whether that is blocked or subscribed. A trunk has
//! the follower's value before its first circuit, and a changed one after the follower's next housekeeping.

use std::time::Duration;

use crate::state::features::Connections;
use crate::state::passage::{Passing, Side, Trunk};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::trunk::Transport;
use annulus_protocol::codec::trunk::TrunkFrame;
use annulus_protocol::message::topology::ProtocolVersions;

/// On a follower, sends the timeout to a primary that lacks it and can read it.
pub(crate) fn send_idle_timeout(connections: &mut Connections, worker: &WorkerContext) {
    let seconds = worker.shared.settings.idle_timeout().map_or(0, |timeout| timeout.as_secs());
    if let Some((end, outbound)) = connections.service.passing.outbound()
        && outbound.idle_timeout_s != Some(seconds)
        && let Some(cluster) = &worker.shared.cluster
        && let Some(primary) = cluster.snapshot().topology.nodes.get(&outbound.primary.node)
        && primary.protocol.newest >= ProtocolVersions::V26
    {
        outbound.idle_timeout_s = Some(seconds);
        end.send(&TrunkFrame::IdleTimeout(seconds));
    }
}

impl Passing {
    /// The timeout of the client with this transport, on a node whose setting is `own`.
    pub(crate) fn idle_timeout(&self, transport: &Transport, own: Option<Duration>) -> Option<Duration> {
        let Transport::Circuit(circuit) = transport else { return own };
        let sent = self.trunks.iter().find_map(|(_, Trunk { end, side, .. })| match side {
            Side::Primary(inbound) if end.carries(circuit) => inbound.idle_timeout_s,
            _ => None,
        });
        // No setting is greater, and a greater number could overflow a timestamp.
        sent.map_or(own, |seconds| (seconds > 0).then(|| Duration::from_secs(seconds.min(u32::MAX.into()))))
    }
}
