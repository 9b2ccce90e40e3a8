//! Serves the woken clients of a node with all keys in the turn of their wake-up, so that their pops join the group of
//! the push, and the pusher's next request finds the key unlocked.
//!
//! Invariant: a client that has closed its connection before a push takes nothing. The push may have been read after
//! the last poll, so the socket of a client is checked before its try. Only blocking commands are polled here, and
//! those touch no other connection, so this can run between two requests of a pipeline.

use crate::blocking::delivery::{exchange_notices, leave_keys, receive_notice};
use crate::blocking::task::BlockedCommand;
use crate::clients::users::adopt_users;
use crate::state::features::Connections;
use crate::state::layout::Layout;
use annulus_command::blocking::WaitQueue;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::connection::BySession;
use annulus_reactor::scheduler::TaskId;
use annulus_reactor::tasks::Running;
use annulus_shared::waiters::notices::Notice;

/// Serves this worker's woken clients, and sends the wake-ups of the others.
#[cold]
pub(crate) fn serve_woken(connections: &mut Connections, worker: &mut WorkerContext, layout: &mut Layout) {
    adopt_users(connections, worker);
    serve_own(connections, worker, layout);
    exchange_notices(connections, worker, layout);
}

/// Serves the clients of this worker that a request has just woken, and keeps what the reply to that request needs.
/// The users were adopted after the request was read. Returns `false` if some clients are left for the next turn.
#[cold]
pub(crate) fn serve_between_requests(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    layout: &mut Layout,
) -> bool {
    let awaited = worker.shared.store.journal().take_awaited();
    let named_level = worker.named_level.take();
    let peer = worker.peer;
    let are_served = serve_own(connections, worker, layout);
    worker.peer = peer;
    worker.named_level = named_level;
    if let Some(group) = awaited {
        worker.shared.store.journal().wait_for(group);
    }
    are_served
}

/// Handles the notices for this worker, and those that follow from them: a pop may leave something for the next client,
/// and a move may wake those of its destination. Returns `false` if the budget of woken tasks has not sufficed.
fn serve_own(connections: &mut Connections, worker: &mut WorkerContext, layout: &mut Layout) -> bool {
    let own = worker.own_destination();
    let mut woken = Vec::new();
    let mut are_served = true;
    loop {
        leave_keys(connections, worker, layout);
        let Some(batches) = worker.notices.take_for(own) else { return are_served };
        // A client of several keys learns of all its wake-ups before it tries.
        for notice in batches.iter().flat_map(|batch| Notice::all_in(batch)) {
            woken.extend(receive_notice(connections, worker, layout, &notice));
        }
        for task in woken.drain(..) {
            are_served &= serve(connections, worker, layout, task);
        }
    }
}

fn serve(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    layout: &mut Layout,
    task: TaskId,
) -> bool {
    let Some(command) = connections.task::<BlockedCommand>(task) else { return true };
    let takes = command.wait.waiter.wait_queue != WaitQueue::Stream;
    seeded_bug!(HangUpUnnoticed => let takes = false);
    seeded_bug!(PopFollowsCommit => {
        connections.tasks.wake(task);
        return true;
    });
    let client = connections.tasks.get(task).and_then(Running::client);
    if takes && let Some(connection) = client.and_then(|client| connections.slab.client_mut(client)) {
        connection.check_hang_up();
    }
    let is_polled = connections.poll_woken(worker, layout, task);
    connections.service.open_group.expects_own_work |= !is_polled;
    is_polled
}
