//! The connections of a worker: writes replies, limits memory, and closes connections.
//!
//! Invariant: while much output of a connection is unsent, its requests are read and kept. They are executed only when
//! no more fit into its buffer. So a client may write a whole pipeline before it reads the replies, and the node
//! buffers requests rather than replies. Each connection is charged for its buffers. While all connections of the node
//! together exceed the limit, each worker with its equal share or more closes its own: the largest first, of equal ones
//! the oldest. A client gets all replies before its connection is closed. If a socket is closed while it has unread
//! input, the kernel resets it, and the client can lose replies. So the node first closes its sending side, and
//! discards further input until the client closes, is silent, or has had enough time.

use std::cmp::Reverse;
use std::collections::{HashMap, VecDeque};
use std::io::Write;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use slab::Slab;

use crate::blocking::worker::BlockedClients;
use crate::channels::worker::WorkerChannels;
use crate::execute::engine::Engine;
use crate::layout::confirming::Confirming;
use crate::layout::passage::Passing;
use crate::monitor::worker::WorkerMonitors;
use crate::net::input::Input;
use crate::net::link::LimitedLog;
use crate::net::output::Output;
use crate::scheduler::{Scheduler, WaitList};
use crate::session::{ConnectionId, Presence, Protocol};
use crate::shared::Shared;
use crate::shared::messages::ToWorker;
use crate::trace::worker::Tracer;
use crate::tracking::worker::WorkerTracking;
use crate::users::worker::WorkerUsers;
use crate::worker::census_rounds::Censuses;
use crate::worker::connection::{BySession, Connection, Received};
use crate::worker::held_replies::HeldReplies;
use crate::worker::tasks::Running;
use annulus_command::{CommandError, Dialect, refuse};
use annulus_core::config::turn;
use annulus_core::message::RequestId;
use annulus_core::metrics::ErrorKind;
use annulus_core::protocol::resp::RespVersion;
use annulus_core::tls::KEYS;
use annulus_value::budget::Budget;

/// The connections of a worker.
pub(crate) struct Connections {
    /// Index of the worker.
    pub(crate) index: usize,
    pub(crate) slab: Slab<Connection>,
    /// Connections with work in this turn.
    pub(crate) active: Vec<usize>,
    /// Connections with work for the next turn.
    pub(crate) queued: Vec<usize>,
    /// Connections that wait for a step of their TLS handshake.
    pub(super) handshakes: VecDeque<ConnectionId>,
    /// Clients of the Unix socket whose socket has become full for the first time.
    pub(super) congested: Vec<usize>,
    /// Connections that have come from another worker, and that the poll does not watch yet.
    pub(super) unwatched: Vec<ConnectionId>,
    #[expect(
        clippy::vec_box,
        reason = "a connection holds one as a pointer, so that an idle one stays small"
    )]
    pub(crate) spare_outputs: Vec<Box<Output>>,
    /// Bytes charged for all of them, and for the tasks that have no connection.
    pub(super) buffered_bytes: usize,
    /// Bytes written in this turn.
    written_bytes: usize,
    /// Those whose replies wait until changes are saved.
    pub(crate) held: HeldReplies,
    pub(crate) tasks: Scheduler<Running>,
    /// What each queue of tasks has left of this turn, once it has run.
    pub(super) task_budgets: [Option<Budget>; 3],
    /// The tasks that wait for the end of CLIENT PAUSE.
    pub(super) held_back: WaitList,
    pub(super) censuses: Censuses,
    pub(crate) confirming: Confirming,
    pub(crate) users: WorkerUsers,
    pub(crate) channels: WorkerChannels,
    pub(crate) tracking: WorkerTracking,
    pub(crate) monitors: WorkerMonitors,
    pub(crate) blocked: BlockedClients,
    /// Present while connections of this worker are traced.
    pub(crate) tracer: Option<Box<Tracer>>,
    pub(crate) passing: Passing,
    /// Log lines about closed connections.
    pub(crate) limited_log: LimitedLog,
}

