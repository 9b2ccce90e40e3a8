//! The state that commands use while they run.

use crate::execute::deferred::{Deferred, DeferredRequest};
use crate::execute::engine::Engine;
use crate::execute::hindrance::Hindrance;
use crate::execute::long_running::{LongCommand, Unfinished};
use crate::execute::pause::Pause;
use crate::net::output::Output;
use crate::session::Session;
use crate::shared::client_pause::Paused;
use crate::shared::slow_log::excerpt;
use annulus_command::counted::operation_name;
use annulus_command::spec::CommandId;
use annulus_command::{CommandError, Dialect, Reply, refuse, write_resp};
use annulus_core::message::trace::{Culprit, Work};
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::types::{KeyHash, Timestamp};
use annulus_value::budget::Progress;

/// The state of one RESP command. It writes exactly one reply, or begins a pause that ends with the reply.
pub(crate) struct Context<'w> {
    pub(crate) engine: &'w mut Engine,
    pub(crate) session: &'w mut Session,
    pub(crate) out: &'w mut Output,
    pub(crate) id: CommandId,
    /// The hash of the first key, if the command has one.
    pub(crate) hash: KeyHash,
    /// The pause that must end before there is a reply.
    pub(crate) pause: Option<Box<Pause>>,
}

impl Context<'_> {
    /// The smaller context of a command about keys in the local store.
    #[inline(always)]
    pub(crate) fn local(&mut self) -> LocalContext<'_> {
        let Self { engine, session, out, id, hash, pause } = self;
        let (dialect, operation) = (Dialect::Resp(session.resp), id.0);
        LocalContext { engine, out, dialect, operation, hash: *hash, pause }
    }

    /// Has the connection pause until its worker has the answer.
    pub(crate) fn ask(&mut self, pause: impl Into<Pause>) {
        self.pause = Some(Box::new(pause.into()));
    }

    /// Defers a command about keys if its `error` stands for a hindrance. `run` tries it again, and holds so many
    /// bytes.
    ///
    /// # Errors
    /// Any other error.
    #[cold]
    pub(crate) fn defer(
        &mut self,
        arguments: &Arguments<'_>,
        error: CommandError,
        held_bytes: usize,
        run: impl FnMut(&mut LocalContext<'_>) -> Result<(), CommandError> + Send + 'static,
    ) -> Result<(), CommandError> {
        let hindrance = Hindrance::of(&error).ok_or(error)?;
        self.local().defer(hindrance, excerpt(arguments), held_bytes, Box::new(run));
        Ok(())
    }

    /// Begins or extends a pause of clients, for which this command is to blame.
    pub(crate) fn pause_clients(&self, now: Timestamp, paused: Paused, until: Timestamp, command: &str) {
        let culprit = self.engine.shared.culprit(self.id.0, &[], Some((self.session, self.engine.peer)));
        let culprit = Culprit { work: Work::Pause, command: Some(command.into()), ..culprit };
        self.engine.shared.pause_clients(now, paused, until, culprit);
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

/// The state of one command about keys. It writes exactly one reply, or begins a pause that ends with the reply.
pub(crate) struct LocalContext<'w> {
    pub(crate) engine: &'w mut Engine,
    pub(crate) out: &'w mut Output,
    /// The protocol of the client.
    pub(crate) dialect: Dialect,
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The hash of the first key, if there is one.
    pub(crate) hash: KeyHash,
    /// The pause that must end before there is a reply.
    pub(crate) pause: &'w mut Option<Box<Pause>>,
}

/// Tries a command about keys, with the context that it has then.
type Retry = Box<dyn FnMut(&mut LocalContext<'_>) -> Result<(), CommandError> + Send>;

impl LocalContext<'_> {
    /// Has the connection wait for a command that was hindered, and has written nothing.
    #[cold]
    pub(crate) fn defer(
        &mut self,
        hindrance: Hindrance,
        excerpt: Vec<Vec<u8>>,
        held_bytes: usize,
        mut run: Retry,
    ) {
        let (dialect, operation, hash) = (self.dialect, self.operation, self.hash);
        let long_input = self.engine.long_input.clone();
        let task = move |engine: &mut Engine, out: &mut Output| {
            engine.long_input.clone_from(&long_input);
            // The only pause of such a command would wait for subscribers, after its reply.
            let result = run(&mut LocalContext { engine, out, dialect, operation, hash, pause: &mut None });
            engine.long_input = None;
            result
        };
        let deferred = Deferred::of_task(self.engine, Box::new(task), held_bytes, hindrance);
        *self.pause =
            Some(Box::new(Pause::Deferred(DeferredRequest { deferred, dialect, operation, excerpt })));
    }

    /// Runs `work` within the turn's budget. Replies if it is finished; otherwise the rest runs in later turns.
    pub(crate) fn run_long(&mut self, mut work: impl LongCommand + 'static) -> Result<(), CommandError> {
        let progress = work.resume(self.engine);
        self.engine.ends_turn |= self.engine.budget.is_spent();
        if progress? == Progress::Done {
            work.answer(self.out);
            return Ok(());
        }
        let rest = Unfinished::new(work, self.dialect, self.operation);
        *self.pause = Some(Box::new(Pause::Rest(Box::new(rest))));
        Ok(())
    }
}

/// Replies with an error, and counts it for `operation`.
#[cold]
pub(crate) fn fail(
    engine: &mut Engine,
    out: &mut Output,
    dialect: Dialect,
    operation: u16,
    error: &CommandError,
) {
    let (out, name) = (out.bytes(), operation_name(usize::from(operation)));
    let start = out.len();
    refuse(dialect, name, error, out);
    let reply = if matches!(dialect, Dialect::Resp(_)) { &out[start..] } else { &[] };
    engine.recorder.error_reply(error.kind(), Some(operation), reply);
}
