//! What the tasks of a worker share beyond the scheduler: plain replies, and the culprit of a wait.

use crate::state::features::{Connection, TaskContext};
use annulus_command::{CommandError, Dialect, refuse};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::message::trace::Culprit;
use annulus_reactor::task::Poll;
use annulus_shared::messages::Requester;

/// This task as the one that waits for the answer of another thread.
pub(crate) const fn requester_of(context: &TaskContext<'_>, is_provisional: bool) -> Requester {
    Requester { worker: context.connections.index, task: context.id, count: None, is_provisional }
}

/// Ends the task with `OK`, a number or an error.
pub(crate) fn reply_plainly(
    context: &mut TaskContext<'_>,
    dialect: Dialect,
    outcome: &Result<Option<u32>, CommandError>,
) -> Poll {
    context.reply(|_, _, output| match outcome {
        Ok(None) => reply::ok(output.bytes()),
        Ok(Some(count)) => reply::integer(output.bytes(), i64::from(*count)),
        Err(error) => refuse(dialect, "", error, output.bytes()),
    })
}

/// A request as the culprit of a wait. Without its words, its connection tells which command it was.
pub(crate) fn culprit_of(
    worker: &WorkerContext,
    connection: Option<&Connection>,
    request: Option<(u16, Vec<Vec<u8>>)>,
) -> Option<Culprit> {
    let last_command = || Some((connection?.session.details.command?.0, Vec::new()));
    let (operation, words) = request.or_else(last_command)?;
    Some(worker.shared.culprit(operation, &words, connection.map(|it| (&it.session, it.peer))))
}
