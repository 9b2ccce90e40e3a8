//! Ends the commands for which a hand-over waits no longer.
//!
//! Invariant: such a command gets no reply, and its connection is closed behind the replies to its earlier commands.
//! Scripts and large commands are cancelled first, so that the commands which have waited for their keys still end.

use crate::execute::engine::Engine;
use crate::session::Presence;
use crate::session::readiness::Readiness;
use crate::session::transaction::Stage;
use crate::worker::connections::Connections;
use annulus_core::config::passing::LARGE_COMMAND_WAIT_MAX;
use annulus_core::seeded_bug::seeded_bug;

impl Connections {
    /// Cancels the commands that have had their time, on a primary that hands over.
    pub(super) fn end_late_commands(&mut self, engine: &mut Engine) {
        seeded_bug!(CommandDelaysHandOver => return);
        if engine.now < self.passing.role_since.after(LARGE_COMMAND_WAIT_MAX) {
            return;
        }
        let is_overdue = self.passing.is_overdue(engine.now);
        seeded_bug!(LargeCommandsEndLast => if !is_overdue { return });
        engine.shared.programs.kill_scripts();
        for waiting in self.deferred.iter_mut().filter(|it| is_overdue || it.deferred.is_large) {
            waiting.deferred.cancel();
        }
        // A helper that is storing a result brings the reply in a moment.
        if is_overdue && engine.shared.helpers.revoke_permits(self.index) {
            let ended = self.deferred.iter().filter(|it| it.deferred.has_ended());
            let ended: Vec<usize> = ended.map(|it| it.client.slot).collect();
            for slot in 0..self.slab.capacity() {
                if self.is_within_command(slot) && !ended.contains(&slot) {
                    self.cut_off(engine, slot);
                }
            }
        }
    }

    fn is_within_command(&self, slot: usize) -> bool {
        let Some(session) = self.slab.get(slot).map(|it| &it.session) else { return false };
        let is_within = match session.readiness {
            Readiness::Paused(_) | Readiness::LoggingIn(..) => true,
            Readiness::Ready => session.stage() == Stage::Replying && !session.closing,
            _ => false,
        };
        is_within && session.is_bound_to_primary()
    }

    /// Gives up the command of a connection, and closes the connection behind its earlier replies.
    pub(crate) fn cut_off(&mut self, engine: &mut Engine, slot: usize) {
        self.note_cut(engine, slot, "its command has not ended in time for a change of the primary");
        let connection = &mut self.slab[slot];
        connection.working_bytes = 0;
        // The wait of a blocked client ends by itself, as that of any client who has left.
        if !connection.session.readiness.is_blocked() {
            connection.session.readiness.end_pause();
        }
        connection.session.closing = true;
        self.queue(slot);
    }

    /// Whether a deferred request may still take effect, or owes a reply.
    pub(super) fn awaits_deferred(&self) -> bool {
        self.deferred
            .iter()
            .any(|it| !it.deferred.is_cancelled() || self.presence(it.client) != Presence::Gone)
    }
}
