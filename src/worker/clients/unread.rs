//! Finds the clients whose requests lay unread or unanswered while their worker had a stall, or held them back.
//!
//! Invariant: this takes the lists of connections that two turns have anyway, and no system call. Sockets do not tell
//! when their bytes arrived, so each such client is taken to have waited for the whole time.

use std::mem;

use crate::state::features::Connections;
use annulus_execute::held_back::HeldBack;
use annulus_execute::laps::StalledLap;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_shared::statistics::stalls::Waiting;

/// Charges the stalls of the last turn with the clients that have waited for them, and adds that wait to the latency
/// of this turn's requests. The events of this turn must have been recorded, and none of its requests read.
#[inline]
pub(crate) fn charge_unread_input(connections: &Connections, worker: &mut WorkerContext) {
    let served = mem::replace(&mut worker.laps.active_connections, connections.active.len());
    if !worker.laps.stalled.is_empty() {
        charge_stalls(connections, worker, served);
        backdate_to_stall(connections, worker);
    }
    if worker.held_back.is_some() {
        backdate_to_hold(connections, worker);
    }
}

/// Has requests that were held back count from the beginning of their wait, and likewise those behind them.
#[cold]
fn backdate_to_hold(connections: &Connections, worker: &mut WorkerContext) {
    let Some(held) = worker.held_back.take_if(|held| held.until < worker.now) else { return };
    worker.arrived_at = worker.arrived_at.min(held.since);
    // A connection that has requests in its input is read only in the next turn.
    let mut active = connections.active.iter().filter_map(|slot| connections.slab.get(*slot));
    if !held.is_backlog && active.any(|connection| connection.readable && connection.has_requests()) {
        worker.held_back = Some(HeldBack { is_backlog: true, ..held });
    }
}

/// Has the requests of this turn count from the beginning of the first stall in which one of them may have arrived.
#[cold]
fn backdate_to_stall(connections: &Connections, worker: &mut WorkerContext) {
    let has_delayed = |lap: &&StalledLap| {
        lap.delays(worker.now) && count_unread(connections, lap, lap.time.end <= worker.worked_until) > 0
    };
    if let Some(lap) = worker.laps.stalled.iter().find(has_delayed) {
        worker.arrived_at = worker.arrived_at.min(lap.time.start);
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

/// The number of connections whose input may have arrived during a lap that has just ended.
fn count_unread(connections: &Connections, lap: &StalledLap, precedes_replies: bool) -> usize {
    // A client that the same turn has served may have sent its next request only after the lap.
    let skips_served = precedes_replies || lap.runs_requests();
    let readable =
        connections.active.iter().filter_map(|slot| connections.slab.get(*slot)).filter(|it| it.readable);
    readable.filter(|it| !skips_served || it.active_at < lap.turn_began_at).count()
}
