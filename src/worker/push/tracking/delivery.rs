//! Writes invalidations to the connections of their clients, or of the recipients that these have named.
//!
//! Invariant: an invalidation leaves only when the replies to all reads that began before it are written, so no older
//! value follows it. While invalidations wait for replies, their connection begins no further request.

use std::mem;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::clients::connection::is_within_reply;
use crate::push::channels::delivery::release_messages;
use crate::state::features::Connections;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::net::output::Output;
use annulus_shared::clients::tracking::Invalidations;
use annulus_shared::session::Session;

/// Unsent bytes of a connection above which its invalidations wait.
const UNREAD_BYTES_HIGH: usize = 1 << 20;

/// The channel that a message names for a subscriber of RESP2.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// Writes the invalidations of all connections that are between two replies.
pub(crate) fn send_invalidations(connections: &mut Connections, worker: &mut WorkerContext) {
    let mut allocated_bytes = 0;
    for slot in mem::take(&mut worker.tracker.due) {
        let Some(connection) = connections.slab.get(slot) else { continue };
        let id = connection.id(slot);
        // A command that blocks must not hold up invalidations.
        let writes = worker.tracker.client(id).is_some_and(|client| client.writes);
        if takes_invalidations(connections, slot, writes) {
            release_invalidations(connections, worker, slot);
            connections.service.channels.deliveries.written.insert(slot);
        } else {
            allocated_bytes += worker.tracker.client(id).map_or(0, |client| client.held.bytes());
            worker.tracker.due.insert(slot);
        }
    }
    let notified = mem::take(&mut worker.shared.tracking.notices(connections.index).recipients);
    for slot in mem::take(&mut connections.service.tracking.due_recipients).into_iter().chain(notified) {
        let Some(recipient) = connections.service.tracking.recipients.get(&slot).cloned() else { continue };
        if takes_invalidations(connections, slot, false) {
            let held = mem::take(&mut *recipient.held.lock());
            let mut output = connections.take_output(slot);
            encode(&held, &connections.slab[slot].session, true, output.bytes());
            connections.slab[slot].output = Some(output);
            connections.service.channels.deliveries.written.insert(slot);
            continue;
        }
        let mut held = recipient.held.lock();
        if allocated_bytes >= worker.tracker.allocated_bytes_max {
            held.add_everything();
        }
        allocated_bytes += held.bytes();
        connections.service.tracking.due_recipients.insert(slot);
    }
    worker.tracker.allocated_bytes = allocated_bytes;
}

/// Whether invalidations may be written to a connection now. If it waits for replicas, it begins no further request
/// until they may. `overtakes` allows them to pass the reply to a query.
fn takes_invalidations(connections: &mut Connections, slot: usize, overtakes: bool) -> bool {
    let connection = &mut connections.slab[slot];
    seeded_bug!(InvalidationOvertakesReply => return true);
    if is_within_reply(connection) {
        connection.session.channels.holds_messages = true;
        return false;
    }
    let waits = connection.session.readiness.waits();
    let is_deaf = connection.waiting_bytes() > UNREAD_BYTES_HIGH;
    if !waits {
        release_messages(connections, slot);
    }
    (!waits || overtakes) && !is_deaf
}

/// Adds a client's invalidations to the replies that have just arrived, if these are its last ones. Sent together,
/// they take effect before the client acts on the reply to its own write.
#[inline]
pub(crate) fn append_invalidations(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
    if worker.tracker.due.contains(&slot) && takes_invalidations(connections, slot, false) {
        release_invalidations(connections, worker, slot);
    }
}

fn release_invalidations(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
    let mut output = connections.take_output(slot);
    release(worker, slot, &mut connections.slab[slot].session, &mut output);
    connections.slab[slot].output = Some(output);
}

/// Writes the invalidations of a client whose output ends with a complete reply, or passes them to its recipient.
pub(crate) fn release(worker: &mut WorkerContext, slot: usize, session: &mut Session, output: &mut Output) {
    let Some(client) = worker
        .tracker
        .client(ConnectionId { slot, session: session.id })
        .filter(|client| !client.held.is_empty())
    else {
        return;
    };
    let held = mem::take(&mut client.held);
    let out = output.bytes();
    let Some(recipient) = client.recipient.clone() else {
        worker.await_commit_of_changes();
        return encode(&held, session, false, out);
    };
    if recipient.is_gone.load(Ordering::Relaxed) {
        let takes_pushes = session.resp == RespVersion::Three && !session.closing;
        let Some(tracking) = session.tracking_mut() else { return };
        tracking.is_broken = true;
        if takes_pushes {
            reply::push_head(out, RespVersion::Three, 2);
            reply::bulk(out, b"tracking-redir-broken");
            reply::integer(out, tracking.redirection.cast_signed());
        }
        return;
    }
    let mut waiting = recipient.held.lock();
    let was_empty = waiting.is_empty();
    waiting.append(&held);
    drop(waiting);
    if was_empty {
        worker.shared.tracking.notices(recipient.worker.into()).recipients.push(recipient.slot);
        worker.wake_for_messages([recipient.worker]);
    }
}

/// Appends the messages for a connection. One of RESP2 gets them only if it is a recipient and has subscribed.
fn encode(held: &Invalidations, session: &Session, is_recipient: bool, out: &mut Vec<u8>) {
    let version = session.resp;
    if session.closing || version == RespVersion::Two && !(is_recipient && session.is_subscriber()) {
        return;
    }
    let begin = |out: &mut Vec<u8>| {
        let words: &[&[u8]] =
            if version == RespVersion::Two { &[b"message", CHANNEL] } else { &[b"invalidate"] };
        reply::push_head(out, version, words.len() + 1);
        words.iter().for_each(|word| reply::bulk(out, word));
    };
    let Some(names) = held.names() else {
        begin(out);
        return reply::null(out, version);
    };
    let names: Vec<&Bytes> = names.iter().collect();
    for message in names.chunks(if held.are_joined { usize::MAX } else { 1 }) {
        begin(out);
        reply::array_head(out, message.len());
        message.iter().for_each(|name| reply::bulk(out, name));
    }
}
