//! Makes an ordinary client of a connection that a follower has passed on.
//!
//! Invariant: no request runs before the session has arrived, and this node knows every change of users that the
//! follower knew. The client's address and certificate count, never those of the follower.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use mio::Token;

use crate::clients::accept::{connections_max_for, host_of};
use crate::clients::connection::{new_connection, refuse_connection};
use crate::clients::killing::has_escaped_kill;
use crate::clients::trace::begin_trace;
use crate::config::ENDING_MAX;
use crate::proxy::kills::{catch_up_on_kills, last_answered_kill};
use crate::proxy::resuming::resume_session;
use crate::proxy::sessions::{continue_proxied, knows_user};
use crate::proxy::sockets::{add_mux_link, next_mux_link_token, tolerate_full_buffers};
use crate::state::features::{Attachment, Connection, Connections};
use crate::state::proxying::{Inbound, MuxLink, Proxying, Side};
use annulus_cluster::link::{Breach, PrimaryLease};
use annulus_command::CommandError;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_machine::sockets::Registry;
use annulus_protocol::codec::handshake::Handshake;
use annulus_protocol::codec::mux_link::{MuxFrame, MuxStreamId};
use annulus_protocol::codec::proxied_session::decode_session;
use annulus_reactor::connection::{BOTH_WAYS, FIRST_CONNECTION, Received};
use annulus_reactor::net::stream::Stream;
use annulus_shared::mirror::WorkerRole;
use annulus_shared::mirror::mux_link_places::MuxLinkPlace;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::moved::MovedSession;
use annulus_shared::session::proxied::Credentials;
use annulus_shared::session::readiness::Readiness;

/// Serves a client that another node of a ring relays. The client is counted for this worker.
#[cold]
pub(crate) fn serve_proxied(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    registry: &Registry,
    mut stream: Stream,
) {
    let slot = connections.slab.vacant_key();
    if let Err(error) = registry.register(stream.socket(), Token(slot + FIRST_CONNECTION), BOTH_WAYS) {
        tracing::warn!(%error, "cannot serve a connection");
        worker.shared.clients.loads[connections.index].fetch_sub(1, Ordering::Relaxed);
        return;
    }
    tolerate_full_buffers(&mut stream);
    let follower = stream.socket().peer_addr().ok();
    await_session(
        connections,
        worker,
        Transport::Socket(stream),
        follower,
        connections.service.proxy.last_kill,
    );
    connections.queue(slot);
}

/// Serves a mux link that was welcomed.
#[cold]
pub(crate) fn serve_mux_link(
    connections: &mut Connections,
    registry: &Registry,
    (mut stream, follower): (Stream, Handshake),
    place: MuxLinkPlace,
) {
    if let Err(error) = registry.register(stream.socket(), next_mux_link_token(connections), BOTH_WAYS) {
        return tracing::warn!(%error, "cannot serve a connection");
    }
    let inbound = Inbound {
        follower,
        is_present: true,
        knock: None,
        lease: PrimaryLease::default(),
        gathers: 0,
        gathered: None,
        listings: VecDeque::new(),
        is_monitored: false,
        idle_timeout_s: None,
        used_until: Timestamp::default(),
        _place: place,
    };
    add_mux_link(connections, stream, Side::Primary(inbound));
}

/// On the primary's end of a mux link, renews the lease and answers a knock. A process that has lost its place in the
/// cluster gets only the replies for the clients that it has.
pub(super) fn poll_follower(connections: &mut Connections, worker: &WorkerContext, key: usize) {
    catch_up_on_kills(connections, worker);
    let gathers =
        if let WorkerRole::Gathers(term) = connections.service.proxy.role { Some(term) } else { None };
    let serves = (connections.service.proxy.serves() || gathers.is_some())
        && !worker.shared.run.stopping.load(Ordering::Relaxed);
    let MuxLink { end, side: Side::Primary(inbound), kills: Some(_), .. } =
        &mut connections.service.proxy.mux_links[key]
    else {
        return;
    };
    if !end.multiplexer().is_empty() {
        inbound.used_until = worker.now.after(ENDING_MAX);
    }
    if inbound.lease.poll_probe(inbound.is_present && worker.now >= inbound.used_until, worker.now) {
        let Handshake { node, process_id, .. } = inbound.follower;
        inbound.is_present = worker.shared.cluster.as_ref().is_some_and(|cluster| {
            cluster.snapshot().topology.nodes.get(&node).is_some_and(|it| it.process_id == process_id)
        });
        if inbound.is_present {
            end.send(&MuxFrame::Probe(worker.now));
        }
    }
    if let Some(knock) = inbound.knock.take_if(|_| serves && inbound.is_present) {
        end.send(&MuxFrame::Admit(knock));
    }
    if let Some(term) = gathers.filter(|term| std::mem::replace(&mut inbound.gathers, *term) != *term) {
        end.send(&MuxFrame::Gather(term));
    }
}

