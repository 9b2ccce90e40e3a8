//! Switches tracking on for clients, and passes the changes of all stores to the worker's tracker.
//!
//! Invariant: the worker follows the store's feed exactly while it has a client that tracks, or a link that follows.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clients::moving::take_arrivals;
use crate::state::features::Connections;
use crate::state::layout::Layout;
use annulus_command::tracking_error::TrackingError;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::connection::ConnectionId;
use annulus_shared::clients::tracking::{Recipient, Search};
use annulus_shared::session::tracking::Tracking;
use annulus_shared::session::transaction::Stage;

/// Removes closed clients, answers the searches of all workers, and wakes the tasks whose search has ended.
pub(crate) fn prepare_tracking(connections: &mut Connections, worker: &mut WorkerContext) {
    let searches = mem::take(&mut worker.shared.tracking.notices(connections.index).searches);
    if !searches.is_empty() {
        take_arrivals(connections, worker);
    }
    let tracking = &mut connections.service.tracking;
    tracking.closed.drain(..).for_each(|slot| worker.tracker.remove(slot));
    for search in searches {
        let mut open =
            connections.slab.iter().filter(|(_, connection)| connection.half_closed_since.is_none());
        if let Some((slot, _)) = open.find(|(_, connection)| connection.session.id == search.session) {
            let new =
                || Arc::new(Recipient { worker: connections.index as u16, slot, ..Recipient::default() });
            search.found.get_or_init(|| Arc::clone(tracking.recipients.entry(slot).or_insert_with(new)));
        }
        if search.unanswered.fetch_sub(1, Ordering::AcqRel) == 1 {
            worker.wake_for_messages([search.asker]);
        }
    }
    let ended =
        tracking.searching.extract_if(.., |(_, search)| search.unanswered.load(Ordering::Acquire) == 0);
    for (task, _) in ended {
        connections.tasks.wake(task);
    }
}

/// Switches tracking on for a client, or gives it other options.
///
/// # Errors
/// The recipient does not exist, or the worker has too many prefixes.
pub(crate) fn begin_tracking(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    tracking: Box<Tracking>,
    search: Option<&Search>,
) -> Result<(), TrackingError> {
    let recipient = search.map(|search| search.found.get().cloned().ok_or(TrackingError::NoRecipient));
    let session = &mut connections.slab[slot].session;
    worker.tracker.add(ConnectionId { slot, session: session.id }, &tracking, recipient.transpose()?)?;
    // The reads of the same transaction have run already, and were not recorded.
    if session.stage() == Stage::Replying {
        worker.tracker.invalidate_client(slot);
    }
    session.set_tracking(Some(tracking));
    connections.service.tracking.coverage.notify(worker);
    Ok(())
}

/// Handles the changes of this node and of others, and reports the former to other nodes.
pub(crate) fn follow_changes(connections: &mut Connections, worker: &mut WorkerContext, layout: &mut Layout) {
    let tracking = &mut connections.service.tracking;
    let changes = worker.collect_changes();
    let mut follows = worker.tracker.has_clients();
    if let Some((is_followed, epoch)) = layout.exchange_changes(worker, &changes) {
        follows |= is_followed;
        tracking.coverage.check(worker, epoch);
    }
    tracking.coverage.notify(worker);
    set_follows(connections, worker, follows);
    worker.count_tracked();
}

pub(super) fn set_follows(connections: &mut Connections, worker: &WorkerContext, follows: bool) {
    if mem::replace(&mut connections.service.tracking.follows, follows) != follows {
        worker.shared.tracking.set_follows(&worker.shared.store, connections.index, follows);
        worker.wake_for_messages(0..worker.shared.mailboxes.len() as u16);
    }
}
