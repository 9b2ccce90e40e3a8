//! Runs the ring's part of a turn, and gives the clients the replies that it has decided.
//!
//! Invariant: all replies that arrive in a turn are written to a client at once, and then its further requests
//! continue.

use crate::clients::trace::trace_step;
use crate::local::flushes;
use crate::local::programs::publish;
use crate::push::tracking::delivery::append_invalidations;
use crate::requests::tracked::record_version;
use crate::state::features::Connections;
use crate::turn::ring_waits::{record_ring_waits, trace_replies};
use annulus_command::counted::{is_write, operation_name};
use annulus_command::spec::{CommandId, ProgramCommand, Subject, entry};
use annulus_command::{CommandError, Reply};
use annulus_core::types::{Level, Timestamp};
use annulus_execute::refusals::log_refusals;
use annulus_execute::replies::{count_inner_errors, log_if_slow, prepare_reply};
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::sockets::Registry;
use annulus_program::Outcome;
use annulus_protocol::metrics::{ErrorKind, Recorder, Timing};
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_ring::{Finished, KeptReply, Owner, PartReply, Recipient, ReplyTo, RingWorker};
use annulus_shared::session::Session;
use annulus_shared::session::last_write::LastWrite;
use annulus_shared::session::readiness::Readiness;
use annulus_shared::session::transaction::{Stage, Watched};
use annulus_shared::statistics::slow_log::disk_note;
use annulus_shared::users::registry::Actor;

/// Records how long these replies have taken. Times are taken per turn and batch, so many replies have the same.
#[inline]
fn record_timings(worker: &mut WorkerContext, finished: &[Finished], now: Timestamp) {
    for alike in finished.chunk_by(|one, next| measured(one, now) == measured(next, now)) {
        if let Some((operation, level, timing)) = measured(&alike[0], now) {
            worker.recorder.record_many(operation, level, &timing, alike.len() as u64);
            record_ring_waits(worker, alike, &timing);
        }
    }
}

/// Runs the ring's part of a turn, and passes replies to the clients.
#[inline(never)]
pub(crate) fn run_turn(
    ring: &mut RingWorker,
    worker: &mut WorkerContext,
    connections: &mut Connections,
    registry: &Registry,
) {
    let time = worker.time;
    let wall = worker.clock.wall();
    if ring.scans_in_progress() > 0 {
        ring.look_at_scanners(worker.now, |client| connections.presence(client));
    }
    ring.run_turn(worker.now, time, wall, registry, &worker.shared, &mut worker.budget);
    if ring.scans_in_progress() > 0 {
        let held = ring.held_by_scans();
        held.into_iter().for_each(|(client, bytes)| charge_walk(connections, client, bytes));
    }
    if ring.has_relayed() {
        worker.publishing.set_due(true);
    }
    worker.client_waits.record_other_work(std::mem::take(&mut ring.other_work));
    let (mut finished, bytes) = ring.take_finished();
    let searching = ring.take_unscanned();
    if finished.is_empty() && searching.is_empty() {
        return ring.give_back(finished, bytes);
    }
    ring.take_contended().into_iter().for_each(|(client, step)| trace_step(connections, client, step));
    if connections.service.tracer.is_some() {
        trace_replies(connections, &finished);
    }
    let is_there = |owner: &Owner| connections.slab.client(owner.client).is_some();
    let mut touched: Vec<usize> =
        searching.iter().filter(|owner| is_there(owner)).map(|owner| owner.client.slot).collect();
    for reply in &mut finished {
        let slot = reply.reply_to.client.slot;
        conclude(worker, connections, reply);
        record_version(worker, reply);
        count_content(&mut worker.recorder, reply);
        let slow = slow_request(worker, connections, reply);
        let reported =
            deliver(connections, reply, &bytes[reply.short.clone()], worker.limits.output_bytes_max);
        if let (Some((duration_us, arguments)), Some(_)) = (slow, reply.answers) {
            let client = &connections.slab[slot];
            worker.peer = client.peer;
            log_if_slow(worker, &client.session, reply.reply_to.operation, duration_us, || arguments);
            worker.slow_log.close();
        }
        if reported && touched.last() != Some(&slot) {
            touched.push(slot);
        }
    }
    touched.sort_unstable();
    touched.dedup();
    for slot in touched {
        let Some(connection) = connections.slab.get_mut(slot) else { continue };
        let client = connection.id(slot);
        let received = connection.received_at;
        let presence = connection.presence();
        if let Some(pending_replies) = &mut connection.attachment.pending_replies {
            if pending_replies.is_given_up(presence, worker.now) {
                connection.broken = true;
            } else {
                let owner = Owner { client, received, begun: worker.now };
                ring.resume_multi_key(&worker.shared, &mut worker.budget, pending_replies, owner);
            }
        }
        append_invalidations(connections, worker, slot);
        connections.write(worker, slot);
        connections.settle(worker, slot);
    }
    let now = time.now();
    worker.worked_until = now;
    record_timings(worker, &finished, now);
    for reply in &finished {
        count(&mut worker.recorder, reply);
    }
    ring.give_back(finished, bytes);
}

