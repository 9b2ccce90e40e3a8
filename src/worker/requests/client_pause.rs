//! Holds requests back while CLIENT PAUSE is on.
//!
//! Invariant: such a request stays in its connection's input, and is judged anew after each change of the pause. A
//! request that has begun is never held back. A pause holds only the clients that this node serves itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::admin::ends_pause;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::transactions::behind_level;
use crate::state::features::{Connections, Features, TaskContext};
use annulus_command::functions::{changes_libraries, function_key};
use annulus_command::spec::{Code, NodeCommand, ProgramCommand, Spec, Subject, entry, find};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::function_calls::function_only_reads;
use annulus_program::script::{Script, Sha};
use annulus_program::scripts::key_of;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::decode_request;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::Request as NativeRequest;
use annulus_protocol::message::peer::Content;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Poll, Task};
use annulus_shared::Shared;
use annulus_shared::clients::pause::Paused;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Stage;

impl Pipeline<'_> {
    /// Whether a request must wait for the end of the pause.
    #[cold]
    pub(super) fn is_held_back(&self, worker: &WorkerContext, session: &Session, request: &Request) -> bool {
        let Some((paused, _)) = worker.shared.clients.pause.at(worker.now) else { return false };
        // An operator must be able to log in and to end the pause.
        session.is_authenticated()
            && matches!(session.stage(), Stage::None | Stage::Queuing)
            && self.weakest_pause(&worker.shared, session, request).is_some_and(|weakest| weakest <= paused)
    }

    /// The weakest pause that holds a request back, if any does.
    pub(crate) fn weakest_pause(
        &self,
        shared: &Shared,
        session: &Session,
        request: &Request,
    ) -> Option<Paused> {
        let writes = match request.kind {
            Kind::Command(id) => {
                let (id, arguments, _) = behind_level(id, &self.arguments(request)).ok()?;
                let spec = Some(entry(id)).filter(|spec| spec.fits(arguments.len()))?;
                match spec.subject {
                    Subject::Node(NodeCommand::Client) if ends_pause(&arguments) => return None,
                    Subject::Program(ProgramCommand::Exec) => has_queued_writes(shared, session),
                    _ => session.stage() == Stage::None && may_write(shared, spec, &arguments),
                }
            }
            Kind::Frame => {
                let limits = &self.batch.frame_limits;
                let Ok(Split::Frame(frame)) = split_frame(&self.input[request.start..], limits) else {
                    return None;
                };
                native_writes(&decode_request(frame, limits).ok()?.request, limits)
            }
            Kind::UnknownCommand | Kind::Preamble => return None,
        };
        Some(if writes { Paused::Writes } else { Paused::All })
    }
}

/// Whether a command may change keys or libraries, or publish. In Valkey PFCOUNT may, and so it waits here too.
fn may_write(shared: &Shared, spec: &Spec, arguments: &Arguments<'_>) -> bool {
    match spec.subject {
        Subject::Program(ProgramCommand::Function) => changes_libraries(arguments),
        Subject::Program(ProgramCommand::Eval { code, read_only }) => {
            !read_only && declares_no_writes(shared, code, &arguments[1]) != Some(true)
        }
        _ => spec.writes() || spec.publishes() || spec.name == "pfcount",
    }
}

/// Whether a script or function has the flag `no-writes`, if this node has it.
fn declares_no_writes(shared: &Shared, code: Code, name: &[u8]) -> Option<bool> {
    let stored = |key: &[u8], read: fn(&[u8]) -> Option<bool>| {
        shared.store.replica().inspect(shared.store.hash(key), key, |cell| match cell?.content {
            Content::Value { value, .. } => read(value),
            _ => None,
        })
    };
    let of_source = |source: &[u8]| Some(Script::new(source).ok()?.flags().no_writes);
    match code {
        Code::Function => stored(&function_key(name), function_only_reads),
        Code::Sha => stored(&key_of(Sha::parse(name)?), of_source),
        Code::Source => of_source(name),
    }
}

fn has_queued_writes(shared: &Shared, session: &Session) -> bool {
    let queued =
        session.transaction.iter().flat_map(|it| it.program.commands.iter().chain(it.own_commands.iter()));
    queued
        .filter_map(|command| Some((find(command.get(0)?)?, command)))
        .any(|(id, it)| may_write(shared, entry(id), &it))
}

fn native_writes(request: &NativeRequest<'_>, limits: &FrameLimits) -> bool {
    match *request {
        NativeRequest::Put { .. }
        | NativeRequest::Remove { .. }
        | NativeRequest::Increment { .. }
        | NativeRequest::Append { .. }
        | NativeRequest::Expire { .. } => true,
        NativeRequest::Batch(batch) => {
            batch.requests(*limits).flatten().any(|it| native_writes(&it.request, limits))
        }
        _ => false,
    }
}

/// The task of a connection whose next request is held back.
struct PausedClient(Arc<Shared>);

impl Task<Features> for PausedClient {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        if !context.connections.service.held_back.contains(context.id) {
            return Poll::Done;
        }
        // A request whose client has left, or whose node stops, is dropped.
        let is_stopping = self.0.run.stopping.load(Ordering::Relaxed);
        let Some(connection) = context.connection_mut() else { return Poll::Done };
        let owes_replies = connection.attachment.pending_replies.as_ref().is_some_and(|it| !it.is_empty());
        connection.session.closing |= (is_stopping || connection.read_closed) && !owes_replies;
        if connection.session.closing { Poll::Done } else { Poll::Wait(WaitReason::ClientPause) }
    }

    fn uses_store(&self) -> bool {
        false
    }
}

impl Drop for PausedClient {
    fn drop(&mut self) {
        self.0.clients.pause.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Has a connection wait whose request has just been held back.
#[cold]
pub(super) fn hold_back(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    let pause = &worker.shared.clients.pause;
    pause.waiting.fetch_add(1, Ordering::Relaxed);
    let task = PausedClient(Arc::clone(&worker.shared));
    let id = connections.delay_request(worker, slot, task, WaitReason::ClientPause, pause.culprit());
    connections.service.held_back.add(id);
}

/// Ends a pause whose time is over, looks at the room in the log, and has the waiting clients checked.
pub(crate) fn poll_client_pause(connections: &mut Connections, worker: &WorkerContext) {
    worker.shared.end_client_pause(worker.now);
    worker.shared.poll_audit_room();
    for id in connections
        .service
        .held_back
        .take()
        .filter(|id| connections.tasks.get(*id).is_some())
        .collect::<Vec<_>>()
    {
        connections.service.held_back.add(id);
        connections.tasks.wake(id);
    }
}
