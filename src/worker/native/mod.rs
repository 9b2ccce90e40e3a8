//! Requests of the native protocol on a node with all keys; those about keys are run as commands.
//!
//! Invariant: a frame gets exactly one response with its id, and a refused request has changed nothing. A standalone
//! node meets every consistency level, so the level is checked and then ignored.

mod batch;

use crate::local::context::LocalContext;
use crate::login::attempt::log_in;
use crate::queries::query::Query;
use crate::queries::task::QueryTask;
use crate::state::features::Spawn;
use annulus_command::counted::{BAD_REQUEST, operation_name, operation_of};
use annulus_command::users::DEFAULT_USER;
use annulus_command::{Command, CommandError, Dialect, Read};
use annulus_core::types::{KeyHash, Level, WallTime};
use annulus_execute::reads::read_one;
use annulus_execute::replies::fail;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::client::{decode_request, encode_protocol_error, encode_response, key_of};
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::preamble::{
    Greeting, PREAMBLE_BYTES, PROTOCOL_VERSION, decode_preamble, encode_greeting,
};
use annulus_protocol::codec::{Field, FrameLimits, ProtocolError};
use annulus_protocol::message::{Envelope, Outcome, Reply, Request, RequestId};
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::statistics::slow_log::cut;
use annulus_shared::users::registry::LoginReply;

/// Answers the preamble of a connection.
pub(crate) fn greet(session: &mut Session, out: &mut Output, input: &[u8]) {
    let preamble = input.first_chunk::<PREAMBLE_BYTES>().expect("it was parsed as one");
    let greeting = match decode_preamble(*preamble) {
        Ok(preamble) => {
            if let Some(level) = preamble.level {
                session.set_level(level);
            }
            Some(Greeting::Welcome { authentication_required: !session.is_authenticated() })
        }
        Err(ProtocolError { field: Field::ProtocolVersion, .. }) => {
            Some(Greeting::VersionUnsupported { spoken: PROTOCOL_VERSION })
        }
        Err(_) => None,
    };
    if let Some(greeting) = greeting {
        out.bytes().extend_from_slice(&encode_greeting(greeting));
    }
    session.closing = !matches!(greeting, Some(Greeting::Welcome { .. }));
}

/// Runs the complete frame at the beginning of `input`.
#[inline]
pub(crate) fn execute(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    input: &[u8],
    limits: &FrameLimits,
    hash: Option<KeyHash>,
) -> Option<Box<Spawn>> {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return None };
    match decode_request(frame, limits) {
        Ok(Envelope { id, level: Some(level @ (Level::All | Level::Linearizable)), request, .. })
            if let Err(error) = worker.require_level(level) =>
        {
            worker.recorder.count(operation_of(&request));
            fail(worker, out, Dialect::Native(id), operation_of(&request), &error);
            None
        }
        Ok(Envelope { id, request: Request::Get { key }, durable: false, .. }) => {
            get(worker, out, id, key, hash)
                .unwrap_or_else(|obstacle| retry(worker, out, input, limits, obstacle, None))
        }
        Ok(Envelope { id, request: Request::Authenticate { user, password }, .. }) => {
            authenticate(worker, session, out, id, user, password)
        }
        Ok(Envelope { id, durable: true, request, .. })
            if !begin_durable(worker, session, out, id, operation_of(&request)) =>
        {
            None
        }
        Ok(envelope) => {
            let asked_at = worker.catch_up();
            run(worker, out, limits, &envelope, hash, asked_at)
                .unwrap_or_else(|obstacle| retry(worker, out, input, limits, obstacle, None))
        }
        Err(error) => {
            refuse_frame(worker, out, &error);
            None
        }
    }
}

/// Has the response to a durable request wait for a sync; refuses the request and returns `false` without a disk.
#[cold]
fn begin_durable(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    id: RequestId,
    operation: u16,
) -> bool {
    let checked = worker.check_durable();
    session.awaits_sync = checked.is_ok();
    if let Err(error) = checked {
        worker.recorder.count(operation);
        fail(worker, out, Dialect::Native(id), operation, &error);
    }
    session.awaits_sync
}

/// Authenticates a client, or delays the error.
#[cold]
fn authenticate(
    worker: &mut WorkerContext,
    session: &mut Session,
    out: &mut Output,
    id: RequestId,
    user: &[u8],
    password: &[u8],
) -> Option<Box<Spawn>> {
    let operation = operation_of(&Request::Authenticate { user, password });
    worker.recorder.count(operation);
    let user = if user.is_empty() { DEFAULT_USER.as_bytes() } else { user };
    match log_in(worker, session, user, password, LoginReply::Native(id)) {
        Ok(_) => {
            encode_response(id, &Outcome::Done(Reply::Authenticated), out.bytes());
            None
        }
        Err(task) => Some(task),
    }
}

/// The key of the frame at the beginning of `input`, if it has one.
pub(crate) fn key<'a>(input: &'a [u8], limits: &FrameLimits) -> Option<&'a [u8]> {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return None };
    key_of(frame)
}

/// The operation and the key of the frame at the beginning of `input`, if it is valid.
pub(crate) fn described<'a>(input: &'a [u8], limits: &FrameLimits) -> Option<(u16, Option<&'a [u8]>)> {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return None };
    decode_request(frame, limits).ok().map(|it| (operation_of(&it.request), it.request.key()))
}

