//! Finds the clients whose requests lay unread or unanswered while their worker had a stall.
//!
//! Invariant: this takes the lists of connections that two turns have anyway, and no system call. Sockets do not tell
//! when their bytes arrived, so each such client is taken to have waited for the whole lap.

use std::mem;

use crate::state::features::Connections;
use annulus_execute::engine::Engine;
use annulus_execute::laps::StalledLap;
use annulus_protocol::message::trace::WaitReason;
use annulus_shared::statistics::stalls::Waiting;

/// Charges the stalls of the last turn with the clients that have waited for them. The events of this turn must
/// have been recorded, and none of its requests read.
#[inline]
pub(crate) fn charge_unread_input(connections: &Connections, engine: &mut Engine) {
    let served = mem::replace(&mut engine.laps.active_connections, connections.active.len());
    if !engine.laps.stalled.is_empty() {
        charge_stalls(connections, engine, served);
    }
}

#[cold]
fn charge_stalls(connections: &Connections, engine: &mut Engine, served: usize) {
    for lap in engine.laps.stalled.iter().filter(|lap| lap.turn_ended_at.is_some()) {
        // The clients of a turn have waited for all that came before its last reply, except for their own requests.
        let precedes_replies = lap.time.end <= engine.worked_until;
        let unanswered = if precedes_replies { served.saturating_sub(lap.runs_requests().into()) } else { 0 };
        let unread =
            if lap.delays(engine.now) { count_unread(connections, lap, precedes_replies) } else { 0 };
        let count = (unanswered + unread) as u64;
        let waited_ns = lap.time.end.nanos_since(lap.time.start);
        engine.recorder.wait_times.add(WaitReason::Turn, waited_ns, count);
        engine.shared.stalls.charge(&lap.cause, Waiting::of(waited_ns, count));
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
