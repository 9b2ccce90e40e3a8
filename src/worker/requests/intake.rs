//! Reads requests from connections, runs them, and writes the replies.
//!
//! Invariant: requests that cannot run, because their connection waits, closes or has too much output, stay in its
//! input unchanged. All buffers are reused.

use std::mem;
use std::ops::Range;

use bytes::{Buf, Bytes};

use crate::blocking::task::BlockedCommand;
use crate::clients::connection::{begin_session, follow_unsaved};
use crate::clients::saving::{bound_held, spare_unbound};
use crate::clients::users::adopt_users;
use crate::config::{INPUT_BYTES, READ_BYTES, REQUESTS_MAX};
use crate::local::command_task::CommandTask;
use crate::proxy::poll_proxying;
use crate::requests::awaiting_log::{defer_replies_of_requests, hold_back_writes};
use crate::requests::batch::{Batch, Behind, Failure, Kind, Pipeline, Source, Span};
use crate::requests::execute::{PARSE_BACKOFF, fail};
use crate::state::features::{Connection, Connections, Spawn};
use crate::state::layout::Layout;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::request::ParseProgress;
use annulus_protocol::message::trace::{Culprit, Work};
use annulus_protocol::node::Limits;
use annulus_reactor::config::SPARES_MAX;
use annulus_reactor::connection::{Received, output_bytes_max};
use annulus_reactor::net::input::Input;
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_shared::session::Protocol;

/// The first connection of a turn that sends a long argument may have so many read.
const LONG_READ_BYTES: usize = 512 << 10;

/// A connection's buffer while its requests run.
enum Own {
    Buffer(Input),
    /// A buffer that requests may share.
    Held(Bytes),
}

impl Own {
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Buffer(input) => input.bytes(),
            Self::Held(bytes) => bytes,
        }
    }
}

/// The input of a turn.
pub(crate) struct Intake {
    input: Box<[u8]>,
    used: usize,
    /// The last turn in which a long argument was read.
    read_long_at: Timestamp,
    pub(crate) batch: Batch,
    spare_inputs: Vec<Vec<u8>>,
}