impl Connections {
    pub(super) fn new(index: usize, shared: &Arc<Shared>) -> Self {
        let shared = Arc::downgrade(shared);
        let signal = move || {
            if let Some(shared) = shared.upgrade() {
                // If the mailbox is full, the next housekeeping finds the wake-ups.
                let _ = shared.mailboxes[index].send(ToWorker::Woken);
            }
        };
        Self {
            index,
            slab: Slab::new(),
            active: Vec::new(),
            queued: Vec::new(),
            handshakes: VecDeque::new(),
            congested: Vec::new(),
            unwatched: Vec::new(),
            spare_outputs: Vec::new(),
            buffered_bytes: 0,
            written_bytes: 0,
            held: HeldReplies::default(),
            tasks: Scheduler::new(signal),
            task_budgets: Default::default(),
            held_back: WaitList::default(),
            censuses: Censuses::default(),
            confirming: Confirming::default(),
            users: WorkerUsers::default(),
            channels: WorkerChannels::default(),
            tracking: WorkerTracking::default(),
            monitors: WorkerMonitors::default(),
            blocked: BlockedClients::default(),
            tracer: None,
            passing: Passing::default(),
            limited_log: LimitedLog::default(),
        }
    }

    /// Begins a turn with the connections that have work left. If the last turn wrote as much as it may, another one of
    /// them comes first now.
    #[inline]
    pub(super) fn begin_turn(&mut self) {
        mem::swap(&mut self.active, &mut self.queued);
        let written_bytes = mem::take(&mut self.written_bytes);
        if written_bytes >= turn::ALL_WRITTEN_BYTES && !self.active.is_empty() {
            self.active.rotate_left(1);
        }
    }

    /// The output buffer of a connection, or a spare one.
    #[inline]
    pub(crate) fn take_output(&mut self, slot: usize) -> Box<Output> {
        self.slab[slot].output.take().or_else(|| self.spare_outputs.pop()).unwrap_or_default()
    }

    /// Gives a connection a turn without an event.
    #[inline]
    pub(crate) fn queue(&mut self, slot: usize) {
        let connection = &mut self.slab[slot];
        if !connection.queued {
            connection.queued = true;
            self.queued.push(slot);
        }
    }

    /// Writes the unsent output of a connection.
    pub(crate) fn write(&mut self, engine: &mut Engine, slot: usize) {
        let connection = &mut self.slab[slot];
        if let Some(output) = connection.output.take() {
            self.send(engine, slot, output);
        } else {
            connection.broken |= connection.stream.flush().is_err();
        }
    }

    /// Writes `output` to a connection, and keeps the unsent rest.
    #[inline]
    pub(crate) fn send(&mut self, engine: &mut Engine, slot: usize, output: Box<Output>) {
        self.spare_unbound(engine, slot);
        self.hold(engine, slot);
        self.send_unless_held(engine, slot, output);
    }

    /// Writes the part of `output` that waits for no commit, and keeps the rest.
    #[inline]
    pub(crate) fn send_unless_held(&mut self, engine: &mut Engine, slot: usize, mut output: Box<Output>) {
        let connection = &mut self.slab[slot];
        let free_bytes = if connection.unsaved > 0 { output.hold(connection.unsaved) } else { usize::MAX };
        // Short replies are always sent.
        let much = self.written_bytes >= turn::ALL_WRITTEN_BYTES;
        let bytes_max = if much { turn::WRITTEN_BYTES_LEAST } else { turn::WRITTEN_BYTES };
        match output.write_to(&mut connection.stream, bytes_max.min(free_bytes)) {
            Ok(written) => {
                connection.writable = written >= bytes_max;
                self.written_bytes += written;
                if written > 0 {
                    connection.active_at = engine.now;
                    engine.recorder.totals.bytes_written += written as u64;
                }
                if output.waiting_bytes() > 0 {
                    connection.output = Some(output);
                    let is_congested = !connection.writable && written < free_bytes;
                    if is_congested && !mem::replace(&mut connection.is_told_of_room, true) {
                        self.congested.push(slot);
                    }
                } else if self.spare_outputs.len() < turn::SPARES_MAX {
                    self.spare_outputs.push(output);
                }
            }
            Err(_) => connection.broken = true,
        }
    }

