//! A TLS session on a non-blocking socket.
//!
//! Invariant: no data is sent before the other end is authenticated. Every complete record is decrypted when it
//! arrives, so that none waits for another event.

use std::io::{self, ErrorKind, IoSlice, Write};
use std::mem;

use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::pki_types::CertificateDer;
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};

use crate::net::stream::{Read, read};
use annulus_machine::sockets::TcpStream;
use annulus_protocol::config::READ_BYTES;
use annulus_protocol::tls::{Identity, Principal, reason};

/// Encrypted bytes that wait for a socket, beyond which no more are made.
const TLS_UNSENT_BYTES_HIGH: usize = 64 << 10;

/// The maximum payload of a record (RFC 8446, section 5.1).
const RECORD_BYTES_MAX: usize = 16 << 10;

/// Overhead of a record: header, content type and authentication tag.
const RECORD_OVERHEAD_BYTES: usize = 5 + 1 + 16;

/// A session and its buffers.
pub(super) struct Tls {
    session: Session,
    identity: Identity,
    /// Whether the other end is a client, and not a node.
    serves_client: bool,
    /// Whether the first record of a client is incomplete. The session has consumed nothing until then.
    awaits_hello: bool,
    buffers: Buffers,
}

enum Session {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// The buffers of a TLS session.
#[derive(Default)]
struct Buffers {
    /// The received part of an incomplete record.
    incoming: Vec<u8>,
    /// Data that is not encrypted yet, because the handshake is not complete.
    pending: Vec<u8>,
    /// Encrypted records; the first `sent` bytes are written to the socket.
    outgoing: Vec<u8>,
    sent: usize,
    /// The other end has closed the session.
    closed: bool,
    /// Decrypted data that `Stream::read` has not returned, after the first `read` bytes.
    unread: Vec<u8>,
    read: usize,
}

/// The common interface of client and server sessions.
trait Records {
    type Data;

    fn process<'c, 'i>(&'c mut self, incoming: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
}

impl Records for UnbufferedClientConnection {
    type Data = ClientConnectionData;

    fn process<'c, 'i>(&'c mut self, incoming: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(incoming)
    }
}

impl Records for UnbufferedServerConnection {
    type Data = ServerConnectionData;

    fn process<'c, 'i>(&'c mut self, incoming: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(incoming)
    }
}

impl Tls {
    /// The client side of a session with another node.
    pub(super) fn connect(identity: Identity) -> io::Result<Self> {
        let session = identity.connect().map_err(|error| explained(&error))?;
        Self::new(Session::Client(session), identity)
    }

    /// The server side of a session with another node.
    pub(super) fn accept(identity: Identity) -> io::Result<Self> {
        let session = identity.accept().map_err(|error| explained(&error))?;
        Self::new(Session::Server(session), identity)
    }

    /// The server side of a session with a client.
    pub(super) fn serve(identity: Identity) -> io::Result<Self> {
        let session = identity.serve().map_err(|error| explained(&error))?;
        Ok(Self { serves_client: true, awaits_hello: true, ..Self::new(Session::Server(session), identity)? })
    }

    fn new(session: Session, identity: Identity) -> io::Result<Self> {
        let mut tls = Self {
            session,
            identity,
            serves_client: false,
            awaits_hello: false,
            buffers: Buffers::default(),
        };
        tls.advance(&mut Vec::new(), &[])?;
        Ok(tls)
    }

    pub(super) fn client_names(&self) -> Vec<String> {
        self.identity.client_names(self.certificates())
    }

    pub(super) fn is_handshaking(&self) -> bool {
        match &self.session {
            Session::Client(session) => session.is_handshaking(),
            Session::Server(session) => session.is_handshaking(),
        }
    }

