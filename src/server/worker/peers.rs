//! Connects a worker's event loop with replication.
//!
//! Invariant: all replies that arrive in a turn are written to a client at once, and then its further requests
//! continue.

use std::time::Duration;

use crate::execute::engine::Engine;
use crate::machine::sockets::{Event, Registry};
use crate::net::link::LINKS;
use crate::ring::{Finished, KeptReply, Owner, PartReply, Recipient, ReplyTo, RingWorker};
use crate::session::ConnectionId;
use crate::session::readiness::Readiness;
use crate::shared::published_view::PublishedView;
use crate::shared::slow_log::disk_note;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use crate::worker::dispatch::log_if_slow;
use crate::worker::transactions::conclude;
use annulus_command::counted::{is_write, operation_name};
use annulus_core::metrics::{ErrorKind, Recorder, Timing};
use annulus_core::types::{Level, Timestamp};

/// The replication state of a worker; `None` on a node with all keys.
pub(super) struct Peers(Option<Box<RingWorker>>);

impl Peers {
    pub(super) fn new(mut replication: Option<Box<RingWorker>>, engine: &Engine) -> Self {
        replication.iter_mut().for_each(|replication| replication.attach(engine));
        Self(replication)
    }

    /// The replication state, if there is a cluster.
    #[inline]
    pub(super) fn get_mut(&mut self) -> Option<&mut RingWorker> {
        self.0.as_deref_mut()
    }

    /// Passes the cluster's time to the worker's clock.
    #[inline]
    pub(super) fn steer_clock(&mut self, engine: &mut Engine) {
        if let Some(replication) = &mut self.0 {
            let wall = replication.observe(engine.now);
            engine.clock.observe(wall);
        }
    }

    /// Records an I/O event of a link.
    #[cold]
    pub(super) fn note(&mut self, token: usize, event: &Event) {
        if token >= LINKS
            && let Some(replication) = &mut self.0
        {
            replication.note(event);
        }
    }

    /// Runs the replication's part of a turn.
    #[inline]
    pub(super) fn attend(&mut self, engine: &mut Engine, connections: &mut Connections, registry: &Registry) {
        if let Some(replication) = &mut self.0 {
            attend_cluster(replication, engine, connections, registry);
        }
    }

    /// Adopts another view of the cluster.
    #[cold]
    pub(super) fn adopt(&mut self, engine: &mut Engine, cluster_view: &PublishedView) {
        engine.shared.settings.set_value_bytes_max(cluster_view.value_bytes_max);
        engine.limits = engine.shared.limits.with_values_of(cluster_view.value_bytes_max);
        if let Some(replication) = &mut self.0 {
            replication.set_doubt(engine.shared.saving.doubt());
            replication.adopt(engine.now, cluster_view, &engine.shared.store);
            replication.bound_links(&engine.limits);
        }
    }

    /// How long the worker may sleep, also considering replication.
    #[inline]
    pub(super) fn idle_for(&self, idle: Duration, now: Timestamp) -> Duration {
        self.0.as_ref().map_or(idle, |replication| idle.min(replication.idle_for(now)))
    }
}

/// Records how long these replies have taken. Times are taken per turn and batch, so many replies have the same.
#[inline]
fn record_timings(engine: &mut Engine, finished: &[Finished], now: Timestamp) {
    for alike in finished.chunk_by(|one, next| measured(one, now) == measured(next, now)) {
        if let Some((operation, level, timing)) = measured(&alike[0], now) {
            engine.recorder.record_many(operation, level, &timing, alike.len() as u64);
        }
    }
}

