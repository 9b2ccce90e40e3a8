//! A link to another node, on the connecting side: of a worker, for requests and their answers, or of the control
//! thread, for messages.
//!
//! Invariant: a link is up only after the other node has accepted it, with the process id in the topology. A link that
//! is down holds no messages. An idle link of a worker sends heartbeats, so that an answer is always expected sooner or
//! later. If the other node is silent for too long, the link is closed; that does not declare the node dead.

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod config;
pub mod mux_link;
mod wire;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use mio::{Interest, Token};

use crate::config::HANDSHAKE_TIMEOUT;
use annulus_cluster::config::{SILENCE_MAX, WAITING_WARNED_MIN};
use annulus_cluster::link::{Breach, LinkLiveness, Retry, Staged};
use annulus_core::types::{NodeNumber, ProcessId, Timestamp};
use annulus_machine::sockets::{Event, Registry, TcpStream};
use annulus_protocol::codec::addresses::{NodeAddress, decode_addresses};
use annulus_protocol::codec::handshake::{Handshake, LinkRefusal, Purpose, decode_handshake};
use annulus_protocol::codec::peer::{Heartbeat, encode_heartbeat};
use annulus_protocol::tls::{CurrentIdentity, Principal};
use annulus_reactor::net::stream::Stream;

pub use wire::Wire;

/// The first token of links to other nodes, which are numbered by node.
pub const LINKS: usize = 1 << 62;

/// The first token of inbound links, which are numbered by slot.
pub const INBOUND: usize = LINKS + (1 << 60);
/// The token of the listener for other nodes.
pub const PEER_LISTENER: Token = Token(INBOUND + (1 << 60));

/// A link, on the connecting side.
pub struct Link {
    /// The node at the other end, as it has identified itself.
    node: Option<NodeNumber>,
    /// Its address in the topology log.
    pub address: SocketAddr,
    /// Another address that nodes have reported, and whether that is in use or being tried; the two alternate.
    offered: Option<SocketAddr>,
    at_offered: bool,
    token: Token,
    /// Whether messages on this link are answered.
    answered: bool,
    state: State,
    retry: Retry,
    /// Whether the last failure was logged: it is logged once until the link is up again.
    reported: bool,
    /// When its first attempt has failed.
    first_failed_at: Option<Timestamp>,
    /// The process at the other end, when the link was last up.
    process_id: Option<ProcessId>,
    /// Peer addresses that the other end has sent.
    addresses: Vec<NodeAddress>,
}

enum State {
    /// Not connected; no attempt before this time.
    Down { until: Timestamp },
    /// Connected, and waiting for the handshake since this time.
    Greeting { wire: Wire, since: Timestamp },
    /// Established.
    Up { wire: Wire, liveness: LinkLiveness },
}

/// Why a link ended, or could not be established.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("{0}")]
    Kernel(#[from] io::Error),
    #[error("it sent an invalid message: {0}")]
    Protocol(#[from] annulus_protocol::codec::ProtocolError),
    #[error("it uses TLS, and this node has neither --cluster-secret-file nor --tls-cert")]
    Encrypted,
    #[error("it sent a message that is not allowed on this link")]
    Misplaced,
    #[error("its stream for subscribers is out of order, replaced by a later one, or beyond the limits")]
    Stream,
    #[error("the limit of {0} links is reached")]
    TooMany(usize),
    #[error("it did not ask to join in time")]
    NotJoining,
    #[error("it sent a message that only nodes of the cluster may send")]
    NotANode,
    #[error("it sent messages before the handshake was complete")]
    Hasty,
    #[error("it did not complete the handshake in time; clients connect to the address of --listen")]
    NoHandshake,
    #[error("it did not answer for {} s", SILENCE_MAX.as_secs())]
    Silent,
    #[error("its process is gone, and another process of the node has connected")]
    Superseded,
    #[error("a message was not received completely in time, or the answers were not read")]
    Slow,
    #[error(
        "its buffers held {held} bytes, the most of all, and together they held more than the limit of {limit}"
    )]
    Greatest { held: usize, limit: usize },
    #[error("{0}")]
    Refused(LinkRefusal),
}

impl LinkError {
    /// Whether the other end closed the link or its process ended. If a machine vanishes, this is `false`.
    pub fn is_goodbye(&self) -> bool {
        use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
        let goodbyes = [BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof];
        matches!(self, Self::Kernel(error) if goodbyes.contains(&error.kind()))
    }
}

/// The change of a link's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkEvent {
    None,
    Up,
    Lost,
}

impl Link {
    /// Returns a link that is not connected yet; `answered` says whether its messages are answered.
    pub fn new(address: SocketAddr, token: Token, answered: bool) -> Self {
        let state = State::Down { until: Timestamp::default() };
        Self {
            node: None,
            address,
            offered: None,
            at_offered: false,
            token,
            answered,
            state,
            retry: Retry::default(),
            reported: false,
            first_failed_at: None,
            process_id: None,
            addresses: Vec::new(),
        }
    }