impl Intake {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            input: vec![0; INPUT_BYTES].into_boxed_slice(),
            used: 0,
            read_long_at: Timestamp::default(),
            batch: Batch::new(limits),
            spare_inputs: Vec::new(),
        }
    }

    /// Whether the requests must run before more are read.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.input.len() - self.used < READ_BYTES || self.batch.requests.len() >= REQUESTS_MAX
    }

    /// Reads the requests of a connection.
    #[inline(always)]
    pub(crate) fn read(&mut self, worker: &mut WorkerContext, connections: &mut Connections, slot: usize) {
        let space = &mut self.input[self.used..][..READ_BYTES];
        let Some(connection) = connections.slab.get_mut(slot) else { return };
        // If the connection was closed meanwhile, another one may have its slot and an entry of its own.
        if !mem::take(&mut connection.queued) {
            return;
        }
        if connection.half_closed_since.is_some() {
            return connections.drain(worker, slot, space);
        }
        if connection.unsaved > 0 {
            bound_held(connections, worker, slot);
        }
        if connections.slab[slot].waiting_bytes() > 0 {
            connections.write(worker, slot);
        }
        let Some(connection) = connections.slab.get_mut(slot) else { return };
        if connection.session.readiness.waits() || connection.waiting_bytes() > 0 {
            if connection.session.readiness.waits() {
                return settle_waiting(connections, worker, slot, space);
            }
            if connection.session.closing || connection.is_full(&worker.limits) {
                return connections.read_ahead(worker, slot, space);
            }
        }
        if connection.session.closing {
            return connections.settle(worker, slot);
        }
        let seed = worker.shared.store.seed();
        if !connection.has_requests() && connection.readable {
            if connection.session.protocol == Protocol::Unknown && connection.stream.is_handshaking() {
                return connections.defer_handshake(slot);
            }
            let awaits_long = !connection.input.is_empty() && connection.input.awaits_long();
            let received = if awaits_long {
                let is_first = mem::replace(&mut self.read_long_at, worker.now) != worker.now;
                connection.receive_long(if is_first { LONG_READ_BYTES } else { READ_BYTES }, space)
            } else {
                connection.receive(space)
            };
            let count = match received {
                Received::Bytes(count) => count,
                Received::Failed(error) => return connections.close_failed(worker, slot, &error),
            };
            if count > 0 {
                if connection.session.protocol == Protocol::Unknown && connection.stream.is_certified() {
                    begin_session(connection, &worker.shared);
                }
                connection.active_at = worker.now;
                connection.received_at = worker.arrived_at;
                worker.recorder.totals.bytes_read += count as u64;
                if connection.input.is_empty() {
                    let input = &space[..count];
                    let progress = ParseProgress::default();
                    let span = self.batch.add(slot, &mut connection.session, input, progress, seed);
                    span.source = Source::Arena(self.used);
                    self.used += count;
                    return;
                }
                if !awaits_long {
                    connection.input.extend(&space[..count]);
                }
            }
        }
        if connection.has_requests() {
            let Connection { input, session, .. } = connection;
            self.batch.add(slot, session, input.bytes(), input.progress, seed);
            self.batch.record_own(input.allocated_bytes());
        } else {
            connections.settle(worker, slot);
        }
    }

    /// Runs all requests that were read, and writes the replies.
    pub(crate) fn execute(
        &mut self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connections: &mut Connections,
    ) {
        if self.batch.spans.is_empty() {
            return;
        }
        // Whatever was read after a change of users was answered is subject to it.
        adopt_users(connections, worker);
        layout.begin_batch(worker);
        let WorkerContext { key_samples, shared, clock, .. } = worker;
        key_samples.count(self.batch.requests.len(), |index| {
            let hash = self.batch.requests[index].hash?;
            if shared.store.cache().evictor().evicts() {
                shared.frequent_keys.count(hash, clock.wall());
            }
            Some(hash)
        });
        for index in 0..self.batch.spans.len() {
            self.execute_span(worker, layout, connections, index);
        }
        worker.worked_until = worker.time.now();
        worker.lap_at(worker.worked_until, |worker| self.culprit(worker, connections));
        self.batch.clear();
        self.used = 0;
        let elapsed_ns = worker.worked_until.nanos_since(worker.arrived_at);
        worker.recorder.finish_turn(elapsed_ns);
    }

    fn pipeline<'b>(&'b self, span: &Span, input: &'b [u8]) -> Pipeline<'b> {
        let requests = span.first..span.end;
        let slot = span.connection;
        Pipeline { batch: &self.batch, input, requests, slot, alone_until: 0.into() }
    }

    /// The requests that were read from the only connection of a batch.
    pub(crate) fn unexecuted<'b>(&'b self, connection: &'b Connection) -> Pipeline<'b> {
        let span = &self.batch.spans[0];
        match span.source {
            Source::Arena(start) => self.pipeline(span, &self.input[start..]),
            Source::Own | Source::Held => self.pipeline(span, connection.input.bytes()),
        }
    }

    /// What has made a batch slow. Requests in a connection's own buffer have had their own lap.
    #[cold]
    fn culprit(
        &self,
        WorkerContext { shared, laps, .. }: &WorkerContext,
        connections: &Connections,
    ) -> Culprit {
        let has_most = |span: &&Span| matches!(span.source, Source::Arena(_)) && 2 * span.length > self.used;
        match self.batch.spans.iter().find(has_most).map(|it| (it, connections.slab.get(it.connection))) {
            // Short requests are rarely to blame.
            _ if !laps.is_certain => Work::Other.into(),
            Some((span @ &Span { source: Source::Arena(start), .. }, Some(connection))) => {
                self.pipeline(span, &self.input[start..]).culprit(shared, connection, span.consumed)
            }
            _ => Work::Requests.into(),
        }
    }

    /// Runs the requests of one span.
    fn execute_span(
        &mut self,
        worker: &mut WorkerContext,
        layout: &mut Layout,
        connections: &mut Connections,
        index: usize,
    ) {
        let batch = &self.batch;
        let span = &batch.spans[index];
        let Span { connection: slot, source, length, consumed, .. } = *span;
        let mut output = connections.take_output(slot);
        let connection = &mut connections.slab[slot];
        let own = match source {
            Source::Arena(_) => None,
            Source::Own => Some(Own::Buffer(connection.take_input())),
            Source::Held => Some(Own::Held(connection.take_input().into_bytes())),
        };
        let input = match (source, &own) {
            (Source::Arena(start), _) => &self.input[start..][..length],
            (_, own) => own.as_ref().map_or(&[][..], Own::bytes),
        };
        worker.peer = connection.peer;
        follow_unsaved(connection, worker);
        let mut pipeline =
            Pipeline { batch, input, requests: span.first..span.end, slot, alone_until: 0.into() };
        let waits = if worker.budget.is_spent() { pipeline.leave_long(worker, consumed) } else { None };
        let waits = match worker.shared.store.journal().is_crowded() {
            true => hold_back_writes(connections, worker, &mut pipeline, waits.unwrap_or(consumed)).or(waits),
            false => waits,
        };
        let connection = &mut connections.slab[slot];
        let high = output_bytes_max(&worker.limits, length);
        let authenticated = connection.session.is_authenticated();
        if let Some(Own::Held(bytes)) = &own {
            layout.share_input(worker, Some(bytes));
        }
        let (stopped_at, task) = pipeline.run(worker, layout, connections, &mut output, high);
        let stopped_at = stopped_at.or(waits);
        let connection = &mut connections.slab[slot];
        if let Some(Own::Held(_)) = own {
            layout.share_input(worker, None);
        }
        if own.is_some() {
            let end = waits.unwrap_or(consumed);
            worker.lap_at(worker.time.glance(), |worker| pipeline.culprit(&worker.shared, connection, end));
        }
        if let Some(Kind::Command(id)) = batch.requests[span.first..span.end].last().map(|last| last.kind) {
            connection.session.details.command = Some(id);
        }
        let behind = if stopped_at.is_some() { &Behind::Unseen } else { &span.behind };
        if let Behind::Failure(failure) = behind {
            if let Failure::Foreign(name) = failure {
                log_foreign(worker, &mut connections.limited_log, name);
            }
            // A client that was authenticated in this turn may continue with a request that was too long before. An
            // error behind a task is found again, and reported, when the task has ended.
            if task.is_none() && authenticated == connection.session.is_authenticated() {
                fail(worker, connection, &mut output, failure);
            }
        }
        if let Some(task) = task {
            spawn(worker, connections, slot, *task);
        }
        spare_unbound(connections, worker, slot);
        defer_replies_of_requests(connections, worker, &pipeline, stopped_at);
        let connection = &mut connections.slab[slot];
        let rest = stopped_at.unwrap_or(consumed);
        if rest < length && !connection.session.closing {
            let start = if let Source::Arena(start) = source { start } else { 0 };
            let (needed, progress) = behind.parsed();
            connection.input =
                rest_of(&self.input, &mut self.spare_inputs, own, start + rest..start + length, needed);
            connection.input.needed = needed;
            connection.input.progress = progress;
        } else if let Some(Own::Buffer(input)) = own
            && self.spare_inputs.len() < SPARES_MAX
        {
            self.spare_inputs.extend(input.into_buffer());
        }
        connections.send_unless_pending(worker, slot, output);
        connections.settle(worker, slot);
    }
}

