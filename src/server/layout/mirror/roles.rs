//! Carries out the role that the thread `mirror` has given to the workers.
//!
//! Invariant: a worker reports `Waits` or `Passes` as adopted only when it can change the store no more, and holds no
//! reply. A role is adopted at the start of a turn, before any held reply is released.

use crate::execute::engine::Engine;
use crate::layout::passage::NEVER;
use crate::session::binding::Binding;
use crate::session::transaction::Stage;
use crate::shared::mirror::{MirrorHandle, WorkerRole};
use crate::worker::connection::Connection;
use crate::worker::connections::Connections;
use crate::worker::held_replies::HeldReplies;
use crate::worker::task::Host;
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
    pub(in crate::layout) fn follow_role(&mut self, host: &mut Host<'_>, (role, change): (WorkerRole, u64)) {
        let engine = &mut *host.engine;
        self.passing.next_at = NEVER;
        if change != self.passing.change {
            self.adopt_role(engine, role, change);
        }
        if self.passing.is_adopting {
            if role != WorkerRole::Serves && self.passing.has_served && self.is_busy(engine) {
                // The client of a script is gone by now, and SCRIPT KILL would go to the next primary.
                if matches!(role, WorkerRole::Waits | WorkerRole::Passes(_)) {
                    engine.shared.programs.kill_scripts();
                }
                self.passing.attend_by(engine.now.after(ADOPTION_INTERVAL));
            } else {
                self.finish_adoption(engine);
            }
        }
        self.catch_up_on_kills(engine);
        self.keep_trunk(engine, host.registry);
        for task in self.passing.waiting.take() {
            self.poll_task(host, task);
        }
        let engine = &mut *host.engine;
        self.attend_ending(engine.now);
        self.attend_held(engine);
        self.report_gathered(engine);
    }

    /// Whether a worker that has ceased to serve has yet to carry out its role.
    fn is_busy(&mut self, engine: &mut Engine) -> bool {
        if self.passing.hands_over() {
            self.end_late_commands(engine);
        }
        if !self.passing.serves() {
            // A helper may be removing expired fields, or running the command of a client that has hung up.
            let ends_term = matches!(self.passing.role, WorkerRole::Waits | WorkerRole::Passes(_));
            self.cancel_tasks(engine, |it| !it.is_request() || ends_term && it.client().is_none());
        }
        let runs_commands = self.tasks.iter().any(|(_, running)| running.uses_store());
        // The rest of an EXEC may publish.
        let is_replying =
            |(_, it): (usize, &Connection)| it.session.stage() == Stage::Replying && !it.session.closing;
        let is_quiet = !runs_commands && !self.slab.iter().any(is_replying);
        match self.passing.role {
            WorkerRole::Serves | WorkerRole::Gathers(_) => false,
            WorkerRole::Drains => !is_quiet,
            WorkerRole::HandsBack(term) => self.hand_back(engine, term, is_quiet) || !is_quiet,
            WorkerRole::Waits | WorkerRole::Passes(_) => runs_commands || !self.blocked.is_empty(),
        }
    }

    /// Applies the roles and kills to a connection that its former worker had not
    /// [applied](crate::layout::passage::Passing::applied) yet.
    pub(crate) fn catch_up_on_roles(&mut self, engine: &Engine, slot: usize, (change, kill): (u64, u64)) {
        let (passing, is_killed) = (&self.passing, self.has_escaped_kill(engine, slot, kill));
        let session = &mut self.slab[slot].session;
        session.closing |= is_killed || passing.closed_in > change && session.is_bound_to_primary();
        match session.binding() {
            _ if passing.change <= change => {}
            Binding::Refused(_) => session.set_binding(Binding::Unbound),
            Binding::Bound if !passing.serves() => session.set_binding(Binding::Draining),
            _ => {}
        }
    }

    fn adopt_role(&mut self, engine: &mut Engine, role: WorkerRole, change: u64) {
        // A connection that is on its way from another worker must not miss the hand-over.
        self.take_arrivals(engine);
        let passing = &mut self.passing;
        (passing.role, passing.change, passing.is_adopting) = (role, change, true);
        passing.role_since = engine.now;
        passing.bulky_bytes = 0;
        if matches!(role, WorkerRole::Waits | WorkerRole::Passes(_)) {
            passing.closed_in = change;
        } else {
            passing.has_served = true;
        }
        passing.retry_at = engine.now;
        self.release_held_back();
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
                (WorkerRole::Drains | WorkerRole::HandsBack(_), Binding::Bound) => {
                    session.set_binding(Binding::Draining);
                }
                _ => {}
            }
        }
        if matches!(role, WorkerRole::Serves | WorkerRole::Drains) {
            self.wake_all_blocked();
            self.resume_tracking(engine);
        }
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
