//! Passes each new connection to the worker with the fewest.
//!
//! Invariant: a connection is counted for a worker before that worker gets it, so that many simultaneous ones are
//! evenly distributed. The limit applies to the whole node. At the limit, the oldest connection that is silent or
//! unauthenticated is closed for a new one; some connections are reserved for clients on this machine. Clients never
//! get the last file descriptors.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;

use crate::clients::connection::{begin_session, new_connection};
use crate::clients::trace::begin_trace;
use crate::state::features::{Connection, Connections};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_machine::process::spares_files_and_links;
use annulus_machine::sockets::{Registry, TcpStream, real};
use annulus_reactor::acceptor::{Accepted, PortKind};
use annulus_reactor::net::stream::Stream;
use annulus_shared::messages::ToWorker;
use annulus_shared::session::Protocol;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::readiness::Readiness;

/// Connections reserved for clients on the node's own machine; at most an eighth of all connections.
const LOOPBACK_CONNECTIONS: usize = 16;

const REFUSAL: &[u8] = b"-ERR max number of clients reached\r\n";

/// Serves a new connection here, or passes it to the worker with the fewest.
pub(crate) fn place(
    worker: &mut WorkerContext,
    connections: &mut Connections,
    registry: &Registry,
    mut accepted: Accepted,
) {
    let peer = accepted.peer;
    worker.recorder.totals.connections_accepted += 1;
    let most = connections_max_for(worker.shared.settings.connections_max(), host_of(peer));
    let has_descriptor = spares_files_and_links(&accepted.socket);
    let is_full = worker.shared.clients.own_count() >= most || !has_descriptor;
    let has_place = !is_full || close_silent(worker, connections, host_of(peer));
    if !has_descriptor {
        let why = "the remaining descriptors are kept for the node's files: raise the limit of open files";
        connections.limited_log.log_client(worker.now, "refused", peer, &why);
    }
    if !has_place || !has_descriptor {
        worker.recorder.totals.connections_refused += 1;
        if accepted.port != PortKind::Tls {
            let _ = accepted.socket.write(REFUSAL);
        }
        return;
    }
    let shared = &worker.shared;
    let load = |worker_index: &usize| shared.clients.loads[*worker_index].load(Ordering::Relaxed);
    let least = (0..shared.clients.loads.len())
        .filter(|it| !shared.turns.is_stuck(*it))
        .min_by_key(load)
        .unwrap_or(connections.index);
    let target = if load(&least) < load(&connections.index) { least } else { connections.index };
    shared.clients.loads[target].fetch_add(1, Ordering::Relaxed);
    if target == connections.index {
        return serve(worker, connections, registry, accepted);
    }
    match shared.mailboxes[target].send(ToWorker::Serve(accepted)) {
        Ok(()) => worker.recorder.totals.connections_handed_over += 1,
        Err(ToWorker::Serve(accepted)) => {
            shared.clients.loads[target].fetch_sub(1, Ordering::Relaxed);
            shared.clients.loads[connections.index].fetch_add(1, Ordering::Relaxed);
            serve(worker, connections, registry, accepted);
        }
        Err(_) => {}
    }
}

/// Serves a connection on this worker, which has already counted it.
pub(crate) fn serve(
    worker: &WorkerContext,
    connections: &mut Connections,
    registry: &Registry,
    Accepted { socket, port, peer }: Accepted,
) {
    let index = connections.index;
    let entry = connections.slab.vacant_entry();
    let slot = entry.key();
    let tuned = if port == PortKind::Unix { Ok(()) } else { socket.set_nodelay(true) };
    let local = local_address(worker, &socket, port);
    let opened = tuned.and_then(|()| {
        let stream = match worker.shared.clients.identity.get().filter(|_| port == PortKind::Tls) {
            Some(identity) => Stream::serve(socket, identity)?,
            None => Stream::open(socket),
        };
        let session = worker.new_session(Binding::Needless);
        let mut connection = new_connection(Transport::Socket(stream), peer, session, worker.now);
        connection.watch(registry, slot).map(|()| connection)
    });
    let mut connection = match opened {
        Ok(connection) => connection,
        Err(error) => {
            tracing::warn!(%error, "cannot serve a connection");
            worker.shared.clients.loads[index].fetch_sub(1, Ordering::Relaxed);
            return;
        }
    };
    connection.session.details.local = local;
    begin_session(&mut connection, &worker.shared);
    entry.insert(connection);
    if worker.shared.traces.is_on() {
        begin_trace(connections, worker, slot);
    }
}

/// The address that a client has connected to, if it can differ from that of `--listen`. Members that listen on all
/// interfaces would otherwise have the same one.
fn local_address(worker: &WorkerContext, socket: &TcpStream, port: PortKind) -> Option<Box<str>> {
    let is_wildcard = port == PortKind::Plain && worker.shared.clients.address.ip().is_unspecified();
    let socket = real(socket).filter(|_| is_wildcard || port == PortKind::Tls)?;
    Some(socket.local_addr().ok()?.to_string().into())
}

/// The machine of a client. Those of the Unix socket are on this one.
pub(crate) fn host_of(peer: Option<SocketAddr>) -> IpAddr {
    peer.map_or(Ipv4Addr::LOCALHOST.into(), |peer| peer.ip())
}

/// The number of connections that clients at this address may use, of `most` in total: some are reserved for clients on
/// this machine.
pub(crate) fn connections_max_for(most: usize, address: IpAddr) -> usize {
    if address.to_canonical().is_loopback() { most } else { most - LOOPBACK_CONNECTIONS.min(most / 8) }
}

/// Closes the oldest silent or unauthenticated connection to make room for a client at `address`. Returns `false` if
/// this worker has none. A remote client never displaces a loopback client.
#[cold]
fn close_silent(worker: &mut WorkerContext, connections: &mut Connections, address: IpAddr) -> bool {
    let silent = |connection: &Connection| {
        let session = &connection.session;
        connection.half_closed_since.is_none()
            && connection.stream.own().is_some()
            && !matches!(session.readiness, Readiness::AwaitsSession)
            && may_take_place(address, host_of(connection.peer))
            && (session.protocol == Protocol::Unknown || !session.is_authenticated())
    };
    let all = connections.slab.iter().filter(|(_, connection)| silent(connection));
    let oldest = all.min_by_key(|(_, connection)| connection.session.id).map(|(slot, _)| slot);
    let Some(slot) = oldest else { return false };
    connections.record_cut(worker, slot, "it was silent, and all connections are taken");
    connections.close(worker, slot);
    true
}

/// Whether a client at `address` may take the place of one at `other`.
fn may_take_place(address: IpAddr, other: IpAddr) -> bool {
    let is_local = |address: IpAddr| address.to_canonical().is_loopback();
    is_local(address) || !is_local(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_connections_are_for_clients_on_this_machine() {
        let most_for = |most, address: &str| connections_max_for(most, address.parse().expect("an address"));
        for local in ["127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1"] {
            assert_eq!(most_for(10_000, local), 10_000, "{local}");
        }
        for other in ["10.0.0.1", "::ffff:10.0.0.1", "2001:db8::1"] {
            assert_eq!(most_for(10_000, other), 10_000 - LOOPBACK_CONNECTIONS, "{other}");
            assert_eq!(most_for(16, other), 14, "an eighth at most");
            let local = "127.0.0.1".parse().unwrap();
            let other = other.parse().unwrap();
            assert!(!may_take_place(other, local) && may_take_place(other, other));
            assert!(may_take_place(local, local) && may_take_place(local, other));
        }
    }
}
