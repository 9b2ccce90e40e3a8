//! Sockets of connections, over TCP, TLS or a Unix socket: blocking during the greeting, then polled.
//!
//! Invariant: a polled socket behaves like a plain one. A read fills the buffer as far as received data allows, so that
//! after a short read nothing is left; a write that the system cannot take now is reported as such.

use std::io::{self, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use annulus_client::open_socket;
use annulus_protocol::message::address::Address;
use mio::{Interest, Registry, Token};
use rustls::{ClientConnection, StreamOwned};

use crate::tls::Tls;

const BOTH_WAYS: Interest = Interest::READABLE.add(Interest::WRITABLE);

/// A socket that blocks.
pub enum BlockingSocket {
    /// Without encryption.
    Plain(TcpStream),
    /// A Unix socket, which has no encryption either.
    Unix(TcpStream),
    /// With TLS, after the handshake.
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

/// A socket for an event loop.
#[derive(Debug)]
pub struct Socket {
    stream: mio::net::TcpStream,
    session: Option<Box<ClientConnection>>,
    /// The events that are reported. A Unix socket has room for output whenever the server has read, and the server
    /// would pay for waking this process. So room is reported only once the socket has been full.
    interest: Interest,
    registration: Option<(Arc<Registry>, Token)>,
}

impl BlockingSocket {
    /// Connects. `timeout` is that of connecting, and of each read and write afterwards.
    pub fn open(address: impl Into<Address>, timeout: Duration, tls: Option<&Tls>) -> io::Result<Self> {
        let address = address.into();
        let socket = open_socket(address, timeout)?;
        socket.set_read_timeout(Some(timeout))?;
        socket.set_write_timeout(Some(timeout))?;
        if address.is_unix() {
            return Ok(Self::Unix(socket));
        }
        let Some(tls) = tls else { return Ok(Self::Plain(socket)) };
        Ok(Self::Tls(Box::new(tls.connect(address, socket)?)))
    }

    /// The socket of the system.
    #[must_use]
    pub fn stream(&self) -> &TcpStream {
        match self {
            Self::Plain(socket) | Self::Unix(socket) => socket,
            Self::Tls(stream) => &stream.sock,
        }
    }

    /// The same connection for an event loop.
    pub fn polled(self) -> io::Result<Socket> {
        let interest = if matches!(self, Self::Unix(_)) { Interest::READABLE } else { BOTH_WAYS };
        let (socket, session) = match self {
            Self::Plain(socket) | Self::Unix(socket) => (socket, None),
            Self::Tls(stream) => {
                let (session, socket) = stream.into_parts();
                (socket, Some(Box::new(session)))
            }
        };
        socket.set_nonblocking(true)?;
        Ok(Socket { stream: mio::net::TcpStream::from_std(socket), session, interest, registration: None })
    }
}

impl Socket {
    /// Has an event loop report its events.
    pub fn register(&mut self, registry: &Arc<Registry>, token: Token) -> io::Result<()> {
        self.registration = Some((Arc::clone(registry), token));
        registry.register(&mut self.stream, token, self.interest)
    }

    /// Has its event loop report its events under another token.
    pub fn move_to(&mut self, token: Token) -> io::Result<()> {
        self.registration = self.registration.take().map(|(registry, _)| (registry, token));
        self.report_again()
    }

    /// Has the event loop report once more what the socket is ready for.
    pub fn report_again(&mut self) -> io::Result<()> {
        let Some((registry, token)) = &self.registration else { return Ok(()) };
        registry.reregister(&mut self.stream, *token, self.interest)
    }

    fn write_plain(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.stream.write(bytes);
        if !self.interest.is_writable() && !written.as_ref().is_ok_and(|count| *count == bytes.len()) {
            self.interest = BOTH_WAYS;
            self.report_again()?;
        }
        written
    }
}

impl Read for BlockingSocket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) | Self::Unix(socket) => socket.read(buffer),
            Self::Tls(stream) => stream.read(buffer),
        }
    }
}

impl Write for BlockingSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(socket) | Self::Unix(socket) => socket.write(bytes),
            Self::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Plain(socket) | Self::Unix(socket) => socket.flush(),
            Self::Tls(stream) => stream.flush(),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &mut self.session else { return self.stream.read(buffer) };
        let mut filled = 0;
        while filled < buffer.len() {
            match session.reader().read(&mut buffer[filled..]) {
                Ok(0) => break,
                Ok(read) => {
                    filled += read;
                    continue;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            match session.read_tls(&mut self.stream) {
                // The next read reports the end of the stream.
                Err(error) if error.kind() == ErrorKind::WouldBlock && filled > 0 => break,
                Err(error) => return Err(error),
                Ok(_) => _ = session.process_new_packets().map_err(io::Error::other)?,
            }
        }
        Ok(filled)
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        // Encrypted data that is not sent yet goes first, so that it is bounded.
        self.flush()?;
        let Some(session) = &mut self.session else { return self.write_plain(bytes) };
        let written = session.writer().write(bytes)?;
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(written),
        }
    }

    /// Sends encrypted data that is left of the last write.
    fn flush(&mut self) -> io::Result<()> {
        let Some(session) = &mut self.session else { return Ok(()) };
        while session.wants_write() {
            session.write_tls(&mut self.stream)?;
        }
        Ok(())
    }
}
