//! Moves a connection to another worker, between two of its requests.
//!
//! Invariant: all its replies have left by then, and nothing of its worker refers to it. So its next request is like
//! that of another client who has seen these replies. Before that runs, the new worker applies what it has applied to
//! its own connections meanwhile.

use std::mem;
use std::sync::atomic::Ordering;

use crate::execute::engine::Engine;
use crate::machine::sockets::Registry;
use crate::net::transport::Transport;
use crate::session::ConnectionId;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::shared::messages::ToWorker;
use crate::shared::moves::Arrival;
use crate::worker::connection::{BySession, Connection};
use crate::worker::connections::Connections;
use annulus_core::seeded_bug::seeded_bug;

impl Connections {
    /// Whether a connection has no state in this worker that outlasts its commands.
    pub(super) fn may_move(&self, slot: usize) -> bool {
        let connection @ Connection { session, stream, .. } = &self.slab[slot];
        let listens = session.listens() || self.tracking.is_recipient(slot);
        seeded_bug!(ListenerMoves => let listens = false);
        let ends = session.closing || connection.read_closed || connection.finished || connection.broken;
        let has_socket = stream.own().is_some_and(|it| !it.is_handshaking()) && connection.passage.is_none();
        let is_stopped = session.binding() == Binding::Draining;
        has_socket
            && !listens
            && !ends
            && !is_stopped
            && connection.half_closed_since.is_none()
            && self.tracer.is_none()
    }

    /// Passes a connection to another worker if it is between two requests. Returns whether it has left, or stays for
    /// good, which it also does when the time `is_over`.
    pub(super) fn depart(
        &mut self,
        engine: &mut Engine,
        registry: &Registry,
        (client, to): (ConnectionId, usize),
        is_over: bool,
    ) -> bool {
        let Some(connection) = self.slab.client(client).filter(|it| it.half_closed_since.is_none()) else {
            return true;
        };
        let (session, is_held) = (&connection.session, connection.unsaved > 0);
        let is_answered = !is_held && connection.waiting_bytes() == 0;
        seeded_bug!(ConnectionMovesWithHeldReplies => let is_answered = true);
        let is_ready = matches!(session.readiness, Readiness::Ready) && session.stage() != Stage::Replying;
        let stays = is_over || !self.may_move(client.slot);
        let shared = &engine.shared;
        let take = || {
            shared.mailboxes[to].send(ToWorker::Arrived).ok()?;
            self.take_out(engine, registry, (client.slot, to))
        };
        if !stays && is_answered && is_ready && shared.clients.moves.send(to, take) {
            engine.recorder.totals.connections_moved += 1;
            return true;
        }
        // A client that keeps writing would always have held replies, so its next requests wait for those to leave.
        self.slab[client.slot].readable = stays || !is_held;
        if stays || !is_held {
            self.settle(engine, client.slot);
        }
        stays
    }

    fn take_out(
        &mut self,
        engine: &Engine,
        registry: &Registry,
        (slot, to): (usize, usize),
    ) -> Option<Arrival> {
        let Transport::Socket(stream) = &mut self.slab[slot].stream else { return None };
        registry.deregister(stream.socket()).ok()?;
        self.leave_features(engine, slot);
        let Connection { stream, peer, session, input, active_at, received_at, charged_bytes, .. } =
            self.slab.remove(slot);
        let (Transport::Socket(stream), loads) = (stream, &engine.shared.clients.loads) else { return None };
        self.buffered_bytes -= charged_bytes;
        loads[to].fetch_add(1, Ordering::Relaxed);
        loads[self.index].fetch_sub(1, Ordering::Relaxed);
        Some(Arrival {
            stream,
            peer,
            session,
            input,
            active_at,
            received_at,
            applied: self.passing.applied(),
        })
    }

    /// Serves the connections that other workers have passed on.
    #[cold]
    pub(crate) fn take_arrivals(&mut self, engine: &Engine) {
        for arrival in engine.shared.clients.moves.take_arrivals(self.index) {
            let Arrival { stream, peer, session, input, active_at, received_at, applied } = arrival;
            let new = Connection::new(Transport::Socket(stream), peer, session, active_at);
            let slot = self.slab.insert(Connection { input, received_at, readable: true, ..new });
            self.unwatched.push(self.slab[slot].id(slot));
            self.queue(slot);
            self.catch_up_on_roles(engine, slot, applied);
            seeded_bug!(MovedConnectionKeepsRules => continue);
            self.users.review_again();
        }
    }

    /// Has the poll watch the connections that have arrived.
    #[cold]
    pub(super) fn watch_arrivals(&mut self, engine: &Engine, registry: &Registry) {
        for client in mem::take(&mut self.unwatched) {
            if self.slab.client_mut(client).is_some_and(|it| it.watch(registry, client.slot).is_err()) {
                self.close(engine, client.slot);
            }
        }
    }
}
