//! The clients of a mirror's member: which of their requests need the primary, and how they get there.
//!
//! Invariant: a request that needs the primary runs only in a bound session, and sessions are bound only while the
//! worker's role is `Serves`. Until then the request stays in its connection's input.
//!
//! ```text
//! unbound ─► needs the primary ─┬─ Serves ──► bound ──────┬─ a hand-over ─► held ─► bound, or passed on
//!                 ▲             ├─ Passes ──► passed on ──┴─ a failover ──► closed
//!                 └── new role ─┴─ others ──► refused after a timeout
//! ```

pub(crate) mod arriving;
pub(crate) mod committing;
pub(crate) mod forwarding;
mod handing_back;
pub(crate) mod idle_timeout;
mod kills;
mod late_commands;
pub(crate) mod listing;
mod monitoring;
pub(crate) mod mux_links;
mod opening;
pub(crate) mod relaying;
mod resuming;
pub(crate) mod roles;
mod sessions;
mod sockets;
pub(crate) mod waiting;

use crate::proxy::arriving::receive_session;
use crate::proxy::forwarding::forward;
use crate::proxy::handing_back::return_session;
use crate::proxy::relaying::greet_member;
use crate::proxy::sockets::{MUX_LINKS, OPENING, PROXY_SOCKETS};
use crate::state::features::Connections;
use crate::state::proxying::Proxying;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::sockets::Event;
use annulus_shared::session::readiness::Readiness;

/// Records an I/O event, if it belongs to a connection between a follower and the primary.
#[inline(never)]
pub(super) fn handle_proxying_event(connections: &mut Connections, token: usize, event: &Event) {
    if let Some(opening) = connections.service.proxy.opening.as_mut().filter(|_| token == OPENING) {
        opening.wire.on_event(event);
        return connections.service.proxy.poll_by(Timestamp::default());
    }
    if let Some(mux_link) =
        token.checked_sub(MUX_LINKS).and_then(|key| connections.service.proxy.mux_links.get_mut(key))
    {
        return mux_link.end.on_event(event);
    }
    let Some(slot) = token.checked_sub(PROXY_SOCKETS) else { return };
    let Some(connection) = connections.slab.get_mut(slot) else { return };
    match connection.attachment.proxying.as_deref_mut() {
        Some(Proxying::Opening(opening)) => opening.wire.on_event(event),
        Some(Proxying::Open(upstream)) => upstream.on_event(event),
        _ => return,
    }
    connections.activate(slot);
}

/// Gives its turn to a connection that takes part in proxying and runs no request. `space` is a buffer for one read.
pub(crate) fn poll_proxying(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    space: &mut [u8],
) {
    greet_member(connections, worker, slot);
    match connections.slab[slot].session.readiness {
        Readiness::PassedOn => match connections.slab[slot].attachment.proxying.as_deref() {
            Some(Proxying::Open(_)) => forward(connections, worker, slot, space),
            Some(Proxying::HandedBack(..)) => return_session(connections, worker, slot, space),
            _ => {}
        },
        Readiness::AwaitsSession => receive_session(connections, worker, slot, space),
        _ => {}
    }
}
