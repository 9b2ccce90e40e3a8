//! Chooses the worker for a connection on which a follower passes clients on.

use std::sync::atomic::Ordering;

use crate::protocol::handshake::Handshake;
use crate::server::net::stream::Stream;
use crate::server::shared::Shared;
use crate::server::shared::messages::ToWorker;

/// Gives the connection to the worker with the fewest clients.
pub(super) fn give_to_worker(shared: &Shared, stream: Stream, _theirs: &Handshake) {
    let Shared { loads, mailboxes, .. } = shared;
    let least = (0..loads.len()).min_by_key(|worker| loads[*worker].load(Ordering::Relaxed)).unwrap_or(0);
    loads[least].fetch_add(1, Ordering::Relaxed);
    if mailboxes[least].send(ToWorker::ServePassed(Box::new(stream))).is_err() {
        loads[least].fetch_sub(1, Ordering::Relaxed);
    }
}
