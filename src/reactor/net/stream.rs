//! A socket, with or without TLS.
//!
//! Invariant: bytes arrive unchanged and in order, or reading fails.

use std::io::{self, IoSlice, Write};
use std::net::Shutdown;
use std::os::fd::AsRawFd;

use rustls::StreamOwned;

use crate::net::tap::Tap;
pub use crate::net::tls::explain;
use crate::net::tls::{Tls, explained};
use annulus_machine::sockets::{BlockingStream, TcpStream, receive_into};
use annulus_protocol::tls::{Identity, Principal};

/// A non-blocking socket, and its TLS session if it has one.
pub struct Stream {
    socket: TcpStream,
    layers: Option<Box<Layers>>,
}

/// What the bytes of a connection pass through. One test tells that a plain connection has neither.
#[derive(Default)]
struct Layers {
    tls: Option<Box<Tls>>,
    tap: Option<Box<Tap>>,
}

impl Layers {
    #[inline(never)]
    fn read(&mut self, socket: &mut TcpStream, space: &mut [u8]) -> io::Result<Read> {
        let read = match &mut self.tls {
            Some(tls) => tls.read(socket, space),
            None => read_plain(socket, space),
        };
        self.tap.iter_mut().for_each(|tap| tap.record_read(&read));
        read
    }

    #[inline(never)]
    fn write(&mut self, socket: &mut TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut write = || match &mut self.tls {
            Some(tls) => tls.write(socket, slices),
            None => socket.write_vectored(slices),
        };
        match &mut self.tap {
            Some(tap) => tap.write(write),
            None => write(),
        }
    }
}

/// The result of a read.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    /// Bytes that were received; 0 if the other end has closed the connection.
    pub bytes: usize,
    /// The buffer was filled, so the socket may contain more.
    pub is_full: bool,
}

impl Stream {
    /// A connection without TLS.
    pub const fn open(socket: TcpStream) -> Self {
        Self { socket, layers: None }
    }

    fn with(socket: TcpStream, tls: Option<Tls>) -> Self {
        Self { socket, layers: tls.map(|tls| Box::new(Layers { tls: Some(Box::new(tls)), tap: None })) }
    }

    #[inline]
    pub(super) fn tls(&self) -> Option<&Tls> {
        self.layers.as_ref()?.tls.as_deref()
    }

    /// The TLS session with its socket.
    #[inline]
    pub(super) fn tls_mut(&mut self) -> Option<(&mut Tls, &mut TcpStream)> {
        Some((self.layers.as_mut()?.tls.as_mut()?, &mut self.socket))
    }

    /// What records its reads and writes, if it is traced.
    pub(crate) fn tap(&mut self) -> Option<&mut Tap> {
        self.layers.as_mut()?.tap.as_deref_mut()
    }

    /// Begins or ends to record its reads and writes.
    pub(crate) fn set_tap(&mut self, tap: Option<Tap>) {
        self.layers.get_or_insert_default().tap = tap.map(Box::new);
        self.layers.take_if(|layers| layers.tls.is_none() && layers.tap.is_none());
    }

    /// The client side of a connection; with TLS if there is an identity.
    ///
    /// # Errors
    /// The operating system has no random numbers.
    pub fn connect(socket: TcpStream, identity: Option<Identity>) -> io::Result<Self> {
        Ok(Self::with(socket, identity.map(Tls::connect).transpose()?))
    }