/// Charges a connection for the memory of its scan.
fn charge_walk(connections: &mut Connections, client: ConnectionId, bytes: usize) {
    let connection = connections.slab.client_mut(client);
    if let Some(connection) = connection.filter(|connection| connection.working_bytes != bytes) {
        connection.working_bytes = bytes;
        connections.charge(client.slot);
    }
}

/// Duration in microseconds and key of a completed request, if it is slow and its client is still connected.
#[inline]
fn slow_request(
    worker: &WorkerContext,
    connections: &Connections,
    reply: &Finished,
) -> Option<(u64, Vec<Vec<u8>>)> {
    let ReplyTo { operation, begun, sequence, .. } = reply.reply_to;
    let duration_us = reply.decided.nanos_since(begun) / 1000;
    if !worker.is_slow(duration_us) {
        return None;
    }
    let client = connections.slab.client(reply.reply_to.client)?;
    let about = client.attachment.pending_replies.as_ref()?.about(sequence);
    let disk_us = reply.reply_to.disk_ns(reply.decided) / 1000;
    let disk = if disk_us > 0 { disk_note(disk_us) } else { Vec::new() };
    let words = [operation_name(usize::from(operation)).into(), about, disk];
    Some((duration_us, words.into_iter().filter(|word| !word.is_empty()).collect()))
}

/// The result and the stages until `now` of the request that a reply completes, if any.
#[inline]
fn measured(reply: &Finished, now: Timestamp) -> Option<(u16, Option<Level>, Timing)> {
    let ReplyTo { operation, level, received, begun, local_ns, .. } = reply.reply_to;
    _ = reply.answers?;
    // A request that is refused at once is decided in the turn that starts it.
    let decided = reply.decided.max(begun);
    let disk_ns = reply.reply_to.disk_ns(decided);
    let timing = Timing {
        queue_ns: begun.nanos_since(received),
        local_ns,
        replicas_ns: decided.nanos_since(begun).saturating_sub(disk_ns),
        disk_ns,
        flush_ns: now.nanos_since(decided),
    };
    Some((operation, level, timing))
}

/// Counts a hit or a miss, and errors.
#[inline]
fn count(recorder: &mut Recorder, reply: &Finished) {
    if reply.reply_to.read.is_some()
        && let Some(found) = reply.found
    {
        recorder.found(found);
    }
    if let Some(Err(kind)) = reply.answers {
        recorder.error(kind, Some(reply.reply_to.operation));
    }
}

/// Counts what only the content of a reply shows, before that is delivered.
#[inline]
fn count_content(recorder: &mut Recorder, finished: &Finished) {
    let operation = finished.reply_to.operation;
    match &finished.reply {
        Some(KeptReply::Resp(bytes)) => count_in_reply(recorder, operation, bytes),
        Some(KeptReply::Plain { reply: Reply::Error(text), .. }) => {
            count_in_reply(recorder, operation, format!("-{text}").as_bytes());
        }
        _ => {}
    }
}

/// Counts the reply of a program: the strings that a read returns are hits, and its nils are misses.
fn count_in_reply(recorder: &mut Recorder, operation: u16, mut reply: &[u8]) {
    if reply.first() == Some(&b'-') {
        return recorder.error_reply(ErrorKind::State, Some(operation), reply);
    }
    match operation_name(usize::from(operation)) {
        "exec" => return count_inner_errors(recorder, reply),
        "get" | "mget" => {}
        _ => return,
    }
    while let Some(end) = reply.iter().position(|byte| *byte == b'\n') {
        let digits = reply.get(1..end).and_then(|it| str::from_utf8(it).ok());
        let length = digits.and_then(|it| it.trim_end().parse::<usize>().ok());
        let length = length.filter(|_| reply[0] == b'$');
        if reply[0] != b'*' {
            recorder.found(length.is_some());
        }
        reply = reply.get(end + 1 + length.map_or(0, |length| length + 2)..).unwrap_or_default();
    }
}

