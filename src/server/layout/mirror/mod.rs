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

mod arriving;
mod committing;
mod forwarding;
mod gate;
mod handing_back;
mod idle_timeout;
mod kills;
mod late_commands;
mod listing;
pub(super) mod monitoring;
mod opening;
mod resuming;
mod roles;
mod trunks;
mod waiting;

use crate::execute::engine::Engine;
use crate::layout::passage::Passage;
use crate::machine::sockets::Event;
use crate::net::stream::Stream;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::worker::connections::Connections;
use annulus_core::types::Timestamp;

/// The token of the connection to the primary for the client in slot 0. Those of links are far above.
pub(super) const PASSAGES: usize = 1 << 40;

/// The token of the first trunk, and that of the connection which becomes one.
const TRUNKS: usize = 1 << 39;
const OPENING: usize = TRUNKS - 1;

impl Connections {
    /// Records an I/O event, if it belongs to a connection between a follower and the primary.
    #[inline(never)]
    pub(super) fn handle_passage_event(&mut self, token: usize, event: &Event) {
        if let Some(opening) = self.passing.opening.as_mut().filter(|_| token == OPENING) {
            opening.wire.note(event);
            return self.passing.attend_by(Timestamp::default());
        }
        if let Some(trunk) = token.checked_sub(TRUNKS).and_then(|key| self.passing.trunks.get_mut(key)) {
            return trunk.end.note(event);
        }
        let Some(slot) = token.checked_sub(PASSAGES) else { return };
        let Some(connection) = self.slab.get_mut(slot) else { return };
        match connection.passage.as_deref_mut() {
            Some(Passage::Opening(opening)) => opening.wire.note(event),
            Some(Passage::Open(upstream)) => upstream.note(event),
            _ => return,
        }
        self.activate(slot);
    }

    /// Gives a connection a part in the turn that has just begun.
    fn activate(&mut self, slot: usize) {
        if !std::mem::replace(&mut self.slab[slot].queued, true) {
            self.active.push(slot);
        }
    }

    /// Gives its turn to a connection that has a passage and runs no request. `space` is a buffer for one read.
    pub(crate) fn attend_passage(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        if engine.shared.mirror.is_some() {
            self.greet_primary(engine, slot);
        } else {
            self.greet_member(engine, slot);
        }
        match self.slab[slot].session.readiness {
            Readiness::PassedOn => match self.slab[slot].passage.as_deref() {
                Some(Passage::Open(_)) => self.forward(engine, slot, space),
                Some(Passage::Recalled(..)) => self.return_session(engine, slot, space),
                _ => {}
            },
            Readiness::AwaitsSession => self.receive_session(engine, slot, space),
            _ => {}
        }
    }

    /// Keeps the replies of an unbound session from waiting for changes that this thread has made for others, such as
    /// the removal of expired keys. A primary without a majority would never commit those.
    #[inline]
    pub(crate) fn spare_unbound(&self, engine: &Engine, slot: usize) {
        if matches!(self.slab[slot].session.binding(), Binding::Unbound | Binding::Refused(_)) {
            let _ = engine.shared.store.journal().take_awaited();
        }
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
