//! Chooses the worker for a connection on which another node passes clients on.

use std::sync::atomic::Ordering;

use crate::net::stream::Stream;
use crate::shared::messages::ToWorker;
use crate::shared::{Clients, Shared};
use annulus_core::protocol::handshake::{Handshake, Purpose};

/// Gives a trunk or a single client to the worker with the fewest. If its mailbox is full, the connection ends.
pub(crate) fn give_to_worker(shared: &Shared, stream: Stream, theirs: &Handshake) {
    let Shared { clients: Clients { loads, .. }, mailboxes, trunk_places, .. } = shared;
    if theirs.purpose == Purpose::Trunk {
        let (worker, place) = trunk_places.choose(theirs.node, mailboxes.len());
        return drop(mailboxes[worker].send(ToWorker::ServeTrunk(Box::new((stream, *theirs)), place)));
    }
    let least = (0..loads.len()).min_by_key(|worker| loads[*worker].load(Ordering::Relaxed)).unwrap_or(0);
    loads[least].fetch_add(1, Ordering::Relaxed);
    if mailboxes[least].send(ToWorker::ServePassed(Box::new(stream))).is_err() {
        loads[least].fetch_sub(1, Ordering::Relaxed);
    }
}
