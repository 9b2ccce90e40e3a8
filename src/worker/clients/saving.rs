//! Replies that wait until the changes that they depend on are saved.
//!
//! Invariant: a reply leaves the node only when everything is saved that its request has changed or seen. The wait is
//! part of the latency of the request. Its connection goes on meanwhile, so its output can have replies for several
//! groups, and each leaves when its own group is saved. Without a commit log no reply waits.

use crate::clients::commit_waits::record_commit_wait;
use crate::state::confirming::Confirming;
use crate::state::features::{Connection, Connections};
use crate::state::unsaved_replies::{PendingTurn, UnsavedReplies, Waiting};
use annulus_command::counted::operation_name;
use annulus_core::types::Timestamp;
use annulus_execute::replies::log_if_slow;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::metrics::{PendingRequests, Timing};
use annulus_reactor::connection::{BySession, ConnectionId};
use annulus_shared::config::SLOW_ARGUMENT_BYTES_MAX;
use annulus_shared::saving::until_saved::UntilSaved;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::readiness::{Readiness, Until};
use annulus_shared::statistics::slow_log::{disk_note, majority_note, shown};

/// While the replies of so many turns of connections wait for the disk on one worker, such a connection runs no further
/// request.
const PENDING_TURNS_MAX: usize = 4096;

/// Has the replies of a connection wait for what this thread has changed or seen; returns the new entry, if any.
pub(crate) fn enqueue<'q>(
    queue: &'q mut UntilSaved<PendingTurn>,
    confirming: &mut Confirming,
    worker: &WorkerContext,
    Connection { session, unsaved, .. }: &mut Connection,
    slot: usize,
) -> Option<&'q mut PendingTurn> {
    let journal = worker.shared.store.journal();
    if session.awaits_sync {
        journal.record_all_relied_on();
        // A long command makes further changes.
        session.awaits_sync = session.readiness.waits();
    }
    let client = ConnectionId { slot, session: session.id };
    let awaited = confirming.take_awaited(worker, client, *unsaved > 0)?;
    // Earlier replies may still wait for all nodes, although their group is committed.
    *unsaved = queue.next_group(awaited).max(*unsaved);
    Some(queue.push(*unsaved, PendingTurn { client, requests: None }))
}

/// Has the replies of a connection wait for what this thread has changed or seen since the last call.
#[inline]
pub(crate) fn defer_replies(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    if worker.shared.store.journal().is_on() {
        enqueue(
            &mut connections.service.unsaved.queue,
            &mut connections.service.confirming,
            worker,
            &mut connections.slab[slot],
            slot,
        );
    }
}

/// Has a connection with held replies wait for the disk, if more of them would take too much memory. The client is
/// not at fault, so nothing is read ahead or refused.
#[inline(never)]
pub(crate) fn bound_held(connections: &mut Connections, worker: &WorkerContext, slot: usize) {
    let connection = &mut connections.slab[slot];
    let is_crowded = connections.service.unsaved.queue.len() >= PENDING_TURNS_MAX
        || worker.shared.store.journal().is_crowded();
    if (is_crowded || connection.is_full(&worker.limits)) && !connection.session.readiness.waits() {
        connection.session.readiness.wait(Readiness::BehindReplies(Until::Committed));
    }
}

/// Records the latency of a request that has ended in a later turn than the one in which it `arrived`. If its reply
/// waits for the disk, the latency ends with that wait.
pub(crate) fn record_late(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    operation: u16,
    arrived: Timestamp,
) {
    let now = worker.time.now();
    let UnsavedReplies { queue, counted, .. } = &mut connections.service.unsaved;
    let unsaved = connections.slab.client(client).map_or(0, |it| it.unsaved);
    if unsaved == 0 {
        let replicas_ns = now.nanos_since(arrived);
        let timing = Timing { queue_ns: 0, local_ns: replicas_ns, replicas_ns, disk_ns: 0, flush_ns: 0 };
        return worker.recorder.record_many(operation, None, &timing, 1);
    }
    counted.push_back(PendingRequests { operation, count: 1, at_one: 0 });
    let requests = Some(Waiting { read_at: arrived, held_at: now, counted: 1, logged: 0..0, about: None });
    queue.push(unsaved, PendingTurn { client, requests });
}