    /// Updates a connection after its turn: closes it, charges its buffers, or queues it again.
    #[inline]
    pub(crate) fn settle(&mut self, engine: &mut Engine, slot: usize) {
        let connection = &mut self.slab[slot];
        let flushed = connection.waiting_bytes() == 0;
        let ended = |connection: &Connection| {
            connection.finished && flushed && !(connection.has_requests() || connection.awaits_answer())
        };
        if connection.broken || ended(connection) {
            return self.close(engine, slot);
        }
        if connection.session.closing && flushed && !connection.session.readiness.waits() {
            return self.half_close(engine, slot);
        }
        let held_bytes = connection.held_bytes();
        if held_bytes != connection.charged_bytes {
            self.buffered_bytes += held_bytes;
            self.buffered_bytes -= connection.charged_bytes;
            connection.charged_bytes = held_bytes;
        }
        if connection.queued {
            return;
        }
        // Usually both are empty.
        let has_more = if flushed && connection.input.is_empty() {
            connection.readable && !connection.session.readiness.waits()
        } else {
            connection.has_more(&engine.limits)
        };
        if has_more {
            connection.queued = true;
            self.queued.push(slot);
        }
    }

    /// Settles a connection that runs no request now. The event may matter to its task.
    #[inline(never)]
    pub(super) fn settle_waiting(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        if self.slab[slot].passage.is_some() {
            self.attend_passage(engine, slot, space);
        }
        self.on_connection_event(slot);
        self.settle(engine, slot);
    }

    /// Reads input of a connection whose requests are not executed now: it is kept, or discarded if the connection is
    /// closing.
    #[cold]
    pub(super) fn read_ahead(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        let closing = connection.session.closing;
        if !closing && connection.input.len() >= engine.limits.request_bytes_max {
            let answered = !connection.awaits_answer();
            return if answered { self.refuse_more(engine, slot) } else { self.settle(engine, slot) };
        }
        if connection.readable {
            let Received::Bytes(count) = connection.receive(space) else { return self.close(engine, slot) };
            engine.recorder.totals.bytes_read += count as u64;
            // Discarded input does not reset the timeout: the client must read.
            if count > 0 && !closing {
                (connection.active_at, connection.received_at) = (engine.now, engine.now);
                connection.input.extend(&space[..count]);
            }
        }
        self.settle(engine, slot);
    }

    /// Refuses further requests of a client that does not read replies, and closes its connection when it has read the
    /// error.
    fn refuse_more(&mut self, engine: &mut Engine, slot: usize) {
        let connection = &mut self.slab[slot];
        let why = format!(
            "it sends without reading: {} bytes of requests and {} bytes of replies wait",
            connection.input.len(),
            connection.waiting_bytes()
        );
        connection.input = Input::default();
        connection.session.closing = true;
        let mut output = connection.output.take().unwrap_or_default();
        refuse_connection(connection.session.protocol, &CommandError::RepliesUnread, output.bytes());
        connection.output = Some(output);
        self.note_cut(engine, slot, &why);
        engine.recorder.error(ErrorKind::Overloaded, None);
        self.settle(engine, slot);
    }

    /// Counts and logs a closed connection with the reason.
    pub(crate) fn note_cut(&mut self, engine: &mut Engine, slot: usize, why: &str) {
        engine.recorder.totals.connections_cut += 1;
        self.limited_log.log_client(engine.now, "closed", self.slab[slot].peer, &why);
    }

