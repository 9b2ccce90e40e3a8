//! A client's connection: the socket, unprocessed input and unsent output.
//!
//! Invariant: buffers exist only while they contain bytes; an idle connection consists of this struct. The
//! handler of the event loop reads and executes.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Interest, Token};
use slab::Slab;

use crate::net::input::Input;
use crate::net::output::Output;
use crate::net::stream::Read;
use crate::net::transport::Transport;
use crate::service::{Service, SessionState};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_machine::sockets::{Registry, has_hung_up};
use annulus_protocol::node::Limits;

/// A connection with a final error is closed after the client has sent nothing for this long …
const HALF_CLOSED_SILENCE: Duration = Duration::from_millis(500);

/// … and at the latest after this time.
const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection.
pub struct Connection<S: Service> {
    pub stream: Transport<S::MuxStream>,
    /// The address of the client; `None` for a client of the Unix socket.
    pub peer: Option<SocketAddr>,
    pub session: S::Session,
    pub attachment: S::Attachment,
    /// Received bytes that were not executed.
    pub input: Input,
    /// Bytes that the socket did not accept.
    pub output: Option<Box<Output>>,
    /// The group of changes that must be saved before the end of the output is sent; 0 if all may be sent.
    pub unsaved: u64,
    /// Whether the socket may have bytes to read.
    pub readable: bool,
    /// Whether the socket may accept more output, which was left for another turn.
    pub writable: bool,
    /// Whether the poll reports that the socket has room for output again.
    pub is_told_of_room: bool,
    /// Whether the client has closed its sending side, so that a short read does not mean that the socket is empty.
    pub read_closed: bool,
    /// Whether no more bytes will arrive.
    pub finished: bool,
    /// Whether the socket has failed.
    pub broken: bool,
    /// When the node has closed its sending side, after the last reply; it then waits for the client to close.
    pub half_closed_since: Option<Timestamp>,
    /// Whether it is in the list of connections with work.
    pub queued: bool,
    /// Memory of its task, or of the work on the replies that it is owed.
    pub working_bytes: usize,
    /// Bytes of memory charged for it.
    pub charged_bytes: usize,
    /// When bytes were last read or written.
    pub active_at: Timestamp,
    /// When the bytes that were last read may have arrived.
    pub received_at: Timestamp,
}

/// The result of a read.
pub enum Received {
    /// Number of bytes; may be 0.
    Bytes(usize),
    /// The connection failed.
    Failed(io::Error),
}

/// Finds a connection, unless it was closed.
pub trait BySession<S: Service> {
    fn client(&self, id: ConnectionId) -> Option<&Connection<S>>;

    fn client_mut(&mut self, id: ConnectionId) -> Option<&mut Connection<S>>;
}

impl<S: Service> BySession<S> for Slab<Connection<S>> {
    #[inline]
    fn client(&self, id: ConnectionId) -> Option<&Connection<S>> {
        self.get(id.slot).filter(|connection| connection.session.id() == id.session)
    }

    #[inline]
    fn client_mut(&mut self, id: ConnectionId) -> Option<&mut Connection<S>> {
        self.get_mut(id.slot).filter(|connection| connection.session.id() == id.session)
    }
}

impl<S: Service> Connection<S> {
    pub fn new(
        stream: Transport<S::MuxStream>,
        peer: Option<SocketAddr>,
        session: S::Session,
        now: Timestamp,
    ) -> Self {
        Self {
            stream,
            peer,
            session,
            attachment: S::Attachment::default(),
            input: Input::default(),
            output: None,
            unsaved: 0,
            readable: false,
            writable: false,
            is_told_of_room: peer.is_some(),
            read_closed: false,
            finished: false,
            broken: false,
            half_closed_since: None,
            queued: false,
            working_bytes: 0,
            charged_bytes: 0,
            active_at: now,
            received_at: now,
        }
    }

    /// Its name, if it has this slot.
    #[inline]
    pub fn id(&self, slot: usize) -> ConnectionId {
        ConnectionId { slot, session: self.session.id() }
    }

    /// Has the poll report its events.
    pub fn watch(&mut self, registry: &Registry, slot: usize) -> io::Result<()> {
        let Transport::Socket(stream) = &mut self.stream else { return Ok(()) };
        // A Unix socket reports room for output whenever its client has read, which would wake the worker once more
        // for each reply. So that is asked for only when the socket has been full.
        let interest = if self.is_told_of_room { BOTH_WAYS } else { Interest::READABLE };
        registry.register(stream.socket(), Token(slot + FIRST_CONNECTION), interest)
    }

    /// Whether a request is being processed elsewhere.
    #[inline]
    pub(crate) fn awaits_answer(&self) -> bool {
        self.session.waits() || S::owes_replies(&self.attachment)
    }

    /// Whether received bytes may contain a request.
    #[inline]
    pub fn has_requests(&self) -> bool {
        self.input.has_requests()
    }

