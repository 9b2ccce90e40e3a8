//! A client's connection: the socket, unprocessed input and unsent output.
//!
//! Invariant: buffers exist only while they contain bytes; an idle connection consists of this struct. The worker
//! reads, executes and writes.

use std::io::{self, ErrorKind};
use std::mem;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use slab::Slab;

use crate::execute::client_line::{self, Traffic};
use crate::execute::engine::Engine;
use crate::layout::PendingReplies;
use crate::layout::passage::Passage;
use crate::net::input::Input;
use crate::net::output::Output;
use crate::net::stream::Read;
use crate::net::transport::Transport;
use crate::session::passed::Credentials;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::session::{ConnectionId, Presence, Protocol, Session};
use crate::shared::Shared;
use crate::users::password::Account;
use crate::users::shared::{Refusal, Users};
use annulus_core::config::{Limits, turn, work};
use annulus_core::message::trace::WaitReason;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

/// A connection.
pub(crate) struct Connection {
    pub(crate) stream: Transport,
    /// The address of the client; `None` for a client of the Unix socket.
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) session: Session,
    /// Requests that wait for replicas.
    pub(crate) pending_replies: Option<Box<PendingReplies>>,
    /// Its part in passing a client on from one node to another, if it has one.
    pub(crate) passage: Option<Box<Passage>>,
    /// Received bytes that were not executed.
    pub(crate) input: Input,
    /// Bytes that the socket did not accept.
    pub(crate) output: Option<Box<Output>>,
    /// The group of changes that must be saved before the end of the output is sent; 0 if all may be sent.
    pub(crate) unsaved: u64,
    /// Whether the socket may have bytes to read.
    pub(crate) readable: bool,
    /// Whether the socket may accept more output, which was left for another turn.
    pub(crate) writable: bool,
    /// Whether the poll reports that the socket has room for output again.
    pub(crate) is_told_of_room: bool,
    /// Whether the client has closed its sending side, so that a short read does not mean that the socket is empty.
    pub(crate) read_closed: bool,
    /// Whether no more bytes will arrive.
    pub(crate) finished: bool,
    /// Whether the socket has failed.
    pub(crate) broken: bool,
    /// When the node has closed its sending side, after the last reply; it then waits for the client to close.
    pub(crate) half_closed_since: Option<Timestamp>,
    /// Whether it is in the list of connections with work.
    pub(crate) queued: bool,
    /// Memory of its task, or of its requests that wait for replicas.
    pub(crate) working_bytes: usize,
    /// Bytes of memory charged for it.
    pub(crate) charged_bytes: usize,
    /// When bytes were last read or written.
    pub(crate) active_at: Timestamp,
    /// When bytes were last read.
    pub(crate) received_at: Timestamp,
}

/// The result of a read.
pub(crate) enum Received {
    /// Number of bytes; may be 0.
    Bytes(usize),
    /// The connection failed.
    Failed(io::Error),
}

/// Finds a connection, unless it was closed.
pub(crate) trait BySession {
    fn client(&self, id: ConnectionId) -> Option<&Connection>;

    fn client_mut(&mut self, id: ConnectionId) -> Option<&mut Connection>;
}

impl BySession for Slab<Connection> {
    #[inline]
    fn client(&self, id: ConnectionId) -> Option<&Connection> {
        self.get(id.slot).filter(|connection| connection.session.id == id.session)
    }

    #[inline]
    fn client_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.get_mut(id.slot).filter(|connection| connection.session.id == id.session)
    }
}

