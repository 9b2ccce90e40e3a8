//! Serves the connections of a worker that traces them.

use std::mem;

use crate::clients::trace::{has_unfinished, trace_step};
use crate::requests::intake::Intake;
use crate::state::features::{Connection, Connections, Features};
use crate::state::layout::Layout;
use crate::state::tracer::Tracer;
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::sockets::Events;
use annulus_protocol::message::trace::{ConnectionStep, TraceRecord, UsedKey, Work};
use annulus_reactor::config::EVENTS;
use annulus_shared::statistics::slow_log::cut;

/// A trace has the key of one request in so many.
const REQUESTS_PER_TRACED_KEY: usize = 13;

impl Tracer {
    /// Records the keys of some of the requests that were read from one connection.
    fn sample_keys(&mut self, intake: &Intake, connection: &Connection) {
        let pipeline = intake.unexecuted(connection);
        while let Some(request) = intake.batch.requests.get(self.unsampled) {
            self.unsampled += REQUESTS_PER_TRACED_KEY;
            let key = pipeline
                .first_key(request)
                .map(|name| UsedKey { database: request.space.number(), name: cut(name) });
            if let Some(key) = key {
                self.recording.add(&TraceRecord::Used(key));
            }
        }
        self.unsampled -= intake.batch.requests.len();
    }
}

fn tracer_of(features: &mut Features) -> &mut Tracer {
    features.tracer.as_mut().expect("a trace ends only between turns")
}

/// Serves the connections with work one by one, so that each has its own times. None is left in the list.
///
/// The tracer stays in its place meanwhile, because a session that arrives from a follower joins it.
#[cold]
pub(crate) fn serve_traced(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    layout: &mut Layout,
    intake: &mut Intake,
    events: &Events,
) {
    let Some(tracer) = &mut connections.service.tracer else { return };
    tracer.lookout.end_poll(worker.now, events.into_iter().count() >= EVENTS);
    let unseen_since = tracer.lookout.unseen_since();
    let mut active = mem::take(&mut connections.active);
    for slot in active.drain(..) {
        let readable = connections.slab.get_mut(slot).filter(|connection| connection.readable);
        if let Some(tap) = readable.and_then(|connection| connection.stream.tap()) {
            tap.record_readable(unseen_since);
        }
        // To read and parse its requests is a part of a connection's lap.
        worker.lap(Work::Other);
        intake.read(worker, connections, slot);
        if intake.batch.spans.is_empty() {
            if connections.slab.get(slot).is_none() {
                worker.lap(Work::Connections);
            }
            continue;
        }
        tracer_of(&mut connections.service).sample_keys(intake, &connections.slab[slot]);
        let client = connections.slab[slot].id(slot);
        let connection = &connections.slab[slot];
        let consumed = intake.batch.spans[0].consumed;
        worker.laps.pipeline =
            Some(intake.unexecuted(connection).culprit(&worker.shared, connection, consumed));
        let begun = worker.time.glance();
        intake.execute(worker, layout, connections);
        worker.laps.pipeline = None;
        let time = begun..worker.worked_until;
        if let Some((earlier, since)) = tracer_of(&mut connections.service).unfinished.remove(&slot) {
            trace_step(connections, earlier, ConnectionStep::Ran(since..time.start));
        }
        if connections.slab.get(slot).is_some_and(has_unfinished) {
            tracer_of(&mut connections.service).unfinished.insert(slot, (client, time.end));
        }
        trace_step(connections, client, ConnectionStep::Ran(time));
    }
    connections.active = active;
}
