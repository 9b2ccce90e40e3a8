//! Records the waits of replies for their commit: for the log, or for a mirror's followers.
//!
//! Invariant: a short wait is only counted, unless its connection is traced. A member is named only if its own answer
//! has ended the wait, or was late. A large write of another client that was ahead in the log is named before it.

use crate::clients::trace::trace_step;
use crate::state::features::Connections;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_execute::config::LONG_WAIT_NS_MIN;
use annulus_execute::waits::Wait;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::{ConnectionStep, Culprit, WaitReason};
use annulus_reactor::connection::ConnectionId;

/// Records that the replies of a client have waited until this turn for the commit of a group.
#[inline]
pub(crate) fn record_commit_wait(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    group: u64,
    since: Timestamp,
) {
    let waited_ns = worker.now.nanos_since(since);
    if waited_ns >= LONG_WAIT_NS_MIN || connections.service.tracer.is_some() {
        return attribute_commit_wait(connections, worker, client, group, since);
    }
    let reason = if worker.shared.commits_by_majority() { WaitReason::Replicas } else { WaitReason::Log };
    worker.recorder.wait_times.add(reason, waited_ns, 1);
}

#[cold]
fn attribute_commit_wait(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    group: u64,
    since: Timestamp,
) {
    let culprit = worker.shared.large_writes.end_wait(client.session, group, &(since..worker.now));
    let awaited = match &worker.shared.mirror {
        Some(mirror) => awaited_of(worker, mirror.last_of_majority.of(group)),
        None => (WaitReason::Log, None),
    };
    record_pending_replies(connections, worker, client, since, awaited, culprit.as_ref());
}

/// Records that the replies of a client have waited until this turn for a member of the mirror.
pub(crate) fn record_wait_for_member(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    since: Timestamp,
    member: Option<NodeNumber>,
) {
    record_pending_replies(connections, worker, client, since, awaited_of(worker, member), None);
}

/// The reason of a wait for a member, and the member if it is another node. The primary waits for itself if its own log
/// is the last that a commit needs.
fn awaited_of(worker: &WorkerContext, member: Option<NodeNumber>) -> (WaitReason, Option<NodeNumber>) {
    if member == worker.shared.cluster.as_ref().map(|cluster| cluster.own.node) {
        (WaitReason::Log, None)
    } else {
        (WaitReason::Replicas, member)
    }
}

fn record_pending_replies(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    since: Timestamp,
    (reason, member): (WaitReason, Option<NodeNumber>),
    culprit: Option<&Culprit>,
) {
    let time = since..worker.now;
    let waited_ns = time.end.nanos_since(since);
    if connections.service.tracer.is_some() {
        let disk_ns = if reason == WaitReason::Log { waited_ns } else { 0 };
        trace_step(
            connections,
            client,
            ConnectionStep::Waited { time: time.clone(), disk_ns, replica: member },
        );
    }
    worker.add_wait(Wait { culprit, member, ..Wait::new(client.session, reason, time) });
}
