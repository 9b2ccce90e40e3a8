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

use mio::Token;
use slab::Slab;

use crate::config::{SPARES_MAX, WRITTEN_BYTES};
use crate::connection::{
    BOTH_WAYS, BySession, Connection, ConnectionId, FIRST_CONNECTION, Presence, Received,
};
use crate::net::input::Input;
use crate::net::limited_log::LimitedLog;
use crate::net::output::Output;
use crate::net::transport::Transport;
use crate::scheduler::Scheduler;
use crate::service::{LoopContext, Overload, Service, SessionState};
use crate::tasks::Running;
use annulus_core::types::Timestamp;
use annulus_machine::sockets::Registry;
use annulus_protocol::config::{ALL_WRITTEN_BYTES, WRITTEN_BYTES_LEAST};
use annulus_protocol::metrics::ErrorKind;
use annulus_value::budget::Budget;

/// The connections of a worker.
pub struct Connections<S: Service> {
    /// Index of the worker.
    pub index: usize,
    pub slab: Slab<Connection<S>>,
    /// Connections with work in this turn.
    pub active: Vec<usize>,
    /// Connections with work for the next turn.
    pub queued: Vec<usize>,
    /// Connections that wait for a step of their TLS handshake.
    pub(super) handshakes: VecDeque<ConnectionId>,
    /// Clients of the Unix socket whose socket has become full for the first time.
    pub(super) congested: Vec<usize>,
    /// Connections that have come from another worker, and that the poll does not watch yet.
    pub(super) unwatched: Vec<ConnectionId>,
    /// A connection holds one as a pointer, so that an idle one stays small.
    pub spare_outputs: Vec<Box<Output>>,
    /// Bytes charged for all of them, and for the tasks that have no connection.
    pub(super) buffered_bytes: usize,
    /// Bytes written in this turn.
    written_bytes: usize,
    pub tasks: Scheduler<Running<S>>,
    /// What each queue of tasks has left of this turn, once it has run.
    pub(super) task_budgets: [Option<Budget>; 3],
    /// What the service keeps about all of them.
    pub service: S,
    /// Log lines about closed connections.
    pub limited_log: LimitedLog,
}

