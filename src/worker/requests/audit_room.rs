//! Holds back the requests that would cause an audit line while the log has no room for it.
//!
//! Invariant: such a request waits as under CLIENT PAUSE, before it has any effect. Other requests go on.

use crate::admin::changes_cluster;
use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::transactions::behind_level;
use annulus_command::spec::{NodeCommand, ProgramCommand, Spec, Subject, entry, find};
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::log_queue::AuditRoom;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::session::Session;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::transaction::Stage;

impl Pipeline<'_> {
    /// Whether a request must wait for room in the log.
    #[cold]
    pub(super) fn waits_for_log(&self, worker: &WorkerContext, session: &Session, request: &Request) -> bool {
        let room = worker.shared.clients.pause.audit_room();
        let Kind::Command(id) = request.kind else { return false };
        let Ok((id, arguments, _)) = behind_level(id, &self.arguments(request)) else { return false };
        match (session.stage(), entry(id).subject) {
            // A session that moves to another node waits at the gate, where it delays nobody.
            _ if room == AuditRoom::Enough || session.binding() == Binding::Draining => false,
            (Stage::Queuing, Subject::Program(ProgramCommand::Exec)) => {
                let transaction = session.transaction.iter();
                transaction
                    .flat_map(|it| it.program.commands.iter().chain(it.own_commands.iter()))
                    .filter_map(|command| Some((find(command.get(0)?)?, command)))
                    .any(|(id, command)| lacks_room(room, entry(id), &command))
            }
            (Stage::None, _) => lacks_room(room, entry(id), &arguments),
            _ => false,
        }
    }
}

/// Whether a command waits when the log has no more than `room`, which is not enough.
fn lacks_room(room: AuditRoom, spec: &Spec, arguments: &Arguments<'_>) -> bool {
    let subcommand = arguments.get(1).unwrap_or_default();
    let is = |name: &str| subcommand.eq_ignore_ascii_case(name.as_bytes());
    match spec.subject {
        Subject::Node(NodeCommand::Acl) => is("setuser") || is("deluser"),
        Subject::Node(NodeCommand::Cluster) => changes_cluster(subcommand),
        Subject::Node(NodeCommand::Config) => is("set"),
        Subject::Program(ProgramCommand::Script) => is("flush"),
        Subject::Program(ProgramCommand::SwapDatabases) => true,
        // Only running a script shows whether it flushes, and few do.
        Subject::Program(ProgramCommand::Eval { read_only, .. }) => !read_only && room == AuditRoom::Overfull,
        _ => matches!(spec.name, "flushall" | "flushdb"),
    }
}
