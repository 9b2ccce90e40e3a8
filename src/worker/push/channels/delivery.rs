//! Writes published messages to the connections of their subscribers.
//!
//! Invariant: a message is written between two replies. While a connection waits for a reply, its messages are held, in
//! their order. A subscriber whose unsent and held messages exceed the output limit is closed; none is skipped.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::clients::connection::delays_messages;
use crate::clients::saving::defer_replies;
use crate::clients::users::adopt_users;
use crate::state::features::Connections;
use annulus_cluster::config::MESSAGE_BYTES;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::peer::Publication;
use annulus_protocol::message::trace::{Culprit, UsedKey, Work};
use annulus_reactor::net::output::Output;
use annulus_shared::statistics::slow_log::cut;
use annulus_store::is_long;
use annulus_value::budget::Budget;

/// Cost of handing a message to a subscriber, in addition to its bytes, in steps.
const STEPS_PER_DELIVERY: usize = 20;

/// Bytes of messages that are handed to subscribers per step, including their way into the socket.
const DELIVERED_BYTES_PER_STEP: usize = 2;

/// Hands a message to all its subscribers on this worker.
pub(super) fn deliver_message(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    publication: &Publication,
    budget: &mut Budget,
) {
    // The message may be newer than the rules that this turn has adopted.
    adopt_users(connections, worker);
    if connections.service.tracer.is_some() {
        return deliver_traced(connections, worker, publication, budget);
    }
    hand_to_subscribers(connections, worker, publication, budget);
}

/// Delivers a message in a lap of its own, which names its channel.
#[cold]
fn deliver_traced(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    publication: &Publication,
    budget: &mut Budget,
) {
    worker.lap(Work::Delivery);
    let before = connections.service.channels.deliveries.count;
    hand_to_subscribers(connections, worker, publication, budget);
    let written = connections.service.channels.deliveries.count - before;
    if let Some(tracer) = &mut connections.service.tracer {
        *tracer.delivered.entry(cut(publication.channel())).or_default() += written;
    }
    end_lap_of_channel(worker, Some(publication.channel()));
}

#[inline(always)]
fn hand_to_subscribers(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    publication: &Publication,
    budget: &mut Budget,
) {
    let channels = &mut connections.service.channels;
    let receivers = &mut channels.deliveries.receivers;
    channels.subscribers.audience.find(
        publication.channel(),
        publication.sharded,
        budget,
        |pattern, slots| {
            receivers.extend(slots.keys().map(|slot| (*slot, pattern.cloned())));
        },
    );
    let steps = STEPS_PER_DELIVERY + publication.bytes.len() / DELIVERED_BYTES_PER_STEP;
    if receivers.is_empty() {
        budget.charge(steps);
        return;
    }
    budget.charge(steps * receivers.len());
    let mut receivers = mem::take(receivers);
    for (slot, pattern) in receivers.drain(..) {
        hand_over(connections, worker, slot, pattern, publication);
    }
    connections.service.channels.deliveries.receivers = receivers;
}

#[cold]
fn end_lap_of_channel(worker: &mut WorkerContext, channel: Option<&[u8]>) {
    let key = || channel.map(|name| UsedKey { database: 0, name: cut(name) });
    worker.lap_at(worker.time.glance(), |_| Culprit { key: key(), ..Work::Delivery.into() });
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
        if let Some(tracer) = &mut connections.service.tracer {
            let delivered = mem::take(&mut tracer.delivered);
            return send_traced(connections, worker, &delivered, count);
        }
    }
    send_written(connections, worker);
}

/// Sends `count` messages in a lap of their own, which names the channel that has most of them.
#[cold]
fn send_traced(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    delivered: &BTreeMap<Vec<u8>, u64>,
    count: u64,
) {
    worker.lap(Work::Delivery);
    send_written(connections, worker);
    let chief = delivered.iter().find(|(_, messages)| 2 * **messages > count);
    end_lap_of_channel(worker, chief.map(|(channel, _)| &channel[..]));
}

#[inline(always)]
fn send_written(connections: &mut Connections, worker: &mut WorkerContext) {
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
