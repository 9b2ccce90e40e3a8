//! The order in which a worker attends to the features.
//!
//! Before the requests of a turn, it adopts changed users and polls its tasks. After them come further
//! tasks, and then [`Connections::attend_features`]. The trace times the whole turn.
//!
//! CLIENT TRACKING and MONITOR wait in the queue of SUBSCRIBE, and invalidations leave with the published messages:
//! one connection may get all of these, and they must keep one order among its replies.

use crate::execute::engine::Engine;
use crate::shared::messages::ToWorker;
use crate::worker::connections::Connections;
use crate::worker::task::Host;

impl Connections {
    /// Ends a turn in which a feature has work. Clients can see the order of these steps.
    #[cold]
    pub(super) fn attend_features(&mut self, host: &mut Host<'_>) {
        // Blocking comes first, so that its wake-ups leave with the streams of this turn.
        self.exchange_notices(host.engine, host.layout);
        // No message is delivered under rules that have been replaced.
        self.adopt_users(host.engine);
        self.prepare_tracking(host.engine);
        let is_unfinished = self.attend_channels(host);
        // Changes are followed before a client learns that it tracks.
        self.follow_changes(host.engine, host.layout);
        let has_paused = host.layout.send_relayed(host.engine);
        self.answer_delayed(host);
        let Host { engine, layout, .. } = host;
        self.send_invalidations(engine);
        self.send_messages(engine);
        let has_lines = self.send_monitor_lines(engine);

        let has_more = is_unfinished || self.channels.subscribers.has_untold() || layout.has_relayed();
        if has_more {
            // If the mailbox is full, the worker does not sleep either.
            let _ = engine.shared.mailboxes[self.index].send(ToWorker::Channels);
        }
        let is_waiting = has_paused || has_lines || self.channels.is_waiting();
        engine.publishing.set_due(has_more || is_waiting || engine.shared.store.is_followed());
    }

    /// Ends the subscriptions, the tracking and the monitoring of a connection that is being closed.
    pub(crate) fn leave_features(&mut self, engine: &Engine, slot: usize) {
        self.channels.forget(engine, slot);
        self.tracking.forget(engine, slot);
        self.monitors.forget(engine, slot);
    }
}
