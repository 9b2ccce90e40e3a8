//! Holds a proxied client to the `timeout` of the member that it has connected to.
//!
//! Invariant: the primary closes the client, because only it knows whether that is blocked or subscribed. A mux link
//! has the follower's value before its first mux stream, and a changed one after the follower's next housekeeping.

use std::time::Duration;

use crate::state::features::Connections;
use crate::state::proxying::{MuxLink, Proxy, Side};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_protocol::codec::mux_link::MuxFrame;

/// On a follower, sends the timeout to a primary that lacks it.
pub(crate) fn send_idle_timeout(connections: &mut Connections, worker: &WorkerContext) {
    let seconds = worker.shared.settings.idle_timeout().map_or(0, |timeout| timeout.as_secs());
    if let Some((end, outbound)) = connections.service.proxy.outbound()
        && outbound.idle_timeout_s != Some(seconds)
    {
        outbound.idle_timeout_s = Some(seconds);
        end.send(&MuxFrame::IdleTimeout(seconds));
    }
}

impl Proxy {
    /// The timeout of the client with this transport, on a node whose setting is `own`.
    pub(crate) fn idle_timeout(&self, transport: &Transport, own: Option<Duration>) -> Option<Duration> {
        let Transport::MuxStream(mux_stream) = transport else { return own };
        let sent = self.mux_links.iter().find_map(|(_, MuxLink { end, side, .. })| match side {
            Side::Primary(inbound) if end.carries(mux_stream) => inbound.idle_timeout_s,
            _ => None,
        });
        // No setting is greater, and a greater number could overflow a timestamp.
        sent.map_or(own, |seconds| (seconds > 0).then(|| Duration::from_secs(seconds.min(u32::MAX.into()))))
    }
}
