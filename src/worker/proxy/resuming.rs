//! Brings the sessions that a primary has handed back to the next one, and continues them there.
//!
//! Invariant: a session that has run requests is continued only while the next primary gathers those of its term. A
//! later one may have missed a message or a kill, and is closed. So is one whose scripts this primary lacks.

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::waiting::wait_max;
use crate::blocking::moving::resume_wait;
use crate::config::{ADOPTION_INTERVAL, BULKY_SESSION_BYTES};
use crate::proxy::opening::is_admitted;
use crate::proxy::sessions::{continue_proxied, knows_user};
use crate::push::tracking::moving::resume_recipient;
use crate::state::features::Connections;
use crate::state::proxying::{Proxying, Side, Upstream};
use annulus_cluster::config::DRAIN_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_protocol::codec::mux_link::MuxFrame;
use annulus_reactor::connection::BySession;
use annulus_shared::mirror::WorkerRole;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::moved::MovedSession;
use annulus_shared::session::readiness::Readiness;

/// Continues the held sessions here, passes them on, or closes those that have waited too long.
pub(super) fn poll_held(connections: &mut Connections, worker: &mut WorkerContext) {
    let is_stopping = worker.shared.run.stopping.load(Ordering::Relaxed);
    if connections.service.proxy.held.is_empty() {
        return;
    }
    // The last primary may wait for other sessions before it asks for the seal.
    let held_max = DRAIN_MAX + wait_max(&worker.shared);
    for client in mem::take(&mut connections.service.proxy.held) {
        let slot = client.slot;
        let proxying = connections.slab.client_mut(client).and_then(|it| it.attachment.proxying.take());
        let Some(Proxying::Held(mut moved, since)) = proxying.map(|proxying| *proxying) else { continue };
        let deadline = since.after(held_max);
        let held = worker.now.nanos_since(since);
        let is_primary =
            matches!(connections.service.proxy.role, WorkerRole::Gathers(_) | WorkerRole::Serves);
        if is_stopping || worker.now >= deadline {
            give_up(connections, worker, slot, (!is_stopping).then_some("no primary has taken its session"));
        } else if is_primary && knows_user(worker, &moved.proxied) {
            moved.pass_time(Duration::from_nanos(held));
            connections.slab[slot].session = connections.slab[slot].session.emptied(Binding::Unbound);
            resume_session(connections, worker, slot, *moved);
        } else if is_admitted(connections, worker, since, false)
            && let Some((end, outbound)) = connections.service.proxy.outbound()
        {
            moved.pass_time(Duration::from_nanos(held));
            let mux_stream = Transport::MuxStream(end.resume(slot));
            let upstream =
                Upstream::new(mux_stream, outbound.primary, moved.encode(&[]), &connections.slab[slot]);
            connections.slab[slot].attachment.proxying = Some(Box::new(Proxying::Open(upstream)));
            connections.activate(slot);
        } else {
            connections.slab[slot].attachment.proxying = Some(Box::new(Proxying::Held(moved, since)));
            connections.service.proxy.held.push(client);
            connections.service.proxy.poll_by(if is_primary {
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
    continue_proxied(connection, worker, &moved.proxied)?;
    connection.session.continue_moved(&mut moved, worker.now);
    let Some(term) = moved.term else { return Ok(()) };
    let continued =
        worker.shared.mirror.as_ref().map(|it| it.sessions.continued_term.load(Ordering::Acquire));
    seeded_bug!(SessionOutlivesScripts => let continued = Some(term));
    if connection.session.relies_on_scripts(moved.term) && continued != Some(term) {
        return Err("this primary lacks the scripts of the last one".into());
    }
    let session = &mut connection.session;
    let subscribers = &mut connections.service.channels.subscribers;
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
    let is_in_time = connections.service.proxy.role == WorkerRole::Gathers(term)
        && worker.shared.mirror.as_ref().is_some_and(|mirror| {
            mirror.sessions.gathering().as_mut().map(|it| it.record_arrival(worker.now)).is_some()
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
    if let Some(why) = why {
        connections.record_cut(worker, slot, why);
    }
    let session = &mut connections.slab[slot].session;
    session.readiness = Readiness::Ready;
    session.closing = true;
    connections.queue(slot);
}

/// Whether the next primary still waits for a session of which so many bytes have arrived.
fn is_awaited(connections: &Connections, bytes: usize, now: Timestamp) -> bool {
    seeded_bug!(BulkySessionAwaited => return true);
    bytes <= BULKY_SESSION_BYTES || !connections.service.proxy.is_overdue(now)
}

/// Whether a session that the next primary waits for is still on its way from the last one.
fn awaits_returns(connections: &Connections, now: Timestamp) -> bool {
    connections.service.proxy.ending.iter().any(|client| {
        let proxying = connections.slab.client(*client).and_then(|it| it.attachment.proxying.as_deref());
        let Some(Proxying::Open(upstream)) = proxying else { return false };
        upstream.may_return() && is_awaited(connections, upstream.handed_back_bytes, now)
    })
}

/// Tells a primary that gathers which workers have no further session for it.
pub(super) fn report_gathered(connections: &mut Connections, worker: &WorkerContext) {
    let (Some(mirror), Some(cluster)) = (&worker.shared.mirror, &worker.shared.cluster) else { return };
    let worker_index = connections.index as u16;
    let workers = worker.shared.mailboxes.len() as u16;
    let has_passed_on = connections.service.proxy.held.is_empty() && !awaits_returns(connections, worker.now);
    if let Some((end, outbound)) = connections.service.proxy.outbound()
        && let Some(term) = outbound.gathers.take_if(|_| has_passed_on)
    {
        end.send(&MuxFrame::Gathered { term, worker: worker_index, workers });
        mirror.sessions.passed_on.set(connections.index, term);
        mirror.wake();
    }
    let WorkerRole::Gathers(term) = connections.service.proxy.role else { return };
    let mut arriving =
        connections.slab.iter().filter(|(_, it)| matches!(it.session.readiness, Readiness::AwaitsSession));
    if arriving.any(|(_, it)| is_awaited(connections, it.input.len(), worker.now)) {
        return connections.service.proxy.poll_by(worker.now.after(ADOPTION_INTERVAL));
    }
    let note = |term: u64, node: NodeNumber, worker_index: (u16, u16)| {
        mirror
            .sessions
            .gathering()
            .iter_mut()
            .for_each(|gathering| gathering.record(term, node, worker_index));
        mirror.wake();
    };
    if has_passed_on && mirror.sessions.passed_on.set(connections.index, term) {
        note(term, cluster.own.node, (worker_index, workers));
    }
    for (_, mux_link) in &mut connections.service.proxy.mux_links {
        if let Side::Primary(inbound) = &mut mux_link.side
            && let Some((term, worker_index)) = inbound.gathered.take()
        {
            note(term, inbound.follower.node, worker_index);
        }
    }
}
