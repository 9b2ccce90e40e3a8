//! Has the requests that have just run wait for the commit log, and holds back writes while that is crowded.
//!
//! Invariant: the wait for a commit is a part of the latency of a request. [`saving`](crate::clients::saving) ends it.

use crate::clients::saving::enqueue;
use crate::native;
use crate::proxy::waiting::runs_writes_here;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::state::features::{Connection, Connections};
use crate::state::unsaved_replies::{UnsavedReplies, Waiting};
use annulus_command::counted::is_write;
use annulus_command::level::Leveled;
use annulus_command::spec::{self, Subject};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::clients::pause::Paused;
use annulus_shared::config::{LARGE_WRITE_BYTES_MIN, SLOW_ARGUMENT_BYTES_MAX};
use annulus_shared::session::transaction::Stage;

/// The operation and the first key of a request.
fn described<'b>(pipeline: &Pipeline<'b>, request: &Request) -> Option<(u16, &'b [u8])> {
    let input = &pipeline.input[request.start..];
    let batch = pipeline.batch;
    let Kind::Command(id) = request.kind else {
        let frame = matches!(request.kind, Kind::Frame).then_some(input)?;
        return native::described(frame, &batch.frame_limits).map(|(it, key)| (it, key.unwrap_or_default()));
    };
    let list = &batch.arguments[request.first_argument..request.end_argument];
    let arguments = Arguments::new(input, &batch.scratch, list);
    if matches!(spec::entry(id).subject, Subject::AtLevel) {
        let leveled = Leveled::of(&arguments).ok()?;
        return Some((leveled.id.0, leveled.key().unwrap_or_default()));
    }
    let key = spec::entry(id).keys.first.and_then(|first| arguments.get(first.get()));
    Some((id.0, key.unwrap_or_default()))
}

/// Has the replies to the requests that have just run wait for what they have changed or seen. `stopped_at` is the
/// offset of the first one that did not run.
#[inline]
pub(crate) fn defer_replies_of_requests(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    pipeline: &Pipeline<'_>,
    stopped_at: Option<usize>,
) {
    if worker.shared.store.journal().is_on() {
        hold_and_time(connections, worker, pipeline, stopped_at);
    }
}

#[inline(never)]
fn hold_and_time(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    pipeline: &Pipeline<'_>,
    stopped_at: Option<usize>,
) {
    let logged = worker.slow_log.take_new(connections.slab[pipeline.slot].peer);
    connections.service.confirming.confirm(
        worker,
        &mut connections.slab[pipeline.slot].session,
        pipeline.slot,
    );
    let UnsavedReplies { queue, counted, keys } = &mut connections.service.unsaved;
    let Some(held) = enqueue(
        queue,
        &mut connections.service.confirming,
        worker,
        &mut connections.slab[pipeline.slot],
        pipeline.slot,
    ) else {
        return worker.recorder.record_sent();
    };
    let others = counted.len();
    worker.recorder.take_held(|requests| counted.push_back(requests));
    let requests = pipeline.batch.requests[pipeline.requests.clone()].iter();
    let requests = requests.take_while(|request| stopped_at.is_none_or(|at| request.start < at));
    let mut all = requests.filter_map(|request| described(pipeline, request)).peekable();
    let first = all.peek().copied();
    let about = all.find(|(operation, _)| is_write(*operation)).or(first);
    keys.extend(about.map_or(&[][..], |(_, key)| &key[..key.len().min(SLOW_ARGUMENT_BYTES_MAX)]));
    held.requests = Some(Waiting {
        read_at: worker.arrived_at,
        held_at: worker.time.now(),
        counted: counted.len() - others,
        logged,
        about: about.map(|(operation, key)| (operation, key.len())),
    });
    if pipeline.input.len() >= LARGE_WRITE_BYTES_MIN && stopped_at.is_none() {
        record_large_write(&connections.slab[pipeline.slot], worker, pipeline);
    }
}

/// Records the first of these requests if it is a large write, whose reply waits for its commit.
#[cold]
fn record_large_write(connection: &Connection, worker: &WorkerContext, pipeline: &Pipeline<'_>) {
    let first = pipeline.requests.start..pipeline.requests.start + 1;
    let Some(request) = pipeline.batch.requests[pipeline.requests.clone()].first() else { return };
    let next = pipeline.batch.requests[first.end..pipeline.requests.end].first();
    let span = pipeline.batch.spans.iter().find(|span| span.connection == pipeline.slot);
    let Some(end) = next.map(|next| next.start).or(span.map(|span| span.consumed)) else { return };
    let writes = described(pipeline, request).is_some_and(|(operation, _)| is_write(operation));
    if writes && end - request.start >= LARGE_WRITE_BYTES_MIN && !connection.session.readiness.waits() {
        let alone = Pipeline { requests: first, alone_until: 0.into(), ..*pipeline };
        let culprit = alone.culprit(&worker.shared, connection, end);
        let Connection { session, unsaved, .. } = connection;
        worker.shared.large_writes.add(
            session.id,
            end - request.start,
            *unsaved,
            worker.time.glance(),
            culprit,
        );
    }
}

/// While the journal is crowded, leaves the first long write and all later requests until the next commit. While
/// it is behind, a write of any length waits. Returns the offset of that write; the requests end at `end`.
#[cold]
pub(crate) fn hold_back_writes(
    connections: &mut Connections,
    worker: &WorkerContext,
    pipeline: &mut Pipeline<'_>,
    end: usize,
) -> Option<usize> {
    seeded_bug!(BurstRefused => return None);
    let journal = worker.shared.store.journal();
    let session = &connections.slab[pipeline.slot].session;
    // The rest of an EXEC has run already, and replicas have bounds of their own.
    if !worker.has_all_keys || !session.is_authenticated() || session.stage() == Stage::Replying {
        return None;
    }
    let requests = &pipeline.batch.requests[pipeline.requests.clone()];
    let ends = requests.iter().skip(1).map(|next| next.start).chain([end]);
    let must_wait = |(request, end): (&Request, usize)| {
        (journal.is_behind() || end - request.start >= LONG_VALUE_BYTES_MIN)
            && pipeline.weakest_pause(&worker.shared, session, request) == Some(Paused::Writes)
    };
    let at = requests.iter().zip(ends).position(must_wait)?;
    if !runs_writes_here(connections, pipeline.slot) {
        return None;
    }
    // The connection is then held, and so [`bound_held`] has it wait.
    journal.wait_for(journal.last());
    pipeline.requests.end = pipeline.requests.start + at;
    Some(requests[at].start)
}
