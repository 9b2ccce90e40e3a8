//! What the replies of a mirror's primary wait for beyond their changes: proof that the node is still the primary, and
//! at the level `all` the other members.
//!
//! Invariant: the lease is checked after the requests have run. Without one, or at `linearizable`, the replies wait for
//! a group that is made later, whose commit is a majority's answer to a message that was sent after them. That
//! group may be behind a large one, so replies that lack only the lease also leave after a later heartbeat's answers.

use std::collections::BTreeMap;

use crate::config::PRIMARY_WAIT_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, Timestamp};
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::connection::ConnectionId;
use annulus_shared::session::Session;

/// Replies that wait until all members hold a group.
pub(crate) struct ForAll {
    pub(crate) client: ConnectionId,
    pub(crate) group: u64,
    /// From this time on, a missing member closes the connection: its replies are written, and would report a success.
    pub(crate) until: Timestamp,
    /// Since when they wait only for the members beyond a majority.
    pub(crate) committed_at: Option<Timestamp>,
}

/// A worker's part in the commits of a mirror.
#[derive(Default)]
pub(crate) struct Confirming {
    /// The last group that this worker has asked to be sent.
    pub(crate) sent: u64,
    /// The first group that its replies wait for, and when the commit of that is late, if groups are paced.
    pub(crate) first: Option<u64>,
    pub(crate) late_at: Option<Timestamp>,
    pub(crate) for_all: Vec<ForAll>,
    /// By their slots, the connections whose held replies lack only a lease, and a time after their last request.
    pub(crate) for_lease: BTreeMap<usize, (ConnectionId, Timestamp)>,
    /// Whether that is true of the requests that were just confirmed.
    lacks_only_lease: bool,
}

impl Confirming {
    /// Has the replies to the requests of a bound session, which have just run, wait for what their level needs.
    pub(crate) fn confirm(&mut self, worker: &mut WorkerContext, session: &mut Session, slot: usize) {
        let named = worker.named_level.take();
        session.awaits_all = named == Some(Level::All) && session.readiness.waits();
        let Some(mirror) = worker.shared.mirror.as_ref().filter(|_| session.is_bound_to_primary()) else {
            return;
        };
        let store = &worker.shared.store;
        let levels = [named, Some(session.context.level)];
        let has_lease = || mirror.has_lease(worker.time, store.time());
        seeded_bug!(ReadWithoutLease => return);
        // The gate names the level of a session at `all` for those of its requests that need the primary.
        if named == Some(Level::All) {
            store.journal().begin_group();
            let client = ConnectionId { slot, session: session.id };
            let until = worker.now.after(PRIMARY_WAIT_MIN);
            self.for_all.push(ForAll { client, group: store.journal().last(), until, committed_at: None });
        } else if levels.contains(&Some(Level::Linearizable)) {
            store.journal().begin_group();
        } else if !has_lease() {
            self.lacks_only_lease = store.journal().awaited().is_none() && !session.awaits_sync;
            seeded_bug!(HeartbeatCommits => self.lacks_only_lease = true);
            seeded_bug!(ReadAwaitsGroup => self.lacks_only_lease = false);
            store.journal().begin_group();
        }
    }

    /// Confirms a request that has ended in a later turn.
    pub(crate) fn confirm_late(&mut self, worker: &mut WorkerContext, session: &mut Session, slot: usize) {
        if session.is_bound_to_primary() {
            // Of the levels that a request may have named, only `all` is remembered. The others need at most this.
            let level = if session.awaits_all { Level::All } else { Level::Linearizable };
            seeded_bug!(LateCommandForgetsAll => let level = Level::Linearizable);
            worker.named_level = Some(level);
            self.confirm(worker, session, slot);
        }
    }

    /// Takes the group that a client's new replies wait for, and remembers whether a lease would release them all.
    #[inline]
    pub(crate) fn take_awaited(
        &mut self,
        worker: &WorkerContext,
        client: ConnectionId,
        is_held: bool,
    ) -> Option<u64> {
        let lacks_only_lease = std::mem::take(&mut self.lacks_only_lease);
        let awaited = worker.shared.store.journal().take_awaited()?;
        let was_listed = !self.for_lease.is_empty() && self.for_lease.remove(&client.slot).is_some();
        if lacks_only_lease && (was_listed || !is_held) {
            self.for_lease.insert(client.slot, (client, worker.time.now()));
        }
        Some(awaited)
    }

    /// Records that the groups up to this one are committed for a client, which may still wait for all members.
    #[inline]
    pub(crate) fn record_commit(&mut self, client: ConnectionId, group: u64, now: Timestamp) {
        for waiting in self.for_all.iter_mut().take_while(|waiting| waiting.group <= group) {
            if waiting.client == client {
                waiting.committed_at.get_or_insert(now);
            }
        }
    }

    /// The last group whose replies may leave a connection, if those up to `saved` are committed.
    #[inline]
    pub(crate) fn released(&self, client: ConnectionId, saved: u64) -> u64 {
        let first = self.for_all.iter().find(|waiting| waiting.client == client);
        first.map_or(saved, |waiting| saved.min(waiting.group - 1))
    }
}
