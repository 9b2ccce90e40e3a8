//! Accepts connections, and passes each to the worker with the fewest.
//!
//! Invariant: a connection is counted for a worker before that worker gets it, so that many simultaneous ones are
//! evenly distributed. The limit applies to the whole node. At the limit, the oldest connection that is silent or
//! unauthenticated is closed for a new one; some connections are reserved for clients on this machine. Clients never
//! get the last file descriptors. If those run out all the same, accepting pauses.

use std::io::{ErrorKind, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;

use mio::{Interest, Token};

use crate::config::LOOPBACK_CONNECTIONS;
use crate::config::turn::ACCEPTED_MAX;
use crate::server::execute::engine::Engine;
use crate::server::machine::process::spares_files_and_links;
use crate::server::machine::sockets::{Registry, TcpListener, TcpStream};
use crate::server::net::stream::Stream;
use crate::server::session::{Protocol, Session};
use crate::server::shared::messages::{PortKind, ToWorker};
use crate::server::worker::connection::Connection;
use crate::server::worker::connections::Connections;

/// The token of the connection in slot 0.
pub(super) const FIRST_CONNECTION: usize = 3;

const REFUSAL: &[u8] = b"-ERR max number of clients reached\r\n";

/// The listening socket of a worker.
pub(super) struct Acceptor {
    /// Index of the worker.
    index: usize,
    port: PortKind,
    /// `None` when the node stops.
    listener: Option<TcpListener>,
    /// Whether the kernel may have connections to accept.
    pub(super) accepting: bool,
    /// Accepting has failed, and is repeated with the next housekeeping.
    again: bool,
}

impl Acceptor {
    pub(super) const fn new(index: usize, port: PortKind, listener: TcpListener) -> Self {
        Self { index, port, listener: Some(listener), accepting: false, again: false }
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// An I/O error.
    pub(super) fn register(&mut self, registry: &Registry, token: Token) -> std::io::Result<()> {
        let Some(listener) = &mut self.listener else { return Ok(()) };
        registry.register(listener, token, Interest::READABLE)
    }

    /// Stops accepting.
    pub(super) fn stop(&mut self, registry: &Registry) {
        if let Some(mut listener) = self.listener.take() {
            let _ = registry.deregister(&mut listener);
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
                Ok((stream, address)) => self.place(engine, connections, registry, stream, address),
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
        address: SocketAddr,
    ) {
        engine.recorder.totals.connections_accepted += 1;
        let most = connections_max_for(engine.shared.settings.connections_max(), address.ip());
        let has_descriptor = spares_files_and_links(&stream);
        let is_full = engine.shared.connections() >= most || !has_descriptor;
        let has_place = !is_full || close_silent(engine, connections, address.ip());
        if !has_descriptor {
            let why =
                "the remaining descriptors are kept for the node's files: raise the limit of open files";
            connections.limited_log.log_client(engine.now, "refused", Some(address), &why);
        }
        if !has_place || !has_descriptor {
            engine.recorder.totals.connections_refused += 1;
            if self.port == PortKind::Plain {
                let _ = stream.write(REFUSAL);
            }
            return;
        }
        let shared = &engine.shared;
        let load = |worker: &usize| shared.loads[*worker].load(Ordering::Relaxed);
        let least = (0..shared.loads.len()).min_by_key(load).unwrap_or(self.index);
        let target = if load(&least) < load(&self.index) { least } else { self.index };
        shared.loads[target].fetch_add(1, Ordering::Relaxed);
        if target == self.index {
            return serve(self.index, engine, connections, registry, stream, self.port);
        }
        match shared.mailboxes[target].send(ToWorker::Serve(stream, self.port)) {
            Ok(()) => engine.recorder.totals.connections_handed_over += 1,
            Err(ToWorker::Serve(stream, port)) => {
                shared.loads[target].fetch_sub(1, Ordering::Relaxed);
                shared.loads[self.index].fetch_add(1, Ordering::Relaxed);
                serve(self.index, engine, connections, registry, stream, port);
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
    mut socket: TcpStream,
    port: PortKind,
) {
    let entry = connections.slab.vacant_entry();
    let token = Token(entry.key() + FIRST_CONNECTION);
    let registered = registry.register(&mut socket, token, Interest::READABLE | Interest::WRITABLE);
    let peer = socket.peer_addr().ok();
    let opened = registered.and_then(|()| {
        socket.set_nodelay(true)?;
        match engine.shared.identity.get().filter(|_| port == PortKind::Tls) {
            Some(identity) => Stream::serve(socket, identity),
            None => Ok(Stream::open(socket)),
        }
    });
    let stream = match opened {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(%error, "cannot serve a connection");
            engine.shared.loads[index].fetch_sub(1, Ordering::Relaxed);
            return;
        }
    };
    let id = engine.shared.next_connection.fetch_add(1, Ordering::Relaxed);
    let session = Session::new(id, engine.now, false, !engine.standalone);
    let mut connection = Connection::new(stream, peer, session, engine.now);
    connection.begin_session(&engine.shared);
    entry.insert(connection);
    if engine.shared.traces.is_on() {
        connections.trace(engine, token.0 - FIRST_CONNECTION);
    }
}

/// The number of connections that clients at this address may use, of `most` in total: some are reserved for clients on
/// this machine.
fn connections_max_for(most: usize, address: IpAddr) -> usize {
    if address.to_canonical().is_loopback() { most } else { most - LOOPBACK_CONNECTIONS.min(most / 8) }
}

/// Closes the oldest silent or unauthenticated connection to make room for a client at `address`. Returns `false` if
/// this worker has none. A remote client never displaces a loopback client.
#[cold]
fn close_silent(engine: &mut Engine, connections: &mut Connections, address: IpAddr) -> bool {
    let silent = |connection: &Connection| {
        let session = &connection.session;
        connection.half_closed_since.is_none()
            && may_take_place(address, connection.peer.map(|peer| peer.ip()))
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
fn may_take_place(address: IpAddr, other: Option<IpAddr>) -> bool {
    let is_local = |address: IpAddr| address.to_canonical().is_loopback();
    is_local(address) || !other.is_some_and(is_local)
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
            assert!(!may_take_place(other, Some(local)) && may_take_place(other, Some(other)));
            assert!(may_take_place(local, Some(local)) && may_take_place(local, Some(other)));
        }
    }
}