    /// Closes connections while those of all workers exceed the memory limit.
    #[inline]
    pub(super) fn bound_buffers(&mut self, engine: &mut Engine) {
        engine.shared.clients.buffers.report(self.index, self.buffered_bytes);
        if self.buffered_bytes > engine.limits.buffered_bytes_max && self.holds_too_much(engine) {
            self.cut(engine);
        }
    }

    fn holds_too_much(&self, engine: &Engine) -> bool {
        let account = &engine.shared.clients.buffers;
        account.report(self.index, self.buffered_bytes);
        account.exceeds(self.index)
    }

    #[cold]
    fn cut(&mut self, engine: &mut Engine) {
        self.share_charges();
        // The requests of clients that have hung up come first.
        self.cancel_tasks(engine, |running| running.is_request() && running.client().is_none());
        while self.holds_too_much(engine) {
            let holders = self.slab.iter().filter(|(_, connection)| connection.charged_bytes > 0);
            let greatest = holders
                .max_by_key(|(_, connection)| (connection.charged_bytes, Reverse(connection.session.id)))
                .map(|(slot, _)| slot);
            match greatest {
                Some(slot) => self.cut_one(engine, slot),
                None => return,
            }
        }
    }

    /// Divides the charge for shared values among the connections that wait to send them; before, each was charged in
    /// full.
    fn share_charges(&mut self) {
        let mut holders: HashMap<*const u8, usize> = HashMap::new();
        let outputs = self.slab.iter().filter_map(|(_, connection)| connection.output.as_ref());
        outputs.flat_map(|output| output.held()).for_each(|value| *holders.entry(value).or_default() += 1);
        for slot in 0..self.slab.capacity() {
            let output = self.slab.get_mut(slot).and_then(|connection| connection.output.as_mut());
            output.into_iter().for_each(|output| output.share_charges(&holders));
            self.charge_anew(slot);
        }
    }

    /// Closes a connection, and sends the reason if the client cannot take it for another reply.
    fn cut_one(&mut self, engine: &mut Engine, slot: usize) {
        let limit = engine.shared.clients.buffers.bytes_max();
        let held = self.slab[slot].charged_bytes;
        let why =
            format!("its buffers held {held} bytes, the most of all, beyond the limit of {limit} for all");
        self.note_cut(engine, slot, &why);
        engine.recorder.error(ErrorKind::Overloaded, None);
        let connection = &self.slab[slot];
        // Requests in progress may take effect, so an error would be wrong.
        if connection.waiting_bytes() == 0 && !connection.awaits_answer() {
            let protocol = connection.session.protocol;
            let mut output = self.take_output(slot);
            refuse_connection(protocol, &CommandError::BuffersFull, output.bytes());
            self.slab[slot].output = Some(output);
            self.write(engine, slot);
            if self.slab[slot].waiting_bytes() == 0 && !self.slab[slot].broken {
                return self.half_close(engine, slot);
            }
        }
        self.close_behind_replies(engine, slot);
        self.close(engine, slot);
    }

    /// Computes the charge for shared values again: other holders may have released them.
    pub(super) fn charge_anew(&mut self, slot: usize) {
        let Some(connection) = self.slab.get_mut(slot) else { return };
        let Some(output) = connection.output.as_mut().filter(|output| output.shared_bytes() > 0) else {
            return;
        };
        output.charge_anew();
        self.charge(slot);
    }

    /// Charges a connection for its present memory.
    pub(crate) fn charge(&mut self, slot: usize) {
        let Some(connection) = self.slab.get_mut(slot) else { return };
        let held_bytes = connection.held_bytes();
        self.buffered_bytes = self.buffered_bytes + held_bytes - connection.charged_bytes;
        connection.charged_bytes = held_bytes;
    }

