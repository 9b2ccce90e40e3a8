//! A connection to another node: a socket with its buffers.
//!
//! Invariant: messages are sent completely, or the connection is closed. While too many answers wait to be sent,
//! nothing is read. [`Incoming`] and [`Outgoing`] handle the framing.

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};

use annulus_cluster::config::TURN_BYTES;
use annulus_cluster::link::{Incoming, Outgoing, ReceivedMessage, Taken};
use annulus_core::types::Timestamp;
use annulus_machine::sockets::{Event, TcpStream, real};
use annulus_protocol::codec::handshake::HANDSHAKE_BYTES;
use annulus_protocol::codec::{FrameLimits, ProtocolError};
use annulus_protocol::message::peer::OperationId;
use annulus_protocol::tls::Principal;
use annulus_reactor::net::stream::{Read, Stream};

/// TCP keep-alive: idle time before the first probe, interval of probes and number of probes. It detects a node that
/// disappeared without closing the connection.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);

/// See [`KEEPALIVE_AFTER`].
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// See [`KEEPALIVE_AFTER`].
const KEEPALIVE_RETRIES: u32 = 3;

/// How long sent bytes may stay unacknowledged by the other machine's kernel.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(25);

/// One end of a connection.
pub struct Wire {
    stream: Stream,
    /// The address of the other end, if it was connected at the start.
    peer: Option<SocketAddr>,
    incoming: Incoming,
    outgoing: Outgoing,
    /// Whether the socket may accept more than was written in the last turn.
    has_room: bool,
    /// Whether the socket may have bytes to read.
    readable: bool,
    /// Whether the other end has closed, so that a short read does not mean that the socket is empty.
    read_closed: bool,
}

impl Wire {
    pub fn new(mut stream: Stream) -> Self {
        // These options detect a machine that has vanished: keepalive on an idle link, the timeout for unacknowledged
        // data on others. If the kernel refuses them, the link works without.
        let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_AFTER).with_interval(KEEPALIVE_INTERVAL);
        if let Some(socket) = real(stream.socket()).map(SockRef::from) {
            let _ = socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_RETRIES));
            #[cfg(target_os = "linux")]
            let _ = socket.set_tcp_user_timeout(Some(UNCONFIRMED_MAX));
        }
        let incoming = Incoming::default();
        let outgoing = Outgoing::default();
        let peer = stream.socket().peer_addr().ok();
        Self { stream, peer, incoming, outgoing, has_room: false, readable: false, read_closed: false }
    }

    /// The address of the other end, if it was connected at the start.
    pub const fn peer(&self) -> Option<SocketAddr> {
        self.peer
    }

    pub const fn socket(&mut self) -> &mut TcpStream {
        self.stream.socket()
    }

    /// Who the other end has proved to be: to be asked once it has said something.
    pub fn principal(&self) -> Principal {
        self.stream.principal()
    }

    /// Whether the next read is a step of a TLS handshake.
    #[inline]
    pub fn has_handshake_step(&self) -> bool {
        self.stream.is_handshaking() && self.readable
    }

    /// Returns the socket, if no unprocessed bytes were read from it.
    pub fn into_stream(self) -> Option<Stream> {
        (self.incoming.unused_bytes() == 0 && self.outgoing.waiting_bytes() == 0).then_some(self.stream)
    }

    /// Records an I/O event.
    pub fn on_event(&mut self, event: &Event) {
        self.readable |= event.is_readable() || event.is_error();
        self.read_closed |= event.is_read_closed();
    }

    /// Whether there is more to read or write than fits into a turn.
    pub fn has_more(&self) -> bool {
        let more_to_read =
            if self.incoming.is_held_back() { !self.outgoing.is_full() } else { self.readable };
        more_to_read || self.has_room
    }

    /// See [`Outgoing::is_busy`].
    pub fn is_busy(&self) -> bool {
        self.outgoing.is_busy()
    }

    /// Bytes of memory that it takes, including long messages that wait to be sent.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        self.incoming.allocated_bytes() + self.outgoing.allocated_bytes() + self.stream.allocated_bytes()
    }

    /// The part of them that belongs to its longest message.
    pub fn longest_bytes(&self) -> usize {
        self.incoming.long_bytes().max(self.outgoing.longest_bytes())
    }

    /// Frees unused capacity of its buffers.
    pub fn give_back(&mut self) {
        self.incoming.give_back();
        self.outgoing.give_back();
        self.stream.give_back();
    }

    /// Whether an incomplete message or unsent bytes make no progress. To be called periodically.
    pub fn is_late(&mut self, now: Timestamp) -> bool {
        self.incoming.is_late(now, self.readable) || self.outgoing.is_late(now)
    }

    /// The buffer of short messages to send.
    pub fn output(&mut self) -> &mut Vec<u8> {
        self.outgoing.short()
    }

    /// The messages to send.
    pub fn outgoing(&mut self) -> &mut Outgoing {
        &mut self.outgoing
    }

    /// Bytes that the socket has not accepted.
    pub fn waiting_bytes(&self) -> usize {
        self.outgoing.waiting_bytes() + self.stream.unsent_bytes()
    }

    /// The operation of the long message that is being received.
    pub fn coming(&self) -> Option<OperationId> {
        self.incoming.coming()
    }

    /// Reads from the socket, up to about the limit of a turn; returns the number of bytes.
    ///
    /// # Errors
    /// An I/O error, or the other end has closed. Bytes received before can still be processed.
    pub fn receive(&mut self) -> io::Result<usize> {
        let mut received = 0;
        while self.readable && !self.incoming.is_held_back() && received < TURN_BYTES {
            match self.stream.receive(self.incoming.room()) {
                Ok(Read { bytes: 0, .. }) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(Read { bytes, is_full }) => {
                    received += bytes;
                    self.readable = is_full || self.read_closed;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(received)
    }

    /// Takes the handshake and its extension, if both are complete.
    pub fn take_handshake(&mut self) -> Option<([u8; HANDSHAKE_BYTES], Vec<u8>)> {
        self.incoming.take_handshake()
    }

    /// Passes each complete message to `use_message`, until it returns an error.
    ///
    /// # Errors
    /// An error of `use_message`, or a malformed frame. The link must be closed.
    pub fn messages<E: From<ProtocolError>>(
        &mut self,
        limits: &FrameLimits,
        mut use_message: impl FnMut(ReceivedMessage<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.incoming.messages(limits, |messages| {
            messages.iter().flatten().try_for_each(|message| use_message(*message))?;
            Ok(messages.len())
        })
    }

    /// Passes several complete messages at a time, like [`Incoming::messages`], with the buffer for answers.
    ///
    /// # Errors
    /// As for [`Incoming::messages`].
    pub fn messages_together<E: From<ProtocolError>>(
        &mut self,
        limits: &FrameLimits,
        mut use_messages: impl FnMut(&[Option<ReceivedMessage<'_>>], &mut Outgoing) -> Result<usize, E>,
    ) -> Result<(), E> {
        let Self { incoming, outgoing, .. } = self;
        incoming.messages(limits, |messages| use_messages(messages, outgoing))
    }

    /// Writes to the socket, up to about the limit of a turn.
    ///
    /// # Errors
    /// An I/O error.
    pub fn flush(&mut self) -> io::Result<Taken> {
        let taken = self.outgoing.write_to(&mut self.stream)?;
        if self.stream.unsent_bytes() > 0 {
            self.stream.flush()?;
        }
        self.has_room = taken.has_room;
        Ok(taken)
    }
}