/// On a standalone node, writes the group that replies wait for and sends them, or asks the log writer to.
#[inline(never)]
pub(crate) fn save_awaited(connections: &mut Connections, worker: &mut WorkerContext) {
    if worker.shared.saving.write_log() {
        // The waits end now, and not when the turn began.
        worker.now = worker.time.now();
        release_saved(connections, worker);
    }
    if connections.service.unsaved.first_group().is_some() {
        worker.shared.saving.ask(connections.index);
    }
}

/// Sends the replies that need not wait any more.
#[inline]
pub(crate) fn release_saved(connections: &mut Connections, worker: &mut WorkerContext) {
    while let Some((group, held)) = connections.service.unsaved.queue.pop_saved(worker.shared.store.journal())
    {
        release(connections, worker, group, held);
    }
}

#[inline(never)]
fn release(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    group: u64,
    PendingTurn { client, requests }: PendingTurn,
) {
    if let Some(requests) = &requests {
        log_wait(connections, worker, connections.slab.client(client).map(|_| client.slot), requests);
        record_commit_wait(connections, worker, client, group, requests.held_at);
    }
    connections.service.confirming.record_commit(client, group, worker.now);
    release_output(connections, worker, client);
    let Some(Waiting { read_at, held_at, counted, .. }) = requests else { return };
    let ran_ns = held_at.nanos_since(read_at);
    let waited_ns = worker.now.nanos_since(held_at);
    let disk_ns = if worker.shared.commits_by_majority() { 0 } else { waited_ns };
    let flush_ns = worker.time.now().nanos_since(worker.now);
    let timing = Timing {
        queue_ns: 0,
        local_ns: ran_ns,
        replicas_ns: ran_ns + waited_ns - disk_ns,
        disk_ns,
        flush_ns,
    };
    connections
        .service
        .unsaved
        .counted
        .drain(..counted)
        .for_each(|requests| worker.recorder.record_pending(requests, &timing));
}

/// Sends the replies of a connection whose groups are saved, in one write.
pub(crate) fn release_output(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
) {
    let saved = connections.service.confirming.released(client, worker.shared.store.journal().saved());
    release_until(connections, worker, client, saved);
}

/// Sends those that wait for groups up to `saved`.
pub(crate) fn release_until(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    client: ConnectionId,
    saved: u64,
) {
    let Some(connection) = connections.slab.client_mut(client).filter(|it| it.unsaved > 0) else { return };
    connection.output.iter_mut().for_each(|output| output.release(saved));
    if connection.unsaved <= saved {
        connection.unsaved = 0;
    }
    if connection.session.readiness.is_behind_commit() {
        connection.session.readiness = Readiness::Ready;
    }
    connections.write(worker, client.slot);
    connections.settle(worker, client.slot);
}

/// Adds the wait to the slow log: to the entries of these requests, or as one entry for all of them.
fn log_wait(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: Option<usize>,
    requests: &Waiting,
) {
    let disk_us = worker.now.nanos_since(requests.held_at) / 1000;
    let note = if worker.shared.commits_by_majority() { majority_note } else { disk_note };
    worker.slow_log.add_wait(requests.logged.clone(), disk_us, note);
    let Some((operation, key_bytes)) = requests.about else { return };
    let key = connections.service.unsaved.keys.drain(..key_bytes.min(SLOW_ARGUMENT_BYTES_MAX));
    let Some(client) = slot.filter(|_| requests.logged.is_empty()).map(|slot| &connections.slab[slot]) else {
        return;
    };
    let words = || {
        let name = operation_name(operation.into());
        let key = shown(&key.collect::<Vec<u8>>(), key_bytes);
        [name.into(), key, note(disk_us)].into_iter().filter(|word| !word.is_empty()).collect()
    };
    worker.peer = client.peer;
    log_if_slow(worker, &client.session, operation, disk_us, words);
    worker.slow_log.close();
}

/// Keeps the replies of an unbound session from waiting for changes that this thread has made for others, such as
/// the removal of expired keys. A primary without a majority would never commit those.
#[inline]
pub(crate) fn spare_unbound(connections: &Connections, worker: &WorkerContext, slot: usize) {
    if matches!(connections.slab[slot].session.binding(), Binding::Unbound | Binding::Refused(_)) {
        let _ = worker.shared.store.journal().take_awaited();
    }
}
