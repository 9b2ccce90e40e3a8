//! Sockets and polls that are real or simulated, with the methods of `mio` and `std::net` that a node uses.

use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::time::Duration;

use mio::event::Source;
use mio::{Interest, Token};

use super::{Handle, issuer, kernel};

pub type TcpStream = Socket<mio::net::TcpStream>;
pub type TcpListener = Socket<mio::net::TcpListener>;
pub type BlockingStream = Socket<std::net::TcpStream>;
pub type Registry = Poll;

/// A socket.
#[derive(Debug)]
pub enum Socket<R> {
    Real(R),
    Simulated(Open),
}

/// A simulated socket, which is closed when this is dropped.
#[derive(Debug)]
pub struct Open(pub Handle);

impl Open {
    pub(crate) fn receive_into(&self, buffer: &mut Vec<u8>, room: usize) -> io::Result<usize> {
        issuer().read(self.0, room, &mut |bytes| buffer.extend_from_slice(bytes))
    }

    pub(crate) fn has_hung_up(&self) -> bool {
        issuer().has_hung_up(self.0)
    }

    pub(crate) fn set_reads(&self, reads: bool) {
        issuer().set_reads(self.0, reads);
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if let Some(kernel) = kernel() {
            kernel.close(self.0);
        }
    }
}

/// The socket of the operating system, unless it is simulated.
pub const fn real(socket: &TcpStream) -> Option<&mio::net::TcpStream> {
    match socket {
        Socket::Real(socket) => Some(socket),
        Socket::Simulated(_) => None,
    }
}

/// A node only shows and compares the number. A simulated socket has the lowest, so descriptors never run out.
impl AsRawFd for TcpStream {
    fn as_raw_fd(&self) -> RawFd {
        real(self).map_or(0, AsRawFd::as_raw_fd)
    }
}

impl<R: Read> Read for Socket<R> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Real(socket) => socket.read(space),
            Self::Simulated(socket) => {
                issuer().read(socket.0, space.len(), &mut |bytes| space[..bytes.len()].copy_from_slice(bytes))
            }
        }
    }
}

impl<R: Write> Write for Socket<R> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Real(socket) => socket.write(bytes),
            Self::Simulated(socket) => issuer().write(socket.0, &[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Self::Real(socket) => socket.write_vectored(parts),
            Self::Simulated(socket) => issuer().write(socket.0, parts),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl TcpStream {
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        match kernel() {
            None => mio::net::TcpStream::connect(address).map(Self::Real),
            Some(kernel) => Ok(Self::Simulated(Open(kernel.connect(address)))),
        }
    }

    pub fn from_std(socket: std::net::TcpStream) -> Self {
        Self::Real(mio::net::TcpStream::from_std(socket))
    }

    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Real(socket) => socket.peer_addr(),
            Self::Simulated(socket) => issuer().peer_address(socket.0),
        }
    }

    /// A simulated socket reports its error when it is next read or written.
    pub fn take_error(&self) -> io::Result<Option<io::Error>> {
        real(self).map_or(Ok(None), mio::net::TcpStream::take_error)
    }

    pub fn set_nodelay(&self, is_on: bool) -> io::Result<()> {
        real(self).map_or(Ok(()), |socket| socket.set_nodelay(is_on))
    }

    pub fn shutdown(&self, how: Shutdown) -> io::Result<()> {
        match self {
            Self::Real(socket) => return socket.shutdown(how),
            Self::Simulated(socket) => issuer().shut_down(socket.0),
        }
        Ok(())
    }
}

impl From<TcpStream> for BlockingStream {
    fn from(socket: TcpStream) -> Self {
        match socket {
            Socket::Real(socket) => Self::Real(socket.into()),
            Socket::Simulated(socket) => Self::Simulated(socket),
        }
    }
}

impl BlockingStream {
    pub fn connect_timeout(address: &SocketAddr, timeout: Duration) -> io::Result<Self> {
        let Some(kernel) = kernel() else {
            return std::net::TcpStream::connect_timeout(address, timeout).map(Self::Real);
        };
        let socket = Open(kernel.connect(*address));
        kernel.set_timeout(socket.0, timeout);
        // A write waits until the connection is established.
        kernel.write(socket.0, &[]).map(|_| Self::Simulated(socket))
    }
}

/// Makes a socket block, each time for at most `timeout`.
pub fn block_for(socket: &BlockingStream, timeout: Duration) -> io::Result<()> {
    match socket {
        Socket::Real(socket) => return super::super::sockets::block_real_for(socket, timeout),
        Socket::Simulated(socket) => issuer().set_timeout(socket.0, timeout),
    }
    Ok(())
}

impl TcpListener {
    pub fn from_std(listener: std::net::TcpListener) -> Self {
        Self::Real(mio::net::TcpListener::from_std(listener))
    }

    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        match (self, kernel()) {
            (Self::Real(listener), _) => listener.accept().map(|(socket, from)| (Socket::Real(socket), from)),
            (Self::Simulated(listener), Some(kernel)) => {
                let socket = Open(kernel.accept(listener.0)?);
                kernel.peer_address(socket.0).map(|from| (Socket::Simulated(socket), from))
            }
            // The thread that answers clients while a node loads its values is a real one.
            (Self::Simulated(_), None) => Err(io::ErrorKind::WouldBlock.into()),
        }
    }
}