    /// The server side of a connection; with TLS if there is an identity.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub fn accept(socket: TcpStream, identity: Option<Identity>) -> io::Result<Self> {
        Ok(Self::with(socket, identity.map(Tls::accept).transpose()?))
    }

    /// The server side of a connection with a client, which may present a certificate.
    ///
    /// # Errors
    /// As [`Self::connect`].
    pub fn serve(socket: TcpStream, identity: Identity) -> io::Result<Self> {
        Ok(Self::with(socket, Some(Tls::serve(identity)?)))
    }

    pub const fn socket(&mut self) -> &mut TcpStream {
        &mut self.socket
    }

    /// The file descriptor of the socket.
    pub fn descriptor(&self) -> i32 {
        self.socket.as_raw_fd()
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        self.tls().is_some()
    }

    /// Whether the other end has presented a valid certificate.
    pub(crate) fn is_certified(&self) -> bool {
        self.tls().is_some_and(|tls| !tls.certificates().is_empty())
    }

    /// The names in the client's certificate, the most specific first; none if certificates log nobody in.
    pub(crate) fn client_names(&self) -> Vec<String> {
        self.tls().map_or_else(Vec::new, Tls::client_names)
    }

    /// The authenticated identity of the other end. Valid once data was received.
    pub fn principal(&self) -> Principal {
        self.tls().map_or(Principal::AnyNode, Tls::principal)
    }

    /// Bytes that were accepted and are not written to the socket yet.
    #[inline]
    pub fn unsent_bytes(&self) -> usize {
        self.tls().map_or(0, Tls::unsent_bytes)
    }

    /// Memory held by the buffers, in bytes.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        self.tls().map_or(0, Tls::allocated_bytes)
    }

    /// Frees unused capacity.
    pub fn give_back(&mut self) {
        if let Some((tls, _)) = self.tls_mut() {
            tls.give_back();
        }
    }

    /// Reads once from the socket and appends the data to `buffer`, which must have spare capacity.
    ///
    /// # Errors
    /// An I/O error, or the other end could not be authenticated.
    pub fn receive(&mut self, buffer: &mut Vec<u8>) -> io::Result<Read> {
        match self.tls_mut() {
            None => read(&mut self.socket, buffer),
            Some((tls, socket)) => tls.receive(socket, buffer),
        }
    }

    /// Reads into `space`.
    ///
    /// # Errors
    /// As [`Self::receive`].
    #[inline]
    pub fn read(&mut self, space: &mut [u8]) -> io::Result<Read> {
        match &mut self.layers {
            None => read_plain(&mut self.socket, space),
            Some(layers) => layers.read(&mut self.socket, space),
        }
    }

    /// Reads at most `room` bytes into the spare capacity of `buffer`; `None` if they must pass through a layer.
    pub(crate) fn read_plain_into(&mut self, buffer: &mut Vec<u8>, room: usize) -> Option<io::Result<Read>> {
        let bytes = self.layers.is_none().then(|| receive_into(&mut self.socket, buffer, room))?;
        Some(bytes.map(|bytes| Read { bytes, is_full: bytes == room }))
    }

    /// Ends the sending direction; the other end learns of it after the last byte.
    ///
    /// # Errors
    /// The other end is gone.
    pub fn shut_down(&mut self) -> io::Result<()> {
        self.tls_mut().map_or(Ok(()), |(tls, socket)| tls.close(socket))?;
        self.socket.shutdown(Shutdown::Write)
    }
}

#[inline(always)]
fn read_plain(socket: &mut TcpStream, space: &mut [u8]) -> io::Result<Read> {
    let bytes = io::Read::read(socket, space)?;
    Ok(Read { bytes, is_full: bytes == space.len() })
}

/// Reads into uninitialised memory: clearing it first would cost more than most reads.
pub(super) fn read(socket: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<Read> {
    let room = buffer.capacity() - buffer.len();
    let bytes = receive_into(socket, buffer, room)?;
    Ok(Read { bytes, is_full: bytes == room })
}

impl Write for Stream {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.layers {
            None => self.socket.write(bytes),
            Some(layers) => layers.write(&mut self.socket, &[IoSlice::new(bytes)]),
        }
    }

    #[inline]
    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.layers {
            None => self.socket.write_vectored(slices),
            Some(layers) => layers.write(&mut self.socket, slices),
        }
    }

    /// Writes what was accepted to the socket. A full socket is not an error.
    fn flush(&mut self) -> io::Result<()> {
        self.tls_mut().map_or(Ok(()), |(tls, socket)| tls.send(socket))
    }
}

/// A blocking socket, with or without TLS.
pub trait Blocking: io::Read + Write {}

impl<S: io::Read + Write> Blocking for S {}

/// The client side of a blocking connection; with TLS if there is an identity.
///
/// # Errors
/// The operating system has no random numbers.
pub fn connect_blocking(
    socket: BlockingStream,
    identity: Option<&Identity>,
) -> io::Result<Box<dyn Blocking>> {
    let Some(identity) = identity else { return Ok(Box::new(socket)) };
    Ok(Box::new(StreamOwned::new(identity.connect_blocking().map_err(|error| explained(&error))?, socket)))
}