    /// Replaces the session by one that suits the client's hello, once its first record is complete.
    #[cold]
    fn choose_session(&mut self) -> io::Result<()> {
        let hello = &self.buffers.incoming[..];
        if let [_, _, _, high, low, payload @ ..] = hello
            && payload.len() >= usize::from(u16::from_be_bytes([*high, *low]))
        {
            self.session =
                Session::Server(self.identity.serve_hello(hello).map_err(|error| explained(&error))?);
            self.awaits_hello = false;
        }
        Ok(())
    }

    /// The verified certificates of the other end; none before the handshake is complete.
    pub(super) fn certificates(&self) -> &[CertificateDer<'static>] {
        let certificates = match &self.session {
            Session::Client(session) => session.peer_certificates(),
            Session::Server(session) => session.peer_certificates(),
        };
        // A resumed session has them after the hello, which anybody could have recorded and sent again.
        certificates.filter(|_| !self.is_handshaking()).unwrap_or_default()
    }

    /// The authenticated identity of the other end.
    pub(super) fn principal(&self) -> Principal {
        self.identity.principal(self.certificates())
    }

    /// Bytes that were accepted and are not written to the socket yet.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.buffers.outgoing.len() - self.buffers.sent + self.buffers.pending.len()
    }

    /// Memory held by the buffers, in bytes.
    pub(super) fn allocated_bytes(&self) -> usize {
        let Buffers { incoming, pending, outgoing, unread, .. } = &self.buffers;
        incoming.capacity() + pending.capacity() + outgoing.capacity() + unread.capacity()
    }

    /// Frees unused capacity.
    pub(super) fn give_back(&mut self) {
        let Buffers { incoming, pending, outgoing, .. } = &mut self.buffers;
        [incoming, pending, outgoing].into_iter().for_each(Vec::shrink_to_fit);
    }

