//! Brings the sessions that a primary has handed back to the next one, and continues them there.
//!
//! Invariant: a session that has run requests is continued only while the next primary gathers those of its term. A
//! later one may have missed a message or a kill, and is closed. So is one whose scripts this primary lacks.

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::arriving::knows_user;
use super::handing_back::protocol_to_move;
use super::waiting::wait_max;
use crate::execute::engine::Engine;
use crate::layout::passage::{Passage, Side, Upstream};
use crate::net::transport::Transport;
use crate::session::binding::Binding;
use crate::session::moved::MovedSession;
use crate::session::readiness::Readiness;
use crate::shared::mirror::WorkerRole;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_core::config::mirror::DRAIN_MAX;
use annulus_core::config::passing::{ADOPTION_INTERVAL, BULKY_SESSION_BYTES};
use annulus_core::protocol::trunk::TrunkFrame;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};

impl Connections {
    /// Continues the held sessions here, passes them on, or closes those that have waited too long.
    pub(super) fn attend_held(&mut self, engine: &mut Engine) {
        let is_stopping = engine.shared.run.stopping.load(Ordering::Relaxed);
        if self.passing.held.is_empty() {
            return;
        }
        // The last primary may wait for other sessions before it asks for the seal.
        let held_max = DRAIN_MAX + wait_max(&engine.shared);
        for client in mem::take(&mut self.passing.held) {
            let (slot, passage) =
                (client.slot, self.slab.client_mut(client).and_then(|it| it.passage.take()));
            let Some(Passage::Held(mut moved, since)) = passage.map(|passage| *passage) else { continue };
            let (deadline, held) = (since.after(held_max), engine.now.nanos_since(since));
            let is_primary = matches!(self.passing.role, WorkerRole::Gathers(_) | WorkerRole::Serves);
            if is_stopping || engine.now >= deadline {
                self.give_up(engine, slot, (!is_stopping).then_some("no primary has taken its session"));
            } else if engine.shared.programs.protocol.get()
                < protocol_to_move(&self.slab[slot].session, moved.term)
            {
                self.give_up(engine, slot, Some("its scripts cannot move until all nodes are upgraded"));
            } else if is_primary && knows_user(engine, &moved.passed) {
                moved.pass_time(Duration::from_nanos(held));
                self.slab[slot].session = self.slab[slot].session.emptied(Binding::Unbound);
                self.resume(engine, slot, *moved);
            } else if self.is_admitted(engine, since, false)
                && let Some((end, outbound)) = self.passing.outbound()
            {
                moved.pass_time(Duration::from_nanos(held));
                let circuit = Transport::Circuit(end.resume(slot));
                let upstream = Upstream::new(circuit, outbound.primary, moved.encode(&[]));
                self.slab[slot].passage = Some(Box::new(Passage::Open(upstream)));
                self.activate(slot);
            } else {
                self.slab[slot].passage = Some(Box::new(Passage::Held(moved, since)));
                self.passing.held.push(client);
                self.passing.attend_by(if is_primary {
                    engine.now.after(ADOPTION_INTERVAL)
                } else {
                    deadline
                });
            }
        }
    }

    /// Continues a session whose user this node knows, or closes its connection.
    pub(super) fn resume(&mut self, engine: &mut Engine, slot: usize, moved: MovedSession) {
        match self.try_resume(engine, slot, moved) {
            Ok(()) => self.queue(slot),
            Err(why) => self.give_up(engine, slot, Some(&why)),
        }
    }

