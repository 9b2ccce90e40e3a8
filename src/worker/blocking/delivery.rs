//! Sends and receives a worker's notices about waiters: wake-ups, renewals, and that a waiter has left.
//!
//! Invariant: a notice for another worker goes through its mailbox, and one for another node through the relay of the
//! link. If either has no room, the notice is dropped, and the next renewal makes up for it.

use crate::blocking::task::{BlockedCommand, blocked_command};
use crate::config::{EXPIRY_INTERVAL, RENEWAL_INTERVAL};
use crate::state::features::Connections;
use crate::state::layout::{Layout, Tried};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Stamp, Version};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::transaction::step::Blob;
use annulus_program::wait::{Unblocking, WaitedKey};
use annulus_program::waiter::Waiter;
use annulus_reactor::scheduler::TaskId;
use annulus_shared::messages::ToWorker;
use annulus_shared::waiters::notices::Notice;

/// Maximum number of waiters in one renewal.
const RENEWED_MAX: usize = 256;

/// Whether the command of this connection is a blocking one that only waits.
pub(crate) fn is_blocked_at_rest(connections: &Connections, slot: usize) -> bool {
    let command =
        connections.slab[slot].session.readiness.task().and_then(|id| connections.task::<BlockedCommand>(id));
    command.is_some_and(|command| command.wait.is_at_rest())
}

/// Wakes the blocking command of the session with this id.
pub(super) fn wake_blocked(connections: &mut Connections, session: u64) {
    if let Some(id) = connections.service.blocked.tasks.get(&session) {
        connections.tasks.wake(*id);
    }
}

pub(crate) fn wake_all_blocked(connections: &mut Connections) {
    for id in connections.service.blocked.tasks.values() {
        connections.tasks.wake(*id);
    }
}

/// Carries out CLIENT UNBLOCK; returns whether the client is blocked on this worker.
pub(crate) fn unblock(connections: &mut Connections, session: u64, unblocking: Unblocking) -> bool {
    let Some(command) = blocked_command(connections, session).filter(|it| it.is_counted) else {
        return false;
    };
    command.wait.unblock(unblocking);
    wake_blocked(connections, session);
    true
}

/// Passes the tries that have ended in a cluster to their commands.
pub(super) fn conclude_tries(connections: &mut Connections, worker: &mut WorkerContext, layout: &mut Layout) {
    for Tried { session, since, looked_at, result } in layout.take_tried(worker) {
        if let Some(command) =
            blocked_command(connections, session).filter(|it| it.wait.waiter.since == since)
        {
            command.record(worker, looked_at, result);
            wake_blocked(connections, session);
        }
    }
}

/// Handles the results of tries and the notices for this worker, and passes on those for others.
#[cold]
pub(crate) fn exchange_notices(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    layout: &mut Layout,
) {
    conclude_tries(connections, worker, layout);
    leave_keys(connections, worker, layout);
    let own = worker.own_destination();
    while !worker.notices.is_empty() {
        for (to @ (node, worker_index), batch) in worker.notices.take() {
            if to == own {
                for notice in Notice::all_in(&batch) {
                    if let Some(task) = receive_notice(connections, worker, layout, &notice) {
                        connections.tasks.wake(task);
                    }
                }
            } else if node == own.0 {
                let mailbox = worker.shared.mailboxes.get(usize::from(worker_index));
                drop(mailbox.map(|mailbox| mailbox.send(ToWorker::Notices(batch))));
                connections.service.open_group.expects_other_worker = true;
            } else if let Some(stream) = worker.publishing.streams.get_mut(&node) {
                stream.notify(batch);
            }
        }
    }
    if worker.keys_without_rules().may_block() {
        connections.service.open_group.expects_other_worker |= worker.shared.store.key_locks().wake_due();
    }
}

/// Takes the commands that have ended out of the queues of their keys.
pub(super) fn leave_keys(connections: &mut Connections, worker: &mut WorkerContext, layout: &Layout) {
    for (key, waiter) in std::mem::take(&mut connections.service.blocked.left) {
        leave(worker, layout, &key, waiter);
    }
}