    /// Records another possible address of the node, to be tried if it is unreachable.
    pub fn offer(&mut self, address: SocketAddr) {
        if !self.is_up() && address != self.address && self.offered != Some(address) {
            self.offered = Some(address);
            self.at_offered = true;
            self.try_now();
        }
    }

    /// The address that is used or tried now.
    pub fn current_address(&self) -> SocketAddr {
        self.offered.filter(|_| self.at_offered).unwrap_or(self.address)
    }

    /// The latest known address of the node.
    pub fn latest_address(&self) -> SocketAddr {
        if self.is_up() { self.current_address() } else { self.offered.unwrap_or(self.address) }
    }

    /// Takes the peer addresses that the other end has sent.
    pub fn take_addresses(&mut self) -> Vec<NodeAddress> {
        std::mem::take(&mut self.addresses)
    }

    /// Ends the pause before the next attempt: the node may be back.
    pub fn try_now(&mut self) {
        if let State::Down { until } = &mut self.state {
            *until = Timestamp::default();
            self.retry.forget();
        }
    }

    pub fn is_up(&self) -> bool {
        matches!(self.state, State::Up { .. })
    }

    /// Whether the link is up and the other end has not answered for longer than this.
    #[inline]
    pub fn is_silent_for(&self, now: Timestamp, longest: Duration) -> bool {
        matches!(&self.state, State::Up { liveness, .. } if liveness.is_silent_for(now, longest))
    }

    /// Counts the other end's silence from now on, until something arrives.
    pub fn expect_answer(&mut self, now: Timestamp) {
        if let State::Up { liveness, .. } = &mut self.state {
            liveness.expect(now);
        }
    }

    /// Leaves a pause of this thread out of the other end's silence.
    pub fn record_pause(&mut self, pause: Duration) {
        if let State::Up { liveness, .. } = &mut self.state {
            liveness.record_pause(pause);
        }
    }