/// Runs the replication's part of a turn, and passes replies to the clients.
#[inline(never)]
fn attend_cluster(
    replication: &mut RingWorker,
    engine: &mut Engine,
    connections: &mut Connections,
    registry: &Registry,
) {
    let (time, wall) = (engine.time, engine.clock.wall());
    if replication.scans_in_progress() > 0 {
        replication.look_at_scanners(engine.now, |client| connections.presence(client));
    }
    replication.run_turn(engine.now, time, wall, registry, &engine.shared, &mut engine.budget);
    if replication.scans_in_progress() > 0 {
        let held = replication.held_by_scans();
        held.into_iter().for_each(|(client, bytes)| charge_walk(connections, client, bytes));
    }
    if replication.has_relayed() {
        engine.publishing.set_due(true);
    }
    engine.client_waits.note_other_work(std::mem::take(&mut replication.other_work));
    let (mut finished, bytes) = replication.take_finished();
    let searching = replication.take_unscanned();
    if finished.is_empty() && searching.is_empty() {
        return replication.give_back(finished, bytes);
    }
    replication.take_contended().into_iter().for_each(|(client, step)| connections.trace_step(client, step));
    if connections.tracer.is_some() {
        connections.trace_replies(&finished);
    }
    let is_there = |owner: &Owner| connections.slab.client(owner.client).is_some();
    let mut touched: Vec<usize> =
        searching.iter().filter(|owner| is_there(owner)).map(|owner| owner.client.slot).collect();
    for reply in &mut finished {
        let slot = reply.reply_to.client.slot;
        conclude(engine, connections, reply);
        Connections::note_version(engine, reply);
        if let Some(KeptReply::Resp(bytes)) = &reply.reply {
            count_in_reply(&mut engine.recorder, reply.reply_to.operation, bytes);
        }
        let slow = slow_request(engine, connections, reply);
        let told = deliver(connections, reply, &bytes[reply.short.clone()], engine.limits.output_bytes_max);
        if let (Some((duration_us, arguments)), Some(_)) = (slow, reply.answers) {
            let client = &connections.slab[slot];
            engine.peer = client.peer;
            log_if_slow(engine, &client.session, reply.reply_to.operation, duration_us, || arguments);
            engine.slow_log.close();
        }
        if told && touched.last() != Some(&slot) {
            touched.push(slot);
        }
    }
    touched.sort_unstable();
    touched.dedup();
    for slot in touched {
        let Some(connection) = connections.slab.get_mut(slot) else { continue };
        let (client, received, presence) =
            (connection.id(slot), connection.received_at, connection.presence());
        if let Some(pending_replies) = &mut connection.pending_replies {
            if pending_replies.is_given_up(presence, engine.now) {
                connection.broken = true;
            } else {
                let owner = Owner { client, received, begun: engine.now };
                replication.resume_multi_key(&engine.shared, &mut engine.budget, pending_replies, owner);
            }
        }
        connections.append_invalidations(engine, slot);
        connections.write(engine, slot);
        connections.settle(engine, slot);
    }
    let now = time.now();
    engine.worked_until = now;
    record_timings(engine, &finished, now);
    for reply in &finished {
        count(&mut engine.recorder, reply);
    }
    replication.give_back(finished, bytes);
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
fn slow_request(engine: &Engine, connections: &Connections, reply: &Finished) -> Option<(u64, Vec<Vec<u8>>)> {
    let ReplyTo { operation, begun, sequence, .. } = reply.reply_to;
    let duration_us = reply.decided.nanos_since(begun) / 1000;
    if !engine.is_slow(duration_us) {
        return None;
    }
    let client = connections.slab.client(reply.reply_to.client)?;
    let about = client.pending_replies.as_ref()?.about(sequence);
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
    if reply.reply_to.read.is_some() {
        reply.found.into_iter().for_each(|found| recorder.found(found));
    }
    if let Some(Err(kind)) = reply.answers {
        recorder.error(kind, Some(reply.reply_to.operation));
    }
}

/// The same for the reply of a program: the strings that a read returns are hits, and its nils are misses.
fn count_in_reply(recorder: &mut Recorder, operation: u16, mut reply: &[u8]) {
    if reply.first() == Some(&b'-') {
        return recorder.error_reply(ErrorKind::State, Some(operation), reply);
    }
    if !matches!(operation_name(usize::from(operation)), "get" | "mget") {
        return;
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
    let Some(pending_replies) = &mut connection.pending_replies else { return false };
    let mut output = match connection.output.take() {
        Some(output) => output,
        None => connections.spare_outputs.pop().unwrap_or_default(),
    };
    let before = output.waiting_bytes();
    let told = PartReply { reply, short, dialect: reply_to.dialect };
    finished.answers = pending_replies.accept(sequence, part, told, bytes_max, &mut output);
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