/// A queue of events.
pub enum Poll {
    Real(mio::Poll),
    Simulated(Handle),
}

/// What has happened to a socket.
#[derive(Clone, Copy, Debug)]
pub struct Event {
    /// The token of the socket.
    pub token: Token,
    /// It has bytes or connections, or the other end has closed it.
    pub is_readable: bool,
    /// The other end sends nothing more.
    pub is_read_closed: bool,
    /// The other end takes nothing more.
    pub is_write_closed: bool,
    /// It has failed.
    pub is_error: bool,
}

/// The events of one call of [`Poll::poll`].
pub struct Events {
    real: mio::Events,
    ready: Vec<Event>,
}

/// Wakes the owner of a poll.
pub enum Waker {
    /// That of a real poll.
    Real(mio::Waker),
    /// That of a simulated one.
    Simulated(Handle, Token),
}

impl Poll {
    pub fn new() -> io::Result<Self> {
        kernel()
            .map_or_else(|| mio::Poll::new().map(Self::Real), |kernel| Ok(Self::Simulated(kernel.new_poll())))
    }

    pub const fn registry(&self) -> &Registry {
        self
    }

    pub fn poll(&mut self, events: &mut Events, timeout: Option<Duration>) -> io::Result<()> {
        events.ready.clear();
        match self {
            Self::Real(poll) => {
                poll.poll(&mut events.real, timeout)?;
                events.ready.extend(events.real.iter().map(|event| Event {
                    token: event.token(),
                    is_readable: event.is_readable(),
                    is_read_closed: event.is_read_closed(),
                    is_write_closed: event.is_write_closed(),
                    is_error: event.is_error(),
                }));
            }
            Self::Simulated(poll) => {
                issuer().poll(*poll, timeout.expect("a node never waits for ever"), &mut events.ready);
            }
        }
        Ok(())
    }

    pub fn register(&self, socket: &mut Socket<impl Source>, token: Token, of: Interest) -> io::Result<()> {
        match (self, socket) {
            (Self::Real(poll), Socket::Real(socket)) => return poll.registry().register(socket, token, of),
            (Self::Simulated(poll), Socket::Simulated(socket)) => {
                issuer().register(socket.0, Some((*poll, token)));
            }
            _ => unreachable!("a node is real or simulated as a whole"),
        }
        Ok(())
    }

    /// A simulated socket reports all events, whatever the interest is.
    pub fn reregister(&self, socket: &mut TcpStream, token: Token, of: Interest) -> io::Result<()> {
        match (self, socket) {
            (Self::Real(poll), Socket::Real(socket)) => poll.registry().reregister(socket, token, of),
            _ => Ok(()),
        }
    }

    /// Adds or removes a simulated poll as a reader of a socket. A real one is returned, for the caller to do that.
    pub(crate) fn set_simulated_reader(
        &self,
        socket: &TcpStream,
        token: Option<Token>,
    ) -> Option<&mio::Registry> {
        match (self, socket) {
            (Self::Real(poll), _) => return Some(poll.registry()),
            (Self::Simulated(poll), Socket::Simulated(socket)) => issuer().set_reader(socket.0, *poll, token),
            _ => unreachable!("a node is real or simulated as a whole"),
        }
        None
    }

    pub fn deregister(&self, socket: &mut Socket<impl Source>) -> io::Result<()> {
        match (self, socket) {
            (Self::Real(poll), Socket::Real(socket)) => return poll.registry().deregister(socket),
            (Self::Simulated(_), Socket::Simulated(socket)) => issuer().register(socket.0, None),
            _ => unreachable!("a node is real or simulated as a whole"),
        }
        Ok(())
    }
}

impl Event {
    pub const fn token(&self) -> Token {
        self.token
    }

    pub const fn is_readable(&self) -> bool {
        self.is_readable
    }

    pub const fn is_read_closed(&self) -> bool {
        self.is_read_closed
    }

    pub const fn is_write_closed(&self) -> bool {
        self.is_write_closed
    }

    pub const fn is_error(&self) -> bool {
        self.is_error
    }
}

impl Events {
    pub fn with_capacity(capacity: usize) -> Self {
        Self { real: mio::Events::with_capacity(capacity), ready: Vec::with_capacity(capacity) }
    }

    pub fn iter(&self) -> std::slice::Iter<'_, Event> {
        self.ready.iter()
    }

    pub const fn is_empty(&self) -> bool {
        self.ready.is_empty()
    }
}

impl<'e> IntoIterator for &'e Events {
    type Item = &'e Event;
    type IntoIter = std::slice::Iter<'e, Event>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl Waker {
    pub fn new(registry: &Registry, token: Token) -> io::Result<Self> {
        match registry {
            Poll::Real(poll) => mio::Waker::new(poll.registry(), token).map(Self::Real),
            Poll::Simulated(poll) => Ok(Self::Simulated(*poll, token)),
        }
    }

    pub fn wake(&self) -> io::Result<()> {
        match self {
            Self::Real(waker) => return waker.wake(),
            Self::Simulated(poll, token) => issuer().wake(*poll, *token),
        }
        Ok(())
    }
}