/// Settles a connection that runs no request now. The event may matter to its task.
#[inline(never)]
fn settle_waiting(connections: &mut Connections, worker: &mut WorkerContext, slot: usize, space: &mut [u8]) {
    if connections.slab[slot].attachment.proxying.is_some() {
        poll_proxying(connections, worker, slot, space);
    }
    connections.on_connection_event(slot);
    connections.settle(worker, slot);
}

/// Counts and logs the running client, which speaks the protocol with this name.
#[cold]
fn log_foreign(worker: &mut WorkerContext, log: &mut LimitedLog, name: &str) {
    worker.recorder.totals.foreign_connections += 1;
    let why = format!("it speaks {name}, and this port is for RESP and the native protocol");
    log.log_client(worker.now, "closed", worker.peer, &why);
}

/// Hands the task that a request has become to the scheduler.
#[cold]
fn spawn(worker: &mut WorkerContext, connections: &mut Connections, slot: usize, mut task: Spawn) {
    // A command that goes on is counted when it ends, with its whole time.
    if let Some(command) = task.task_mut::<CommandTask>() {
        worker.recorder.uncount(command.operation);
        if command.tries.awaits_woken_client() {
            // The next requests of a pipeline of pushes will wait too.
            connections.slab[slot].session.parse_backoff = PARSE_BACKOFF;
            connections.service.open_group.expects_other_worker = true;
        }
    }
    let waiter = task.task_mut::<BlockedCommand>().map(|command| command.wait.waiter.session);
    let id = connections.spawn_task(worker, slot, task);
    // A push of this turn may wake it before its first poll.
    connections.service.blocked.tasks.extend(waiter.map(|session| (session, id)));
}

/// Keeps the bytes that were not executed: `rest` of the connection's own buffer, or of the worker's `input`.
fn rest_of(
    input: &[u8],
    spares: &mut Vec<Vec<u8>>,
    own: Option<Own>,
    rest: Range<usize>,
    needed: usize,
) -> Input {
    match own {
        None => {
            let mut kept = Input::over(spares.pop().unwrap_or_default());
            kept.needed = needed;
            kept.extend(&input[rest]);
            kept
        }
        Some(Own::Buffer(mut input)) => {
            input.use_up(rest.start);
            input
        }
        // If nothing of it ran, there are no other references.
        Some(Own::Held(mut bytes)) => {
            bytes.advance(rest.start);
            Input::over(Vec::from(bytes))
        }
    }
}
