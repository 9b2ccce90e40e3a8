//! A worker's part of the trace: when it ran the requests of each connection, and which keys they used.
//!
//! Invariant: the connections are traced that were accepted while a client reads the trace. A worker without such a
//! connection has no tracer, which costs two tests a turn and nothing a request. Records are published between turns.

use std::mem;
use std::time::Duration;

use crate::execute::engine::Engine;
use crate::layout::Layout;
use crate::machine::sockets::Events;
use crate::net::tap::Tap;
use crate::reactor::connection::{BySession, ConnectionId};
use crate::ring::Finished;
use crate::shared::slow_log::cut;
use crate::trace::worker::Tracer;
use crate::worker::intake::Intake;
use crate::worker::service::{Connection, Connections};
use annulus_core::config::trace::{PUBLISH_INTERVAL, REQUESTS_PER_TRACED_KEY};
use annulus_core::config::turn;
use annulus_core::message::trace::{ConnectionStep, TraceRecord, UsedKey, Work};

/// Whether a connection waits for a command on this node: one that takes several turns, a query, or a blocking one.
fn has_unfinished(connection: &Connection) -> bool {
    connection.session.readiness.waits()
        && !connection.session.readiness.is_behind_commit()
        && connection.attachment.pending_replies.as_ref().is_none_or(|pending| pending.is_empty())
}

impl Tracer {
    /// Records the keys of some of the requests that were read from one connection.
    fn sample_keys(&mut self, intake: &Intake, connection: &Connection) {
        let ran = intake.unexecuted(connection);
        while let Some(request) = intake.batch.requests.get(self.unsampled) {
            self.unsampled += REQUESTS_PER_TRACED_KEY;
            let key = ran
                .first_key(request)
                .map(|name| UsedKey { database: request.space.number(), name: cut(name) });
            key.into_iter().for_each(|key| self.recording.add(&TraceRecord::Used(key)));
        }
        self.unsampled -= intake.batch.requests.len();
    }
}

/// Traces a connection that was just accepted.
#[cold]
pub(crate) fn begin_trace(connections: &mut Connections, engine: &Engine, slot: usize) {
    let tracer = connections.service.tracer.get_or_insert_with(|| Box::new(Tracer::new(engine.time.now())));
    let Connection { stream, session, peer, .. } = &mut connections.slab[slot];
    let tap = Tap::new(session.id, engine.time, tracer.recording.clone());
    tap.add(ConnectionStep::Opened { worker: connections.index, peer: *peer });
    stream.set_tap(Some(tap));
}

/// Adds a step of a client, if it is still there and traced.
pub(crate) fn trace_step(connections: &mut Connections, client: ConnectionId, step: ConnectionStep) {
    let connection = connections.slab.client_mut(client);
    if let Some(tap) = connection.and_then(|connection| connection.stream.tap()) {
        tap.add(step);
    }
}

/// Records for how long the operations that have ended waited for the disk and their replicas.
#[cold]
pub(crate) fn trace_replies(connections: &mut Connections, finished: &[Finished]) {
    let waited = |Finished { reply_to, decided, .. }: &Finished| {
        let (time, disk_ns) = (reply_to.begun..*decided, reply_to.disk_ns(*decided));
        (reply_to.client, ConnectionStep::Waited { time, disk_ns, replica: reply_to.awaited })
    };
    // The requests of a pipeline mostly have the same times.
    for alike in finished.chunk_by(|one, next| waited(one) == waited(next)) {
        let (client, step) = waited(&alike[0]);
        trace_step(connections, client, step);
    }
}

/// Ends a turn, and the trace if nobody reads it. Returns the timeout for the next poll instead of `wanted`.
#[cold]
pub(crate) fn end_traced_turn(connections: &mut Connections, engine: &Engine, wanted: Duration) -> Duration {
    let Some(mut tracer) = connections.service.tracer.take() else { return wanted };
    let now = engine.time.now();
    tracer.unfinished.retain(|_, &mut (client, since)| {
        let goes_on = connections.slab.client(client).is_some_and(has_unfinished);
        if !goes_on {
            trace_step(connections, client, ConnectionStep::Ran(since..now));
        }
        goes_on
    });
    if now >= tracer.published_at.after(PUBLISH_INTERVAL) {
        tracer.published_at = now;
        tracer.recording.drain(|records| engine.shared.traces.publish(records));
        if !engine.shared.traces.is_on() {
            connections.slab.iter_mut().for_each(|(_, connection)| connection.stream.set_tap(None));
            return wanted;
        }
    }
    connections.service.tracer.insert(tracer).lookout.begin_poll(now, wanted)
}

/// Serves the connections with work one by one, so that each has its own times. None is left in the list.
#[cold]
pub(crate) fn serve_traced(
    connections: &mut Connections,
    engine: &mut Engine,
    layout: &mut Layout,
    intake: &mut Intake,
    events: &Events,
) {
    let Some(mut tracer) = connections.service.tracer.take() else { return };
    tracer.lookout.end_poll(engine.now, events.into_iter().count() >= turn::EVENTS);
    let mut active = mem::take(&mut connections.active);
    for slot in active.drain(..) {
        let readable = connections.slab.get_mut(slot).filter(|connection| connection.readable);
        if let Some(tap) = readable.and_then(|connection| connection.stream.tap()) {
            tap.note_readable(tracer.lookout.unseen_since());
        }
        intake.read(engine, connections, slot);
        if intake.batch.spans.is_empty() {
            continue;
        }
        tracer.sample_keys(intake, &connections.slab[slot]);
        let (client, begun) = (connections.slab[slot].id(slot), engine.lap(Work::Other));
        intake.execute(engine, layout, connections);
        let time = begun..engine.worked_until;
        if let Some((earlier, since)) = tracer.unfinished.remove(&slot) {
            trace_step(connections, earlier, ConnectionStep::Ran(since..time.start));
        }
        if connections.slab.get(slot).is_some_and(has_unfinished) {
            tracer.unfinished.insert(slot, (client, time.end));
        }
        trace_step(connections, client, ConnectionStep::Ran(time));
    }
    (connections.active, connections.service.tracer) = (active, Some(tracer));
}