/// Whether an unauthenticated client may send the frame at the beginning of `input`.
pub(crate) fn is_allowed_unauthenticated(input: &[u8], limits: &FrameLimits) -> bool {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return false };
    match decode_request(frame, limits) {
        Ok(envelope) => matches!(envelope.request, Request::Authenticate { .. }),
        // The client gets the error in any case.
        Err(_) => true,
    }
}

/// The dialect that answers the frame at the beginning of `input`.
pub(crate) fn dialect(input: &[u8], limits: &FrameLimits) -> Dialect {
    let id = match split_frame(input, limits) {
        Ok(Split::Frame(frame)) => frame.id(),
        _ => RequestId(0),
    };
    Dialect::Native(id)
}

/// Refuses a malformed request, if its id is known.
#[cold]
pub(crate) fn refuse_frame(worker: &mut WorkerContext, out: &mut Output, error: &ProtocolError) {
    worker.recorder.count(BAD_REQUEST);
    worker.recorder.error(ErrorKind::Protocol, Some(BAD_REQUEST));
    encode_protocol_error(error, out.bytes());
}

/// The shortcut of the most frequent request.
#[inline(always)]
fn get(
    worker: &mut WorkerContext,
    out: &mut Output,
    id: RequestId,
    key: &[u8],
    hash: Option<KeyHash>,
) -> Result<Option<Box<Spawn>>, Obstacle> {
    let operation = operation_of(&Request::Get { key });
    worker.recorder.count(operation);
    let hash = hash.unwrap_or_else(|| worker.shared.store.hash(key));
    read_one(worker, operation, hash, key, Read::Value, id, out).map(|()| None).map_err(Obstacle::WouldBlock)
}

/// Makes a task of the request about a single key at the beginning of `input`. Relative expiry times count from now,
/// unless it was `asked_at` an earlier time.
#[cold]
fn retry(
    worker: &mut WorkerContext,
    out: &mut Output,
    input: &[u8],
    limits: &FrameLimits,
    obstacle: Obstacle,
    asked_at: Option<WallTime>,
) -> Option<Box<Spawn>> {
    const VALID: &str = "the request has run once";
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { unreachable!("{VALID}") };
    let kept = worker.shareable().share(&input[..frame.bytes_total()]);
    let limits = *limits;
    let asked_at = asked_at.unwrap_or(worker.clock.wall());
    let Envelope { id, request, .. } = decode_request(frame, &limits).expect(VALID);
    let operation = operation_of(&request);
    let key = request.key().expect(VALID);
    let allocated_bytes = kept.len();
    let run = move |local: &mut LocalContext<'_>| {
        let Ok(Split::Frame(frame)) = split_frame(&kept, &limits) else { unreachable!("{VALID}") };
        let request = decode_request(frame, &limits).expect(VALID).request;
        local.run(Command::of(&request, asked_at).expect(VALID))
    };
    let excerpt = vec![operation_name(usize::from(operation)).into(), cut(key)];
    let dialect = Dialect::Native(id);
    let hash = worker.shared.store.hash(key);
    let mut task = None;
    let mut local = LocalContext { worker, out, dialect, operation, hash, task: &mut task };
    local.retry(obstacle, excerpt, allocated_bytes, run);
    task
}

/// Runs a request; relative expiry times count from `asked_at`. One that meets an obstacle has only been counted.
#[inline]
fn run(
    worker: &mut WorkerContext,
    out: &mut Output,
    limits: &FrameLimits,
    envelope: &Envelope<'_>,
    hash: Option<KeyHash>,
    asked_at: WallTime,
) -> Result<Option<Box<Spawn>>, Obstacle> {
    let Envelope { id, request, .. } = *envelope;
    if let Request::Get { key } = request {
        return get(worker, out, id, key, hash);
    }
    let operation = operation_of(&request);
    worker.recorder.count(operation);
    let hash = match (hash, request.key()) {
        (Some(hash), _) => hash,
        (None, Some(key)) => worker.shared.store.hash(key),
        (None, None) => KeyHash(0),
    };
    let Some(command) = Command::of(&request, asked_at) else {
        return Ok(run_other(worker, out, limits, envelope));
    };
    let dialect = Dialect::Native(id);
    let mark = out.mark();
    let mut task = None;
    let result = LocalContext { worker, out, dialect, operation, hash, task: &mut task }.run(command);
    if let Err(stop) = result {
        out.rewind(mark);
        match stop {
            Stop::Failed(error) => fail(worker, out, dialect, operation, &error),
            Stop::Retry(obstacle) => return Err(obstacle),
        }
    }
    Ok(task)
}

/// Runs a request that concerns no key, or a batch.
#[cold]
fn run_other(
    worker: &mut WorkerContext,
    out: &mut Output,
    limits: &FrameLimits,
    envelope: &Envelope<'_>,
) -> Option<Box<Spawn>> {
    let Envelope { id, request, .. } = *envelope;
    let json;
    let reply = match request {
        Request::Stats => return Some(Spawn::new(QueryTask::new(Query::Stats { id }))),
        Request::Batch(batch) => return batch::run_batch(worker, out, limits, id, batch),
        Request::Cluster => match worker.shared.described(worker.now) {
            Some(cluster) => {
                json = serde_json::to_string(&cluster).expect("it is made of texts and numbers");
                Reply::Cluster { json: &json }
            }
            None => {
                fail(worker, out, Dialect::Native(id), operation_of(&request), &CommandError::NoCluster);
                return None;
            }
        },
        // Requests about keys were handled above, and `Authenticate` is not allowed in a batch.
        _ => Reply::Pong,
    };
    encode_response(id, &Outcome::Done(reply), out.bytes());
    None
}
