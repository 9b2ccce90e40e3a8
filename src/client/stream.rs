//! The byte stream of a connection: TCP, TLS over it, or a Unix socket.
//!
//! Invariant: one thread may read while another writes. Neither holds the lock of the TLS session while it waits for
//! the socket.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpStream};
#[cfg(feature = "tls")]
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

#[cfg(feature = "tls")]
use rustls::ClientConnection;

#[cfg(feature = "tls")]
use crate::config::client::CHUNK_BYTES;
use annulus_protocol::message::address::{Address, SocketPath};
#[cfg(feature = "tls")]
use annulus_protocol::tls::TlsOptions;

/// Opens a blocking socket. A Unix socket gets the type of a TCP stream too, because only its addresses differ.
///
/// # Errors
/// An error of the system, or a timeout.
pub fn open_socket(address: Address, timeout: Duration) -> io::Result<TcpStream> {
    match address {
        Address::Tcp(address) => {
            let socket = TcpStream::connect_timeout(&address, timeout)?;
            socket.set_nodelay(true).map(|()| socket)
        }
        Address::Unix(path) => open_unix_socket(path, timeout),
    }
}

/// Connecting blocks while the queue of a node that hangs is full, and the standard library has no timeout for that. So
/// a thread connects, which ends when the node goes on or ends.
#[cfg(unix)]
fn open_unix_socket(path: SocketPath, timeout: Duration) -> io::Result<TcpStream> {
    let (sender, connected) = std::sync::mpsc::channel();
    let connect = move || sender.send(std::os::unix::net::UnixStream::connect(path));
    std::thread::Builder::new().name("annulus-client-connect".to_owned()).spawn(connect)?;
    let socket = connected.recv_timeout(timeout).map_err(|_| io::ErrorKind::TimedOut)??;
    Ok(std::os::fd::OwnedFd::from(socket).into())
}

#[cfg(not(unix))]
fn open_unix_socket(_: SocketPath, _: Duration) -> io::Result<TcpStream> {
    Err(io::ErrorKind::Unsupported.into())
}

#[derive(Debug)]
pub(crate) struct Stream {
    socket: TcpStream,
    #[cfg(feature = "tls")]
    session: Option<Mutex<Session>>,
}

/// A TLS session, with received bytes that it has not decrypted yet.
#[cfg(feature = "tls")]
#[derive(Debug)]
struct Session {
    connection: ClientConnection,
    received: Vec<u8>,
}

impl Stream {
    pub(crate) const fn plain(socket: TcpStream) -> Self {
        Self {
            socket,
            #[cfg(feature = "tls")]
            session: None,
        }
    }

    /// Encrypts the connection; blocks until both sides are authenticated, the server as one of `hosts`.
    #[cfg(feature = "tls")]
    pub(crate) fn encrypted(
        mut socket: TcpStream,
        options: &TlsOptions,
        hosts: &[String],
    ) -> io::Result<Self> {
        let mut connection = options.connect_to(hosts).map_err(io::Error::other)?;
        while connection.is_handshaking() {
            connection.complete_io(&mut socket)?;
        }
        Ok(Self { socket, session: Some(Mutex::new(Session { connection, received: Vec::new() })) })
    }

    /// Whether the node has sent data or closed the connection.
    pub(crate) fn is_stale(&self) -> bool {
        let peeked = self.socket.set_nonblocking(true).and_then(|()| self.socket.peek(&mut [0]));
        let idle = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        self.socket.set_nonblocking(false).is_err() || !idle
    }

    #[cfg(feature = "cli")]
    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.set_read_timeout(Some(timeout))
    }

    /// Closes the connection, which unblocks a thread that reads or writes.
    pub(crate) fn close(&self) {
        // An error means that it is closed already.
        let _ = self.socket.shutdown(Shutdown::Both);
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&*self).read(buffer)
    }
}

impl Read for &Stream {
    #[cfg(not(feature = "tls"))]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (&self.socket).read(buffer)
    }

    #[cfg(feature = "tls")]
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &self.session else { return (&self.socket).read(buffer) };
        let mut chunk = Vec::new();
        loop {
            {
                let mut session = lock(session);
                session.received.append(&mut chunk);
                if let Some(bytes) = session.decrypt(buffer)? {
                    return Ok(bytes);
                }
            }
            chunk.resize(CHUNK_BYTES, 0);
            let received = (&self.socket).read(&mut chunk)?;
            if received == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            chunk.truncate(received);
        }
    }
}

impl Write for &Stream {
    #[cfg(not(feature = "tls"))]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        (&self.socket).write(bytes)
    }

    #[cfg(feature = "tls")]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let Some(session) = &self.session else { return (&self.socket).write(bytes) };
        let mut encrypted = Vec::new();
        let written = lock(session).encrypt(bytes, &mut encrypted)?;
        (&self.socket).write_all(&encrypted)?;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(feature = "tls")]
fn lock(session: &Mutex<Session>) -> MutexGuard<'_, Session> {
    session.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(feature = "tls")]
impl Session {
    /// Decrypts received bytes into `buffer`; `None` if more must be received.
    fn decrypt(&mut self, buffer: &mut [u8]) -> io::Result<Option<usize>> {
        loop {
            match self.connection.reader().read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return read.map(Some),
            }
            if self.received.is_empty() {
                return Ok(None);
            }
            let taken = self.connection.read_tls(&mut self.received.as_slice())?;
            self.received.drain(..taken);
            self.connection.process_new_packets().map_err(io::Error::other)?;
        }
    }

    /// Encrypts the beginning of `bytes` into `encrypted`; returns its length.
    fn encrypt(&mut self, bytes: &[u8], encrypted: &mut Vec<u8>) -> io::Result<usize> {
        let written = self.connection.writer().write(bytes)?;
        while self.connection.wants_write() {
            self.connection.write_tls(encrypted)?;
        }
        Ok(written)
    }
}
