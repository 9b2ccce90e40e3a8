//! Accepts connections, and passes each to the worker with the fewest.
//!
//! Invariant: a connection is counted for a worker before that worker gets it, so that many simultaneous ones are
//! evenly distributed. The limit applies to the whole node. At the limit, the oldest connection that is silent or
//! unauthenticated is closed for a new one; some connections are reserved for clients on this machine. Clients never
//! get the last file descriptors. If those run out all the same, accepting pauses.

use std::io::{ErrorKind, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::Ordering;

use mio::{Interest, Token};

use crate::execute::engine::Engine;
use crate::machine::process::spares_files_and_links;
use crate::machine::sockets::{Registry, TcpListener, TcpStream, real};
use crate::net::stream::Stream;
use crate::net::transport::Transport;
use crate::net::unix::UnixListener;
use crate::session::Protocol;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::shared::messages::{PortKind, ToWorker};
use crate::worker::connection::Connection;
use crate::worker::connections::Connections;
use crate::worker::{LISTENER, TLS_LISTENER, UNIX_LISTENER};
use annulus_core::config::LOOPBACK_CONNECTIONS;
use annulus_core::config::turn::ACCEPTED_MAX;

/// The token of the connection in slot 0.
pub(crate) const FIRST_CONNECTION: usize = 4;

pub(crate) const BOTH_WAYS: Interest = Interest::READABLE.add(Interest::WRITABLE);

const REFUSAL: &[u8] = b"-ERR max number of clients reached\r\n";

/// A socket at which clients connect.
pub(crate) enum Listener {
    Plain(TcpListener),
    Tls(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// What a poll watches, and its token.
    const fn source(&mut self) -> (&mut TcpListener, Token) {
        match self {
            Self::Plain(listener) => (listener, LISTENER),
            Self::Tls(listener) => (listener, TLS_LISTENER),
            Self::Unix(listener) => (&mut listener.source, UNIX_LISTENER),
        }
    }

    fn accept(&self) -> std::io::Result<(TcpStream, PortKind, Option<SocketAddr>)> {
        let (listener, port) = match self {
            Self::Plain(listener) => (listener, PortKind::Plain),
            Self::Tls(listener) => (listener, PortKind::Tls),
            Self::Unix(listener) => return Ok((listener.accept()?, PortKind::Unix, None)),
        };
        listener.accept().map(|(stream, peer)| (stream, port, Some(peer)))
    }
}

/// A listening socket of a worker.
pub(super) struct Acceptor {
    /// Index of the worker.
    index: usize,
    /// `None` when the node stops.
    listener: Option<Listener>,
    /// Whether the kernel may have connections to accept.
    pub(super) accepting: bool,
    /// Accepting has failed, and is repeated with the next housekeeping.
    again: bool,
}

impl Acceptor {
    pub(super) const fn new(index: usize, listener: Listener) -> Self {
        Self { index, listener: Some(listener), accepting: false, again: false }
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// An I/O error.
    pub(super) fn register(&mut self, registry: &Registry) -> std::io::Result<()> {
        let Some((listener, token)) = self.listener.as_mut().map(Listener::source) else { return Ok(()) };
        registry.register(listener, token, Interest::READABLE)
    }

    /// Stops accepting.
    pub(super) fn stop(&mut self, registry: &Registry) {
        if let Some(mut listener) = self.listener.take() {
            let _ = registry.deregister(listener.source().0);
        }
        self.accepting = false;
    }

    /// Repeats a failed attempt.
    pub(super) fn try_again(&mut self) {
        self.accepting |= self.listener.is_some() && std::mem::take(&mut self.again);
    }

    /// Accepts a bounded number of connections.
    #[inline]
    pub(super) fn accept(&mut self, engine: &mut Engine, connections: &mut Connections, registry: &Registry) {
        if !self.accepting {
            return;
        }
        for _ in 0..ACCEPTED_MAX {
            let Some(listener) = &self.listener else { return };
            match listener.accept() {
                Ok((stream, port, peer)) => self.place(engine, connections, registry, stream, port, peer),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.accepting = false;
                    return;
                }
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    // Out of file descriptors or memory: the next housekeeping tries again.
                    tracing::warn!(%error, "cannot accept a connection; the limit of open files may be too low");
                    (self.accepting, self.again) = (false, true);
                    return;
                }
            }
        }
    }

    /// Serves a new connection here, or passes it to the worker with the fewest.
    fn place(
        &self,
        engine: &mut Engine,
        connections: &mut Connections,
        registry: &Registry,
        mut stream: TcpStream,
        port: PortKind,
        peer: Option<SocketAddr>,
    ) {
        engine.recorder.totals.connections_accepted += 1;
        let most = connections_max_for(engine.shared.settings.connections_max(), host_of(peer));
        let has_descriptor = spares_files_and_links(&stream);
        let is_full = engine.shared.clients.own_count() >= most || !has_descriptor;
        let has_place = !is_full || close_silent(engine, connections, host_of(peer));
        if !has_descriptor {
            let why =
                "the remaining descriptors are kept for the node's files: raise the limit of open files";
            connections.limited_log.log_client(engine.now, "refused", peer, &why);
        }
        if !has_place || !has_descriptor {
            engine.recorder.totals.connections_refused += 1;
            if port != PortKind::Tls {
                let _ = stream.write(REFUSAL);
            }
            return;
        }
        let shared = &engine.shared;
        let load = |worker: &usize| shared.clients.loads[*worker].load(Ordering::Relaxed);
        let least = (0..shared.clients.loads.len())
            .filter(|it| !shared.turns.is_stuck(*it))
            .min_by_key(load)
            .unwrap_or(self.index);
        let target = if load(&least) < load(&self.index) { least } else { self.index };
        shared.clients.loads[target].fetch_add(1, Ordering::Relaxed);
        if target == self.index {
            return serve(self.index, engine, connections, registry, stream, port, peer);
        }
        match shared.mailboxes[target].send(ToWorker::Serve(stream, port, peer)) {
            Ok(()) => engine.recorder.totals.connections_handed_over += 1,
            Err(ToWorker::Serve(stream, ..)) => {
                shared.clients.loads[target].fetch_sub(1, Ordering::Relaxed);
                shared.clients.loads[self.index].fetch_add(1, Ordering::Relaxed);
                serve(self.index, engine, connections, registry, stream, port, peer);
            }
            Err(_) => {}
        }
    }
}

/// Serves a connection on the worker `index`, which has already counted it.
pub(super) fn serve(
    index: usize,
    engine: &Engine,
    connections: &mut Connections,
    registry: &Registry,
    socket: TcpStream,
    port: PortKind,
    peer: Option<SocketAddr>,
) {
    let entry = connections.slab.vacant_entry();
    let (slot, tuned) = (entry.key(), if port == PortKind::Unix { Ok(()) } else { socket.set_nodelay(true) });
    let local = local_address(engine, &socket, port);
    let opened = tuned.and_then(|()| {
        let stream = match engine.shared.clients.identity.get().filter(|_| port == PortKind::Tls) {
            Some(identity) => Stream::serve(socket, identity)?,
            None => Stream::open(socket),
        };
        let session = engine.new_session(Binding::Needless);
        let mut connection = Connection::new(Transport::Socket(stream), peer, session, engine.now);
        connection.watch(registry, slot).map(|()| connection)
    });
    let mut connection = match opened {
        Ok(connection) => connection,
        Err(error) => {
            tracing::warn!(%error, "cannot serve a connection");
            engine.shared.clients.loads[index].fetch_sub(1, Ordering::Relaxed);
            return;
        }
    };
    connection.session.details.local = local;
    connection.begin_session(&engine.shared);
    entry.insert(connection);
    if engine.shared.traces.is_on() {
        connections.trace(engine, slot);
    }
}

/// The address that a client has connected to, if it can differ from that of `--listen`. Members that listen on all
/// interfaces would otherwise have the same one.
fn local_address(engine: &Engine, socket: &TcpStream, port: PortKind) -> Option<Box<str>> {
    let is_wildcard = port == PortKind::Plain && engine.shared.clients.address.ip().is_unspecified();
    let socket = real(socket).filter(|_| is_wildcard || port == PortKind::Tls)?;
    Some(socket.local_addr().ok()?.to_string().into())
}

impl Connection {
    /// Has the poll report its events.
    pub(super) fn watch(&mut self, registry: &Registry, slot: usize) -> std::io::Result<()> {
        let Transport::Socket(stream) = &mut self.stream else { return Ok(()) };
        // A Unix socket reports room for output whenever its client has read, which would wake the worker once more
        // for each reply. So that is asked for only when the socket has been full.
        let interest = if self.is_told_of_room { BOTH_WAYS } else { Interest::READABLE };
        registry.register(stream.socket(), Token(slot + FIRST_CONNECTION), interest)
    }
}

/// Has the poll report when the sockets that have become full have room again. It does so at once if they have already.
#[cold]
pub(super) fn watch_congested(engine: &Engine, connections: &mut Connections, registry: &Registry) {
    while let Some(slot) = connections.congested.pop() {
        let transport = connections.slab.get_mut(slot).map(|connection| &mut connection.stream);
        let Some(Transport::Socket(stream)) = transport else { continue };
        if registry.reregister(stream.socket(), Token(slot + FIRST_CONNECTION), BOTH_WAYS).is_err() {
            connections.close(engine, slot);
        }
    }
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
fn close_silent(engine: &mut Engine, connections: &mut Connections, address: IpAddr) -> bool {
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
    connections.note_cut(engine, slot, "it was silent, and all connections are taken");
    connections.close(engine, slot);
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
            let (local, other) = ("127.0.0.1".parse().unwrap(), other.parse().unwrap());
            assert!(!may_take_place(other, local) && may_take_place(other, other));
            assert!(may_take_place(local, local) && may_take_place(local, other));
        }
    }
}
