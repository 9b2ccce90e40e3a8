//! Gives the sessions of a primary that hands over back to the nodes of their clients.
//!
//! Invariant: a session leaves between two commands, when all its replies are committed. One that listens leaves only
//! when no worker will publish again, and its messages are written. A follower gets back exactly the bytes that have
//! not run, because it marks the end of its input first.
//!
//! ```text
//! primary:   HandBack ───────────┐          ┌─► the last replies, Return, the session and the unexecuted bytes ─┐
//! follower:                      └─► Finish ┘                                                             held ◄┘
//! ```

use std::time::Duration;

use crate::blocking::delivery::is_blocked_at_rest;
use crate::blocking::moving::take_wait;
use crate::clients::connection::leave_features;
use crate::config::BULKY_SESSION_BYTES;
use crate::proxy::forwarding::forward_replies;
use crate::proxy::sessions::encode_proxied;
use crate::push::monitor::send_last_monitor_lines;
use crate::state::features::{Connection, Connections};
use crate::state::proxying::{HandBack, Proxying};
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LinkError;
use annulus_link::mux_link::Transport;
use annulus_protocol::codec::mux_link::{MuxFrame, MuxStreamId};
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::connection::Received;
use annulus_reactor::net::input::Input;
use annulus_shared::messages::wake_all;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::moved::MovedSession;
use annulus_shared::session::readiness::Readiness;
use annulus_shared::session::transaction::Stage;

/// A worker hands back bulky sessions of at most so many bytes in all, because it copies them in one turn.
const BULKY_SESSIONS_BYTES_MAX: usize = 32 << 20;

/// Hands back the sessions of this term that can leave, and closes those that cannot move. The worker `is_quiet` if
/// it will change and publish nothing more. Returns whether any session is left.
pub(super) fn hand_back(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    term: u64,
    is_quiet: bool,
) -> bool {
    let Some(mirror) = &worker.shared.mirror else { return false };
    let quiet = &mirror.sessions.quiet;
    if is_quiet && quiet.set(connections.index, term) && quiet.are_all(term) {
        wake_all(&worker.shared.mailboxes);
        mirror.wake();
    }
    let are_messages_written = quiet.are_all(term) && connections.service.channels.has_taken_all(worker);
    seeded_bug!(SubscriberLeavesEarly => let are_messages_written = true);
    worker.publishing.set_due(true);
    let mut has_sessions = false;
    for slot in 0..connections.slab.capacity() {
        let is_open = |it: &Connection| it.session.is_bound_to_primary() && it.half_closed_since.is_none();
        if connections.slab.get(slot).is_some_and(is_open) {
            has_sessions |= !try_to_leave(connections, worker, slot, term, are_messages_written);
        }
    }
    has_sessions
}

/// Hands a session back or closes it, if it is ready. Returns whether the hand-over is done with it.
fn try_to_leave(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    term: u64,
    are_messages_written: bool,
) -> bool {
    let Connection { session, unsaved, .. } = &connections.slab[slot];
    let awaits_all = (1..=worker.shared.store.journal().saved()).contains(unsaved);
    if awaits_all && connections.service.proxy.is_overdue(worker.now) {
        connections.record_cut(
            worker,
            slot,
            "not all members have confirmed its requests before a change of the primary",
        );
        connections.close(worker, slot);
        return true;
    }
    let has_messages = !are_messages_written || session.channels.holds_messages;
    if !is_between_commands(connections, slot) || session.listens() && !session.closing && has_messages {
        return false;
    }
    seeded_bug!(MonitorDelaysHandOver => if session.monitoring.is_monitor
        && connections.slab[slot].waiting_bytes() > 0
    {
        return false;
    });
    send_last_monitor_lines(connections, worker, slot);
    if can_move(connections, slot) && has_room_for(connections, worker, slot) {
        detach(connections, worker, slot, Some(term));
        return true;
    }
    close_after_replies(connections, worker, slot)
}

fn is_between_commands(connections: &Connections, slot: usize) -> bool {
    let session = &connections.slab[slot].session;
    let is_committed = connections.slab[slot].unsaved == 0;
    let is_at_rest = match session.readiness {
        Readiness::Ready | Readiness::InTask(_, WaitReason::Primary) => {
            session.stage() != Stage::Replying || session.closing
        }
        _ => is_blocked_at_rest(connections, slot),
    };
    is_committed && is_at_rest
}

/// Whether the session of a connection can go on at another primary.
pub(super) fn can_move(connections: &Connections, slot: usize) -> bool {
    let connection = &connections.slab[slot];
    let has_way_back = connection.attachment.proxying.is_none() || connection.stream.own().is_none();
    has_way_back && connection.session.can_move() && !connection.session.closing
}

/// Whether copying a session keeps the other ones waiting only briefly. If so, its bytes are counted.
fn has_room_for(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) -> bool {
    let Connection { session, stream, input, .. } = &connections.slab[slot];
    // The input of this node's own client stays where it is.
    let input_bytes = if stream.own().is_some() { 0 } else { input.len() };
    let bytes = input_bytes + session.transaction.as_ref().map_or(0, |it| it.allocated_bytes());
    if bytes > BULKY_SESSION_BYTES {
        if connections.service.proxy.bulky_bytes + bytes > BULKY_SESSIONS_BYTES_MAX {
            connections.record_cut(
                worker,
                slot,
                &format!("its {bytes} queued bytes would delay a change of the primary"),
            );
            return false;
        }
        connections.service.proxy.bulky_bytes += bytes;
    }
    true
}