impl<S: Service> Connections<S> {
    /// Any thread may call `signal`, which must have the loop call [`Scheduler::receive_wakes`].
    pub fn new(index: usize, service: S, signal: impl Fn() + Send + Sync + 'static) -> Self {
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
            tasks: Scheduler::new(signal),
            task_budgets: Default::default(),
            service,
            limited_log: LimitedLog::default(),
        }
    }

    /// Begins a turn with the connections that have work left. If the last turn wrote as much as it may, another one of
    /// them comes first now.
    #[inline]
    pub(super) fn begin_turn(&mut self) {
        mem::swap(&mut self.active, &mut self.queued);
        let written_bytes = mem::take(&mut self.written_bytes);
        if written_bytes >= ALL_WRITTEN_BYTES && !self.active.is_empty() {
            self.active.rotate_left(1);
        }
    }

    /// The output buffer of a connection, or a spare one.
    #[inline]
    pub fn take_output(&mut self, slot: usize) -> Box<Output> {
        self.slab[slot].output.take().or_else(|| self.spare_outputs.pop()).unwrap_or_default()
    }

    /// Gives a connection a turn without an event.
    #[inline]
    pub fn queue(&mut self, slot: usize) {
        let connection = &mut self.slab[slot];
        if !connection.queued {
            connection.queued = true;
            self.queued.push(slot);
        }
    }

    /// Gives a connection a part in the turn that has just begun.
    #[inline]
    pub fn activate(&mut self, slot: usize) {
        if !mem::replace(&mut self.slab[slot].queued, true) {
            self.active.push(slot);
        }
    }

    /// Writes the unsent output of a connection.
    pub fn write(&mut self, worker: &mut S::Context, slot: usize) {
        let connection = &mut self.slab[slot];
        if let Some(output) = connection.output.take() {
            self.send(worker, slot, output);
        } else {
            connection.broken |= connection.stream.flush().is_err();
        }
    }

    /// Writes `output` to a connection, and keeps the unsent rest.
    #[inline]
    pub fn send(&mut self, worker: &mut S::Context, slot: usize, output: Box<Output>) {
        S::before_send(self, worker, slot);
        self.send_unless_pending(worker, slot, output);
    }

    /// Writes the part of `output` that waits for no commit, and keeps the rest.
    #[inline]
    pub fn send_unless_pending(&mut self, worker: &mut S::Context, slot: usize, mut output: Box<Output>) {
        let connection = &mut self.slab[slot];
        let free_bytes = if connection.unsaved > 0 { output.hold(connection.unsaved) } else { usize::MAX };
        // Short replies are always sent.
        let much = self.written_bytes >= ALL_WRITTEN_BYTES;
        let bytes_max = if much { WRITTEN_BYTES_LEAST } else { WRITTEN_BYTES };
        match output.write_to(&mut connection.stream, bytes_max.min(free_bytes)) {
            Ok(written) => {
                connection.writable = written >= bytes_max;
                self.written_bytes += written;
                if written > 0 {
                    connection.active_at = worker.now();
                    worker.recorder().totals.bytes_written += written as u64;
                }
                if output.waiting_bytes() > 0 {
                    connection.output = Some(output);
                    let is_congested = !connection.writable && written < free_bytes;
                    if is_congested && !mem::replace(&mut connection.is_told_of_room, true) {
                        self.congested.push(slot);
                    }
                } else if self.spare_outputs.len() < SPARES_MAX {
                    self.spare_outputs.push(output);
                }
            }
            Err(_) => connection.broken = true,
        }
    }

    /// Updates a connection after its turn: closes it, charges its buffers, or queues it again.
    #[inline]
    pub fn settle(&mut self, worker: &mut S::Context, slot: usize) {
        let connection = &mut self.slab[slot];
        let flushed = connection.waiting_bytes() == 0;
        let ended = |connection: &Connection<S>| {
            connection.finished && flushed && !(connection.has_requests() || connection.awaits_answer())
        };
        if connection.broken || ended(connection) {
            return self.close(worker, slot);
        }
        if connection.session.is_closing() && flushed && !connection.session.waits() {
            return self.half_close(worker, slot);
        }
        let allocated_bytes = connection.allocated_bytes();
        if allocated_bytes != connection.charged_bytes {
            self.buffered_bytes += allocated_bytes;
            self.buffered_bytes -= connection.charged_bytes;
            connection.charged_bytes = allocated_bytes;
        }
        if connection.queued {
            return;
        }
        // Usually both are empty.
        let has_more = if flushed && connection.input.is_empty() {
            connection.readable && !connection.session.waits()
        } else {
            connection.has_more(worker.limits())
        };
        if has_more {
            connection.queued = true;
            self.queued.push(slot);
        }
    }

    /// Reads input of a connection whose requests are not executed now: it is kept, or discarded if the connection is
    /// closing.
    #[cold]
    pub fn read_ahead(&mut self, worker: &mut S::Context, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        let closing = connection.session.is_closing();
        if !closing && connection.input.len() >= worker.limits().request_bytes_max {
            let answered = !connection.awaits_answer();
            return if answered { self.refuse_more(worker, slot) } else { self.settle(worker, slot) };
        }
        if connection.readable {
            let Received::Bytes(count) = connection.receive(space) else { return self.close(worker, slot) };
            worker.recorder().totals.bytes_read += count as u64;
            // Discarded input does not reset the timeout: the client must read.
            if count > 0 && !closing {
                connection.active_at = worker.now();
                connection.received_at = worker.now();
                connection.input.extend(&space[..count]);
            }
        }
        self.settle(worker, slot);
    }

    /// Refuses further requests of a client that does not read replies, and closes its connection when it has read the
    /// error.
    fn refuse_more(&mut self, worker: &mut S::Context, slot: usize) {
        let connection = &mut self.slab[slot];
        let why = format!(
            "it sends without reading: {} bytes of requests and {} bytes of replies wait",
            connection.input.len(),
            connection.waiting_bytes()
        );
        connection.input = Input::default();
        connection.session.begin_closing();
        let mut output = connection.output.take().unwrap_or_default();
        S::refuse(&connection.session, Overload::RepliesUnread, output.bytes());
        connection.output = Some(output);
        self.record_cut(worker, slot, &why);
        worker.recorder().error(ErrorKind::Overloaded, None);
        self.settle(worker, slot);
    }

    /// Counts and logs a closed connection with the reason.
    pub fn record_cut(&mut self, worker: &mut S::Context, slot: usize, why: &str) {
        worker.recorder().totals.connections_cut += 1;
        self.limited_log.log_client(worker.now(), "closed", self.slab[slot].peer, &why);
    }

    /// Closes connections while those of all workers exceed the memory limit.
    #[inline]
    pub(super) fn bound_buffers(&mut self, worker: &mut S::Context) {
        worker.buffers().report(self.index, self.buffered_bytes);
        if self.buffered_bytes > worker.limits().buffered_bytes_max && self.holds_too_much(worker) {
            self.cut(worker);
        }
    }

    fn holds_too_much(&self, worker: &S::Context) -> bool {
        let account = worker.buffers();
        account.report(self.index, self.buffered_bytes);
        account.exceeds(self.index)
    }

    #[cold]
    fn cut(&mut self, worker: &mut S::Context) {
        self.share_charges();
        // The requests of clients that have hung up come first.
        self.cancel_tasks(worker, |running| running.is_request() && running.client().is_none());
        while self.holds_too_much(worker) {
            let holders = self.slab.iter().filter(|(_, connection)| connection.charged_bytes > 0);
            let greatest = holders
                .max_by_key(|(_, connection)| (connection.charged_bytes, Reverse(connection.session.id())))
                .map(|(slot, _)| slot);
            match greatest {
                Some(slot) => self.cut_one(worker, slot),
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
            if let Some(output) = output {
                output.share_charges(&holders);
            }
            self.charge_anew(slot);
        }
    }

    /// Closes a connection, and sends the reason if the client cannot take it for another reply.
    fn cut_one(&mut self, worker: &mut S::Context, slot: usize) {
        let limit = worker.buffers().bytes_max();
        let held = self.slab[slot].charged_bytes;
        let why =
            format!("its buffers held {held} bytes, the most of all, beyond the limit of {limit} for all");
        self.record_cut(worker, slot, &why);
        worker.recorder().error(ErrorKind::Overloaded, None);
        let connection = &self.slab[slot];
        // Requests in progress may take effect, so an error would be wrong.
        if connection.waiting_bytes() == 0 && !connection.awaits_answer() {
            let mut output = self.take_output(slot);
            S::refuse(&self.slab[slot].session, Overload::BuffersFull, output.bytes());
            self.slab[slot].output = Some(output);
            self.write(worker, slot);
            if self.slab[slot].waiting_bytes() == 0 && !self.slab[slot].broken {
                return self.half_close(worker, slot);
            }
        }
        self.close_behind_replies(worker, slot);
        self.close(worker, slot);
    }

    /// Computes the charge for shared values again: other holders may have released them.
    pub fn charge_anew(&mut self, slot: usize) {
        let Some(connection) = self.slab.get_mut(slot) else { return };
        let Some(output) = connection.output.as_mut().filter(|output| output.shared_bytes() > 0) else {
            return;
        };
        output.charge_anew();
        self.charge(slot);
    }

    /// Charges a connection for its present memory.
    pub fn charge(&mut self, slot: usize) {
        let Some(connection) = self.slab.get_mut(slot) else { return };
        let allocated_bytes = connection.allocated_bytes();
        self.buffered_bytes = self.buffered_bytes + allocated_bytes - connection.charged_bytes;
        connection.charged_bytes = allocated_bytes;
    }

    /// Closes the sending side to a client that has all its replies, and waits for the client to close.
    pub(super) fn half_close(&mut self, worker: &S::Context, slot: usize) {
        S::on_closing(self, worker, slot);
        let connection = &mut self.slab[slot];
        self.buffered_bytes -= mem::take(&mut connection.charged_bytes);
        connection.input = Input::default();
        connection.half_closed_since = Some(worker.now());
        if connection.may_close(worker.now()) || connection.shut_down().is_err() {
            return self.close(worker, slot);
        }
        connection.readable = true;
        self.queue(slot);
    }

    /// Discards input of a closing connection, until the client closes too.
    pub fn drain(&mut self, worker: &mut S::Context, slot: usize, space: &mut [u8]) {
        let connection = &mut self.slab[slot];
        if connection.readable {
            match connection.receive(space) {
                Received::Bytes(count) if !connection.finished => {
                    worker.recorder().totals.bytes_read += count as u64;
                    if count > 0 {
                        connection.active_at = worker.now();
                    }
                }
                _ => return self.close(worker, slot),
            }
        }
        if self.slab[slot].readable {
            self.queue(slot);
        }
    }

    /// Closes a connection. Its task is cancelled, unless the client itself has hung up.
    pub fn close(&mut self, worker: &S::Context, slot: usize) {
        if let Some(task) = self.slab[slot].session.task() {
            if !self.slab[slot].broken {
                self.cancel_task(worker, task);
            }
            self.leave_task(worker.now(), slot);
        }
        S::on_closing(self, worker, slot);
        // Closing the descriptor also removes it from the poll.
        let connection = self.remove(slot);
        S::on_closed(self, worker, &connection);
    }

    /// Takes a connection out of this loop as it is.
    pub fn remove(&mut self, slot: usize) -> Connection<S> {
        let connection = self.slab.remove(slot);
        self.buffered_bytes -= connection.charged_bytes;
        connection
    }

    /// Adds a connection that another loop has served, and gives it a turn. Returns its slot.
    pub fn adopt(&mut self, connection: Connection<S>) -> usize {
        let slot = self.slab.insert(connection);
        self.unwatched.push(self.slab[slot].id(slot));
        self.queue(slot);
        slot
    }

    /// Has the poll watch the adopted connections, and report when the sockets that have become full have room again.
    #[inline]
    pub(super) fn update_poll(&mut self, worker: &S::Context, registry: &Registry) {
        if !self.unwatched.is_empty() || !self.congested.is_empty() {
            self.register_changes(worker, registry);
        }
    }

    #[cold]
    fn register_changes(&mut self, worker: &S::Context, registry: &Registry) {
        for client in mem::take(&mut self.unwatched) {
            if self.slab.client_mut(client).is_some_and(|it| it.watch(registry, client.slot).is_err()) {
                self.close(worker, client.slot);
            }
        }
        while let Some(slot) = self.congested.pop() {
            let transport = self.slab.get_mut(slot).map(|connection| &mut connection.stream);
            let Some(Transport::Socket(stream)) = transport else { continue };
            if registry.reregister(stream.socket(), Token(slot + FIRST_CONNECTION), BOTH_WAYS).is_err() {
                self.close(worker, slot);
            }
        }
    }

    /// The time at which a connection or a task can go on without an event, if any can.
    #[inline]
    pub fn due_at(&self) -> Option<Timestamp> {
        if self.queued.is_empty() && self.handshakes.is_empty() {
            self.tasks.due_at()
        } else {
            Some(Timestamp::default())
        }
    }

    /// The memory that is charged for the connections, and for the tasks that have none.
    pub const fn buffered_bytes(&self) -> usize {
        self.buffered_bytes
    }

    /// Closes a connection that cannot be read. A client that TLS has refused sees only an alert, so the log says why.
    #[cold]
    pub fn close_failed(&mut self, worker: &S::Context, slot: usize, error: &std::io::Error) {
        if error.kind() == std::io::ErrorKind::InvalidData {
            self.limited_log.log_client(worker.now(), "TLS failed with", self.slab[slot].peer, error);
        }
        self.close(worker, slot);
    }

    /// The state of a client that waits.
    pub fn presence(&self, client: ConnectionId) -> Presence {
        self.slab.client(client).map_or(Presence::Gone, Connection::presence)
    }
}
