//! Reads and writes a worker's trunks, and gives each frame to the part that it concerns.
//!
//! Invariant: trunks are read before blocked clients are attended to, so a client that has left takes nothing. A trunk
//! that breaks ends all its sessions, and none of their bytes is sent again.

use std::mem;

use super::monitoring::show_relayed;
use crate::proxy::arriving::{attend_follower, serve_circuit};
use crate::proxy::handing_back::handle_recall;
use crate::proxy::kills::{handle_kill, handle_killed, send_kept_kills};
use crate::proxy::listing::{handle_list, handle_listed};
use crate::proxy::monitoring::relay_monitoring;
use crate::state::features::{Connections, Features};
use crate::state::passage::{MonitorRelay, Passage, SentKill, Side, Trunk};
use annulus_cluster::link::CircuitEvent;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LinkError;
use annulus_protocol::codec::trunk::{TrunkFrame, decode_trunk_frame};

/// Handles the frames that have arrived, at the start of a turn.
#[inline(never)]
pub(crate) fn receive_trunks(connections: &mut Connections, worker: &mut WorkerContext) {
    for key in 0..connections.service.passing.trunks.capacity() {
        let Some(trunk) = connections.service.passing.trunks.get(key) else { continue };
        let is_done = matches!(&trunk.side, Side::Follower(it) if it.lease.is_withdrawn())
            && trunk.end.multiplexer().is_empty();
        if is_done {
            connections.service.passing.trunks.remove(key).end.abandon();
        } else if trunk.end.is_readable()
            && let Err(error) = receive_trunk(connections, worker, key)
        {
            lose_trunk(connections, worker.now, key, &error);
        } else {
            attend_follower(connections, worker, key);
        }
    }
}

fn receive_trunk(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
) -> Result<(), LinkError> {
    let end = &mut connections.service.passing.trunks[key].end;
    let (ended, mut input, mut used) = (end.receive(worker.now), mem::take(&mut end.input), 0);
    while let Some((frame, length)) = decode_trunk_frame(&input[used..])? {
        handle_frame(connections, worker, key, frame)?;
        used += length;
    }
    input.drain(..used);
    connections.service.passing.trunks[key].end.input = input;
    Ok(ended?)
}

fn handle_frame(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
    frame: TrunkFrame<'_>,
) -> Result<(), LinkError> {
    let Trunk { end, side, .. } = &mut connections.service.passing.trunks[key];
    match (frame, side) {
        (TrunkFrame::Circuit(id, frame), _) => {
            let event = end.multiplexer().handle(id, frame)?;
            event.into_iter().for_each(|event| stir_circuit(connections, event));
        }
        (TrunkFrame::Open(id), Side::Primary(_)) => serve_circuit(connections, worker, (key, id), false)?,
        (TrunkFrame::Resume(id), Side::Primary(_)) => serve_circuit(connections, worker, (key, id), true)?,
        (TrunkFrame::Recall(id), Side::Follower(_)) => handle_recall(connections, worker, (key, id), false)?,
        (TrunkFrame::Return(id), Side::Follower(_)) => handle_recall(connections, worker, (key, id), true)?,
        (TrunkFrame::Gather(term), Side::Follower(outbound)) => {
            outbound.gathers = Some(term);
            connections.service.passing.attend_by(worker.now);
        }
        (TrunkFrame::Gathered { term, worker: worker_index, workers }, Side::Primary(inbound)) => {
            inbound.gathered = Some((term, (worker_index, workers)));
            connections.service.passing.attend_by(worker.now);
        }
        (TrunkFrame::Knock(at), Side::Primary(inbound)) => {
            inbound.knock = Some(at);
            send_kept_kills(connections, worker, key);
        }
        (TrunkFrame::Admit(at), Side::Follower(outbound)) => {
            outbound.admitted = Some(at);
            connections.service.passing.attend_by(worker.now);
        }
        (TrunkFrame::Probe(at), Side::Follower(outbound)) => {
            if outbound.lease.handle_probe(worker.time.now()) {
                end.send(&TrunkFrame::Grant(at));
            }
        }
        (TrunkFrame::Grant(at), Side::Primary(inbound)) => {
            inbound.lease.handle_grant(at);
            end.set_lease(inbound.lease.until());
        }
        (TrunkFrame::Kill { id, age_ns, filter }, _) => {
            handle_kill(connections, worker, key, id, age_ns, filter)?;
        }
        (TrunkFrame::List(filter), Side::Follower(_)) => handle_list(connections, worker, key, filter)?,
        (TrunkFrame::Listed(line), _) => handle_listed(connections, worker, key, line)?,
        (TrunkFrame::Monitored(is_monitored), Side::Follower(outbound)) => {
            outbound.monitor_relay = is_monitored.then(|| MonitorRelay::new(&worker.shared));
        }
        (TrunkFrame::Shown { dropped, line }, Side::Primary(_)) => show_relayed(worker, dropped, line),
        (TrunkFrame::IdleTimeout(seconds), Side::Primary(inbound)) => {
            inbound.idle_timeout_s = Some(seconds);
        }
        (TrunkFrame::Killed(count), _) => handle_killed(connections, key, count)?,
        _ => return Err(LinkError::Misplaced),
    }
    Ok(())
}