    /// Reads once into `space`. After a short read the socket is empty, unless the client has closed its sending side.
    #[inline]
    pub fn receive(&mut self, space: &mut [u8]) -> Received {
        let read = self.stream.read(space);
        self.record_read(read)
    }

    /// Reads at most `bytes_max` bytes of a long argument into its own input, if need be through `space`.
    #[inline(never)]
    pub fn receive_long(&mut self, bytes_max: usize, space: &mut [u8]) -> Received {
        let read = self.input.read_long(bytes_max, |buffer, room| self.stream.read_into(buffer, room, space));
        self.record_read(read)
    }

    #[inline]
    fn record_read(&mut self, read: io::Result<Read>) -> Received {
        match read {
            Ok(Read { bytes: 0, .. }) => {
                self.finished = true;
                self.readable = false;
                Received::Bytes(0)
            }
            Ok(Read { bytes, is_full }) => {
                self.readable = is_full || self.read_closed;
                Received::Bytes(bytes)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.readable = false;
                Received::Bytes(0)
            }
            Err(error) if error.kind() == ErrorKind::Interrupted => Received::Bytes(0),
            Err(error) => Received::Failed(error),
        }
    }

    /// Bytes of replies that the socket did not accept.
    #[inline]
    pub fn waiting_bytes(&self) -> usize {
        self.output.as_ref().map_or(0, |output| output.waiting_bytes()) + self.stream.unsent_bytes()
    }

    /// Memory of its buffers.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        let output_bytes = self.output.as_ref().map_or(0, |output| output.allocated_bytes());
        S::attached_bytes(&self.attachment)
            + self.input.allocated_bytes()
            + self.working_bytes
            + self.session.allocated_bytes()
            + output_bytes
            + self.stream.allocated_bytes()
    }

    /// Takes the unprocessed input.
    #[inline]
    pub fn take_input(&mut self) -> Input {
        mem::take(&mut self.input)
    }

    /// Closes the sending side of the socket.
    pub(crate) fn shut_down(&mut self) -> io::Result<()> {
        self.stream.shut_down()
    }

    /// Whether so much output waits that no request is executed.
    #[inline]
    pub fn is_full(&self, limits: &Limits) -> bool {
        self.waiting_bytes() >= output_bytes_max(limits, self.input.len())
    }

    /// Whether it can continue without an event.
    #[inline]
    pub(crate) fn has_more(&self, limits: &Limits) -> bool {
        if self.writable && self.waiting_bytes() > 0 {
            return true;
        }
        if self.session.waits() {
            return false;
        }
        if self.session.is_closing() || self.is_full(limits) {
            // A client that reads too little gets an error after earlier requests are answered.
            let refused = self.input.len() >= limits.request_bytes_max && !self.session.is_closing();
            return if refused { !self.awaits_answer() } else { self.readable };
        }
        self.readable || self.has_requests()
    }

    /// Whether the client has been silent since the node closed its sending side, or has had enough time.
    pub fn may_close(&self, now: Timestamp) -> bool {
        self.half_closed_since.is_some_and(|since| {
            now > self.active_at.after(HALF_CLOSED_SILENCE) || now > since.after(HALF_CLOSED_TIMEOUT)
        })
    }

    /// Whether its client has taken all that it may have, and the further replies wait for a disk or for other nodes.
    pub fn awaits_commit(&self) -> bool {
        seeded_bug!(PendingReplyTimesOut => return false);
        self.unsaved > 0
            && !self.read_closed
            && self.stream.unsent_bytes() == 0
            && self.output.as_ref().is_none_or(|output| output.is_all_pending())
    }

    /// Learns whether its client has hung up since the last poll. A mux stream has no later news than that of its turn.
    pub fn check_hang_up(&mut self) {
        if let Transport::Socket(stream) = &mut self.stream {
            self.read_closed |= has_hung_up(stream.socket());
        }
    }

    /// The state of a waiting client.
    pub fn presence(&self) -> Presence {
        if self.broken || self.session.is_closing() || self.half_closed_since.is_some() {
            Presence::Gone
        } else if self.read_closed {
            Presence::Finished
        } else {
            Presence::Waits
        }
    }
}

/// The number of unsent bytes above which no request is executed; it depends on how many bytes of requests are
/// buffered.
#[inline]
pub const fn output_bytes_max(limits: &Limits, input_bytes: usize) -> usize {
    if input_bytes >= limits.request_bytes_max { limits.output_bytes_max } else { limits.output_bytes_high }
}

/// Names a connection of a worker. Its slot alone does not, because a later connection may have that slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnectionId {
    pub slot: usize,
    pub session: u64,
}

/// The state of a client that waits for a long command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    Waits,
    /// It has closed its sending side: it may be gone, or still wait for the reply.
    Finished,
    Gone,
}

/// The token of the connection in slot 0.
pub const FIRST_CONNECTION: usize = 4;

pub const BOTH_WAYS: Interest = Interest::READABLE.add(Interest::WRITABLE);
