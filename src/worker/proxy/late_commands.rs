//! Ends the commands for which a hand-over waits no longer.
//!
//! Invariant: such a command gets no reply, and its connection is closed behind the replies to its earlier commands.
//! Scripts and large commands are cancelled first, so that the commands which have waited for their keys still end.

use std::time::Duration;

use crate::clients::killing::cut_off;
use crate::state::features::{Connections, Running};
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::session::readiness::Readiness;
use annulus_shared::session::transaction::Stage;

/// A primary that hands over cancels the scripts and large commands that still run after this time.
const LARGE_COMMAND_WAIT_MAX: Duration = Duration::from_millis(400);

/// Cancels the commands that have had their time, on a primary that hands over.
pub(super) fn end_late_commands(connections: &mut Connections, worker: &mut WorkerContext) {
    seeded_bug!(CommandDelaysHandOver => return);
    if worker.now < connections.service.proxy.role_since.after(LARGE_COMMAND_WAIT_MAX) {
        return;
    }
    let is_overdue = connections.service.proxy.is_overdue(worker.now);
    seeded_bug!(LargeCommandsEndLast => if !is_overdue { return });
    worker.shared.programs.kill_scripts();
    connections.cancel_tasks(worker, |it| it.client().is_none() && (is_overdue || it.is_large()));
    for slot in 0..connections.slab.capacity() {
        let Some(session) = connections.slab.get(slot).map(|it| &it.session) else { continue };
        let task = session.readiness.task().filter(|_| session.readiness.is_within_command());
        let is_replying = matches!(session.readiness, Readiness::Ready)
            && session.stage() == Stage::Replying
            && !session.closing;
        let is_large = task.and_then(|task| connections.tasks.get(task)).is_some_and(Running::is_large);
        let is_late = is_large || is_overdue && (task.is_some() || is_replying);
        // A helper that is storing a result brings the reply in a moment.
        if is_late
            && session.is_bound_to_primary()
            && task.is_none_or(|task| connections.cancel_task(worker, task))
        {
            cut_off(connections, worker, slot);
        }
    }
}
