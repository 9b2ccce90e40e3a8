//! The connections whose next request has stopped at the gate: binds them, or has them wait for a primary
//! or to be proxied to it.
//!
//! Invariant: a request waits for a bounded time, and is then refused without having run. The requests behind it are
//! refused at once, so that a pipeline waits only once. A node that stops closes the connection instead. The request
//! of a bound session waits for the end of the hand-over, and is never refused.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::PRIMARY_WAIT_MIN;
use crate::proxy::handing_back::{can_move, detach};
use crate::proxy::opening::pass_on_mux_link;
use crate::state::features::{Connections, Features, TaskContext};
use crate::state::proxying::{NEVER, Proxying};
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Poll, Task};
use annulus_shared::Shared;
use annulus_shared::mirror::WorkerRole;
use annulus_shared::session::binding::Binding;

/// After a vain wait for a primary, the connection's further requests are refused at once for this time, unless a
/// primary appears.
const REFUSAL_PERIOD: Duration = Duration::from_secs(1);

/// How long a request waits for a primary.
pub(super) fn wait_max(shared: &Shared) -> Duration {
    let timeout_ms =
        shared.cluster.as_ref().map_or(0, |it| it.snapshot().topology.settings.operation_timeout_ms);
    Duration::from_millis(timeout_ms.into()).max(PRIMARY_WAIT_MIN)
}

/// The task of a connection whose next request waits for a primary. It is polled whenever the worker polls its
/// role.
struct AwaitsPrimary {
    since: Timestamp,
    deadline: Timestamp,
}

impl Task<Features> for AwaitsPrimary {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let Some(client) = context.client() else { return Poll::Done };
        let TaskContext { worker, connections, id, .. } = context;
        if !waits_on(connections, worker, client.slot, self) {
            return Poll::Done;
        }
        connections.service.proxy.waiting.add(*id);
        if !connections.slab[client.slot].session.is_bound_to_primary() {
            connections.service.proxy.poll_by(self.deadline);
        }
        Poll::Wait(WaitReason::Primary)
    }

    fn uses_store(&self) -> bool {
        false
    }
}

/// Decides on a connection whose request has just stopped at the gate. Returns whether the request can run now.
#[cold]
pub(crate) fn admit_at_gate(connections: &mut Connections, worker: &WorkerContext, slot: usize) -> bool {
    let session = &mut connections.slab[slot].session;
    if session.binding() == Binding::Draining {
        await_primary(connections, worker, slot, AwaitsPrimary { since: worker.now, deadline: NEVER });
        if worker.shared.run.stopping.load(Ordering::Relaxed) {
            connections.service.proxy.poll_by(worker.now);
        }
        return false;
    }
    if connections.service.proxy.serves() {
        session.set_binding(Binding::Bound);
        return true;
    }
    let deadline = worker.now.after(wait_max(&worker.shared));
    await_primary(connections, worker, slot, AwaitsPrimary { since: worker.time.now(), deadline });
    let passes = matches!(connections.service.proxy.role, WorkerRole::Passes(_) | WorkerRole::HandsBack(_));
    let is_due = passes || worker.shared.run.stopping.load(Ordering::Relaxed);
    connections.service.proxy.poll_by(if is_due { worker.now } else { deadline });
    false
}

fn await_primary(connections: &mut Connections, worker: &WorkerContext, slot: usize, task: AwaitsPrimary) {
    let id = connections.delay_request(worker, slot, task, WaitReason::Primary, None);
    connections.service.proxy.waiting.add(id);
}

/// Whether the next write of a session would run on this node. If so, the session is bound, as the gate would do.
pub(crate) fn runs_writes_here(connections: &mut Connections, slot: usize) -> bool {
    let session = &mut connections.slab[slot].session;
    if session.binding() == Binding::Unbound && connections.service.proxy.serves() {
        session.set_binding(Binding::Bound);
    }
    matches!(session.binding(), Binding::Needless | Binding::Bound)
}

/// Ends the wait of a connection if it can end, and otherwise returns `true`.
fn waits_on(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    wait: &AwaitsPrimary,
) -> bool {
    let is_stopping = worker.shared.run.stopping.load(Ordering::Relaxed);
    let connection = &connections.slab[slot];
    let is_bound = connection.session.is_bound_to_primary();
    let is_misplaced = !is_bound
        && matches!(connection.attachment.proxying.as_deref(), Some(Proxying::Arrived { .. }))
        && matches!(connections.service.proxy.role, WorkerRole::Passes(_) | WorkerRole::HandsBack(_));
    // A client is never passed on twice in a row. It goes back to its follower, or reconnects.
    if is_misplaced && can_move(connections, slot) {
        detach(connections, worker, slot, None);
        return false;
    }
    let session = &mut connections.slab[slot].session;
    session.closing |= is_misplaced;
    // Libraries take an error for the command's result, but look for another node when a connection ends.
    session.closing |= is_stopping && !connections.service.proxy.serves();
    if connections.service.proxy.serves() || session.closing {
        end_wait(connections, slot, Binding::Unbound);
    } else if is_bound {
        return true;
    } else if pass_on_mux_link(connections, worker, slot, wait.since, worker.now >= wait.deadline) {
        connections.activate(slot);
    } else if worker.now >= wait.deadline {
        end_wait(connections, slot, Binding::Refused(worker.now.after(REFUSAL_PERIOD)));
    } else {
        return true;
    }
    false
}

/// Prepares the request of a connection for coming to the gate again.
fn end_wait(connections: &mut Connections, slot: usize, binding: Binding) {
    let connection = &mut connections.slab[slot];
    if !connection.session.is_bound_to_primary() {
        connection.session.set_binding(binding);
    }
}
