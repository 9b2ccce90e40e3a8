//! Decides which requests of an unbound session need the primary.
//!
//! Invariant: whatever runs without the primary changes no key, and leaves no state in the session that could not be
//! passed on. Commands about the node stay on it, so that an operator can inspect a node that has no primary.

use std::sync::atomic::Ordering;

use crate::admin;
use crate::admin::capture::commands::capture_needs_primary;
use crate::admin::latency::latency_needs_primary;
use crate::requests::admission::{Admission, Later, Reason};
use crate::requests::batch::{Kind, Pipeline, Request};
use annulus_command::CommandError;
use annulus_command::blocking::Shape;
use annulus_command::level::Leveled;
use annulus_command::saving_error::SavingError;
use annulus_command::spec::{CommandId, Flags, NodeCommand, Subject, entry};
use annulus_core::types::Level;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::decode_request;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::{Envelope, Request as NativeRequest};
use annulus_shared::session::Session;
use annulus_shared::session::binding::Binding;

/// What a request needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Need {
    Nothing,
    /// A store that may be behind.
    AnyStore,
    Primary,
}

impl Pipeline<'_> {
    /// Judges a request of a session that [is gated](Session::is_gated); `None` if it passes.
    #[inline(never)]
    pub(crate) fn stop_at_gate(
        &self,
        worker: &mut WorkerContext,
        session: &Session,
        request: &Request,
    ) -> Option<Admission> {
        if session.binding() == Binding::Draining {
            return Some(Admission::Wait(Later::Gate));
        }
        if session.binding() == Binding::Relayed {
            return match request.kind {
                Kind::Command(id)
                    if matches!(
                        entry(id).subject,
                        Subject::Node(NodeCommand::Capture | NodeCommand::Info)
                    ) =>
                {
                    None
                }
                _ => Some(Reason::Gate(SavingError::Relayed.into()).into()),
            };
        }
        // Such a session runs only commands about itself. So the rest of a refused transaction never leaves this node.
        if !session.is_authenticated() || session.refuses_transaction() {
            return None;
        }
        let level = session.context.level;
        let need = match request.kind {
            Kind::Command(id) => need_of_command(id, &self.arguments(request), level),
            Kind::Frame => need_of_frame(&self.input[request.start..], &self.batch.frame_limits, level),
            Kind::UnknownCommand | Kind::Preamble => Need::Nothing,
        };
        let is_readable =
            worker.shared.mirror.as_ref().is_some_and(|it| it.is_readable.load(Ordering::Acquire));
        match (need, session.binding()) {
            (Need::Nothing, _) => None,
            (Need::AnyStore, _) if is_readable => None,
            (_, Binding::Bound) => worker.require_level(level).err().map(|error| Reason::Gate(error).into()),
            (_, Binding::Refused(until)) if worker.now < until => {
                Some(Reason::Gate(CommandError::NoPrimary).into())
            }
            _ => Some(Admission::Wait(Later::Gate)),
        }
    }
}

fn need_of_command(id: CommandId, arguments: &Arguments<'_>, level: Level) -> Need {
    let spec = entry(id);
    if !spec.fits(arguments.len()) {
        return Need::Nothing;
    }
    match spec.subject {
        Subject::AtLevel => match Leveled::of(arguments) {
            Ok(Leveled { durable: true, .. }) => Need::Primary,
            Ok(Leveled { id, level, arguments, .. }) => need_of_command(id, &arguments, level),
            Err(_) => Need::Nothing,
        },
        Subject::Node(NodeCommand::Client) if admin::concerns_all_clients(arguments) => Need::Primary,
        Subject::Node(NodeCommand::Slowlog | NodeCommand::CommandLog)
            if admin::resets_slow_log(arguments) =>
        {
            Need::Primary
        }
        Subject::Node(NodeCommand::Latency) if latency_needs_primary(arguments) => Need::Primary,
        Subject::Node(NodeCommand::Capture) if capture_needs_primary(arguments) => Need::Primary,
        Subject::Node(
            NodeCommand::Messages
            | NodeCommand::Monitor
            | NodeCommand::Replconf
            | NodeCommand::Sync
            | NodeCommand::Time
            | NodeCommand::Wait
            | NodeCommand::WaitAof,
        )
        | Subject::Program(_) => Need::Primary,
        Subject::Node(_) => Need::Nothing,
        Subject::Keys(_) | Subject::Collection(_) => {
            let only_reads = spec.flags.has(Flags::READONLY) && Shape::of(spec, arguments).is_none();
            if only_reads && level == Level::One { Need::AnyStore } else { Need::Primary }
        }
    }
}

/// The need of the frame at the beginning of `input`. Any node can refuse a malformed one.
fn need_of_frame(input: &[u8], limits: &FrameLimits, level: Level) -> Need {
    let Ok(Split::Frame(frame)) = split_frame(input, limits) else { return Need::Nothing };
    decode_request(frame, limits).map_or(Need::Nothing, |envelope| need_of_native(&envelope, limits, level))
}

fn need_of_native(envelope: &Envelope<'_>, limits: &FrameLimits, level: Level) -> Need {
    let level = envelope.level.unwrap_or(level);
    match envelope.request {
        _ if envelope.durable => Need::Primary,
        NativeRequest::Ping
        | NativeRequest::Authenticate { .. }
        | NativeRequest::Stats
        | NativeRequest::Cluster => Need::Nothing,
        NativeRequest::Get { .. } | NativeRequest::GetRange { .. } | NativeRequest::Scan { .. }
            if level == Level::One =>
        {
            Need::AnyStore
        }
        NativeRequest::Batch(batch) => {
            let needs = batch.requests(*limits).flatten().map(|inner| need_of_native(&inner, limits, level));
            needs.max().unwrap_or(Need::Nothing)
        }
        _ => Need::Primary,
    }
}

#[test]
fn only_commands_about_the_connection_or_the_node_need_no_primary() {
    use annulus_command::spec::find;
    use annulus_protocol::codec::resp::request;
    let need = |line: &str, level| {
        let line = format!("{line}\r\n");
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        request::parse(line.as_bytes(), line.len(), &mut list, &mut scratch).expect("it is a request");
        let arguments = Arguments::new(line.as_bytes(), &scratch, &list);
        need_of_command(find(&arguments[0]).expect("it is a command"), &arguments, level)
    };
    let local = "PING,HELLO 3,SELECT 1,CLIENT SETNAME a,CLIENT REPLY OFF,INFO,CONFIG GET a,SLOWLOG LEN,AT all PING,GET";
    let reads = "GET k,HGETALL k,MGET a b,DBSIZE,SCAN 0,XREAD STREAMS s 0";
    let others = "SET k v,GETEX k,MULTI,WATCH k,EVAL_RO s 0,SCRIPT FLUSH,PUBLISH c m,PUBSUB NUMPAT,MONITOR,TIME,\
                  WAIT 0 0,CLIENT ID,CLIENT LIST,CLIENT TRACKING ON,CLIENT UNBLOCK 1,XREAD BLOCK 0 STREAMS s 0,\
                  AT quorum GET k,AT one DURABLE GET k,FLUSHALL,SLOWLOG RESET,COMMANDLOG RESET slow";
    for (lines, at_one, at_quorum) in [
        (local, Need::Nothing, Need::Nothing),
        (reads, Need::AnyStore, Need::Primary),
        ("AT one GET k", Need::AnyStore, Need::AnyStore),
        (others, Need::Primary, Need::Primary),
    ] {
        for line in lines.split(',') {
            assert_eq!((need(line, Level::One), need(line, Level::Quorum)), (at_one, at_quorum), "{line}");
        }
    }
}