/// Gives the connection of a circuit a part in this turn, as an event of a socket does.
fn stir_circuit(connections: &mut Connections, CircuitEvent { owner, is_read_closed }: CircuitEvent) {
    let connection = &mut connections.slab[owner];
    match connection.attachment.passage.as_deref_mut() {
        Some(Passage::Open(upstream)) => {
            (upstream.readable, upstream.read_closed) = (true, is_read_closed);
        }
        _ => (connection.readable, connection.read_closed) = (true, is_read_closed),
    }
    connections.activate(owner);
}

#[cold]
fn lose_trunk(connections: &mut Connections, now: Timestamp, key: usize, error: &LinkError) {
    let Trunk { end, side, peer, kills } = connections.service.passing.trunks.remove(key);
    kills.into_iter().flatten().for_each(SentKill::end_wait);
    if !error.is_goodbye() {
        connections.limited_log.log(now, "another node", peer, error);
    }
    end.set_lease(Timestamp::default());
    let events = end.multiplexer().handle_loss();
    for event in events {
        // Nobody would get the replies to further requests.
        if let Side::Primary(_) = side {
            let connection = &mut connections.slab[event.owner];
            (connection.broken, connection.session.closing) = (true, true);
        }
        stir_circuit(connections, event);
    }
    if let Side::Follower(_) = side {
        connections.service.passing.pause_opening(now);
    }
}

/// Sends what a turn has queued. Returns whether a trunk has more to read.
#[inline(never)]
pub(crate) fn end_turn_of_trunks(connections: &mut Connections, worker: &mut WorkerContext) -> bool {
    relay_monitoring(connections, worker);
    flush_trunks(connections)
}

fn flush_trunks(connections: &mut Connections) -> bool {
    let Connections { service: Features { passing, .. }, slab, queued, .. } = connections;
    let mut has_more = false;
    for (_, Trunk { end, .. }) in &mut passing.trunks {
        end.flush();
        end.multiplexer().poll_turns(|slot| {
            if !mem::replace(&mut slab[slot].queued, true) {
                queued.push(slot);
            }
        });
        has_more |= end.is_readable();
    }
    has_more
}

/// On a node that stops and has no client left, returns whether the followers have read all replies. If the process
/// ended before, their next frame would reset the trunk, and destroy the replies that are on their way.
pub(crate) fn has_finished_trunks(connections: &mut Connections, now: Timestamp) -> bool {
    flush_trunks(connections);
    let mut are_finished = true;
    for (_, Trunk { end, side, .. }) in &connections.service.passing.trunks {
        if matches!(side, Side::Primary(inbound) if now < inbound.used_until) {
            end.finish();
            are_finished = false;
        }
    }
    are_finished
}
