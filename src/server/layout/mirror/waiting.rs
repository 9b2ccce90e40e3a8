//! The connections whose next request has stopped at the gate: binds them, or has them wait for a primary
//! or for their passage to it.
//!
//! Invariant: a request waits for a bounded time, and is then refused without having run. The requests behind it are
//! refused at once, so that a pipeline waits only once. A node that stops closes the connection instead. The request
//! of a bound session waits for the end of the hand-over, and is never refused.

use std::mem;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::opening::has_trunks;
use crate::execute::engine::Engine;
use crate::layout::passage::{NEVER, Passage};
use crate::machine::sockets::Registry;
use crate::session::binding::Binding;
use crate::session::readiness::Readiness;
use crate::shared::Shared;
use crate::shared::mirror::WorkerRole;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_core::config::passing::{REFUSAL_PERIOD, WAIT_MIN};
use annulus_core::types::Timestamp;

/// How long a request waits for a primary.
pub(super) fn wait_max(shared: &Shared) -> Duration {
    let timeout_ms =
        shared.cluster.as_ref().map_or(0, |it| it.snapshot().topology.settings.operation_timeout_ms);
    Duration::from_millis(timeout_ms.into()).max(WAIT_MIN)
}

impl Connections {
    /// Decides on a connection whose request has just stopped at the gate. Returns whether the request can run now.
    #[cold]
    pub(crate) fn admit(&mut self, engine: &Engine, slot: usize) -> bool {
        let connection = &mut self.slab[slot];
        let session = &mut connection.session;
        session.readiness = Readiness::Ready;
        if session.binding() == Binding::Draining {
            session.readiness.wait(Readiness::AwaitsPrimary(NEVER));
            self.passing.waiting.push((connection.id(slot), engine.now));
            if engine.shared.run.stopping.load(Ordering::Relaxed) {
                self.passing.attend_by(engine.now);
            }
            return false;
        }
        if self.passing.serves() {
            session.set_binding(Binding::Bound);
            return true;
        }
        let deadline = engine.now.after(wait_max(&engine.shared));
        session.readiness.wait(Readiness::AwaitsPrimary(deadline));
        self.passing.waiting.push((connection.id(slot), engine.time.now()));
        let passes = matches!(self.passing.role, WorkerRole::Passes(_) | WorkerRole::HandsBack(_));
        let is_due = passes || engine.shared.run.stopping.load(Ordering::Relaxed);
        self.passing.attend_by(if is_due { engine.now } else { deadline });
        false
    }

    /// Whether the next write of a session would run on this node. If so, the session is bound, as the gate would do.
    pub(crate) fn runs_writes_here(&mut self, slot: usize) -> bool {
        let session = &mut self.slab[slot].session;
        if session.binding() == Binding::Unbound && self.passing.serves() {
            session.set_binding(Binding::Bound);
        }
        matches!(session.binding(), Binding::Needless | Binding::Bound)
    }

    /// Ends the waits that can end, and opens the passages that are due.
    pub(super) fn attend_waiting(&mut self, engine: &mut Engine, registry: &Registry) {
        let is_stopping = engine.shared.run.stopping.load(Ordering::Relaxed);
        let without_trunks = match self.passing.role {
            WorkerRole::Passes(primary) if !has_trunks(engine, primary) => Some(primary),
            _ => None,
        };
        for (client, since) in mem::take(&mut self.passing.waiting) {
            let Some(connection) = self.slab.client_mut(client) else { continue };
            let Readiness::AwaitsPrimary(deadline) = connection.session.readiness else { continue };
            let is_bound = connection.session.is_bound_to_primary();
            let is_misplaced = !is_bound
                && matches!(connection.passage.as_deref(), Some(Passage::Arrived { .. }))
                && matches!(self.passing.role, WorkerRole::Passes(_) | WorkerRole::HandsBack(_));
            // A client is never passed on twice in a row. It goes back to its follower, or reconnects.
            if is_misplaced && self.can_move(engine, client.slot, None) {
                self.detach(engine, client.slot, None);
                continue;
            }
            let connection = &mut self.slab[client.slot];
            connection.session.closing |= is_misplaced;
            // Libraries take an error for the command's result, but look for another node when a connection ends.
            connection.session.closing |= is_stopping && !self.passing.serves();
            if self.passing.serves() || connection.session.closing {
                self.end_wait(engine.now, client.slot, Binding::Unbound);
            } else if is_bound {
                self.passing.waiting.push((client, since));
            } else if self.pass_on_trunk(engine, client.slot, since, engine.now >= deadline) {
                self.activate(client.slot);
            } else if engine.now >= deadline {
                self.end_wait(engine.now, client.slot, Binding::Refused(engine.now.after(REFUSAL_PERIOD)));
            } else {
                self.passing.waiting.push((client, since));
                self.passing.attend_by(deadline);
                if let Some(primary) = without_trunks {
                    self.open_passage(engine, registry, client.slot, primary);
                }
            }
        }
    }

    /// Has the request of a connection come to the gate again.
    fn end_wait(&mut self, now: Timestamp, slot: usize, binding: Binding) {
        let connection = &mut self.slab[slot];
        (connection.session.readiness, connection.active_at) = (Readiness::Ready, now);
        if !connection.session.is_bound_to_primary() {
            connection.session.set_binding(binding);
        }
        connection.passage.take_if(|passage| matches!(**passage, Passage::Opening(_)));
        self.queue(slot);
    }
}