impl Connection {
    pub(crate) fn new(
        stream: Transport,
        peer: Option<SocketAddr>,
        mut session: Session,
        now: Timestamp,
    ) -> Self {
        session.details.descriptor = stream.descriptor();
        Self {
            stream,
            peer,
            session,
            pending_replies: None,
            passage: None,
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
    pub(crate) const fn id(&self, slot: usize) -> ConnectionId {
        ConnectionId { slot, session: self.session.id }
    }

    /// How the client has connected, to this node or to the one that has passed it on.
    pub(crate) fn credentials(&self) -> Credentials {
        match self.passage.as_deref() {
            Some(Passage::Arrived { credentials, .. }) => credentials.clone(),
            _ => Credentials {
                is_encrypted: self.stream.is_encrypted(),
                certificate_names: self.stream.client_names(),
            },
        }
    }

    /// The user that a new connection of this client would be, and whether that needs no login. A certificate logs in
    /// only a user that it names, so that its rights never grow because a user was deleted.
    pub(crate) fn first_user<'u>(&self, users: &'u Users, shared: &Shared) -> (&'u Arc<Account>, bool) {
        let Credentials { is_encrypted, certificate_names } = self.credentials();
        let named = certificate_names.iter().find_map(|name| users.get(name.as_bytes()));
        // The port with TLS may be open to all: it requires a certificate or a password.
        let needs_no_login = named.is_some()
            || !is_encrypted && !shared.users.password.is_set() && !users.default_has_password();
        (named.unwrap_or(users.default_user()), needs_no_login)
    }

    /// Makes the client the user that it is without a login.
    pub(crate) fn begin_session(&mut self, shared: &Shared) {
        self.session.login.is_provisional = !shared.users.are_up_to_date();
        self.session.login.is_certified = self.stream.is_certified();
        let users = shared.users.current();
        let (account, needs_no_login) = self.first_user(&users, shared);
        self.session.begin_as(account, needs_no_login);
        self.session.set_monitored(shared.monitors.are_present());
        self.session.set_under_pause(shared.clients.pause.is_present());
        self.session.set_writes_counted(shared.write_count.id().is_some());
    }

    /// Has what this thread does next wait for the changes of its earlier requests, so that no message overtakes them.
    #[inline]
    pub(crate) fn follow_unsaved(&self, engine: &Engine) {
        if self.unsaved > 0 {
            engine.shared.store.journal().wait_for(self.unsaved);
        }
    }

    /// Whether a request is being processed elsewhere.
    #[inline]
    pub(crate) fn awaits_answer(&self) -> bool {
        self.session.readiness.waits()
            || self.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    /// Whether its output may end inside a reply, where no published message must be put.
    pub(crate) fn is_within_reply(&self) -> bool {
        self.session.stage() == Stage::Replying
            || self.pending_replies.as_ref().is_some_and(|pending_replies| !pending_replies.is_empty())
    }

    /// Whether published messages must wait for a reply. A blocked client gets them at once.
    pub(crate) fn delays_messages(&self) -> bool {
        self.session.readiness.is_within_command() || self.is_within_reply()
    }

    /// Whether its password is being checked, or the error for a wrong one is due later.
    pub(crate) const fn awaits_login(&self) -> bool {
        matches!(self.session.readiness, Readiness::InTask(_, WaitReason::Login))
    }

    /// Whether received bytes may contain a request.
    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        self.input.has_requests()
    }

    /// Reads once into `space`. After a short read the socket is empty, unless the client has closed its sending side.
    #[inline]
    pub(crate) fn receive(&mut self, space: &mut [u8]) -> Received {
        let read = self.stream.read(space);
        self.note_read(read)
    }

    /// Reads at most `bytes_max` bytes of a long argument into its own input, if need be through `space`.
    #[inline(never)]
    pub(crate) fn receive_long(&mut self, bytes_max: usize, space: &mut [u8]) -> Received {
        let read = self.input.read_long(bytes_max, |buffer, room| self.stream.read_into(buffer, room, space));
        self.note_read(read)
    }

    #[inline]
    fn note_read(&mut self, read: io::Result<Read>) -> Received {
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
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.output.as_ref().map_or(0, |output| output.waiting_bytes()) + self.stream.unsent_bytes()
    }

    /// Memory of its buffers.
    #[inline]
    pub(crate) fn held_bytes(&self) -> usize {
        let pending_replies =
            self.pending_replies.as_ref().map_or(0, |pending_replies| pending_replies.held_bytes());
        let output_bytes = self.output.as_ref().map_or(0, |output| output.held_bytes());
        pending_replies
            + self.input.held_bytes()
            + self.working_bytes
            + self.session.transaction.as_ref().map_or(0, |transaction| transaction.held_bytes())
            + output_bytes
            + self.stream.held_bytes()
    }

    /// Takes the unprocessed input.
    #[inline]
    pub(crate) fn take_input(&mut self) -> Input {
        mem::take(&mut self.input)
    }

    /// Closes the sending side of the socket.
    pub(crate) fn shut_down(&mut self) -> io::Result<()> {
        self.stream.shut_down()
    }

    /// Whether so much output waits that no request is executed.
    #[inline]
    pub(crate) fn is_full(&self, limits: &Limits) -> bool {
        self.waiting_bytes() >= output_bytes_max(limits, self.input.len())
    }

    /// Whether it can continue without an event.
    #[inline]
    pub(crate) fn has_more(&self, limits: &Limits) -> bool {
        if self.writable && self.waiting_bytes() > 0 {
            return true;
        }
        if self.session.readiness.waits() {
            return false;
        }
        if self.session.closing || self.is_full(limits) {
            // A client that reads too little gets an error after earlier requests are answered.
            let refused = self.input.len() >= limits.request_bytes_max && !self.session.closing;
            return if refused { !self.awaits_answer() } else { self.readable };
        }
        self.readable || self.has_requests()
    }

    /// Whether the client has been silent since the node closed its sending side, or has had enough time.
    pub(crate) fn may_close(&self, now: Timestamp) -> bool {
        self.half_closed_since.is_some_and(|since| {
            now > self.active_at.after(turn::HALF_CLOSED_SILENCE)
                || now > since.after(turn::HALF_CLOSED_TIMEOUT)
        })
    }

    /// Whether its client has taken all that it may have, and the further replies wait for a disk or for other nodes.
    pub(crate) fn awaits_commit(&self) -> bool {
        seeded_bug!(HeldReplyTimesOut => return false);
        self.unsaved > 0
            && !self.read_closed
            && self.stream.unsent_bytes() == 0
            && self.output.as_ref().is_none_or(|output| output.is_all_held())
    }

    /// Whether it has exceeded a timeout: idle, with an incomplete request, or with unread replies.
    pub(crate) fn is_late(&self, now: Timestamp, limits: &Limits, idle_timeout: Option<Duration>) -> bool {
        let longer = |since: Timestamp, than: Duration| now > since.after(than);
        let first_byte_late = self.session.protocol == Protocol::Unknown
            && longer(self.session.details.connected_at, limits.first_byte_timeout);
        let deaf = self.waiting_bytes() > 0 && longer(self.active_at, limits.stalled_timeout);
        let half_said =
            !self.input.is_empty() && !self.has_requests() && longer(self.active_at, limits.stalled_timeout);
        let idle_timeout =
            idle_timeout.filter(|_| !self.session.is_subscriber() && !self.session.monitoring.is_monitor);
        let idle = idle_timeout.is_some_and(|timeout| longer(self.active_at, timeout));
        // A client that has closed its sending side may be gone, and its guess would delay the logins of others.
        let abandoned = self.awaits_login() && self.read_closed && longer(self.active_at, work::AFTER_CLOSE);
        // Nothing is read from a client that waits, and it is not idle.
        first_byte_late
            || deaf
            || abandoned
            || (half_said || idle) && !self.session.readiness.excuses_silence()
    }

    /// The state for CLIENT LIST.
    pub(crate) fn traffic(&self, now: Timestamp, shared: &Shared) -> Traffic {
        Traffic {
            idle_s: now.nanos_since(self.active_at) / 1_000_000_000,
            input_bytes: self.input.len(),
            output_bytes: self.waiting_bytes(),
            output_held_bytes: self.output.as_ref().map_or(0, |output| output.held_bytes()),
            held_bytes: size_of::<Self>() + self.held_bytes(),
            ..Traffic::of(&self.session, self.peer, now, shared)
        }
    }

    /// Records a refusal for ACL LOG: its reason, and what was refused.
    #[cold]
    pub(crate) fn note_refusal(&self, engine: &Engine, user: &str, (reason, object): (&'static str, &[u8])) {
        let client = client_line::describe(&self.session, &self.traffic(engine.now, &engine.shared));
        let refusal = Refusal { user, origin: self.session.origin(), reason, object, count: 1 };
        engine.shared.users.note_refusal(engine.now, engine.time.wall(), refusal, self.peer, &client);
    }

    /// The state of a waiting client.
    pub(crate) fn presence(&self) -> Presence {
        if self.broken || self.session.closing || self.half_closed_since.is_some() {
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
pub(crate) const fn output_bytes_max(limits: &Limits, input_bytes: usize) -> usize {
    if input_bytes >= limits.request_bytes_max { limits.output_bytes_max } else { limits.output_bytes_high }
}
