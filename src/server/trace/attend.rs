//! A worker's part of the trace: when it ran the requests of each connection, and when it was absent.
//!
//! Invariant: the connections are traced that were accepted while a client reads the trace. A worker without such a
//! connection has no tracer, which costs two tests a turn and nothing a request. Records are published between turns.

use std::mem;
use std::time::Duration;

use crate::execute::engine::Engine;
use crate::layout::Layout;
use crate::machine::sockets::Events;
use crate::net::tap::Tap;
use crate::ring::Finished;
use crate::session::ConnectionId;
use crate::session::readiness::Readiness;
use crate::trace::worker::Tracer;
use crate::worker::batch::{Batch, Kind};
use crate::worker::connection::{BySession, Connection};
use crate::worker::connections::Connections;
use crate::worker::intake::Intake;
use annulus_command::counted::operation_name;
use annulus_command::spec::entry;
use annulus_core::config::trace::{ABSENCE_MIN, PUBLISH_INTERVAL};
use annulus_core::config::turn;
use annulus_core::message::trace::{ConnectionStep, TraceRecord, WorkerAbsence};

/// Whether a connection waits for a command on this node: one that takes several turns, a query, or a blocking one.
fn has_unfinished(connection: &Connection) -> bool {
    !matches!(connection.session.readiness, Readiness::Ready | Readiness::BehindSaving)
        && connection.pending_replies.as_ref().is_none_or(|pending| pending.is_empty())
}

/// The command that stands for a batch: the first one that may take long, or else the first.
fn command_of(batch: &Batch) -> Option<&'static str> {
    let mut commands = batch.requests.iter().filter_map(|request| match request.kind {
        Kind::Command(id) => Some(id),
        _ => None,
    });
    let first = commands.clone().next();
    commands.find(|id| entry(*id).may_take_long()).or(first).map(|id| operation_name(id.0.into()))
}

impl Connections {
    /// Traces a connection that was just accepted.
    #[cold]
    pub(crate) fn trace(&mut self, engine: &Engine, slot: usize) {
        let tracer = self.tracer.get_or_insert_with(|| Box::new(Tracer::new(self.index, engine.time.now())));
        let Connection { stream, session, peer, .. } = &mut self.slab[slot];
        let tap = Tap::new(session.id, engine.time, tracer.recording.clone());
        tap.add(ConnectionStep::Opened { worker: self.index, peer: *peer });
        stream.set_tap(Some(tap));
    }

    /// Adds a step of a client, if it is still there and traced.
    pub(crate) fn trace_step(&mut self, client: ConnectionId, step: ConnectionStep) {
        let connection = self.slab.client_mut(client);
        if let Some(tap) = connection.and_then(|connection| connection.stream.tap()) {
            tap.add(step);
        }
    }

    /// Records for how long the operations that have ended waited for the disk and their replicas.
    #[cold]
    pub(crate) fn trace_replies(&mut self, finished: &[Finished]) {
        let waited = |Finished { reply_to, decided, .. }: &Finished| {
            let (time, disk_ns) = (reply_to.begun..*decided, reply_to.disk_ns(*decided));
            (reply_to.client, ConnectionStep::Waited { time, disk_ns, replica: reply_to.awaited })
        };
        // The requests of a pipeline mostly have the same times.
        for alike in finished.chunk_by(|one, next| waited(one) == waited(next)) {
            let (client, step) = waited(&alike[0]);
            self.trace_step(client, step);
        }
    }

    /// Ends a turn, and the trace if nobody reads it. Returns the timeout for the next poll instead of `wanted`.
    #[cold]
    pub(crate) fn end_traced_turn(&mut self, engine: &Engine, wanted: Duration) -> Duration {
        let Some(mut tracer) = self.tracer.take() else { return wanted };
        let now = tracer.lap(engine.time.now(), None).end;
        tracer.unfinished.retain(|_, &mut (client, since)| {
            let goes_on = self.slab.client(client).is_some_and(has_unfinished);
            if !goes_on {
                self.trace_step(client, ConnectionStep::Ran(since..now));
            }
            goes_on
        });
        if now >= tracer.published_at.after(PUBLISH_INTERVAL) {
            tracer.published_at = now;
            tracer.recording.drain(|records| engine.shared.traces.publish(records));
            if !engine.shared.traces.is_on() {
                self.slab.iter_mut().for_each(|(_, connection)| connection.stream.set_tap(None));
                return wanted;
            }
        }
        self.tracer.insert(tracer).lookout.begin_poll(now, wanted)
    }

    /// Serves the connections with work one by one, so that each has its own times. None is left in the list.
    #[cold]
    pub(crate) fn serve_traced(
        &mut self,
        engine: &mut Engine,
        layout: &mut Layout,
        intake: &mut Intake,
        events: &Events,
    ) {
        let Some(mut tracer) = self.tracer.take() else { return };
        let overslept = tracer.lookout.end_poll(engine.now, events.into_iter().count() >= turn::EVENTS);
        if overslept.end >= overslept.start.after(ABSENCE_MIN) {
            tracer.recording.add(&TraceRecord::Worker(tracer.worker, overslept, WorkerAbsence::Stalled));
        }
        tracer.lap_at = engine.now;
        let mut active = mem::take(&mut self.active);
        for slot in active.drain(..) {
            let readable = self.slab.get_mut(slot).filter(|connection| connection.readable);
            if let Some(tap) = readable.and_then(|connection| connection.stream.tap()) {
                tap.note_readable(tracer.lookout.unseen_since());
            }
            intake.read(engine, self, slot);
            if intake.batch.spans.is_empty() {
                continue;
            }
            let (command, client) = (command_of(&intake.batch), self.slab[slot].id(slot));
            tracer.lap(engine.time.now(), None);
            intake.execute(engine, layout, self);
            let time = tracer.lap(engine.worked_until, command);
            if let Some((earlier, since)) = tracer.unfinished.remove(&slot) {
                self.trace_step(earlier, ConnectionStep::Ran(since..time.start));
            }
            if self.slab.get(slot).is_some_and(has_unfinished) {
                tracer.unfinished.insert(slot, (client, time.end));
            }
            self.trace_step(client, ConnectionStep::Ran(time));
        }
        (self.active, self.tracer) = (active, Some(tracer));
    }
}
