//! Moves a connection to another worker, between two of its requests.
//!
//! Invariant: all its replies have left by then, and nothing of its worker refers to it. So its next request is like
//! that of another client who has seen these replies. Before that runs, the new worker applies what it has applied to
//! its own connections meanwhile.

use std::sync::atomic::Ordering;

use crate::clients::connection::{leave_features, new_connection};
use crate::clients::killing::has_escaped_kill;
use crate::state::features::{Connection, Connections};
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_machine::sockets::Registry;
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_shared::clients::moves::Arrival;
use annulus_shared::messages::ToWorker;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::readiness::Readiness;
use annulus_shared::session::transaction::Stage;

/// Whether a connection has no state in this worker that outlasts its commands.
pub(crate) fn may_move(connections: &Connections, slot: usize) -> bool {
    let connection @ Connection { session, stream, .. } = &connections.slab[slot];
    let listens = session.listens() || connections.service.tracking.is_recipient(slot);
    seeded_bug!(ListenerMoves => let listens = false);
    let ends = session.closing || connection.read_closed || connection.finished || connection.broken;
    let has_socket =
        stream.own().is_some_and(|it| !it.is_handshaking()) && connection.attachment.proxying.is_none();
    let is_stopped = session.binding() == Binding::Draining;
    has_socket
        && !listens
        && !ends
        && !is_stopped
        && connection.half_closed_since.is_none()
        && connections.service.tracer.is_none()
}

/// Passes a connection to another worker if it is between two requests. Returns whether it has left, or stays for
/// good, which it also does when the time `is_over`.
pub(crate) fn depart(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    registry: &Registry,
    client: ConnectionId,
    to: usize,
    is_over: bool,
) -> bool {
    let Some(connection) = connections.slab.client(client).filter(|it| it.half_closed_since.is_none()) else {
        return true;
    };
    let session = &connection.session;
    let is_held = connection.unsaved > 0;
    let is_answered = !is_held && connection.waiting_bytes() == 0;
    seeded_bug!(ConnectionMovesWithPendingReplies => let is_answered = true);
    let is_ready = matches!(session.readiness, Readiness::Ready) && session.stage() != Stage::Replying;
    let stays = is_over || !may_move(connections, client.slot);
    let shared = &worker.shared;
    let take = || {
        shared.mailboxes[to].send(ToWorker::Arrived).ok()?;
        take_out(connections, worker, registry, client.slot, to)
    };
    if !stays && is_answered && is_ready && shared.clients.moves.send(to, take) {
        worker.recorder.totals.connections_moved += 1;
        return true;
    }
    // A client that keeps writing would always have held replies, so its next requests wait for those to leave.
    connections.slab[client.slot].readable = stays || !is_held;
    if stays || !is_held {
        connections.settle(worker, client.slot);
    }
    stays
}

fn take_out(
    connections: &mut Connections,
    worker: &WorkerContext,
    registry: &Registry,
    slot: usize,
    to: usize,
) -> Option<Arrival> {
    let Transport::Socket(stream) = &mut connections.slab[slot].stream else { return None };
    registry.deregister(stream.socket()).ok()?;
    leave_features(connections, worker, slot);
    let Connection { stream, peer, session, input, active_at, received_at, .. } = connections.remove(slot);
    let (Transport::Socket(stream), loads) = (stream, &worker.shared.clients.loads) else { return None };
    loads[to].fetch_add(1, Ordering::Relaxed);
    loads[connections.index].fetch_sub(1, Ordering::Relaxed);
    Some(Arrival {
        stream,
        peer,
        session,
        input,
        active_at,
        received_at,
        applied: connections.service.proxy.applied(),
    })
}

/// Serves the connections that other workers have passed on.
#[cold]
pub(crate) fn take_arrivals(connections: &mut Connections, worker: &WorkerContext) {
    for arrival in worker.shared.clients.moves.take_arrivals(connections.index) {
        let Arrival { stream, peer, session, input, active_at, received_at, applied } = arrival;
        let new = new_connection(Transport::Socket(stream), peer, session, active_at);
        let slot = connections.adopt(Connection { input, received_at, readable: true, ..new });
        catch_up_on_roles(connections, worker, slot, applied);
        seeded_bug!(MovedConnectionKeepsRules => continue);
        connections.service.users.review_again();
    }
}

/// Applies the roles and kills to a connection that its former worker had not
/// [applied](crate::state::proxying::Proxy::applied) yet.
pub(crate) fn catch_up_on_roles(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
    (change, kill): (u64, u64),
) {
    let proxy = &connections.service.proxy;
    let is_killed = has_escaped_kill(connections, worker, slot, kill);
    let session = &mut connections.slab[slot].session;
    session.closing |= is_killed || proxy.closed_in > change && session.is_bound_to_primary();
    match session.binding() {
        _ if proxy.change <= change => {}
        Binding::Refused(_) => session.set_binding(Binding::Unbound),
        Binding::Bound if !proxy.serves() => session.set_binding(Binding::Draining),
        _ => {}
    }
}