    fn try_resume(
        &mut self,
        engine: &mut Engine,
        slot: usize,
        mut moved: MovedSession,
    ) -> Result<(), String> {
        let connection = &mut self.slab[slot];
        connection.continue_passed(engine, &moved.passed)?;
        connection.session.continue_moved(&mut moved, engine.now);
        let Some(term) = moved.term else { return Ok(()) };
        let continued =
            engine.shared.mirror.as_ref().map(|it| it.sessions.continued_term.load(Ordering::Acquire));
        seeded_bug!(SessionOutlivesScripts => let continued = Some(term));
        if connection.session.relies_on_scripts(moved.term) && continued != Some(term) {
            return Err("this primary lacks the scripts of the last one".into());
        }
        let (session, subscribers) = (&mut connection.session, &mut self.channels.subscribers);
        session.set_binding(Binding::Draining);
        subscribers.resume(engine, slot, moved.subscriptions).map_err(|error| error.to_string())?;
        session.set_subscriptions(subscribers.counts(slot));
        if session.restricted_user().is_some_and(|user| !subscribers.are_allowed(slot, user)) {
            return Err("its user has lost a channel".into());
        }
        if let Some(sample) = moved.monitor_sample {
            self.monitors.begin(engine, (slot, session), sample).map_err(|error| error.to_string())?;
        }
        if moved.is_recipient {
            self.resume_recipient(engine, slot);
        }
        let is_in_time = self.passing.role == WorkerRole::Gathers(term)
            && engine.shared.mirror.as_ref().is_some_and(|mirror| {
                mirror.sessions.gathering().as_mut().map(|it| it.note_arrival(engine.now)).is_some()
            });
        seeded_bug!(LateSessionResumes => if !is_in_time {
            self.slab[slot].session.set_binding(Binding::Bound);
            return Ok(());
        });
        if !is_in_time {
            return Err("its session has come after the primary began to serve".into());
        }
        let is_resumed = moved.wait.is_none_or(|wait| self.resume_wait(engine, slot, &wait).is_some());
        if is_resumed { Ok(()) } else { Err("its blocked command is unknown".into()) }
    }

    /// Closes a connection whose session is lost, after the replies that it still has to get.
    fn give_up(&mut self, engine: &mut Engine, slot: usize, why: Option<&str>) {
        why.into_iter().for_each(|why| self.note_cut(engine, slot, why));
        let session = &mut self.slab[slot].session;
        (session.readiness, session.closing) = (Readiness::Ready, true);
        self.queue(slot);
    }

    /// Whether the next primary still waits for a session of which so many bytes have arrived.
    fn is_awaited(&self, bytes: usize, now: Timestamp) -> bool {
        seeded_bug!(BulkySessionAwaited => return true);
        bytes <= BULKY_SESSION_BYTES || !self.passing.is_overdue(now)
    }

    /// Whether a session that the next primary waits for is still on its way from the last one.
    fn awaits_returns(&self, now: Timestamp) -> bool {
        let mut passages =
            self.passing.ending.iter().filter_map(|it| self.slab.client(*it)?.passage.as_deref());
        passages.any(|it| matches!(it, Passage::Open(it) if it.may_return() && self.is_awaited(it.recalled_bytes, now)))
    }

    /// Tells a primary that gathers which workers have no further session for it.
    pub(super) fn report_gathered(&mut self, engine: &Engine) {
        let (Some(mirror), Some(cluster)) = (&engine.shared.mirror, &engine.shared.cluster) else { return };
        let (worker, workers) = (self.index as u16, engine.shared.mailboxes.len() as u16);
        let has_passed_on = self.passing.held.is_empty() && !self.awaits_returns(engine.now);
        if let Some((end, outbound)) = self.passing.outbound()
            && let Some(term) = outbound.gathers.take_if(|_| has_passed_on)
        {
            end.send(&TrunkFrame::Gathered { term, worker, workers });
            mirror.sessions.passed_on.set(self.index, term);
            mirror.wake();
        }
        let WorkerRole::Gathers(term) = self.passing.role else { return };
        let mut arriving =
            self.slab.iter().filter(|(_, it)| matches!(it.session.readiness, Readiness::AwaitsSession));
        if arriving.any(|(_, it)| self.is_awaited(it.input.len(), engine.now)) {
            return self.passing.attend_by(engine.now.after(ADOPTION_INTERVAL));
        }
        let note = |term: u64, node: NodeNumber, worker: (u16, u16)| {
            mirror.sessions.gathering().iter_mut().for_each(|gathering| gathering.note(term, node, worker));
            mirror.wake();
        };
        if has_passed_on && mirror.sessions.passed_on.set(self.index, term) {
            note(term, cluster.own.node, (worker, workers));
        }
        for (_, trunk) in &mut self.passing.trunks {
            if let Side::Primary(inbound) = &mut trunk.side
                && let Some((term, worker)) = inbound.gathered.take()
            {
                note(term, inbound.follower.node, worker);
            }
        }
    }
}
