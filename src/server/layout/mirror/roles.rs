//! Carries out the role that the thread `mirror` has given to the workers.
//!
//! Invariant: a worker reports a role other than `Serves` as adopted only when it can change the store no more, and
//! holds no reply. A role is adopted at the start of a turn, before any held reply is released.

use crate::execute::engine::Engine;
use crate::layout::passage::NEVER;
use crate::machine::sockets::Registry;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::shared::mirror::{MirrorHandle, WorkerRole};
use crate::worker::connections::Connections;
use crate::worker::saving::HeldReplies;
use annulus_core::config::passing::ADOPTION_INTERVAL;

impl Connections {
    /// Whether the role has changed, a wait is over, or another worker has published a kill.
    #[inline]
    pub(in crate::layout) fn is_role_due(&self, engine: &Engine, mirror: &MirrorHandle) -> bool {
        mirror.role_changes() != self.passing.change
            || engine.now >= self.passing.next_at
            || engine.shared.kills.last() != self.passing.last_kill
    }

    #[cold]
    pub(in crate::layout) fn follow_role(
        &mut self,
        engine: &mut Engine,
        registry: &Registry,
        (role, change): (WorkerRole, u64),
        has_unfinished: bool,
    ) {
        self.passing.next_at = NEVER;
        if change != self.passing.change {
            self.adopt_role(engine, role, change);
        }
        if self.passing.is_adopting {
            let has_clients = role == WorkerRole::Drains && self.drain_bound(engine);
            let has_commands = has_unfinished || !self.deferred.is_empty() || !self.blocked.is_empty();
            // A helper may be removing expired fields.
            let is_busy = || has_clients || has_commands || !engine.shared.helpers.revoke_permits(self.index);
            if role != WorkerRole::Serves && self.passing.has_served && is_busy() {
                // The client of a script is gone by now, and SCRIPT KILL would go to the next primary.
                if role != WorkerRole::Drains {
                    engine.shared.programs.kill_scripts();
                }
                self.passing.attend_by(engine.now.after(ADOPTION_INTERVAL));
            } else {
                self.finish_adoption(engine);
            }
        }
        self.catch_up_on_kills(engine);
        self.answer_kills(engine);
        self.keep_trunk(engine, registry);
        self.attend_waiting(engine, registry);
        self.attend_ending(engine.now);
    }

    /// Applies the roles and kills to a connection that its former worker had not
    /// [applied](crate::layout::passage::Passing::applied) yet.
    pub(crate) fn catch_up_on_roles(&mut self, engine: &Engine, slot: usize, (change, kill): (u64, u64)) {
        let (missed, is_killed) =
            (self.passing.change.saturating_sub(change), self.has_escaped_kill(engine, slot, kill));
        let has_ended = missed > u64::from(self.passing.role == WorkerRole::Serves);
        let session = &mut self.slab[slot].session;
        session.closing |= is_killed || has_ended && session.is_bound_to_primary();
        if missed > 0 && matches!(session.binding(), Binding::Refused(_)) {
            session.set_binding(Binding::Unbound);
        }
    }

    fn adopt_role(&mut self, engine: &Engine, role: WorkerRole, change: u64) {
        let passing = &mut self.passing;
        (passing.role, passing.change, passing.is_adopting) = (role, change, true);
        passing.has_served |= role == WorkerRole::Serves;
        passing.retry_at = engine.now;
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
        self.passing.is_adopting = false;
        if matches!(self.passing.role, WorkerRole::Waits | WorkerRole::Passes(_)) {
            self.passing.has_served = false;
            // The groups that closed connections have waited for may never be committed, and must delay no other reply.
            let _ = engine.shared.store.journal().take_awaited();
            if self.slab.iter().all(|(_, connection)| connection.unsaved == 0) {
                self.held = HeldReplies::default();
            }
        }
        engine.shared.mirror.iter().for_each(|mirror| mirror.note_adopted(self.index, self.passing.change));
    }
}
