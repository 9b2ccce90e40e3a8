//! Brings the sessions that a primary has handed back to the next one, and continues them there.
//!
//! Invariant: a session that has run requests is continued only while the next primary gathers those of its term. A
//! later one may have missed a message or a kill, and is closed. So is one whose scripts this primary lacks.

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::handing_back::protocol_to_move;
use super::waiting::wait_max;
use crate::blocking::moving::resume_wait;
use crate::config::passing::{ADOPTION_INTERVAL, BULKY_SESSION_BYTES};
use crate::proxy::opening::is_admitted;
use crate::proxy::sessions::{continue_passed, knows_user};
use crate::push::tracking::moving::resume_recipient;
use crate::state::features::Connections;
use crate::state::passage::{Passage, Side, Upstream};
use annulus_cluster::config::mirror::DRAIN_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::trunk::Transport;
use annulus_protocol::codec::trunk::TrunkFrame;
use annulus_reactor::connection::BySession;
use annulus_shared::mirror::WorkerRole;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::moved::MovedSession;
use annulus_shared::session::readiness::Readiness;

/// Continues the held sessions here, passes them on, or closes those that have waited too long.
pub(super) fn attend_held(connections: &mut Connections, worker: &mut WorkerContext) {
    let is_stopping = worker.shared.run.stopping.load(Ordering::Relaxed);
    if connections.service.passing.held.is_empty() {
        return;
    }
    // The last primary may wait for other sessions before it asks for the seal.
    let held_max = DRAIN_MAX + wait_max(&worker.shared);
    for client in mem::take(&mut connections.service.passing.held) {
        let (slot, passage) =
            (client.slot, connections.slab.client_mut(client).and_then(|it| it.attachment.passage.take()));
        let Some(Passage::Held(mut moved, since)) = passage.map(|passage| *passage) else { continue };
        let (deadline, held) = (since.after(held_max), worker.now.nanos_since(since));
        let is_primary =
            matches!(connections.service.passing.role, WorkerRole::Gathers(_) | WorkerRole::Serves);
        if is_stopping || worker.now >= deadline {
            give_up(connections, worker, slot, (!is_stopping).then_some("no primary has taken its session"));
        } else if worker.shared.programs.protocol.get()
            < protocol_to_move(&connections.slab[slot].session, moved.term)
        {
            give_up(connections, worker, slot, Some("its scripts cannot move until all nodes are upgraded"));
        } else if is_primary && knows_user(worker, &moved.passed) {
            moved.pass_time(Duration::from_nanos(held));
            connections.slab[slot].session = connections.slab[slot].session.emptied(Binding::Unbound);
            resume_session(connections, worker, slot, *moved);
        } else if is_admitted(connections, worker, since, false)
            && let Some((end, outbound)) = connections.service.passing.outbound()
        {
            moved.pass_time(Duration::from_nanos(held));
            let circuit = Transport::Circuit(end.resume(slot));
            let upstream = Upstream::new(circuit, outbound.primary, moved.encode(&[]));
            connections.slab[slot].attachment.passage = Some(Box::new(Passage::Open(upstream)));
            connections.activate(slot);
        } else {
            connections.slab[slot].attachment.passage = Some(Box::new(Passage::Held(moved, since)));
            connections.service.passing.held.push(client);
            connections.service.passing.attend_by(if is_primary {
                worker.now.after(ADOPTION_INTERVAL)
            } else {
                deadline
            });
        }
    }
}

/// Continues a session whose user this node knows, or closes its connection.
pub(super) fn resume_session(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    moved: MovedSession,
) {
    match try_resume(connections, worker, slot, moved) {
        Ok(()) => connections.queue(slot),
        Err(why) => give_up(connections, worker, slot, Some(&why)),
    }
}