    /// Closes the sending side to a client that has all its replies, and waits for the client to close.
    pub(super) fn half_close(&mut self, engine: &Engine, slot: usize) {
        self.leave_features(engine, slot);
        let connection = &mut self.slab[slot];
        self.buffered_bytes -= mem::take(&mut connection.charged_bytes);
        connection.input = Input::default();
        connection.half_closed_since = Some(engine.now);
        if connection.may_close(engine.now) || connection.shut_down().is_err() {
            return self.close(engine, slot);
        }
        connection.readable = true;
        self.queue(slot);
    }

    /// Discards input of a closing connection, until the client closes too.
    pub(super) fn drain(&mut self, engine: &mut Engine, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        if connection.readable {
            match connection.receive(space) {
                Received::Bytes(count) if !connection.finished => {
                    engine.recorder.totals.bytes_read += count as u64;
                    if count > 0 {
                        connection.active_at = engine.now;
                    }
                }
                _ => return self.close(engine, slot),
            }
        }
        if self.slab[slot].readable {
            self.queue(slot);
        }
    }

    /// Closes a connection. Its task is cancelled, unless the client itself has hung up.
    pub(crate) fn close(&mut self, engine: &Engine, slot: usize) {
        if let Some(task) = self.slab[slot].session.readiness.task() {
            if !self.slab[slot].broken {
                self.cancel_task(engine, task);
            }
            self.leave_task(engine.now, slot);
        }
        self.leave_features(engine, slot);
        // Closing the descriptor also removes it from the poll.
        let connection = self.slab.remove(slot);
        let Connection { stream, session, peer, .. } = &connection;
        // A client leaves out a certificate that this node could not verify, and then sees nothing but `NOAUTH`.
        if stream.is_encrypted()
            && connection.passage.is_none()
            && !session.is_authenticated()
            && !session.login.has_logged_in
            && session.protocol != Protocol::Unknown
        {
            let why = match stream.is_certified() {
                true if stream.client_names().is_empty() => "its certificate logs in no user".into(),
                true => format!("its certificate names no enabled user, only {:?}", stream.client_names()),
                false => format!(
                    "it showed no certificate; one with a key such as P-521 is left out, so use {KEYS}"
                ),
            };
            self.limited_log.log_client(engine.now, "did not log in", *peer, &why);
        }
        self.buffered_bytes -= connection.charged_bytes;
        engine.shared.clients.loads[self.index].fetch_sub(1, Ordering::Relaxed);
        if connection.stream.own().is_none() {
            engine.shared.clients.passed.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Closes a connection that cannot be read. A client that TLS has refused sees only an alert, so the log says why.
    #[cold]
    pub(super) fn close_failed(&mut self, engine: &Engine, slot: usize, error: &std::io::Error) {
        if error.kind() == std::io::ErrorKind::InvalidData {
            self.limited_log.log_client(engine.now, "TLS failed with", self.slab[slot].peer, error);
        }
        self.close(engine, slot);
    }

    /// Closes the connections of all clients. The outcomes of their requests are unknown to them.
    pub(super) fn close_all(&mut self, engine: &Engine) {
        self.take_arrivals(engine);
        let slots: Vec<usize> = self.slab.iter().map(|(slot, _)| slot).collect();
        tracing::warn!("closed {} client connections: this node was replaced", slots.len());
        slots.into_iter().for_each(|slot| self.close(engine, slot));
    }

    /// The state of a client that waits.
    pub(crate) fn presence(&self, client: ConnectionId) -> Presence {
        self.slab.client(client).map_or(Presence::Gone, Connection::presence)
    }
}

/// Encodes the error that the node has no room for a client's requests.
pub(crate) fn refuse_connection(protocol: Protocol, error: &CommandError, out: &mut Vec<u8>) {
    let dialect = match protocol {
        Protocol::Native => Dialect::Native(RequestId(0)),
        Protocol::Resp | Protocol::Unknown => Dialect::Resp(RespVersion::Two),
    };
    refuse(dialect, "", error, out);
}
