//! Listens for clients, and accepts a bounded number of them in each turn.
//!
//! Invariant: if the process runs out of file descriptors or memory, accepting pauses, and the loop goes on.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use mio::{Interest, Token};

use crate::config::HOUSEKEEPING_INTERVAL;
use crate::net::unix::UnixListener;
use annulus_core::types::Timestamp;
use annulus_machine::sockets::{Registry, TcpListener, TcpStream};

/// Maximum number of connections accepted in a turn.
const ACCEPTED_MAX: usize = 64;

const LISTENER: Token = Token(0);
const TLS_LISTENER: Token = Token(2);
const UNIX_LISTENER: Token = Token(3);

/// A socket at which clients connect.
pub enum Listener {
    Plain(TcpListener),
    Tls(TcpListener),
    Unix(UnixListener),
}

/// A port for clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PortKind {
    Plain,
    Tls,
    Unix,
}

/// A client that has just connected.
pub struct Accepted {
    pub socket: TcpStream,
    pub port: PortKind,
    /// `None` for a client of the Unix socket.
    pub peer: Option<SocketAddr>,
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

    fn accept(&self) -> io::Result<Accepted> {
        let (listener, port) = match self {
            Self::Plain(listener) => (listener, PortKind::Plain),
            Self::Tls(listener) => (listener, PortKind::Tls),
            Self::Unix(listener) => {
                return Ok(Accepted { socket: listener.accept()?, port: PortKind::Unix, peer: None });
            }
        };
        listener.accept().map(|(socket, peer)| Accepted { socket, port, peer: Some(peer) })
    }
}

/// The listening sockets of an event loop.
pub(super) struct Acceptor {
    /// Each has the time at which it accepts next, if the kernel may have connections for it.
    listeners: Vec<(Listener, Option<Timestamp>)>,
    /// The earliest of these times.
    due_at: Option<Timestamp>,
}

impl Acceptor {
    pub(super) fn new(listeners: Vec<Listener>) -> Self {
        Self { listeners: listeners.into_iter().map(|listener| (listener, None)).collect(), due_at: None }
    }

    /// Starts to listen.
    ///
    /// # Errors
    /// An I/O error.
    pub(super) fn register(&mut self, registry: &Registry) -> io::Result<()> {
        for (listener, _) in &mut self.listeners {
            let (source, token) = listener.source();
            registry.register(source, token, Interest::READABLE)?;
        }
        Ok(())
    }

    /// Stops accepting.
    pub(super) fn stop(&mut self, registry: &Registry) {
        for (mut listener, _) in self.listeners.drain(..) {
            let _ = registry.deregister(listener.source().0);
        }
        self.due_at = None;
    }

    /// Records an event, if this is the token of a listener.
    pub(super) fn on_event(&mut self, token: Token) {
        for (listener, due_at) in &mut self.listeners {
            if listener.source().1 == token {
                *due_at = Some(Timestamp::default());
                self.due_at = *due_at;
            }
        }
    }

    #[inline]
    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        self.due_at.is_some_and(|due_at| due_at <= now)
    }

    /// Accepts a bounded number of connections at each listener that is due.
    pub(super) fn accept(&mut self, now: Timestamp, mut serve: impl FnMut(Accepted)) {
        for (listener, due_at) in &mut self.listeners {
            for _ in 0..ACCEPTED_MAX {
                if due_at.is_none_or(|due_at| now < due_at) {
                    break;
                }
                match listener.accept() {
                    Ok(accepted) => serve(accepted),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => *due_at = None,
                    Err(error)
                        if matches!(error.kind(), ErrorKind::ConnectionAborted | ErrorKind::Interrupted) => {}
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection; the limit of open files may be too low");
                        *due_at = Some(now.after(HOUSEKEEPING_INTERVAL / 2));
                    }
                }
            }
        }
        self.due_at = self.listeners.iter().filter_map(|(_, due_at)| *due_at).min();
    }
}