/// Handles a notice, and returns the task that has a try to make because of it.
pub(super) fn receive_notice(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    layout: &Layout,
    notice: &Notice<'_>,
) -> Option<TaskId> {
    let own = worker.own_destination();
    let shared = &worker.shared;
    let store = (&shared.store, worker.now, worker.clock.wall());
    match *notice {
        // Any worker of a node may get the wake-ups for all of them.
        Notice::Wake { waiter, .. } if waiter.worker != own.1 => {
            worker.notices.add((own.0, waiter.worker), notice);
        }
        Notice::Wake { key: Blob(key), waiter, version } => {
            let command = blocked_command(connections, waiter.session);
            let Some(command) = command.filter(|it| it.wait.waiter == waiter && !it.wait.is_decided()) else {
                leave(worker, layout, key, waiter);
                return None;
            };
            command.wait.wake(key, version);
            return connections.service.blocked.tasks.get(&waiter.session).copied();
        }
        Notice::Leave { key: Blob(key), waiter } => {
            shared.waiters.leave((shared.store.hash(key), key), waiter, store, &mut worker.notices);
        }
        Notice::Renew { key: Blob(key), ref waiters } => {
            shared.waiters.look((shared.store.hash(key), key), waiters, store, &mut worker.notices);
        }
    }
    None
}

/// Renews the waiters of this worker when that is due. The first worker also removes those of the node's keys that
/// were not renewed.
pub(crate) fn renew_waiters(connections: &mut Connections, worker: &mut WorkerContext, layout: &Layout) {
    let blocked = &mut connections.service.blocked;
    let (own, worker_index) = worker.own_destination();
    if worker_index == 0 && worker.now >= blocked.expiry_at {
        blocked.expiry_at = worker.now.after(EXPIRY_INTERVAL);
        worker.shared.waiters.expire(worker.now, &mut worker.notices);
    }
    if worker.now < blocked.renewal_at {
        return;
    }
    seeded_bug!(WaitersNotRenewed => return);
    blocked.renewal_at = worker.now.after(RENEWAL_INTERVAL);
    // A waiter whose tries are refused must not keep the first place from those who can be served.
    let commands =
        connections.service.blocked.tasks.values().filter_map(|id| connections.task::<BlockedCommand>(*id));
    let waits = commands.filter(|it| !it.is_passed_over).map(|it| &it.wait).filter(|wait| wait.can_try());
    let mut all: Vec<(u64, &WaitedKey, &Waiter)> =
        Vec::with_capacity(connections.service.blocked.tasks.len());
    waits.for_each(|wait| all.extend(wait.registered().iter().map(|it| (it.hash.0, it, &wait.waiter))));
    all.sort_unstable_by_key(|(hash, ..)| *hash);
    let young_since = (worker.clock.wall().0 * 1000).saturating_sub(RENEWAL_INTERVAL.as_micros() as u64);
    let latest = Version { stamp: Stamp(u64::MAX), ..Version::default() };
    let keys = all.chunk_by(|one, next| one.0 == next.0 && one.1.key == next.1.key);
    for alike in keys.flat_map(|alike| alike.chunks(RENEWED_MAX)) {
        let WaitedKey { key, hash, .. } = alike[0].1;
        let has_young = alike.iter().any(|(_, _, waiter)| waiter.since > young_since);
        let proposer = if has_young { layout.proposer_of(*hash, own) } else { None };
        for node in layout.keepers_of(*hash, &own) {
            // Another replica may not know the waiters ahead of a young one yet, and would wake it out of turn.
            let is_other = proposer.is_some_and(|proposer| proposer != *node);
            let waiters = alike.iter().map(|(_, waited, waiter)| {
                (**waiter, if is_other && waiter.since > young_since { latest } else { waited.seen })
            });
            let notice = Notice::Renew { key: Blob(key), waiters: waiters.collect() };
            worker.notices.add((*node, worker_index), &notice);
        }
    }
}

/// Tells the proposer of a key that a waiter is gone. The other replicas forget it when its lease ends.
pub(super) fn leave(worker: &mut WorkerContext, layout: &Layout, key: &[u8], waiter: Waiter) {
    let (own, worker_index) = worker.own_destination();
    if let Some(node) = layout.proposer_of(worker.shared.store.hash(key), own) {
        worker.notices.add((node, worker_index), &Notice::Leave { key: Blob(key), waiter });
    }
}