/// Serves the client of a mux stream that a follower has opened, for a session that is new or `has_moved`.
pub(super) fn serve_mux_stream(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
    id: MuxStreamId,
    has_moved: bool,
) -> Result<(), Breach> {
    let MuxLink { end, peer, side, .. } = &connections.service.proxy.mux_links[key];
    let slot = connections.slab.vacant_key();
    let mux_stream = end.accept(id, slot)?;
    if matches!(side, Side::Primary(inbound) if inbound.is_present) {
        worker.shared.clients.proxied.fetch_add(1, Ordering::Relaxed);
        worker.shared.clients.loads[connections.index].fetch_add(1, Ordering::Relaxed);
        await_session(
            connections,
            worker,
            Transport::MuxStream(mux_stream),
            *peer,
            last_answered_kill(connections, key),
        );
        if has_moved {
            connections.slab[slot].attachment.proxying = Some(Box::new(Proxying::Resuming));
        }
    }
    Ok(())
}

fn await_session(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    transport: Transport,
    follower: Option<SocketAddr>,
    last_kill: u64,
) {
    worker.recorder.totals.connections_accepted += 1;
    let mut session = worker.new_session(Binding::Relayed);
    session.readiness.wait(Readiness::AwaitsSession);
    let connection = new_connection(transport, follower, session, worker.now);
    let proxying = Some(Proxying::arrived(last_kill));
    connections.slab.insert(Connection {
        attachment: Attachment { proxying, pending_replies: None },
        readable: true,
        is_told_of_room: true,
        ..connection
    });
}

/// Reads the session that precedes a client's bytes, and continues it when it is complete.
pub(super) fn receive_session(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    space: &mut [u8],
) {
    let connection = &mut connections.slab[slot];
    let has_moved = matches!(connection.attachment.proxying.as_deref(), Some(Proxying::Resuming));
    let is_incomplete = |input: &[u8]| match has_moved {
        true => MovedSession::length(input).is_none(),
        false => matches!(decode_session(input), Ok(None)),
    };
    while connection.readable && is_incomplete(connection.input.bytes()) {
        let Received::Bytes(count) = connection.receive(space) else {
            connection.broken = true;
            return;
        };
        worker.recorder.totals.bytes_read += count as u64;
        connection.input.extend(&space[..count]);
    }
    let has_arrived = match has_moved {
        _ if is_incomplete(connection.input.bytes()) => Ok(false),
        true => receive_moved(connections, worker, slot),
        false => receive_proxied(connections, worker, slot),
    };
    let connection = &mut connections.slab[slot];
    match has_arrived {
        Ok(true) => {}
        Ok(false) => connection.broken |= connection.finished || connection.session.closing,
        Err(why) => {
            connection.broken = true;
            connections.record_cut(worker, slot, &why);
        }
    }
}

/// Continues the complete session at the beginning of the input. Returns `false` if that has to wait, or why the
/// connection must be closed.
fn receive_proxied(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
) -> Result<bool, String> {
    if !knows_user(worker, connections.slab[slot].input.bytes()) {
        return Ok(false);
    }
    let connection = &mut connections.slab[slot];
    let mut input = connection.take_input();
    input.use_up(continue_proxied(connection, worker, input.bytes())?);
    connection.input = input;
    admit_proxied(connections, worker, slot);
    Ok(true)
}

/// The same for a session that has moved.
fn receive_moved(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
) -> Result<bool, String> {
    let input = connections.slab[slot].input.bytes();
    let length = MovedSession::length(input).unwrap_or_default();
    let (moved, _) = MovedSession::decode(&input[..length]).ok_or("its follower sent no session")?;
    if !knows_user(worker, &moved.proxied) {
        return Ok(false);
    }
    connections.slab[slot].input.use_up(length);
    connections.slab[slot].attachment.proxying = Some(Proxying::arrived(connections.service.proxy.last_kill));
    resume_session(connections, worker, slot, moved);
    if worker.shared.traces.is_on() {
        begin_trace(connections, worker, slot);
    }
    Ok(true)
}

/// Holds a client that is now known to the kills on its way, and to the limit of connections if it takes a socket.
fn admit_proxied(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
    let peer = connections.slab[slot].peer;
    let protocol = connections.slab[slot].session.protocol;
    if let Some(Proxying::Arrived { last_kill, .. }) = connections.slab[slot].attachment.proxying.as_deref()
        && has_escaped_kill(connections, worker, slot, *last_kill)
    {
        connections.slab[slot].broken = true;
    } else if connections.slab[slot].stream.own().is_some()
        && worker.shared.clients.own_count()
            > connections_max_for(worker.shared.settings.connections_max(), host_of(peer))
    {
        worker.recorder.totals.connections_refused += 1;
        connections.slab[slot].session.closing = true;
        let mut output = connections.take_output(slot);
        refuse_connection(protocol, &CommandError::TooManyClients, output.bytes());
        connections.send_unless_pending(worker, slot, output);
    } else if worker.shared.traces.is_on() {
        begin_trace(connections, worker, slot);
    }
}

impl Proxying {
    /// That of a client whose session has yet to be read. Its credentials give no user.
    fn arrived(last_kill: u64) -> Box<Self> {
        let credentials = Credentials { is_encrypted: true, certificate_names: Vec::new() };
        Box::new(Self::Arrived { credentials, last_kill })
    }
}
