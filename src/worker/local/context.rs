//! The state that commands use while they run.

use crate::state::features::{Features, Spawn};
use annulus_command::spec::CommandId;
use annulus_command::{Dialect, Reply, write_resp};
use annulus_core::types::{KeyHash, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::message::trace::{Culprit, Work};
use annulus_reactor::net::output::Output;
use annulus_reactor::task::Task;
use annulus_shared::clients::pause::Paused;
use annulus_shared::session::Session;

/// The state of one RESP command. It writes exactly one reply, or becomes a task that ends with the reply.
pub(crate) struct Context<'w> {
    pub(crate) worker: &'w mut WorkerContext,
    pub(crate) session: &'w mut Session,
    pub(crate) out: &'w mut Output,
    pub(crate) id: CommandId,
    /// The hash of the first key, if the command has one.
    pub(crate) hash: KeyHash,
    /// The task that the command has become.
    pub(crate) task: Option<Box<Spawn>>,
}

impl Context<'_> {
    /// The smaller context of a command about keys in the local store.
    #[inline(always)]
    pub(crate) fn local(&mut self) -> LocalContext<'_> {
        let Self { worker, session, out, id, hash, task } = self;
        let dialect = Dialect::Resp(session.resp);
        let operation = id.0;
        LocalContext { worker, out, dialect, operation, hash: *hash, task }
    }

    /// Has the command go on as a task, which then replies.
    pub(crate) fn spawn(&mut self, task: impl Task<Features>) {
        self.task = Some(Spawn::new(task));
    }

    /// Begins or extends a pause of clients, for which this command is to blame.
    pub(crate) fn pause_clients(&self, now: Timestamp, paused: Paused, until: Timestamp, command: &str) {
        let culprit = self.worker.shared.culprit(self.id.0, &[], Some((self.session, self.worker.peer)));
        let culprit = Culprit { work: Work::Pause, command: Some(command.into()), ..culprit };
        self.worker.shared.pause_clients(now, paused, until, culprit);
    }

    /// Writes the reply.
    pub(crate) fn reply(&mut self, reply: &Reply<'_>) {
        write_resp(reply, self.session.resp, self.out.bytes());
    }

    /// Replies with lines of help.
    pub(crate) fn help(&mut self, lines: &[&str]) {
        reply::lines(self.out.bytes(), lines);
    }
}

/// The state of one command about keys. It writes exactly one reply, or becomes a task that ends with the reply.
pub(crate) struct LocalContext<'w> {
    pub(crate) worker: &'w mut WorkerContext,
    pub(crate) out: &'w mut Output,
    /// The protocol of the client.
    pub(crate) dialect: Dialect,
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The hash of the first key, if there is one.
    pub(crate) hash: KeyHash,
    /// The task that the command has become.
    pub(crate) task: &'w mut Option<Box<Spawn>>,
}
