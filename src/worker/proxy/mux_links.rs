//! Reads and writes a worker's mux links, and gives each frame to the part that it concerns.
//!
//! Invariant: mux links are read before blocked clients are attended to, so a client that has left takes nothing. A mux
//! link that breaks ends all its sessions, and none of their bytes is sent again.

use std::mem;

use super::monitoring::show_relayed;
use crate::proxy::arriving::{poll_follower, serve_mux_stream};
use crate::proxy::handing_back::handle_hand_back;
use crate::proxy::kills::{handle_kill, handle_killed, send_kept_kills};
use crate::proxy::listing::{handle_list, handle_listed};
use crate::proxy::monitoring::relay_monitoring;
use crate::state::features::{Connections, Features};
use crate::state::proxying::{MonitorRelay, MuxLink, Proxying, SentKill, Side};
use annulus_cluster::link::MuxStreamEvent;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LinkError;
use annulus_protocol::codec::mux_link::{MuxFrame, decode_mux_frame};

/// Handles the frames that have arrived, at the start of a turn.
#[inline(never)]
pub(crate) fn receive_mux_links(connections: &mut Connections, worker: &mut WorkerContext) {
    for key in 0..connections.service.proxy.mux_links.capacity() {
        let Some(mux_link) = connections.service.proxy.mux_links.get(key) else { continue };
        let is_done = matches!(&mux_link.side, Side::Follower(it) if it.lease.is_withdrawn())
            && mux_link.end.multiplexer().is_empty();
        if is_done {
            connections.service.proxy.mux_links.remove(key).end.abandon();
        } else if mux_link.end.is_readable()
            && let Err(error) = receive_mux_link(connections, worker, key)
        {
            lose_mux_link(connections, worker.now, key, &error);
        } else {
            poll_follower(connections, worker, key);
        }
    }
}

fn receive_mux_link(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
) -> Result<(), LinkError> {
    let end = &mut connections.service.proxy.mux_links[key].end;
    let ended = end.receive(worker.now);
    let mut input = mem::take(&mut end.input);
    let mut used = 0;
    while let Some((frame, length)) = decode_mux_frame(&input[used..])? {
        handle_frame(connections, worker, key, frame)?;
        used += length;
    }
    input.drain(..used);
    connections.service.proxy.mux_links[key].end.input = input;
    Ok(ended?)
}

fn handle_frame(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
    frame: MuxFrame<'_>,
) -> Result<(), LinkError> {
    let MuxLink { end, side, .. } = &mut connections.service.proxy.mux_links[key];
    match (frame, side) {
        (MuxFrame::MuxStream(id, frame), _) => {
            let event = end.multiplexer().handle(id, frame)?;
            if let Some(event) = event {
                stir_mux_stream(connections, event);
            }
        }
        (MuxFrame::Open(id), Side::Primary(_)) => serve_mux_stream(connections, worker, key, id, false)?,
        (MuxFrame::Resume(id), Side::Primary(_)) => serve_mux_stream(connections, worker, key, id, true)?,
        (MuxFrame::HandBack(id), Side::Follower(_)) => handle_hand_back(connections, worker, key, id, false)?,
        (MuxFrame::Return(id), Side::Follower(_)) => handle_hand_back(connections, worker, key, id, true)?,
        (MuxFrame::Gather(term), Side::Follower(outbound)) => {
            outbound.gathers = Some(term);
            connections.service.proxy.poll_by(worker.now);
        }
        (MuxFrame::Gathered { term, worker: worker_index, workers }, Side::Primary(inbound)) => {
            inbound.gathered = Some((term, (worker_index, workers)));
            connections.service.proxy.poll_by(worker.now);
        }
        (MuxFrame::Knock(at), Side::Primary(inbound)) => {
            inbound.knock = Some(at);
            send_kept_kills(connections, worker, key);
        }
        (MuxFrame::Admit(at), Side::Follower(outbound)) => {
            outbound.admitted = Some(at);
            connections.service.proxy.poll_by(worker.now);
        }
        (MuxFrame::Probe(at), Side::Follower(outbound)) => {
            if outbound.lease.handle_probe(worker.time.now()) {
                end.send(&MuxFrame::Grant(at));
            }
        }
        (MuxFrame::Grant(at), Side::Primary(inbound)) => {
            inbound.lease.handle_grant(at);
            end.set_lease(inbound.lease.until());
        }
        (MuxFrame::Kill { id, age_ns, filter }, _) => {
            handle_kill(connections, worker, key, id, age_ns, filter)?;
        }
        (MuxFrame::List(filter), Side::Follower(_)) => handle_list(connections, worker, key, filter)?,
        (MuxFrame::Listed(line), _) => handle_listed(connections, worker, key, line)?,
        (MuxFrame::Monitored(is_monitored), Side::Follower(outbound)) => {
            outbound.monitor_relay = is_monitored.then(|| MonitorRelay::new(&worker.shared));
        }
        (MuxFrame::Shown { dropped, line }, Side::Primary(_)) => show_relayed(worker, dropped, line),
        (MuxFrame::IdleTimeout(seconds), Side::Primary(inbound)) => {
            inbound.idle_timeout_s = Some(seconds);
        }
        (MuxFrame::Killed(count), _) => handle_killed(connections, key, count)?,
        _ => return Err(LinkError::Misplaced),
    }
    Ok(())
}

/// Gives the connection of a mux stream a part in this turn, as an event of a socket does.
fn stir_mux_stream(connections: &mut Connections, MuxStreamEvent { owner, is_read_closed }: MuxStreamEvent) {
    let connection = &mut connections.slab[owner];
    match connection.attachment.proxying.as_deref_mut() {
        Some(Proxying::Open(upstream)) => {
            upstream.readable = true;
            upstream.read_closed = is_read_closed;
        }
        _ => (connection.readable, connection.read_closed) = (true, is_read_closed),
    }
    connections.activate(owner);
}

#[cold]
fn lose_mux_link(connections: &mut Connections, now: Timestamp, key: usize, error: &LinkError) {
    let MuxLink { end, side, peer, kills } = connections.service.proxy.mux_links.remove(key);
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
            connection.broken = true;
            connection.session.closing = true;
        }
        stir_mux_stream(connections, event);
    }
    if let Side::Follower(_) = side {
        connections.service.proxy.pause_opening(now);
    }
}

/// Sends what a turn has queued. Returns whether a mux link has more to read.
#[inline(never)]
pub(crate) fn end_turn_of_mux_links(connections: &mut Connections, worker: &mut WorkerContext) -> bool {
    relay_monitoring(connections, worker);
    flush_mux_links(connections)
}

fn flush_mux_links(connections: &mut Connections) -> bool {
    let Connections { service: Features { proxy, .. }, slab, queued, .. } = connections;
    let mut has_more = false;
    for (_, MuxLink { end, .. }) in &mut proxy.mux_links {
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
/// ended before, their next frame would reset the mux link, and destroy the replies that are on their way.
pub(crate) fn has_finished_mux_links(connections: &mut Connections, now: Timestamp) -> bool {
    flush_mux_links(connections);
    let mut are_finished = true;
    for (_, MuxLink { end, side, .. }) in &connections.service.proxy.mux_links {
        if matches!(side, Side::Primary(inbound) if now < inbound.used_until) {
            end.finish();
            are_finished = false;
        }
    }
    are_finished
}