fn try_resume(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    mut moved: MovedSession,
) -> Result<(), String> {
    let connection = &mut connections.slab[slot];
    continue_passed(connection, worker, &moved.passed)?;
    connection.session.continue_moved(&mut moved, worker.now);
    let Some(term) = moved.term else { return Ok(()) };
    let continued =
        worker.shared.mirror.as_ref().map(|it| it.sessions.continued_term.load(Ordering::Acquire));
    seeded_bug!(SessionOutlivesScripts => let continued = Some(term));
    if connection.session.relies_on_scripts(moved.term) && continued != Some(term) {
        return Err("this primary lacks the scripts of the last one".into());
    }
    let (session, subscribers) = (&mut connection.session, &mut connections.service.channels.subscribers);
    session.set_binding(Binding::Draining);
    subscribers.resume(worker, slot, moved.subscriptions).map_err(|error| error.to_string())?;
    session.set_subscriptions(subscribers.counts(slot));
    if session.restricted_user().is_some_and(|user| !subscribers.are_allowed(slot, user)) {
        return Err("its user has lost a channel".into());
    }
    if let Some(sample) = moved.monitor_sample {
        connections
            .service
            .monitors
            .begin(worker, (slot, session), sample)
            .map_err(|error| error.to_string())?;
    }
    if moved.is_recipient {
        resume_recipient(connections, worker, slot);
    }
    let is_in_time = connections.service.passing.role == WorkerRole::Gathers(term)
        && worker.shared.mirror.as_ref().is_some_and(|mirror| {
            mirror.sessions.gathering().as_mut().map(|it| it.note_arrival(worker.now)).is_some()
        });
    seeded_bug!(LateSessionResumes => if !is_in_time {
        connections.slab[slot].session.set_binding(Binding::Bound);
        return Ok(());
    });
    if !is_in_time {
        return Err("its session has come after the primary began to serve".into());
    }
    let is_resumed = moved.wait.is_none_or(|wait| resume_wait(connections, worker, slot, &wait).is_some());
    if is_resumed { Ok(()) } else { Err("its blocked command is unknown".into()) }
}

/// Closes a connection whose session is lost, after the replies that it still has to get.
fn give_up(connections: &mut Connections, worker: &mut WorkerContext, slot: usize, why: Option<&str>) {
    why.into_iter().for_each(|why| connections.note_cut(worker, slot, why));
    let session = &mut connections.slab[slot].session;
    (session.readiness, session.closing) = (Readiness::Ready, true);
    connections.queue(slot);
}

/// Whether the next primary still waits for a session of which so many bytes have arrived.
fn is_awaited(connections: &Connections, bytes: usize, now: Timestamp) -> bool {
    seeded_bug!(BulkySessionAwaited => return true);
    bytes <= BULKY_SESSION_BYTES || !connections.service.passing.is_overdue(now)
}

/// Whether a session that the next primary waits for is still on its way from the last one.
fn awaits_returns(connections: &Connections, now: Timestamp) -> bool {
    connections.service.passing.ending.iter().any(|client| {
        let passage = connections.slab.client(*client).and_then(|it| it.attachment.passage.as_deref());
        let Some(Passage::Open(upstream)) = passage else { return false };
        upstream.may_return() && is_awaited(connections, upstream.recalled_bytes, now)
    })
}

/// Tells a primary that gathers which workers have no further session for it.
pub(super) fn report_gathered(connections: &mut Connections, worker: &WorkerContext) {
    let (Some(mirror), Some(cluster)) = (&worker.shared.mirror, &worker.shared.cluster) else { return };
    let (worker_index, workers) = (connections.index as u16, worker.shared.mailboxes.len() as u16);
    let has_passed_on =
        connections.service.passing.held.is_empty() && !awaits_returns(connections, worker.now);
    if let Some((end, outbound)) = connections.service.passing.outbound()
        && let Some(term) = outbound.gathers.take_if(|_| has_passed_on)
    {
        end.send(&TrunkFrame::Gathered { term, worker: worker_index, workers });
        mirror.sessions.passed_on.set(connections.index, term);
        mirror.wake();
    }
    let WorkerRole::Gathers(term) = connections.service.passing.role else { return };
    let mut arriving =
        connections.slab.iter().filter(|(_, it)| matches!(it.session.readiness, Readiness::AwaitsSession));
    if arriving.any(|(_, it)| is_awaited(connections, it.input.len(), worker.now)) {
        return connections.service.passing.attend_by(worker.now.after(ADOPTION_INTERVAL));
    }
    let note = |term: u64, node: NodeNumber, worker_index: (u16, u16)| {
        mirror.sessions.gathering().iter_mut().for_each(|gathering| gathering.note(term, node, worker_index));
        mirror.wake();
    };
    if has_passed_on && mirror.sessions.passed_on.set(connections.index, term) {
        note(term, cluster.own.node, (worker_index, workers));
    }
    for (_, trunk) in &mut connections.service.passing.trunks {
        if let Side::Primary(inbound) = &mut trunk.side
            && let Some((term, worker_index)) = inbound.gathered.take()
        {
            note(term, inbound.follower.node, worker_index);
        }
    }
}
