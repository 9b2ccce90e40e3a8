//! Writes published messages to the connections of their subscribers.
//!
//! Invariant: a message is written between two replies. While a connection waits for a reply, its messages are held, in
//! their order. A subscriber whose unsent and held messages exceed the output limit is closed; none is skipped.

use std::mem;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::clients::connection::delays_messages;
use crate::clients::saving::defer_replies;
use crate::clients::users::adopt_users;
use crate::config::channels::{DELIVERED_BYTES_PER_STEP, STEPS_PER_DELIVERY};
use crate::state::features::Connections;
use annulus_cluster::config::channels::MESSAGE_BYTES;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::peer::Publication;
use annulus_reactor::net::output::Output;
use annulus_store::is_long;
use annulus_value::budget::Budget;

/// Hands a message to all its subscribers on this worker.
pub(super) fn deliver_message(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    publication: &Publication,
    budget: &mut Budget,
) {
    // The message may be newer than the rules that this turn has adopted.
    adopt_users(connections, worker);
    let mut receivers = Vec::new();
    connections.service.channels.subscribers.audience.find(
        publication.channel(),
        publication.sharded,
        budget,
        |pattern, slots| {
            receivers.extend(slots.keys().map(|slot| (*slot, pattern.cloned())));
        },
    );
    let steps = STEPS_PER_DELIVERY + publication.bytes.len() / DELIVERED_BYTES_PER_STEP;
    budget.charge(steps * receivers.len().max(1));
    for (slot, pattern) in receivers {
        hand_over(connections, worker, slot, pattern, publication);
    }
}

/// Writes a message to one subscriber, holds it, or closes the connection.
fn hand_over(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    pattern: Option<Bytes>,
    publication: &Publication,
) {
    let Some(connection) = connections.slab.get_mut(slot) else { return };
    let deliveries = &mut connections.service.channels.deliveries;
    let bytes = MESSAGE_BYTES + publication.bytes.len();
    let unread_bytes = connection.waiting_bytes() + deliveries.held.get(&slot).map_or(0, |held| held.bytes);
    let waits = connection.session.channels.holds_messages || delays_messages(connection);
    let holds_too_much = waits && deliveries.allocated_bytes > worker.shared.clients.buffers.bytes_max();
    if unread_bytes + bytes > worker.limits.output_bytes_max || holds_too_much {
        worker.shared.channels.on_dropped(1);
        connections.record_cut(
            worker,
            slot,
            &format!("it has subscribed, and {unread_bytes} bytes for it are unread"),
        );
        connections.close(worker, slot);
    } else if waits {
        connection.session.channels.holds_messages = true;
        let held = deliveries.held.entry(slot).or_default();
        held.messages.push((pattern, publication.clone()));
        held.bytes += bytes;
        deliveries.allocated_bytes += bytes;
    } else {
        write_message(connections, slot, pattern.as_deref(), publication);
    }
}

fn write_message(
    connections: &mut Connections,
    slot: usize,
    pattern: Option<&[u8]>,
    publication: &Publication,
) {
    let session = &connections.slab[slot].session;
    // After its last subscription has ended, a client of RESP2 would take a message for a reply.
    if session.closing || session.resp == RespVersion::Two && !session.is_subscriber() {
        return;
    }
    let version = session.resp;
    let mut output = connections.take_output(slot);
    encode(&mut output, version, pattern, publication);
    connections.slab[slot].output = Some(output);
    connections.service.channels.deliveries.written.insert(slot);
    connections.service.channels.deliveries.count += 1;
}

/// Writes the held messages of a connection whose output ends with a complete reply.
pub(crate) fn release_messages(connections: &mut Connections, slot: usize) {
    connections.slab[slot].session.channels.holds_messages = false;
    for (pattern, publication) in connections.service.channels.deliveries.take_held(slot) {
        write_message(connections, slot, pattern.as_deref(), &publication);
    }
}

/// Writes the held messages of the connections that have got their replies, and sends all messages of this turn.
pub(crate) fn send_messages(connections: &mut Connections, worker: &mut WorkerContext) {
    let is_free = |slot: &usize| !delays_messages(&connections.slab[*slot]);
    let free: Vec<usize> =
        connections.service.channels.deliveries.held.keys().copied().filter(is_free).collect();
    free.into_iter().for_each(|slot| release_messages(connections, slot));
    let count = mem::take(&mut connections.service.channels.deliveries.count);
    if count > 0 {
        worker.shared.channels.counts.delivered.fetch_add(count, Ordering::Relaxed);
    }
    for slot in mem::take(&mut connections.service.channels.deliveries.written) {
        if let Some(output) = connections.slab.get_mut(slot).and_then(|connection| connection.output.take()) {
            let is_tracking = connections.slab[slot].session.tracking().is_some();
            if is_tracking || connections.service.tracking.is_recipient(slot) {
                worker.await_commit_of_changes();
                defer_replies(connections, worker, slot);
            }
            connections.send_unless_pending(worker, slot, output);
            connections.settle(worker, slot);
        }
    }
}

/// Appends a message as its subscriber gets it. A long content is shared with the other subscribers.
fn encode(output: &mut Output, version: RespVersion, pattern: Option<&[u8]>, publication: &Publication) {
    let out = output.bytes();
    let content = publication.content();
    reply::push_head(out, version, 3 + usize::from(pattern.is_some()));
    match pattern {
        Some(pattern) => {
            reply::bulk(out, b"pmessage");
            reply::bulk(out, pattern);
        }
        None if publication.sharded => reply::bulk(out, b"smessage"),
        None => reply::bulk(out, b"message"),
    }
    reply::bulk(out, publication.channel());
    if is_long(content) {
        reply::bulk_head(out, content.len());
        output.share(publication.bytes.slice_ref(content));
        output.bytes().extend_from_slice(reply::END);
    } else {
        reply::bulk(out, content);
    }
}
