//! Records for how long the requests of a ring have waited for the log, and for their replicas.
//!
//! Invariant: a short wait is only counted. A replica is named only if its answer was late.

use crate::clients::trace::trace_step;
use crate::state::features::Connections;
use annulus_command::spec::{COMMANDS, Subject};
use annulus_core::types::Timestamp;
use annulus_execute::config::LONG_WAIT_NS_MIN;
use annulus_execute::waits::{Origin, Wait};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::{ConnectionStep, WaitReason};
use annulus_protocol::metrics::Timing;
use annulus_ring::{Finished, ReplyTo};

/// Records the waits of a ring's requests, which all have this timing.
#[inline]
pub(crate) fn record_ring_waits(worker: &mut WorkerContext, alike: &[Finished], timing: &Timing) {
    if timing.disk_ns + timing.replicas_ns >= LONG_WAIT_NS_MIN {
        return attribute_ring_waits(worker, alike, timing);
    }
    worker.recorder.wait_times.add(WaitReason::Log, timing.disk_ns, alike.len() as u64);
    worker.recorder.wait_times.add(WaitReason::Replicas, timing.replicas_ns, alike.len() as u64);
}

#[cold]
fn attribute_ring_waits(worker: &mut WorkerContext, alike: &[Finished], timing: &Timing) {
    let parties = |it: &Finished| (it.reply_to.client, it.reply_to.awaited, it.reply_to.begun);
    for pipelined in alike.chunk_by(|one, next| parties(one) == parties(next)) {
        let reply_to = &pipelined[0].reply_to;
        let wait = |reason, time| Wait {
            count: pipelined.len() as u64,
            ..Wait::new(reply_to.client.session, reason, time)
        };
        // Only the lengths of the two parts are known. As in the trace, the disk comes first.
        let saved_at = Timestamp(reply_to.begun.0 + timing.disk_ns);
        worker.add_wait(wait(WaitReason::Log, reply_to.begun..saved_at));
        let wait = wait(WaitReason::Replicas, saved_at..Timestamp(saved_at.0 + timing.replicas_ns));
        worker.add_wait(match may_work_long(reply_to) {
            true => Wait { origin: Origin::OwnWork, ..wait },
            false => Wait { member: reply_to.awaited, ..wait },
        });
    }
}

/// Traces for how long the operations that have ended waited for the disk and their replicas.
#[cold]
pub(crate) fn trace_replies(connections: &mut Connections, finished: &[Finished]) {
    let waited = |Finished { reply_to, decided, .. }: &Finished| {
        let time = reply_to.begun..*decided;
        let disk_ns = reply_to.disk_ns(*decided);
        let replica = reply_to.awaited.filter(|_| !may_work_long(reply_to));
        (reply_to.client, ConnectionStep::Waited { time, disk_ns, replica })
    };
    // The requests of a pipeline mostly have the same times.
    for alike in finished.chunk_by(|one, next| waited(one) == waited(next)) {
        let (client, step) = waited(&alike[0]);
        trace_step(connections, client, step);
    }
}

/// Whether a request is a scan, a script or a transaction. Its time is then mostly its own work, for which the replica
/// that has answered last is not to blame.
fn may_work_long(reply_to: &ReplyTo) -> bool {
    let subject = COMMANDS.get(usize::from(reply_to.operation)).map(|spec| spec.subject);
    reply_to.level.is_none() || matches!(subject, Some(Subject::Program(_)))
}
