//! Continues the tracking of clients that have come from the last primary.
//!
//! Invariant: this node does not know what such a client has read, so the client is told to drop everything. The
//! worker follows the store's changes before the client reads again.

use std::sync::{Arc, Weak};

use crate::push::tracking::changes::set_follows;
use crate::state::features::Connections;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::connection::ConnectionId;
use annulus_shared::clients::tracking::Recipient;

/// Lets other clients go on redirecting their invalidations to a connection that has arrived.
pub(crate) fn resume_recipient(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    let recipient = Arc::new(Recipient { worker: connections.index as u16, slot, ..Recipient::default() });
    let mut moved = worker.shared.tracking.moved.lock();
    moved.retain(|_, recipient| recipient.strong_count() > 0);
    moved.insert(connections.slab[slot].session.id, Arc::downgrade(&recipient));
    connections.service.tracking.recipients.insert(slot, recipient);
}

/// Switches tracking on for all clients that have arrived with it. Their recipients must have arrived too.
pub(crate) fn resume_tracking(connections: &mut Connections, worker: &mut WorkerContext) {
    connections.service.tracking.closed.drain(..).for_each(|slot| worker.tracker.remove(slot));
    for (slot, connection) in &mut connections.slab {
        let session = &mut connection.session;
        let is_open = connection.half_closed_since.is_none();
        let Some(tracking) = session.tracking().filter(|_| is_open && !worker.tracker.has(slot)) else {
            continue;
        };
        let recipient = (tracking.redirection != 0).then(|| {
            let moved = worker.shared.tracking.moved.lock();
            let gone = || Arc::new(Recipient { is_gone: true.into(), ..Recipient::default() });
            moved.get(&tracking.redirection).and_then(Weak::upgrade).unwrap_or_else(gone)
        });
        let added = worker.tracker.add(ConnectionId { slot, session: session.id }, tracking, recipient);
        session.closing |= added.is_err();
        seeded_bug!(MovedCacheStays => continue);
        worker.tracker.invalidate_client(slot);
    }
    if worker.tracker.has_clients() {
        set_follows(connections, worker, true);
        worker.publishing.set_due(true);
    }
}
