//! The task of a command on this node's store that has not ended in its first try.
//!
//! Invariant: it is counted and logged once, when it ends, with its whole time. A command of one step runs although its
//! client has hung up. A long one is cancelled then, and a bounded time after the client has closed its sending side.

use std::mem;

use crate::clients::connection::follow_unsaved;
use crate::clients::killing::cut_off;
use crate::clients::saving::{defer_replies, record_late};
use crate::clients::task_context::culprit_of;
use crate::local::continuation::Continuation;
use crate::local::flushes;
use crate::local::tries::{FurtherTries, Step};
use crate::state::features::{Features, TaskContext};
use annulus_command::program_error::ProgramError;
use annulus_command::{CommandError, Dialect};
use annulus_core::types::{Level, Timestamp};
use annulus_execute::refusals::log_refusals;
use annulus_execute::replies::{count_error, fail, log_if_slow, prepare_reply, reply_with};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::Outcome;
use annulus_reactor::connection::{BySession, Presence};
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::config::AFTER_CLOSE;
use annulus_shared::session::transaction::Stage;
use annulus_shared::users::registry::Actor;
use annulus_store::Store;

/// The result of an attempt, and its continuation if it has one.
pub(crate) type Ended = (Result<Outcome, CommandError>, Option<Box<dyn Continuation>>);

/// Lets an attempt go on for the client of this task. Returns `None` as its end if it was abandoned.
///
/// # Errors
/// The poll of the task, if the attempt waits.
pub(crate) fn poll_attempt(
    context: &mut TaskContext<'_>,
    tries: &mut FurtherTries,
    request: impl Fn() -> Option<(u16, Vec<Vec<u8>>)>,
) -> Result<Option<Ended>, Poll> {
    let waker = context.waker();
    let client = context.client();
    let connection = client.and_then(|client| context.connections.slab.client(client));
    if let Some(connection) = connection.filter(|_| tries.is_single_step()) {
        follow_unsaved(connection, context.worker);
    }
    Store::set_author(connection.filter(|it| it.session.tracking().is_some()).map(|it| it.session.id));
    let step = tries.poll(context.worker, &waker, &|worker| culprit_of(worker, connection, request()));
    Store::set_author(None);
    // The worker then sends wake-ups and invalidations.
    context.worker.publishing.set_due(true);
    if let Step::Ended(Ok(outcome), _) = &step {
        log_refusals(context.worker, connection.map(|it| (&it.session, it.peer)), &outcome.refusals);
    }
    if let Some(client) = client.filter(|_| !tries.is_single_step() || matches!(step, Step::Ended(..))) {
        defer_replies(context.connections, context.worker, client.slot);
    }
    match step {
        Step::Ended(result, finished) => Ok(Some((result, finished))),
        Step::Abandoned => Ok(None),
        Step::Sleeps(reason, culprit) => {
            context.culprit = culprit;
            Err(Poll::Wait(reason))
        }
        Step::Yields(reason, culprit) => {
            context.culprit = culprit;
            Err(context.yield_turn(reason))
        }
    }
}

/// Such a task.
pub(crate) struct CommandTask {
    pub(crate) tries: FurtherTries,
    /// The protocol of the client.
    dialect: Dialect,
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The arguments, truncated for the slow log.
    pub(crate) excerpt: Vec<Vec<u8>>,
    /// Who has sent a program, for audit lines. The client may have left when it ends.
    pub(crate) actor: Option<Actor>,
    /// The start of the turn in which its request was read.
    arrived: Timestamp,
    /// When the client was first seen to have closed its sending side.
    closed_since: Option<Timestamp>,
}

impl CommandTask {
    pub(crate) fn new(worker: &WorkerContext, tries: FurtherTries, dialect: Dialect, operation: u16) -> Self {
        let arrived = worker.arrived_at;
        Self { tries, dialect, operation, excerpt: Vec::new(), actor: None, arrived, closed_since: None }
    }

    /// Whether its client has left, or has had enough time for a reply after it has closed its sending side.
    fn is_abandoned(&mut self, context: &TaskContext<'_>) -> bool {
        let now = context.worker.now;
        match context.presence() {
            Presence::Waits => false,
            Presence::Finished => now >= self.closed_since.get_or_insert(now).after(AFTER_CLOSE),
            Presence::Gone => true,
        }
    }

    fn reply(&mut self, context: &mut TaskContext<'_>, (result, finished): Ended) -> Poll {
        let Self { dialect, operation, .. } = *self;
        if let Some(client) = context.client() {
            record_late(context.connections, context.worker, client, operation, self.arrived);
        } else {
            context.worker.recorder.count(operation);
        }
        context.reply(|worker, session, output| {
            log_if_slow(worker, session, operation, self.tries.spent_ns / 1000, || {
                mem::take(&mut self.excerpt)
            });
            match (result, finished) {
                (Ok(_), Some(mut finished)) => {
                    finished.change_session(session);
                    finished.answer(output);
                }
                (result, None) if session.stage() == Stage::Replying => {
                    match &result {
                        Ok(Outcome { selected: Some(space), .. }) => session.select(*space),
                        Ok(_) => {}
                        Err(error) => worker.recorder.error(error.kind(), Some(operation)),
                    }
                    prepare_reply(session, result);
                }
                (Ok(mut outcome), None) => {
                    count_error(worker, &outcome, operation);
                    reply_with(&mut outcome, output);
                }
                (Err(error), _) => fail(worker, output, dialect, operation, &error),
            }
        })
    }
}

impl Task<Features> for CommandTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        if !self.tries.is_single_step() {
            context.watch_connection();
            if self.is_abandoned(context) {
                self.tries.cancel(context.worker);
            }
        }
        let polled = poll_attempt(context, &mut self.tries, || Some((self.operation, self.excerpt.clone())));
        // Each request of a native batch may name a level.
        let awaits_all = context.worker.named_level.take() == Some(Level::All);
        if let Some(connection) = context.connection_mut() {
            connection.session.awaits_all |= awaits_all;
        }
        let ended = match polled {
            Ok(Some(ended)) => ended,
            Ok(None) => {
                if let Some(connection) = context.connection_mut() {
                    connection.broken |= connection.read_closed && !connection.session.closing;
                    connection.session.closing = true;
                }
                return Poll::Done;
            }
            Err(waits) => return waits,
        };
        if let (Ok(outcome), Some(actor)) = (&ended.0, self.actor.take()) {
            flushes::audit(outcome, || actor);
        }
        // Another worker's part in a hand-over may have killed the script before this one has cancelled it.
        let is_killed = matches!(ended.0, Err(CommandError::Program(ProgramError::Killed(_))));
        if let Some(client) =
            context.client().filter(|_| is_killed && context.connections.service.proxy.hands_over())
        {
            cut_off(context.connections, context.worker, client.slot);
        }
        self.reply(context, ended)
    }

    fn bytes(&self) -> usize {
        self.tries.allocated_bytes()
    }

    fn cancel(&mut self, worker: &WorkerContext) -> Cancellation {
        self.tries.cancel(worker)
    }

    fn outlives_connection(&self) -> bool {
        true
    }

    fn uses_store(&self) -> bool {
        self.tries.is_armed()
    }

    fn is_large(&self) -> bool {
        self.tries.is_large()
    }

    fn request(&self) -> Option<(u16, Vec<Vec<u8>>)> {
        Some((self.operation, self.excerpt.clone()))
    }
}