/// Passes a reply to its client; returns `true` if the connection now has work and was not queued yet.
fn deliver(connections: &mut Connections, finished: &mut Finished, short: &[u8], bytes_max: usize) -> bool {
    let Some(reply) = finished.reply.take() else { return false };
    let reply_to = &finished.reply_to;
    let ReplyTo { sequence, recipient: Recipient::Part(part), .. } = *reply_to else {
        unreachable!("programs take their listings and tries first")
    };
    // If the client is gone, the last part is unknown.
    finished.answers = (part == 0).then_some(reply.result());
    let Some(connection) = connections.slab.client_mut(reply_to.client) else {
        return false;
    };
    if connection.half_closed_since.is_some() {
        return false;
    }
    let Some(pending_replies) = &mut connection.attachment.pending_replies else { return false };
    let mut output = match connection.output.take() {
        Some(output) => output,
        None => connections.spare_outputs.pop().unwrap_or_default(),
    };
    let before = output.waiting_bytes();
    let reported = PartReply { reply, short, dialect: reply_to.dialect };
    finished.answers = pending_replies.accept(sequence, part, reported, bytes_max, &mut output);
    if let Some(result) = finished.answers.filter(|_| is_write(reply_to.operation)) {
        connection.session.last_write = connection.session.last_write.after(reply_to.level, result);
    }
    let first = before == 0 && output.waiting_bytes() > 0;
    let resumes = match connection.session.readiness {
        Readiness::BehindReplies(until) => pending_replies.has_reached(until),
        _ => false,
    };
    if resumes {
        connection.session.readiness = Readiness::Ready;
    }
    let goes_on = pending_replies.has_kept() || pending_replies.is_empty();
    if pending_replies.is_empty() {
        connection.working_bytes = 0;
    }
    connection.output = Some(output);
    first || resumes || goes_on
}

/// Does what follows a program in a ring, and leaves in `finished` what is to be written.
fn conclude(worker: &mut WorkerContext, connections: &mut Connections, finished: &mut Finished) {
    let Some(KeptReply::Program(result)) =
        finished.reply.take_if(|reply| matches!(reply, KeptReply::Program(_)))
    else {
        return;
    };
    let reply_to = finished.reply_to;
    let mut result = *result;
    let connection = connections.slab.client_mut(reply_to.client);
    let client = connection.as_ref().map(|connection| (&connection.session, connection.peer));
    result.iter().for_each(|outcome| log_refusals(worker, client, &outcome.refusals));
    let actor = || match client {
        Some((session, peer)) => flushes::actor(session, peer),
        None => Actor { user: "?".into(), peer: None },
    };
    result.iter().for_each(|outcome| flushes::audit(outcome, actor));
    let mut session = connection.map(|connection| &mut connection.session);
    if let Some(session) = &mut session {
        apply_outcome(session, entry(CommandId(reply_to.operation)).subject, &mut result);
    }
    finished.reply = Some(match (session.filter(|session| session.stage() == Stage::Running), result) {
        (Some(session), result) => {
            let kept =
                result.as_ref().map_or_else(|error| error.clone().into(), |_| KeptReply::Resp(Vec::new()));
            prepare_reply(session, result);
            kept
        }
        (None, Ok(outcome)) => {
            publish(worker, &outcome.effects);
            KeptReply::Resp(outcome.reply)
        }
        (None, Err(error)) => error.into(),
    });
}

fn apply_outcome(session: &mut Session, subject: Subject, result: &mut Result<Outcome, CommandError>) {
    match (subject, result) {
        (Subject::Program(ProgramCommand::Watch), result) => {
            let transaction = session.transaction.get_or_insert_default();
            transaction.misses_watch |= result.is_err();
            for watch in result.iter_mut().flat_map(|outcome| outcome.watched.drain(..)) {
                if let Some(seen) = watch.seen {
                    transaction.watch(watch.key.clone(), |_| Watched::Seen(seen));
                }
            }
        }
        (_, result) => {
            let kind = result.as_ref().map(drop).map_err(CommandError::kind);
            session.last_write = LastWrite::after(session.last_write, Some(Level::Linearizable), kind);
            result
                .iter()
                .filter_map(|outcome| outcome.selected)
                .for_each(|selected| session.select(selected));
        }
    }
}