/// The server side of a blocking connection; with TLS if there is an identity.
///
/// # Errors
/// The operating system has no random numbers.
pub fn accept_blocking(socket: BlockingStream, identity: Option<&Identity>) -> io::Result<Box<dyn Blocking>> {
    let Some(identity) = identity else { return Ok(Box::new(socket)) };
    Ok(Box::new(StreamOwned::new(identity.accept_blocking().map_err(|error| explained(&error))?, socket)))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::net::TcpListener;

    use super::*;
    use annulus_protocol::config::READ_BYTES;
    use annulus_protocol::tls::authority::Secret;

    /// Two ends of a connection.
    fn pair(identities: [Option<Identity>; 2]) -> [Stream; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let [client, server] = [client, listener.accept().unwrap().0].map(|socket| {
            socket.set_nonblocking(true).unwrap();
            TcpStream::from_std(socket)
        });
        let [connects, accepts] = identities;
        [Stream::connect(client, connects).unwrap(), Stream::accept(server, accepts).unwrap()]
    }

    fn identity(secrets: &[u8]) -> Option<Identity> {
        let secrets: Vec<_> = secrets.iter().map(|byte| Secret::new(&[*byte; 32]).unwrap()).collect();
        Some(Identity::of_secrets(&secrets[0], &secrets[1..]).unwrap())
    }

    fn receive(stream: &mut Stream, received: &mut Vec<u8>) -> io::Result<()> {
        received.reserve(READ_BYTES);
        match stream.receive(received) {
            Ok(Read { bytes: 0, .. }) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => stream.flush(),
        }
    }

    /// Sends `data` in both directions at once, in slices of several lengths.
    fn exchange(ends: &mut [Stream; 2], data: &[u8]) -> io::Result<()> {
        let mut sent = [0; 2];
        let mut received = [Vec::new(), Vec::new()];
        while received.iter().any(|received| received.len() < data.len()) {
            for (end, stream) in ends.iter_mut().enumerate() {
                let rest = &data[sent[end]..];
                let (first, rest) = rest.split_at(rest.len().min(1 + sent[end] % 5000));
                let (second, rest) = rest.split_at(rest.len().min(100_000));
                let slices = [first, second, &rest[..rest.len().min(10)]].map(IoSlice::new);
                if !first.is_empty() {
                    match stream.write_vectored(&slices) {
                        Ok(count) => sent[end] += count,
                        Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                        Err(error) => return Err(error),
                    }
                }
                receive(stream, &mut received[end])?;
            }
        }
        assert!(received.iter().all(|received| received == data));
        assert_eq!(ends.each_ref().map(Stream::unsent_bytes), [0; 2]);
        Ok(())
    }

    #[test]
    fn data_arrives_unchanged_with_and_without_tls() {
        let mut random = fastrand::Rng::with_seed(1);
        let data: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(8 << 20).collect();
        for identities in
            [[None, None], [identity(&[1]), identity(&[1])], [identity(&[1, 2]), identity(&[2, 1])]]
        {
            let mut ends = pair(identities);
            exchange(&mut ends, &data).unwrap();
            exchange(&mut ends, b"short").unwrap();
            assert_eq!(ends[0].principal(), Principal::AnyNode);
        }
    }

    #[test]
    fn data_that_arrives_while_earlier_data_is_read_is_announced() {
        let [mut client, mut server] = pair([identity(&[1]), identity(&[1])]);
        // The handshake, and then one record that is read in two parts.
        client.write_all(&[1; 10_000]).unwrap();
        let mut space = [0; 6000];
        let mut first = Err(ErrorKind::WouldBlock.into());
        for _ in 0..1000 {
            let _ = receive(&mut client, &mut Vec::new());
            first = first.or_else(|_| server.read(&mut space));
        }
        assert!(matches!(first, Ok(Read { bytes: 6000, is_full: true })), "{first:?}");
        client.write_all(&[2; 10]).unwrap();
        // An event for these bytes came before the rest is read, and is not repeated.
        let second = server.read(&mut space).unwrap();
        assert!(second.bytes == 4000 && second.is_full, "{second:?}");
        wait_for(|| matches!(server.read(&mut space), Ok(Read { bytes: 10, .. })));
    }

    /// Repeats until it holds: the loopback device delivers at once.
    fn wait_for(mut holds: impl FnMut() -> bool) {
        assert!((0..100_000).any(|_| holds()));
    }

    #[test]
    fn who_does_not_know_the_secret_gets_no_data_and_both_ends_say_why() {
        for (identities, expected) in [
            ([identity(&[1]), identity(&[2])], "compare the secrets"),
            ([identity(&[1]), identity(&[1, 2])], ""),
            ([None, identity(&[1])], "does not speak TLS"),
        ] {
            let mut ends = pair(identities);
            ends[0].write_all(&[7; 100]).unwrap();
            let mut received = [Vec::new(), Vec::new()];
            let mut errors = Vec::new();
            for turn in 0..100 {
                errors.extend(receive(&mut ends[turn % 2], &mut received[turn % 2]).err());
            }
            assert_eq!(received[1].is_empty(), !expected.is_empty());
            assert_eq!(errors.is_empty(), expected.is_empty(), "{errors:?}");
            assert!(errors.first().is_none_or(|error| error.to_string().contains(expected)), "{errors:?}");
        }
    }
}
