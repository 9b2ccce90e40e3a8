//! A worker's part of the trace: when it ran the requests of each connection, and which keys they used.
//!
//! Invariant: the connections are traced that were accepted while a client reads the trace. A worker without such a
//! connection has no tracer, which costs two tests a turn and nothing a request. Records are published between turns.

use std::time::Duration;

use crate::state::features::{Connection, Connections};
use crate::state::tracer::Tracer;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::{ConnectionStep, TraceRecord};
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_reactor::net::tap::Tap;

/// How often a worker passes its records to the readers.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);

/// The time from which a turn is traced.
const LONG_TURN_NS_MIN: u64 = 250_000;

/// Whether a connection waits for a command on this node: one that takes several turns, a query, or a blocking one.
pub(crate) fn has_unfinished(connection: &Connection) -> bool {
    connection.session.readiness.waits()
        && !connection.session.readiness.is_behind_commit()
        && connection.attachment.pending_replies.as_ref().is_none_or(|pending| pending.is_empty())
}

/// Traces a connection that was just accepted.
#[cold]
pub(crate) fn begin_trace(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    let tracer = connections.service.tracer.get_or_insert_with(|| Box::new(Tracer::new(worker.time.now())));
    let Connection { stream, session, peer, input, .. } = &mut connections.slab[slot];
    let mut tap = Tap::new(session.id, worker.time, tracer.recording.clone());
    tap.add(ConnectionStep::Opened { worker: connections.index, peer: *peer });
    tap.record_earlier_read(input.len(), tracer.lookout.unseen_since());
    stream.set_tap(Some(tap));
}

/// Adds a step of a client, if it is still there and traced.
pub(crate) fn trace_step(connections: &mut Connections, client: ConnectionId, step: ConnectionStep) {
    let connection = connections.slab.client_mut(client);
    if let Some(tap) = connection.and_then(|connection| connection.stream.tap()) {
        tap.add(step);
    }
}

/// Ends a turn, and the trace if nobody reads it. Returns the timeout for the next poll instead of `wanted`.
#[cold]
pub(crate) fn end_traced_turn(
    connections: &mut Connections,
    worker: &WorkerContext,
    wanted: Duration,
) -> Duration {
    let Some(mut tracer) = connections.service.tracer.take() else { return wanted };
    let now = worker.time.now();
    tracer.unfinished.retain(|_, &mut (client, since)| {
        let goes_on = connections.slab.client(client).is_some_and(has_unfinished);
        if !goes_on {
            trace_step(connections, client, ConnectionStep::Ran(since..now));
        }
        goes_on
    });
    tracer.delivered.clear();
    if now.nanos_since(worker.now) >= LONG_TURN_NS_MIN {
        tracer.recording.add(&TraceRecord::Turn(
            connections.index,
            worker.now..now,
            tracer.lookout.unseen_since(),
        ));
    }
    if now >= tracer.published_at.after(PUBLISH_INTERVAL) {
        tracer.published_at = now;
        tracer.recording.drain(|records| worker.shared.traces.publish(records));
        if !worker.shared.traces.is_on() {
            connections.slab.iter_mut().for_each(|(_, connection)| connection.stream.set_tap(None));
            return wanted;
        }
    }
    connections.service.tracer.insert(tracer).lookout.begin_poll(now, wanted)
}
