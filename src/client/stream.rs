//! The byte stream of a connection: TCP, TLS over it, or a Unix socket.
//!
//! Invariant: the socket blocks, except within a method. A write can stop when the server has sent something, so one
//! thread can send any number of requests to a server that waits until its replies are read.

use std::io::{self, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
#[cfg(feature = "tls")]
use rustls::ClientConnection;

#[cfg(feature = "tls")]
use crate::config::CHUNK_BYTES;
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
    /// Only TLS has a buffer here, because its session reads a few kilobytes at a time.
    socket: BufReader<TcpStream>,
    #[cfg(feature = "tls")]
    session: Option<Box<ClientConnection>>,
}

/// Why [`Stream::write_until_input`] has returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Writing {
    /// The socket has taken all bytes.
    Done,
    /// The socket is full, and a read would return at once.
    HasInput,
}

impl Stream {
    pub(crate) fn plain(socket: TcpStream) -> Self {
        Self {
            socket: BufReader::with_capacity(0, socket),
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
        let mut session = options.connect_to(hosts).map_err(io::Error::other)?;
        while session.is_handshaking() {
            session.complete_io(&mut socket)?;
        }
        Ok(Self { socket: BufReader::with_capacity(CHUNK_BYTES, socket), session: Some(session.into()) })
    }

    /// Whether the node has sent data or closed the connection.
    pub(crate) fn is_stale(&self) -> bool {
        let socket = self.socket.get_ref();
        let peeked = socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0]));
        let idle = peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        socket.set_nonblocking(false).is_err() || !idle
    }

    #[cfg(feature = "cli")]
    pub(crate) fn set_read_timeout(&self, timeout: Duration) -> io::Result<()> {
        self.socket.get_ref().set_read_timeout(Some(timeout))
    }

    /// Writes all bytes, and reads nothing meanwhile.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)?;
        self.flush()
    }

    /// Writes `unsent` and removes from it what was taken. It must be called again until it is done. It times out if
    /// the server neither reads nor writes for the shorter of the socket's timeouts.
    pub(crate) fn write_until_input(&mut self, unsent: &mut &[u8]) -> io::Result<Writing> {
        self.socket.get_ref().set_nonblocking(true)?;
        let written = self.write_or_wait(unsent);
        self.socket.get_ref().set_nonblocking(false).and(written)
    }

    fn write_or_wait(&mut self, unsent: &mut &[u8]) -> io::Result<Writing> {
        loop {
            let written = match *unsent {
                [] => self.flush().map(|()| None),
                bytes => self.write(bytes).map(Some),
            };
            match written {
                Ok(None) => return Ok(Writing::Done),
                Ok(Some(bytes)) => *unsent = &unsent[bytes..],
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if self.wait_for_room_or_input()? => return Ok(Writing::HasInput),
                Err(_) => {}
            }
        }
    }

    /// Returns whether there is input.
    fn wait_for_room_or_input(&mut self) -> io::Result<bool> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            // Some records have no data, such as a ticket, so a socket that can be read proves nothing.
            while session.wants_read() {
                match decrypt_more(session, &mut self.socket) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        return wait_until_ready(self.socket.get_ref()).map(|_| false);
                    }
                    decrypted => decrypted?,
                }
            }
            return Ok(true);
        }
        wait_until_ready(self.socket.get_ref())
    }
}

/// Waits until a socket can be read or written, and returns whether it can be read.
fn wait_until_ready(socket: &TcpStream) -> io::Result<bool> {
    let timeout = [socket.read_timeout()?, socket.write_timeout()?].into_iter().flatten().min();
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    let mut polled = [PollFd::new(socket, PollFlags::IN | PollFlags::OUT)];
    match poll(&mut polled, timeout.as_ref()) {
        Ok(0) => Err(io::ErrorKind::TimedOut.into()),
        Ok(_) | Err(Errno::INTR) => Ok(polled[0].revents().contains(PollFlags::IN)),
        Err(error) => Err(error.into()),
    }
}

#[cfg(feature = "tls")]
fn decrypt_more(session: &mut ClientConnection, socket: &mut impl Read) -> io::Result<()> {
    if session.read_tls(socket)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    session.process_new_packets().map(drop).map_err(io::Error::other)
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            while session.wants_read() {
                decrypt_more(session, &mut self.socket)?;
            }
            return session.reader().read(buffer);
        }
        self.socket.read(buffer)
    }
}

/// With TLS, the last bytes stay in the session until a flush.
impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.flush()?;
        #[cfg(feature = "tls")]
        if let Some(session) = &mut self.session {
            return session.writer().write(bytes);
        }
        self.socket.get_mut().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        #[cfg(feature = "tls")]
        while let Some(session) = self.session.as_mut().filter(|session| session.wants_write()) {
            // A vectored write of the standard library would raise SIGPIPE, if the program has not disabled it.
            match session.write_tls(&mut Unvectored(self.socket.get_ref())) {
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }
}

/// A socket that is written one buffer at a time.
#[cfg(feature = "tls")]
struct Unvectored<'s>(&'s TcpStream);

#[cfg(feature = "tls")]
impl Write for Unvectored<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
