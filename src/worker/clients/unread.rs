//! Finds the clients whose requests lay unread or unanswered while their worker had a stall.
//!
//! Invariant: this takes the lists of connections that two turns have anyway, and no system call. Sockets do not tell
//! when their bytes arrived, so each such client is taken to have waited for the whole lap.

use std::mem;

use crate::state::features::Connections;
use annulus_execute::laps::StalledLap;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_shared::statistics::stalls::Waiting;

/// Charges the stalls of the last turn with the clients that have waited for them. The events of this turn must
/// have been recorded, and none of its requests read.
#[inline]
pub(crate) fn charge_unread_input(connections: &Connections, worker: &mut WorkerContext) {
    let served = mem::replace(&mut worker.laps.active_connections, connections.active.len());
    if !worker.laps.stalled.is_empty() {
        charge_stalls(connections, worker, served);
    }
}

#[cold]
fn charge_stalls(connections: &Connections, worker: &mut WorkerContext, served: usize) {
    for lap in worker.laps.stalled.iter().filter(|lap| lap.turn_ended_at.is_some()) {
        // The clients of a turn have waited for all that came before its last reply, except for their own requests.
        let precedes_replies = lap.time.end <= worker.worked_until;
        let unanswered = if precedes_replies { served.saturating_sub(lap.runs_requests().into()) } else { 0 };
        let unread =
            if lap.delays(worker.now) { count_unread(connections, lap, precedes_replies) } else { 0 };
        let count = (unanswered + unread) as u64;
        let waited_ns = lap.time.end.nanos_since(lap.time.start);
        worker.recorder.wait_times.add(WaitReason::Turn, waited_ns, count);
        worker.shared.stalls.charge(&lap.cause, Waiting::of(waited_ns, count));
    }
}

/// The number of connections whose input may have arrived during a lap of the last turn.
fn count_unread(connections: &Connections, lap: &StalledLap, precedes_replies: bool) -> usize {
    // A client that the same turn has served may have sent its next request only after the lap.
    let skips_served = precedes_replies || lap.runs_requests();
    let readable =
        connections.active.iter().filter_map(|slot| connections.slab.get(*slot)).filter(|it| it.readable);
    readable.filter(|it| !skips_served || it.active_at < lap.turn_began_at).count()
}
