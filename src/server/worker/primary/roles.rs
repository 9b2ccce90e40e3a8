//! Carries out the role that the thread `mirror` has given to the workers.
//!
//! Invariant: a worker reports a role other than `Serves` as adopted only when it can change the store no more, and
//! holds no reply. A role is adopted at the start of a turn, before any held reply is released.

use crate::execute::engine::Engine;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::shared::mirror::WorkerRole;
use crate::worker::Worker;
use crate::worker::connections::Connections;
use crate::worker::passage::NEVER;
use crate::worker::saving::HeldReplies;
use annulus_core::config::passing::ADOPTION_INTERVAL;

impl Worker {
    /// Runs the part of a turn that only the member of a mirror has.
    #[inline]
    pub(in crate::worker) fn attend_primary(&mut self) {
        let (shared, primary) = (&self.engine.shared, &self.connections.primary);
        if let Some(mirror) = &shared.mirror
            && (mirror.role_changes() != primary.change
                || self.engine.now >= primary.next_at
                || shared.kills.last() != primary.last_kill)
        {
            self.follow_role(mirror.role());
        }
    }

    #[cold]
    fn follow_role(&mut self, (role, change): (WorkerRole, u64)) {
        let Self { engine, connections, unfinished, poll, .. } = self;
        connections.primary.next_at = NEVER;
        if change != connections.primary.change {
            connections.adopt_role(engine, role, change);
        }
        if connections.primary.is_adopting {
            let has_clients = role == WorkerRole::Drains && connections.drain_bound(engine);
            let has_commands =
                !unfinished.is_empty() || !connections.deferred.is_empty() || !connections.blocked.is_empty();
            if role != WorkerRole::Serves && connections.primary.has_served && (has_clients || has_commands) {
                // The client of a script is gone by now, and SCRIPT KILL would go to the next primary.
                if role != WorkerRole::Drains {
                    engine.shared.programs.kill_scripts();
                }
                connections.primary.attend_by(engine.now.after(ADOPTION_INTERVAL));
            } else {
                connections.finish_adoption(engine);
            }
        }
        connections.catch_up_on_kills(engine);
        connections.answer_kills(engine);
        connections.keep_trunk(engine, poll.registry());
        connections.attend_waiting(engine, poll.registry());
        connections.attend_ending(engine.now);
    }
}

impl Connections {
    fn adopt_role(&mut self, engine: &Engine, role: WorkerRole, change: u64) {
        let primary = &mut self.primary;
        (primary.role, primary.change, primary.is_adopting) = (role, change, true);
        primary.has_served |= role == WorkerRole::Serves;
        primary.retry_at = engine.now;
        self.release_held_back(engine);
        self.end_passages(
            engine.now,
            if let WorkerRole::Passes(primary) = role { Some(primary) } else { None },
        );
        for slot in 0..self.slab.capacity() {
            let Some(connection) = self.slab.get_mut(slot) else { continue };
            // A connection that is half closed has all its replies, which a reset could still destroy.
            if connection.half_closed_since.is_some() {
                continue;
            }
            let session = &mut connection.session;
            match (role, session.binding()) {
                (WorkerRole::Waits | WorkerRole::Passes(_), _)
                    if session.is_bound_to_primary() || connection.unsaved > 0 =>
                {
                    self.close(engine, slot);
                }
                (WorkerRole::Serves | WorkerRole::Passes(_), Binding::Refused(_)) => {
                    session.set_binding(Binding::Unbound);
                }
                (WorkerRole::Serves, Binding::Draining) => session.set_binding(Binding::Bound),
                (WorkerRole::Drains, Binding::Bound) => session.set_binding(Binding::Draining),
                _ => {}
            }
        }
    }

    /// Has each bound connection close after its replies, unless a command of it is under way. Returns whether any has
    /// not got all its replies yet.
    fn drain_bound(&mut self, engine: &Engine) -> bool {
        let mut has_clients = false;
        for slot in 0..self.slab.capacity() {
            let Some(connection) = self.slab.get_mut(slot) else { continue };
            let session = &mut connection.session;
            if !session.is_bound_to_primary() || connection.half_closed_since.is_some() {
                continue;
            }
            has_clients = true;
            let is_between_commands = match session.readiness {
                Readiness::Ready | Readiness::BehindSaving => session.stage() != Stage::Replying,
                // A try that is under way still decides the reply.
                Readiness::Blocked(_) => true,
                _ => false,
            };
            if is_between_commands && !std::mem::replace(&mut session.closing, true) {
                if session.readiness.is_blocked() {
                    self.blocked.stir(engine, session.id);
                }
                self.queue(slot);
            }
        }
        has_clients
    }

    fn finish_adoption(&mut self, engine: &Engine) {
        self.primary.is_adopting = false;
        if matches!(self.primary.role, WorkerRole::Waits | WorkerRole::Passes(_)) {
            self.primary.has_served = false;
            // The groups that closed connections have waited for may never be committed, and must delay no other reply.
            let _ = engine.shared.store.journal().take_awaited();
            if self.slab.iter().all(|(_, connection)| connection.unsaved == 0) {
                self.held = HeldReplies::default();
            }
        }
        engine.shared.mirror.iter().for_each(|mirror| mirror.note_adopted(self.index, self.primary.change));
    }
}