    /// Bytes of memory in its buffers.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        match &self.state {
            State::Up { wire, .. } | State::Greeting { wire, .. } => wire.allocated_bytes(),
            State::Down { .. } => 0,
        }
    }

    /// Frees unused capacity of its buffers.
    pub fn give_back(&mut self) {
        if let State::Up { wire, .. } | State::Greeting { wire, .. } = &mut self.state {
            wire.give_back();
        }
    }

    /// The process at the other end, if the link is up.
    pub fn process_id(&self) -> Option<ProcessId> {
        self.process_id.filter(|_| self.is_up())
    }

    /// Records an I/O event.
    pub fn on_event(&mut self, event: &Event) {
        if let State::Up { wire, .. } | State::Greeting { wire, .. } = &mut self.state {
            wire.on_event(event);
        }
    }

    /// Whether it has more to read than fits into a turn.
    pub fn has_more(&self) -> bool {
        match &self.state {
            State::Up { wire, .. } | State::Greeting { wire, .. } => wire.has_more(),
            State::Down { .. } => false,
        }
    }

    /// Connects if it is time to, sends the handshake of `introduce`, and reads. `accept` checks the handshake of the
    /// other end.
    pub fn poll(
        &mut self,
        now: Timestamp,
        registry: &Registry,
        identity: &CurrentIdentity,
        introduce: impl FnOnce() -> Vec<u8>,
        accept: impl FnOnce(&Handshake, &Principal) -> Result<(), LinkRefusal>,
    ) -> LinkEvent {
        let result = match &self.state {
            State::Down { until } if now < *until => Ok(LinkEvent::None),
            State::Down { .. } => {
                self.connect(now, registry, identity, introduce()).map(|()| LinkEvent::None)
            }
            State::Greeting { .. } => self.greet(now, accept),
            State::Up { .. } => self.listen(now),
        };
        result.unwrap_or_else(|error| self.lose(now, &error))
    }

    /// The connection, if the link is up.
    pub fn wire(&mut self) -> Option<&mut Wire> {
        match &mut self.state {
            State::Up { wire, .. } => Some(wire),
            State::Down { .. } | State::Greeting { .. } => None,
        }
    }

    /// Sends `staged` and other pending messages. If the link is down, they are dropped.
    pub fn send(&mut self, staged: &mut Staged, now: Timestamp) -> LinkEvent {
        let State::Up { wire, liveness } = &mut self.state else {
            staged.clear();
            return LinkEvent::None;
        };
        let idle = staged.short.is_empty();
        wire.outgoing().append(staged);
        // A heartbeat is sent between the parts of a long message too, because its answer may take long.
        let calls = self.answered && idle && liveness.wants_heartbeat(now);
        if calls {
            liveness.record_called();
            encode_heartbeat(Heartbeat::Call, wire.output());
        }
        if wire.waiting_bytes() == 0 {
            return LinkEvent::None;
        }
        if !idle || calls {
            liveness.record_sent(now);
        }
        if self.answered {
            liveness.expect(now);
        }
        match wire.flush() {
            Ok(taken) => {
                if taken.long_bytes > 0 {
                    liveness.record_taking(now);
                }
                LinkEvent::None
            }
            Err(error) => self.lose(now, &error.into()),
        }
    }

    /// Closes the link; it will be retried later.
    pub fn lose(&mut self, now: Timestamp, error: &LinkError) -> LinkEvent {
        let was_up = self.is_up();
        self.state = State::Down { until: now.after(self.retry.pause(&mut fastrand::Rng::new())) };
        let node_number = self.node.map(|node| node.0);
        let peer = self.current_address();
        // A node that has just joined takes a moment to learn of the others.
        let is_early = self.process_id.is_none()
            && now < self.first_failed_at.get_or_insert(now).after(WAITING_WARNED_MIN)
            && matches!(error, LinkError::Refused(LinkRefusal::Node));
        // Each worker has a link to each node, besides that of the control thread. Usually all of them fail together,
        // so one log line is enough.
        match (was_up, self.answered) {
            (true, true) if error.is_goodbye() => {
                tracing::debug!(node_number, %peer, %error, "lost a worker's link to a node");
            }
            (true, true) => tracing::warn!(node_number, %peer, %error, "lost a worker's link to a node"),
            (true, false) => tracing::warn!(node_number, %peer, %error, "lost the link to a node"),
            (false, _) if self.reported || is_early => {}
            (false, true) => {
                tracing::debug!(node_number, %peer, %error, "a worker cannot reach a node, retrying");
            }
            (false, false) => tracing::warn!(node_number, %peer, %error, "cannot reach a node, retrying"),
        }
        self.reported = !was_up && (self.reported || !is_early);
        self.at_offered = !self.at_offered && self.offered.is_some();
        if was_up { LinkEvent::Lost } else { LinkEvent::None }
    }

    fn connect(
        &mut self,
        now: Timestamp,
        registry: &Registry,
        identity: &CurrentIdentity,
        introduction: Vec<u8>,
    ) -> Result<(), LinkError> {
        let mut socket = TcpStream::connect(self.current_address())?;
        registry.register(&mut socket, self.token, Interest::READABLE | Interest::WRITABLE)?;
        let mut wire = Wire::new(Stream::connect(socket, identity.get())?);
        wire.output().extend(introduction);
        self.state = State::Greeting { wire, since: now };
        Ok(())
    }

    fn greet(
        &mut self,
        now: Timestamp,
        accept: impl FnOnce(&Handshake, &Principal) -> Result<(), LinkRefusal>,
    ) -> Result<LinkEvent, LinkError> {
        let State::Greeting { wire, since } = &mut self.state else { return Ok(LinkEvent::None) };
        if now > since.after(HANDSHAKE_TIMEOUT) {
            return Err(LinkError::NoHandshake);
        }
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        match wire.flush() {
            // Not connected yet; an event will follow.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => return Ok(LinkEvent::None),
            result => _ = result?,
        }
        let ended = wire.receive();
        let Some((bytes, extension)) = wire.take_handshake() else {
            return Ok(ended.map(|_| LinkEvent::None)?);
        };
        let theirs = decode_handshake(&bytes)?;
        match theirs.purpose {
            Purpose::Welcome => accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?,
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            _ => return Err(LinkError::Misplaced),
        }
        wire.socket().set_nodelay(true)?;
        let down = State::Down { until: now };
        if let State::Greeting { wire, .. } = std::mem::replace(&mut self.state, down) {
            self.state = State::Up { wire, liveness: LinkLiveness::new(now) };
        }
        self.process_id = Some(theirs.process_id);
        self.node = Some(theirs.node);
        self.addresses = decode_addresses(&extension).collect();
        let node_number = theirs.node.0;
        let peer = self.current_address();
        if self.answered {
            tracing::debug!(node_number, %peer, "linked a worker to a node");
        } else {
            tracing::info!(node_number, %peer, "linked to a node");
        }
        self.retry.forget();
        self.reported = false;
        Ok(LinkEvent::Up)
    }

    fn listen(&mut self, now: Timestamp) -> Result<LinkEvent, LinkError> {
        let State::Up { wire, liveness } = &mut self.state else { return Ok(LinkEvent::None) };
        if wire.receive()? > 0 {
            liveness.record_received();
        } else if liveness.is_silent(now) {
            return Err(LinkError::Silent);
        }
        if wire.is_late(now) { Err(LinkError::Slow) } else { Ok(LinkEvent::None) }
    }
}

impl From<Breach> for LinkError {
    fn from(_: Breach) -> Self {
        Self::Misplaced
    }
}

impl Link {
    /// An established link over this stream, for the tests of its owners.
    pub fn over(stream: TcpStream) -> Self {
        let address = stream.peer_addr().expect("it is connected");
        let state = State::Up {
            wire: Wire::new(Stream::open(stream)),
            liveness: LinkLiveness::new(Timestamp::default()),
        };
        Self { state, ..Self::new(address, Token(0), true) }
    }
}