    /// Reads once from the socket, and appends the decrypted data to `buffer`.
    pub(super) fn receive(&mut self, socket: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<Read> {
        self.buffers.incoming.reserve(READ_BYTES);
        let read = read(socket, &mut self.buffers.incoming).inspect_err(|_| self.buffers.free_incoming())?;
        if self.awaits_hello {
            self.choose_session()?;
        }
        let received = self.advance(buffer, &[]);
        // In case of an error, this sends the alert.
        let sent = self.send(socket);
        received.and(sent)?;
        self.buffers.free_incoming();
        Ok(if self.buffers.closed { Read { bytes: 0, is_full: false } } else { read })
    }

    /// Reads once, and keeps the decrypted data for [`Self::read`]; returns whether there may be more to read.
    pub(super) fn step_handshake(&mut self, socket: &mut TcpStream) -> io::Result<bool> {
        let mut unread = mem::take(&mut self.buffers.unread);
        let read = self.receive(socket, &mut unread);
        let has_data = !unread.is_empty();
        self.buffers.unread = unread;
        match read {
            Ok(Read { bytes: 0, .. }) if !has_data => Err(ErrorKind::UnexpectedEof.into()),
            Ok(Read { is_full, .. }) => Ok(is_full || has_data),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(has_data),
            Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Reads into `space`, for a caller that has no buffer of its own.
    pub(super) fn read(&mut self, socket: &mut TcpStream, space: &mut [u8]) -> io::Result<Read> {
        // If the socket is not read now, an event may have announced more.
        let mut more = true;
        while self.buffers.unread.is_empty() {
            let mut unread = Vec::new();
            let read = self.receive(socket, &mut unread)?;
            if read.bytes == 0 && unread.is_empty() {
                return Ok(read);
            }
            self.buffers.unread = unread;
            more = read.is_full;
        }
        let bytes = self.buffers.take_unread(space);
        Ok(Read { bytes, is_full: more || !self.buffers.unread.is_empty() })
    }

    /// Encrypts data and writes it to the socket; returns how much was accepted.
    pub(super) fn write(&mut self, socket: &mut TcpStream, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.send(socket)?;
        if self.unsent_bytes() >= TLS_UNSENT_BYTES_HIGH {
            return Err(ErrorKind::WouldBlock.into());
        }
        self.advance(&mut Vec::new(), slices)?;
        // The data is accepted. An error will be returned by the next call.
        let _ = self.send(socket);
        Ok(slices.iter().map(|slice| slice.len()).sum())
    }

    /// Writes encrypted records to the socket until it is full.
    pub(super) fn send(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        let Buffers { outgoing, sent, .. } = &mut self.buffers;
        while *sent < outgoing.len() {
            match socket.write(&outgoing[*sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => *sent += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        *sent = 0;
        outgoing.clear();
        outgoing.shrink_to(TLS_UNSENT_BYTES_HIGH);
        Ok(())
    }

    /// Ends the session: the other end learns that nothing was cut off.
    pub(super) fn close(&mut self, socket: &mut TcpStream) -> io::Result<()> {
        match &mut self.session {
            Session::Client(session) => close(session, &mut self.buffers.outgoing),
            Session::Server(session) => close(session, &mut self.buffers.outgoing),
        }
        self.send(socket)
    }

    /// Decrypts all complete records into `received`, and encrypts `data` once the handshake is complete.
    fn advance(&mut self, received: &mut Vec<u8>, data: &[IoSlice<'_>]) -> io::Result<()> {
        let result = match &mut self.session {
            Session::Client(session) => self.buffers.exchange(session, received, data),
            Session::Server(session) => self.buffers.exchange(session, received, data),
        };
        result.map_err(|error| match self.serves_client {
            true => io::Error::new(ErrorKind::InvalidData, reason(&error)),
            false => explained(&error),
        })
    }
}

impl Buffers {
    /// Frees the room for a read, unless it holds a part of a record.
    fn free_incoming(&mut self) {
        if self.incoming.is_empty() {
            self.incoming = Vec::new();
        }
    }

    /// Moves decrypted data to `space`; returns the number of bytes.
    fn take_unread(&mut self, space: &mut [u8]) -> usize {
        let rest = &self.unread[self.read..];
        let bytes = space.len().min(rest.len());
        space[..bytes].copy_from_slice(&rest[..bytes]);
        self.read += bytes;
        if self.read == self.unread.len() {
            self.unread = Vec::new();
            self.read = 0;
        }
        bytes
    }

    /// See [`Tls::advance`].
    fn exchange<S: Records>(
        &mut self,
        session: &mut S,
        received: &mut Vec<u8>,
        data: &[IoSlice<'_>],
    ) -> Result<(), rustls::Error> {
        let mut used = 0;
        let mut waiting = data;
        let result = loop {
            let UnbufferedStatus { mut discard, state, .. } = session.process(&mut self.incoming[used..]);
            let goes_on = match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record?;
                        discard += record.discard;
                        received.extend_from_slice(record.payload);
                    }
                    true
                }
                Ok(ConnectionState::EncodeTlsData(data)) => {
                    add_handshake(data, &mut self.outgoing)?;
                    true
                }
                // `outgoing` keeps the order.
                Ok(ConnectionState::TransmitTlsData(data)) => {
                    data.done();
                    true
                }
                Ok(ConnectionState::WriteTraffic(mut traffic)) => {
                    for slice in mem::take(&mut waiting) {
                        if slice.len() < RECORD_BYTES_MAX {
                            self.pending.extend_from_slice(slice);
                        } else {
                            encrypt(&mut traffic, &mut self.pending, &mut self.outgoing)?;
                            encrypt_slice(&mut traffic, slice, &mut self.outgoing)?;
                        }
                    }
                    encrypt(&mut traffic, &mut self.pending, &mut self.outgoing)?;
                    false
                }
                Ok(ConnectionState::PeerClosed) => {
                    self.closed = true;
                    true
                }
                Ok(_) => false,
                Err(error) => break Err(error),
            };
            used += discard;
            if !goes_on {
                break Ok(());
            }
        };
        // Tells the other end the reason.
        if result.is_err()
            && let Ok(ConnectionState::EncodeTlsData(alert)) = session.process(&mut []).state
        {
            add_handshake(alert, &mut self.outgoing)?;
        }
        self.incoming.drain(..used);
        waiting.iter().for_each(|slice| self.pending.extend_from_slice(slice));
        result
    }
}

/// Appends the record that ends a session, if the handshake is complete.
fn close<S: Records>(session: &mut S, outgoing: &mut Vec<u8>) {
    if let Ok(ConnectionState::WriteTraffic(mut traffic)) = session.process(&mut []).state {
        let closed =
            append(outgoing, RECORD_BYTES_MAX, |room| traffic.queue_close_notify(room).map_err(|_| None));
        debug_assert!(closed.is_ok(), "a record has room for it");
    }
}

/// Appends a handshake record.
fn add_handshake<D>(mut data: EncodeTlsData<'_, D>, outgoing: &mut Vec<u8>) -> Result<(), rustls::Error> {
    append(outgoing, 0, |room| {
        data.encode(room).map_err(|error| match error {
            EncodeError::InsufficientSize(error) => Some(error.required_size),
            EncodeError::AlreadyEncoded => None,
        })
    })
}

/// Encrypts the pending data and removes it.
fn encrypt<D>(
    traffic: &mut WriteTraffic<'_, D>,
    pending: &mut Vec<u8>,
    outgoing: &mut Vec<u8>,
) -> Result<(), rustls::Error> {
    if !pending.is_empty() {
        encrypt_slice(traffic, pending, outgoing)?;
        pending.clear();
        pending.shrink_to(RECORD_BYTES_MAX);
    }
    Ok(())
}

fn encrypt_slice<D>(
    traffic: &mut WriteTraffic<'_, D>,
    bytes: &[u8],
    outgoing: &mut Vec<u8>,
) -> Result<(), rustls::Error> {
    let records = bytes.len() / RECORD_BYTES_MAX + 1;
    append(outgoing, bytes.len() + records * RECORD_OVERHEAD_BYTES, |room| {
        traffic.encrypt(bytes, room).map_err(|error| match error {
            EncryptError::InsufficientSize(error) => Some(error.required_size),
            EncryptError::EncryptExhausted => None,
        })
    })
}

/// Calls `write` with `room` bytes at the end of `outgoing`; again with more, if it returns that it needs more.
fn append(
    outgoing: &mut Vec<u8>,
    mut room: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Result<(), rustls::Error> {
    let start = outgoing.len();
    loop {
        outgoing.resize(start + room, 0);
        let needed = match write(&mut outgoing[start..]) {
            Ok(written) => {
                outgoing.truncate(start + written);
                return Ok(());
            }
            Err(needed) => needed.filter(|needed| *needed > room),
        };
        room = needed.ok_or(rustls::Error::EncryptError)?;
    }
}

/// Explains the error of a blocking connection, if it is one of TLS.
pub fn explain(error: io::Error) -> io::Error {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref()).map(explained);
    tls.unwrap_or(error)
}

/// Translates TLS errors of a link between nodes to what an operator has to check.
pub(super) fn explained(error: &rustls::Error) -> io::Error {
    use rustls::{AlertDescription as Alert, CertificateError, Error as Tls};
    let why = match error {
        Tls::InvalidMessage(_) => {
            "it does not speak TLS: it has neither certificate nor cluster secret".into()
        }
        Tls::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            format!("{}: compare the secrets or authorities of both nodes", reason(error))
        }
        Tls::NoCertificatesPresented | Tls::InvalidCertificate(_) => reason(error),
        Tls::AlertReceived(
            Alert::UnknownCA
            | Alert::DecryptError
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::CertificateRequired
            | Alert::UnsupportedCertificate,
        ) => {
            format!("it rejects this node's certificate ({error}): compare the secrets or authorities")
        }
        _ => format!("TLS: {error}"),
    };
    io::Error::new(ErrorKind::InvalidData, why)
}
