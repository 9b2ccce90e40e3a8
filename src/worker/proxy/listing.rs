//! Adds to CLIENT LIST the connections that other members have not proxied.
//!
//! Invariant: the followers answer before the primary looks at its own connections, so a client that is proxied
//! meanwhile is found by one of them. A follower that has been silent is not asked.

use std::sync::Arc;

use crate::clients::killing::list_clients;
use crate::config::KILL_WAIT_MAX;
use crate::state::features::Connections;
use crate::state::proxying::Side;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LinkError;
use annulus_protocol::codec::mux_link::{MuxFrame, PAYLOAD_BYTES_MAX};
use annulus_reactor::connection::ConnectionId;
use annulus_shared::messages::{ToLayout, ToWorker, wake};
use annulus_shared::mirror::listing::{AwaitedListing, Listing};
use annulus_shared::session::client_filter::ClientFilter;

/// Lets go of a question, and wakes its worker, which may be waiting for just that.
fn release(worker: &WorkerContext, listing: Arc<Listing>) {
    let asker = listing.asker;
    drop(listing);
    wake(&worker.shared.mailboxes[asker]);
}

/// Has the other nodes list their connections for a client, if they act as one server.
pub(crate) fn list_others(
    connections: &Connections,
    worker: &WorkerContext,
    client: ConnectionId,
    filter: &ClientFilter,
) -> Option<AwaitedListing> {
    let shared = &worker.shared;
    if shared.mirror.is_none() || *filter == ClientFilter::of_id(client.session) {
        return None;
    }
    let filter = postcard::to_vec(filter).ok().filter(|it| it.len() <= PAYLOAD_BYTES_MAX)?;
    let (listing, awaited) = Listing::new(filter, connections.index, worker.now.after(KILL_WAIT_MAX));
    for mailbox in &shared.mailboxes {
        let _ = mailbox.send(ToWorker::Layout(ToLayout::List(Arc::clone(&listing))));
    }
    Some(awaited)
}

/// On the primary, asks on each mux link of this worker.
pub(crate) fn ask_for_lines(connections: &mut Connections, worker: &WorkerContext, listing: Arc<Listing>) {
    for (_, mux_link) in &mut connections.service.proxy.mux_links {
        if let Side::Primary(inbound) = &mut mux_link.side
            && worker.now < inbound.lease.until()
        {
            inbound.listings.push_back(Arc::clone(&listing));
            mux_link.end.send(&MuxFrame::List(&listing.filter));
        }
    }
    release(worker, listing);
}

/// On a follower, answers with the lines of this worker's connections.
pub(super) fn handle_list(
    connections: &Connections,
    worker: &WorkerContext,
    key: usize,
    filter: &[u8],
) -> Result<(), LinkError> {
    let filter = postcard::from_bytes(filter);
    let end = &connections.service.proxy.mux_links[key].end;
    for (_, line) in list_clients(connections, worker, &filter.map_err(|_| LinkError::Misplaced)?) {
        end.send(&MuxFrame::Listed(line.as_bytes()));
    }
    end.send(&MuxFrame::Listed(&[]));
    Ok(())
}

pub(super) fn handle_listed(
    connections: &mut Connections,
    worker: &WorkerContext,
    key: usize,
    line: &[u8],
) -> Result<(), LinkError> {
    let Side::Primary(inbound) = &mut connections.service.proxy.mux_links[key].side else {
        return Err(LinkError::Misplaced);
    };
    match line {
        [] => release(worker, inbound.listings.pop_front().ok_or(LinkError::Misplaced)?),
        _ => inbound.listings.front().ok_or(LinkError::Misplaced)?.add(&String::from_utf8_lossy(line)),
    }
    Ok(())
}
