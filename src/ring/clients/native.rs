//! Translates requests of the native protocol into operations on replicas.
//!
//! Invariant: as in [`requests`](super::requests), which carries them out. The requests of a batch run concurrently,
//! each with its own outcome, after all earlier requests of the connection. If a batch changes a key, it contains no
//! other request about that key, because their order would be undefined.

use std::collections::HashMap;

use crate::clients::requests::{Dispatch, Dispatcher};
use crate::operation::given::Given;
use crate::operation::multi_key::{BatchParts, KeptParts, KeptRequest, Unstarted};
use crate::operation::pending_replies::{Combine, PartReply};
use crate::operation::reply_to::KeptReply;
use annulus_command::counted::operation_of;
use annulus_command::{Command, CommandError, Dialect, Reply};
use annulus_core::types::{KeyHash, Version};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::{BatchWriter, decode_request};
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::message::{Envelope, Request, RequestBatch, RequestId};
use annulus_protocol::metrics::ErrorKind;

/// Starts the frame at the beginning of `input` at the replicas of its keys, if it concerns keys.
pub fn begin(
    dispatcher: &mut Dispatcher<'_, '_>,
    input: &[u8],
    limits: &FrameLimits,
    hash: KeyHash,
) -> Dispatch {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return Dispatch::Local };
    let Ok(envelope) = &decode_request(frame, limits) else { return dispatcher.begin_other() };
    let operation = operation_of(&envelope.request);
    let dialect = Dialect::Native(envelope.id);
    let context = dispatcher.client.session.context.with(envelope.level, envelope.durable);
    let given = Given { operation, dialect, hash, context, explicit: true };
    if let Err(error) = dispatcher.check(context) {
        return dispatcher.refuse(given, &error);
    }
    if let Request::Batch(batch) = envelope.request {
        return begin_batch(dispatcher, envelope, batch, limits);
    }
    let Some(command) = Command::of(&envelope.request, dispatcher.worker.clock.wall()) else {
        return dispatcher.begin_other();
    };
    dispatcher.run(command, &given).unwrap_or_else(|error| dispatcher.refuse(given, &error))
}

/// Starts a batch.
fn begin_batch(
    dispatcher: &mut Dispatcher<'_, '_>,
    envelope: &Envelope<'_>,
    batch: RequestBatch<'_>,
    limits: &FrameLimits,
) -> Dispatch {
    if dispatcher.waits_for_all() {
        return Dispatch::AFTER_ALL;
    }
    let owner = dispatcher.owner();
    let Dispatcher { worker, operations, client, .. } = dispatcher;
    worker.recorder.count(operation_of(&envelope.request));
    if batch.count() == 0 {
        BatchWriter::begin(envelope.id, 0, client.out.bytes()).finish(client.out.bytes());
        return Dispatch::Started;
    }
    let pending_replies = client.pending_replies.get_or_insert_default();
    let combine = Combine::Batch { id: envelope.id, bytes_max: limits.frame_bytes_max };
    let sequence = pending_replies.add(&[], combine, batch.count(), false);
    let known = known_outcomes(worker, batch, limits);
    let mut parts = BatchParts {
        known: known.iter().map(|(number, ..)| *number).collect(),
        number: 0,
        at: 0,
        all: batch.count(),
        context: client.session.context.with(envelope.level, envelope.durable),
        limits: *limits,
        received: worker.clock.wall(),
    };
    let unstarted = Unstarted::Batch(&mut parts, batch.frames);
    if !operations.begin_parts(
        &worker.shared,
        &mut worker.budget,
        pending_replies,
        owner,
        sequence,
        unstarted,
    ) {
        let parts = KeptParts::Batch(parts, worker.shareable().share(batch.frames));
        pending_replies.kept = Some(KeptRequest::new(sequence, parts));
    }
    for (number, id, reply) in known {
        // It was counted when it was refused, and was never in progress.
        pending_replies.record_begun(sequence, 0);
        let reply = PartReply { reply, short: &[], dialect: Dialect::Native(id) };
        pending_replies.accept(sequence, number, reply, usize::MAX, client.out);
    }
    Dispatch::Started
}

/// The outcomes of requests that need no replicas, by index.
fn known_outcomes(
    worker: &mut WorkerContext,
    batch: RequestBatch<'_>,
    limits: &FrameLimits,
) -> Vec<(u32, RequestId, KeptReply)> {
    // Whether each key is changed. Two keys with the same hash count as one; the second request is then refused.
    let mut asked: HashMap<KeyHash, bool> = HashMap::new();
    let mut known = Vec::new();
    for (number, request) in (0..).zip(batch.requests(*limits)) {
        let Envelope { id, request, .. } = match request {
            Ok(envelope) => envelope,
            Err(error) => {
                worker.recorder.error(ErrorKind::Protocol, None);
                let id = error.id.unwrap_or_default();
                known.push((number, id, CommandError::NoRequest(error).into()));
                continue;
            }
        };
        let outcome = match request.key() {
            Some(key) => {
                let changes = !matches!(request, Request::Get { .. } | Request::GetRange { .. });
                let hash = worker.shared.store.hash(key);
                if !asked.get(&hash).is_some_and(|changed| *changed || changes) {
                    asked.insert(hash, changes);
                    continue;
                }
                refused(worker, &request, CommandError::TwiceInBatch)
            }
            None if request == Request::Ping => {
                KeptReply::Plain { reply: Reply::Status("PONG"), version: Version::default() }
            }
            None => refused(worker, &request, CommandError::NotInBatch),
        };
        known.push((number, id, outcome));
    }
    known
}

fn refused(worker: &mut WorkerContext, request: &Request<'_>, error: CommandError) -> KeptReply {
    let operation = operation_of(request);
    worker.recorder.count(operation);
    worker.recorder.error(ErrorKind::Command, Some(operation));
    error.into()
}