/// Has a connection closed when its client has read its replies, which the hand-over does not wait for. Returns
/// `false` if a blocked command must end first.
fn close_after_replies(connections: &mut Connections, worker: &WorkerContext, slot: usize) -> bool {
    connections.close_behind_replies(worker, slot);
    if is_blocked_at_rest(connections, slot) {
        return false;
    }
    seeded_bug!(ClosingClientDelaysHandOver => return false);
    connections.slab[slot].session.set_binding(Binding::Unbound);
    leave_features(connections, worker, slot);
    // The follower then takes the last replies even if its client does not, and sees that no session follows.
    if let Transport::MuxStream(mux_stream) = &connections.slab[slot].stream {
        mux_stream.signal(MuxFrame::HandBack);
    }
    true
}

/// Takes the session out of this worker, and sends it on its way to the node of its client.
pub(super) fn detach(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    term: Option<u64>,
) {
    let wait = take_wait(connections, worker, slot);
    connections.leave_task(worker.now, slot);
    let connection = &connections.slab[slot];
    let now = worker.time.now();
    let mut moved = Box::new(connection.session.to_moved(encode_proxied(connection, worker), now));
    moved.term = term;
    moved.wait = wait;
    moved.is_recipient = connections.service.tracking.is_recipient(slot);
    moved.subscriptions = connections.service.channels.subscribers.names(slot);
    moved.monitor_sample = connections.service.monitors.sample(slot);
    worker.tracker.remove(slot);
    leave_features(connections, worker, slot);
    let connection = &mut connections.slab[slot];
    connection.session = connection.session.emptied(Binding::Unbound);
    connection.session.readiness = Readiness::PassedOn;
    connection.working_bytes = 0;
    if let Transport::MuxStream(mux_stream) = &connection.stream {
        mux_stream.signal(MuxFrame::HandBack);
        connection.attachment.proxying = Some(Box::new(Proxying::HandedBack(moved, now)));
        connections.queue(slot);
    } else {
        hold_session(connections, worker, slot, moved);
    }
}

/// Reads a mux stream that is being handed back to its end, and returns its session behind its last reply.
pub(super) fn return_session(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
    space: &mut [u8],
) {
    let connection = &mut connections.slab[slot];
    while !connection.finished
        && let Received::Bytes(count @ 1..) = connection.receive(space)
    {
        connection.input.extend(&space[..count]);
    }
    let is_marked = connection.finished;
    seeded_bug!(ReturnBeforeMark => let is_marked = true);
    if !is_marked || connection.waiting_bytes() > 0 {
        return;
    }
    let (Some(Proxying::HandedBack(mut moved, since)), Transport::MuxStream(mux_stream)) =
        (connection.attachment.proxying.take().map(|proxying| *proxying), &connection.stream)
    else {
        unreachable!("only a mux stream is handed back")
    };
    mux_stream.signal(MuxFrame::Return);
    moved.pass_time(Duration::from_nanos(worker.now.nanos_since(since)));
    let message = moved.encode(connection.take_input().bytes());
    connection.session.readiness = Readiness::Ready;
    connection.session.closing = true;
    let mut output = connections.take_output(slot);
    output.give(message);
    connections.send_unless_pending(worker, slot, output);
}

/// On a follower, handles a frame that asks for the end of a mux stream's input, or that `ends_replies`.
pub(super) fn handle_hand_back(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    key: usize,
    id: MuxStreamId,
    ends_replies: bool,
) -> Result<(), LinkError> {
    let Some(slot) = connections.service.proxy.mux_links[key].end.multiplexer().owner(id) else {
        return Ok(());
    };
    let mut proxying = connections.slab[slot].attachment.proxying.take().ok_or(LinkError::Misplaced)?;
    if let Proxying::Open(upstream) = &mut *proxying {
        if !upstream.is_ending() {
            connections.service.proxy.ending.push(connections.slab[slot].id(slot));
        }
        upstream.stop_sending();
        upstream.hand_back = HandBack::Invocation;
        if ends_replies {
            forward_replies(connections, worker, slot, upstream, &mut []);
            upstream.hand_back = HandBack::Returning(Vec::new());
        }
    }
    connections.slab[slot].attachment.proxying = Some(proxying);
    connections.activate(slot);
    Ok(())
}

/// On a follower, keeps the session in a message that is complete, and puts the bytes that have not run before the
/// client's further ones. Returns whether it has.
pub(super) fn hold_returned(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
    message: &[u8],
) -> bool {
    let complete = MovedSession::length(message).map(|length| &message[..length]);
    let Some((moved, unexecuted)) = complete.and_then(MovedSession::decode) else { return false };
    let connection = &mut connections.slab[slot];
    let input = [unexecuted, connection.input.bytes()].concat();
    connection.input = Input::over(input);
    connection.working_bytes = 0;
    hold_session(connections, worker, slot, Box::new(moved));
    true
}

fn hold_session(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
    moved: Box<MovedSession>,
) {
    let connection = &mut connections.slab[slot];
    connection.attachment.proxying = Some(Box::new(Proxying::Held(moved, worker.time.now())));
    connections.service.proxy.held.push(connection.id(slot));
    connections.service.proxy.poll_by(worker.now);
}
