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
pub(crate) mod gate;
pub(crate) mod handing_back;
pub(crate) mod idle_timeout;
pub(crate) mod kills;
pub(crate) mod late_commands;
pub(crate) mod listing;
pub(crate) mod monitoring;
pub(crate) mod opening;
pub(crate) mod resuming;
pub(crate) mod roles;
pub(crate) mod trunks;
pub(crate) mod waiting;

use crate::execute::engine::Engine;
use crate::layout::mirror::arriving::receive_session;
use crate::layout::mirror::forwarding::forward;
use crate::layout::mirror::handing_back::return_session;
use crate::layout::mirror::opening::greet_primary;
use crate::layout::passage::Passage;
use crate::layout::ring::relaying::greet_member;
use crate::machine::sockets::Event;
use crate::net::stream::Stream;
use crate::session::readiness::Readiness;
use crate::worker::service::Connections;
use annulus_core::types::Timestamp;

/// The token of the connection to the primary for the client in slot 0. Those of links are far above.
pub(super) const PASSAGES: usize = 1 << 40;

/// The token of the first trunk, and that of the connection which becomes one.
const TRUNKS: usize = 1 << 39;
const OPENING: usize = TRUNKS - 1;

/// Records an I/O event, if it belongs to a connection between a follower and the primary.
#[inline(never)]
pub(super) fn handle_passage_event(connections: &mut Connections, token: usize, event: &Event) {
    if let Some(opening) = connections.service.passing.opening.as_mut().filter(|_| token == OPENING) {
        opening.wire.note(event);
        return connections.service.passing.attend_by(Timestamp::default());
    }
    if let Some(trunk) =
        token.checked_sub(TRUNKS).and_then(|key| connections.service.passing.trunks.get_mut(key))
    {
        return trunk.end.note(event);
    }
    let Some(slot) = token.checked_sub(PASSAGES) else { return };
    let Some(connection) = connections.slab.get_mut(slot) else { return };
    match connection.attachment.passage.as_deref_mut() {
        Some(Passage::Opening(opening)) => opening.wire.note(event),
        Some(Passage::Open(upstream)) => upstream.note(event),
        _ => return,
    }
    connections.activate(slot);
}

/// Gives its turn to a connection that has a passage and runs no request. `space` is a buffer for one read.
pub(crate) fn attend_passage(
    connections: &mut Connections,
    engine: &mut Engine,
    slot: usize,
    space: &mut [u8],
) {
    if engine.shared.mirror.is_some() {
        greet_primary(connections, engine, slot);
    } else {
        greet_member(connections, engine, slot);
    }
    match connections.slab[slot].session.readiness {
        Readiness::PassedOn => match connections.slab[slot].attachment.passage.as_deref() {
            Some(Passage::Open(_)) => forward(connections, engine, slot, space),
            Some(Passage::Recalled(..)) => return_session(connections, engine, slot, space),
            _ => {}
        },
        Readiness::AwaitsSession => receive_session(connections, engine, slot, space),
        _ => {}
    }
}

/// Lets one client's connection between nodes stay full for any time, because the primary does not read while the
/// client is blocked. Keepalive still detects a machine that has vanished.
pub(super) fn tolerate_full_buffers(stream: &mut Stream) {
    #[cfg(target_os = "linux")]
    if let Some(socket) = crate::machine::sockets::real(stream.socket()) {
        let _ = socket2::SockRef::from(socket).set_tcp_user_timeout(None);
    }
    #[cfg(not(target_os = "linux"))]
    let _ = stream;
}
