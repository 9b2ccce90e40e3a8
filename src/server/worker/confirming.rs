//! What the replies of a mirror's primary wait for beyond their changes: proof that the node is still the primary, and
//! at the level `all` the other members.
//!
//! Invariant: the lease is checked after the requests have run. Without one, or at `linearizable`, the replies wait for
//! a group that is made later, whose commit is a majority's answer to a message that was sent after them.

use std::sync::Arc;

use crate::config::passing::WAIT_MIN;
use crate::seeded_bug::seeded_bug;
use crate::server::execute::engine::Engine;
use crate::server::mirror::Mirroring;
use crate::server::session::{ConnectionId, Session};
use crate::server::shared::messages::ToWorker;
use crate::server::worker::connection::BySession;
use crate::server::worker::connections::Connections;
use crate::types::{Level, Timestamp};

/// Replies that wait until all members hold a group.
struct ForAll {
    client: ConnectionId,
    group: u64,
    /// The connection is closed at this time: the replies are written already, and would report a success.
    until: Timestamp,
}

/// A worker's part in the commits of a mirror.
#[derive(Default)]
pub(super) struct Confirming {
    pub(super) mirroring: Option<Arc<Mirroring>>,
    /// The last group that this worker has asked to be sent.
    sent: u64,
    for_all: Vec<ForAll>,
}

impl Confirming {
    /// Has the replies to the requests of a bound session, which have just run, wait for what their level needs.
    pub(super) fn confirm(&mut self, engine: &mut Engine, session: &Session, slot: usize) {
        let named = engine.named_level.take();
        let Some(mirror) = engine.shared.mirror.as_ref().filter(|_| session.is_bound_to_primary()) else {
            return;
        };
        let (store, levels) = (&engine.shared.store, [named, Some(session.context.level)]);
        let has_lease = || mirror.has_lease(engine.time, store.time());
        seeded_bug!(ReadWithoutLease => return);
        // The gate names the level of a session at `all` for those of its requests that need the primary.
        if named == Some(Level::All) {
            store.journal().begin_group();
            let (client, until) = (ConnectionId { slot, session: session.id }, engine.now.after(WAIT_MIN));
            self.for_all.push(ForAll { client, group: store.journal().last(), until });
        } else if levels.contains(&Some(Level::Linearizable)) || !has_lease() {
            store.journal().begin_group();
        }
    }

    /// The last group whose replies may leave a connection, if those up to `saved` are committed.
    #[inline]
    pub(super) fn released(&self, client: ConnectionId, saved: u64) -> u64 {
        let first = self.for_all.iter().find(|waiting| waiting.client == client);
        first.map_or(saved, |waiting| saved.min(waiting.group - 1))
    }
}

impl Connections {
    /// Has the groups sent that replies wait for, and asks to be woken when they are committed. `first` is the first of
    /// those groups.
    #[inline(never)]
    pub(super) fn ask_to_commit(&mut self, engine: &mut Engine, first: Option<u64>) {
        if first.is_none() && self.confirming.for_all.is_empty() {
            return;
        }
        let Confirming { mirroring, sent, .. } = &mut self.confirming;
        let journal = engine.shared.store.journal();
        engine.shared.saving.note_waiting(self.index);
        if std::mem::replace(sent, journal.last()) != *sent {
            mirroring.iter().for_each(|mirroring| mirroring.send());
        }
        if first.is_some_and(|first| first <= journal.saved()) {
            // If the mailbox is full, the worker does not sleep either.
            let _ = engine.shared.mailboxes[self.index].send(ToWorker::Saved);
        }
        self.release_for_all(engine);
    }

    fn release_for_all(&mut self, engine: &mut Engine) {
        let is_held =
            |group| engine.shared.mirror.as_ref().is_some_and(|mirror| mirror.is_held_by_all(group));
        let held = self.confirming.for_all.partition_point(|waiting| is_held(waiting.group));
        let due = self.confirming.for_all.partition_point(|waiting| waiting.until <= engine.now).max(held);
        let mut ended: Vec<ForAll> = self.confirming.for_all.drain(..due).collect();
        // These are closed first, because they no longer hold back the replies of their connections.
        for ForAll { client, .. } in ended.drain(held..) {
            if self.slab.client(client).is_some() {
                self.note_cut(
                    engine,
                    client.slot,
                    "not all members have confirmed its requests at the level all",
                );
                self.close(engine, client.slot);
            }
        }
        ended.into_iter().for_each(|waiting| self.release_output(engine, waiting.client));
    }
}
