//! Has the groups sent that a worker's replies wait for, and ends the waits for all members and for a lease.
//!
//! Invariant: a worker asks to be woken before it looks at what is committed, so it misses no commit.

use std::sync::atomic::Ordering;

use crate::clients::commit_waits::record_wait_for_member;
use crate::clients::saving::{release_output, release_until};
use crate::state::confirming::{Confirming, ForAll};
use crate::state::features::Connections;
use annulus_cluster::config::PACED_DELAY_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_machine::sockets::Registry;
use annulus_mirror::{Mirroring, Reader};
use annulus_reactor::connection::BySession;
use annulus_shared::messages::wake;
use annulus_shared::mirror::MirrorHandle;

/// Has the groups sent that replies wait for, and asks to be woken when they are committed.
#[inline(never)]
pub(crate) fn ask_to_commit(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    mirroring: &Mirroring,
    registry: &Registry,
) {
    let first = connections.service.unsaved.first_group();
    time_commit(connections, first, mirroring.handle(), worker.now);
    if first.is_none() && connections.service.confirming.for_all.is_empty() {
        return;
    }
    let journal = worker.shared.store.journal();
    worker.shared.saving.record_waiting(connections.index);
    if std::mem::replace(&mut connections.service.confirming.sent, journal.last())
        != connections.service.confirming.sent
    {
        mirroring.send(Reader { worker: connections.index, registry }, worker.now);
    }
    if first.is_some_and(|first| first <= journal.saved()) {
        wake(&worker.shared.mailboxes[connections.index]);
    }
    release_for_all(connections, worker, mirroring.handle());
    if !connections.service.confirming.for_lease.is_empty() {
        release_for_lease(connections, worker, mirroring.handle());
    }
}

/// Has all followers get their groups if the `first` that replies wait for is not committed in time. The follower
/// that gets them at once may stand still.
#[inline]
fn time_commit(connections: &mut Connections, first: Option<u64>, mirror: &MirrorHandle, now: Timestamp) {
    let Confirming { first: timed, late_at, .. } = &mut connections.service.confirming;
    if std::mem::replace(timed, first) != first {
        let is_paced = first.is_some() && mirror.is_paced.load(Ordering::Relaxed);
        seeded_bug!(LateCommitUnnoticed => let is_paced = false);
        *late_at = is_paced.then(|| now.after(PACED_DELAY_MAX));
    } else if late_at.take_if(|at| *at <= now).is_some() {
        mirror.is_commit_late.store(true, Ordering::Relaxed);
        mirror.wake();
    }
}

#[cold]
fn release_for_lease(connections: &mut Connections, worker: &mut WorkerContext, mirror: &MirrorHandle) {
    let has_lease = mirror.has_lease(worker.time, worker.shared.store.time());
    let confirmed_at = mirror.confirmed_at();
    seeded_bug!(EarlierHeartbeatProves => let has_lease = confirmed_at.0 > 0);
    let proved = connections
        .service
        .confirming
        .for_lease
        .extract_if(.., |_, (_, ran_at)| has_lease || *ran_at < confirmed_at);
    for (_, (client, _)) in proved.collect::<Vec<_>>() {
        release_until(connections, worker, client, u64::MAX);
    }
}

fn release_for_all(connections: &mut Connections, worker: &mut WorkerContext, mirror: &MirrorHandle) {
    let held = connections
        .service
        .confirming
        .for_all
        .partition_point(|waiting| mirror.is_held_by_all(waiting.group));
    let overdue =
        connections.service.confirming.for_all.partition_point(|waiting| waiting.until <= worker.now);
    // A large change may take any time, as long as no member is missing.
    let due = if overdue > held && worker.check_level(Level::All).is_err() { overdue } else { held };
    let mut ended: Vec<ForAll> = connections.service.confirming.for_all.drain(..due).collect();
    for ForAll { client, group, committed_at, .. } in &ended {
        if let Some(since) = *committed_at {
            record_wait_for_member(connections, worker, *client, since, mirror.last_of_all.of(*group));
        }
    }
    // These are closed first, because they no longer hold back the replies of their connections.
    for ForAll { client, .. } in ended.drain(held..) {
        if connections.slab.client(client).is_some() {
            connections.record_cut(
                worker,
                client.slot,
                "not all members have confirmed its requests at the level all",
            );
            connections.close(worker, client.slot);
        }
    }
    ended.into_iter().for_each(|waiting| release_output(connections, worker, waiting.client));
}
