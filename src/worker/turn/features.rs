//! The order in which a worker polls the features.
//!
//! Before the requests of a turn, it adopts changed users and polls its tasks. After them come further
//! tasks, and then [`poll_features`]. The trace times the whole turn.
//!
//! CLIENT TRACKING and MONITOR wait in the queue of SUBSCRIBE, and invalidations leave with the published messages:
//! one connection may get all of these, and they must keep one order among its replies.

use crate::blocking::delivery::exchange_notices;
use crate::blocking::serving::serve_woken;
use crate::clients::users::adopt_users;
use crate::push::channels::delivery::send_messages;
use crate::push::channels::inbox::{answer_delayed, poll_channels};
use crate::push::monitor::send_monitor_lines;
use crate::push::tracking::changes::{follow_changes, prepare_tracking};
use crate::push::tracking::delivery::send_invalidations;
use crate::state::features::{Connections, Host};
use annulus_shared::messages::ToWorker;

/// Ends a turn in which a feature has work. Clients can see the order of these steps.
#[cold]
pub(super) fn poll_features(connections: &mut Connections, host: &mut Host<'_>) {
    // Blocking comes first, so that its wake-ups leave with the streams of this turn.
    if host.worker.has_all_keys {
        serve_woken(connections, host.worker, host.layout);
    } else {
        exchange_notices(connections, host.worker, host.layout);
    }
    // No message is delivered under rules that have been replaced.
    adopt_users(connections, host.worker);
    prepare_tracking(connections, host.worker);
    let is_unfinished = poll_channels(connections, host);
    // Changes are followed before a client learns that it tracks.
    follow_changes(connections, host.worker, host.layout);
    let has_paused = host.layout.send_relayed(host.worker);
    answer_delayed(connections, host);
    let Host { worker, layout, .. } = host;
    send_invalidations(connections, worker);
    send_messages(connections, worker);
    let has_lines = send_monitor_lines(connections, worker);

    let has_more =
        is_unfinished || connections.service.channels.subscribers.has_untold() || layout.has_relayed();
    if has_more {
        // If the mailbox is full, the worker does not sleep either.
        let _ = worker.shared.mailboxes[connections.index].send(ToWorker::Channels);
    }
    let is_waiting = has_paused || has_lines || connections.service.channels.is_waiting();
    worker.publishing.set_due(has_more || is_waiting || worker.shared.store.listeners().is_followed());
}
