//! Decides which clients of a worker must drop which keys from their caches.
//!
//! Invariant: a key is in the table from the turn in which its read begins, and the worker handles no change in
//! between. A change that the read has missed is reported later, so it finds the key, or an invalidation of the key is
//! held already. Invalidations are only held here; the worker sends them behind the replies that are under way.
//!
//! ```text
//! this node's store ─► feed ─► inbox of the worker ─┬─► table, prefixes ─► held for a client ─► its connection
//! other nodes' stores ─► the worker's links ────────┘
//! ```

pub mod prefixes;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use crate::worker_context::WorkerContext;
use annulus_command::config::WORKER_PREFIXES_MAX;
use annulus_command::tracking_error::TrackingError;
use annulus_core::types::Version;
use annulus_protocol::node::budget::AuxiliaryLimits;
use annulus_reactor::connection::ConnectionId;
use annulus_shared::clients::tracking::{Invalidations, Recipient};
use annulus_shared::session::tracking::{Mode, Tracking};
use annulus_store::config::CHANGED_NAME_BYTES;
use annulus_store::{Changes, KeyChange};

use prefixes::Prefixes;
use table::{Table, TrackingPeriod};

/// Memory of the invalidations that wait for all clients of a worker, unless the node has less for them.
const WORKER_ALLOCATED_BYTES_MAX: usize = 32 << 20;

/// A client that tracks.
pub struct Client {
    id: TrackingPeriod,
    pub session: u64,
    skips_own: bool,
    broadcasts: bool,
    /// The prefixes of the keys whose changes concern it.
    prefixes: Vec<Bytes>,
    pub recipient: Option<Arc<Recipient>>,
    /// The keys of its requests in a cluster whose replies will tell a version, by their sequence numbers.
    awaited: BTreeMap<u64, Bytes>,
    /// Whether its latest command is a write, whose reply it does not cache.
    pub writes: bool,
    pub held: Invalidations,
}

/// The state of one worker.
#[derive(Default)]
pub struct Tracker {
    /// The clients, by the slots of their connections.
    clients: BTreeMap<usize, Client>,
    serials: u64,
    table: Table,
    table_bytes_max: usize,
    /// The prefixes of the clients in the mode `Broadcast`.
    broadcast: Prefixes,
    /// The prefixes of all clients, for which other nodes must report changes, and the changes of this set that those
    /// nodes were not told yet.
    pub followed: Prefixes,
    pub untold: Vec<(Bytes, bool)>,
    /// The slots for which invalidations were held, and an upper bound of the memory of those.
    pub due: BTreeSet<usize>,
    pub allocated_bytes: usize,
    pub allocated_bytes_max: usize,
    /// The store's mark when its changes were last collected.
    mark: u64,
}

impl Tracker {
    /// Each of so many workers has an equal share of the limits.
    pub(crate) fn new(limits: AuxiliaryLimits, workers: usize) -> Self {
        Self {
            table_bytes_max: limits.tracking_bytes() / workers,
            allocated_bytes_max: WORKER_ALLOCATED_BYTES_MAX.min(limits.invalidation_bytes() / workers),
            ..Self::default()
        }
    }

    #[inline]
    pub fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    pub fn has(&self, slot: usize) -> bool {
        self.clients.contains_key(&slot)
    }

    pub fn client(&mut self, ConnectionId { slot, session }: ConnectionId) -> Option<&mut Client> {
        self.clients.get_mut(&slot).filter(|client| client.session == session)
    }

    /// Adds a client, or gives it other options. It keeps its keys and prefixes.
    ///
    /// # Errors
    /// The worker would have too many prefixes, and nothing was changed.
    pub fn add(
        &mut self,
        ConnectionId { slot, session }: ConnectionId,
        tracking: &Tracking,
        recipient: Option<Arc<Recipient>>,
    ) -> Result<(), TrackingError> {
        let new = tracking.prefixes.iter().filter(|prefix| !self.broadcast.contains(prefix)).count();
        if self.broadcast.all().len() + new > WORKER_PREFIXES_MAX {
            return Err(TrackingError::WorkerFull);
        }
        let broadcasts = tracking.mode == Mode::Broadcast;
        let prefixes = if broadcasts { tracking.prefixes.clone() } else { vec![Bytes::new()] };
        self.set_prefixes(slot, &prefixes, broadcasts, true);
        self.serials += 1;
        let client = self.clients.entry(slot).or_insert_with(|| Client {
            id: TrackingPeriod { slot, serial: self.serials },
            session,
            skips_own: false,
            broadcasts,
            prefixes: Vec::new(),
            recipient: None,
            awaited: BTreeMap::new(),
            writes: false,
            held: Invalidations::default(),
        });
        client.skips_own = tracking.skips_own;
        client.prefixes = prefixes;
        client.recipient = recipient;
        Ok(())
    }

    /// Removes a client, and drops its invalidations.
    pub fn remove(&mut self, slot: usize) {
        let Some(client) = self.clients.remove(&slot) else { return };
        self.set_prefixes(slot, &client.prefixes, client.broadcasts, false);
        if self.clients.is_empty() {
            self.table = Table::default();
        }
    }

    fn set_prefixes(&mut self, slot: usize, prefixes: &[Bytes], broadcasts: bool, asks: bool) {
        for prefix in prefixes {
            self.broadcast.set(prefix, slot, asks && broadcasts);
            if self.followed.set(prefix, slot, asks) {
                self.untold.push((prefix.clone(), asks));
            }
        }
    }

    /// Records that a client reads a key. The reply to its request with the number `sequence` may tell the version.
    pub fn record_read(&mut self, slot: usize, name: &[u8], sequence: Option<u64>) {
        let Some(id) = self.clients.get(&slot).map(|client| client.id) else { return };
        self.enter(id, name, sequence, false);
    }

    /// Records that a client in a cluster writes a key. The reports of replicas can be later than the reply, and the
    /// client would meanwhile miss its own write, so the key is invalidated in advance.
    ///
    /// A client with NOLOOP is not told. If its request with the number `sequence` replaces the value, the version in
    /// the reply tells which reports concern that write.
    pub fn record_write(&mut self, slot: usize, name: &[u8], sequence: Option<u64>) {
        let Some(&Client { id, skips_own, .. }) = self.clients.get(&slot) else { return };
        if !self.table.has(name, id) && !self.broadcast.find(name).any(|other| other == slot) {
            return;
        }
        if !skips_own {
            self.table.remove(name, id);
            self.hold(id, Some(&Bytes::copy_from_slice(name)));
        } else if sequence.is_some() {
            self.enter(id, name, sequence, true);
        }
    }

    fn enter(&mut self, id: TrackingPeriod, name: &[u8], sequence: Option<u64>, forgets: bool) {
        self.table.add(name, id, forgets);
        match sequence.zip(self.clients.get_mut(&id.slot)) {
            Some((sequence, client)) => _ = client.awaited.insert(sequence, Bytes::copy_from_slice(name)),
            None => self.learn(id, name, Version::default()),
        }
        while self.table.bytes() > self.table_bytes_max
            && let Some((name, readers)) = self.table.evict()
        {
            readers.into_iter().for_each(|reader| self.hold(reader, Some(&name)));
        }
    }

    /// Records the version of its key that the reply to a request has told, if any.
    pub fn record_reply(&mut self, client: ConnectionId, sequence: u64, version: Option<Version>) {
        let Some(client) = self.client(client) else { return };
        if let (id, Some(name)) = (client.id, client.awaited.remove(&sequence)) {
            self.learn(id, &name, version.unwrap_or_default());
        }
    }

    fn learn(&mut self, id: TrackingPeriod, name: &[u8], version: Version) {
        if self.table.learn(name, id, version) {
            self.hold(id, Some(&Bytes::copy_from_slice(name)));
        }
    }

    /// Invalidates the keys that have changed.
    pub fn report(&mut self, changes: &Changes) {
        if changes.is_everything() {
            self.invalidate_everything();
        } else if self.has_clients() {
            changes.iter().for_each(|change| self.report_one(change));
        }
    }

    fn report_one(&mut self, KeyChange { name, version, author }: KeyChange<'_>) {
        let is_author = |client: &Client| client.skips_own && author == Some(client.session);
        let mut reported =
            self.table.report(name, version, |id| self.clients.get(&id.slot).is_some_and(is_author));
        let listeners = self.broadcast.find(name).filter_map(|slot| self.clients.get(&slot));
        // A listener that is still in the table has written this version or a later one.
        let listeners = listeners.filter(|client| !is_author(client) && !self.table.has(name, client.id));
        reported.extend(listeners.map(|client| client.id));
        if !reported.is_empty() {
            let name = Bytes::copy_from_slice(name);
            reported.into_iter().for_each(|id| self.hold(id, Some(&name)));
        }
    }

    /// Has all clients drop their whole caches.
    pub fn invalidate_everything(&mut self) {
        self.table = Table::default();
        self.clients.values_mut().for_each(|client| client.held.add_everything());
        self.due.extend(self.clients.keys());
    }

    /// Has one client drop its whole cache.
    pub fn invalidate_client(&mut self, slot: usize) {
        if let Some(id) = self.clients.get(&slot).map(|client| client.id) {
            self.hold(id, None);
        }
    }

    /// Holds an invalidation of a key, or of all keys.
    fn hold(&mut self, id: TrackingPeriod, name: Option<&Bytes>) {
        let Some(client) = self.clients.get_mut(&id.slot).filter(|client| client.id == id) else { return };
        match name.filter(|_| self.allocated_bytes < self.allocated_bytes_max) {
            Some(name) => {
                client.held.add(name);
                self.allocated_bytes += CHANGED_NAME_BYTES + name.len();
            }
            None => client.held.add_everything(),
        }
        client.held.are_joined = client.broadcasts;
        self.due.insert(id.slot);
    }
}

impl WorkerContext {
    /// Passes the latest changes of this node's store to all workers that follow them. Invalidates these keys for the
    /// clients of this worker, and returns the changes.
    pub fn collect_changes(&mut self) -> Changes {
        let mark = self.shared.store.listeners().changes_sequence();
        if mem::replace(&mut self.tracker.mark, mark) == mark {
            return Changes::default();
        }
        let (changes, idle) = self.shared.tracking.collect(&self.shared.store, self.publishing.worker);
        self.wake_for_messages(idle);
        self.tracker.report(&changes);
        changes
    }

    /// Records this worker's numbers for INFO.
    pub fn count_tracked(&self) {
        let Tracker { clients, table, broadcast, .. } = &*self.tracker;
        let [keys, readers] = table.counts();
        let counts = [clients.len(), keys, readers, broadcast.all().len()];
        self.shared.tracking.set_counts(
            self.publishing.worker,
            counts,
            table.bytes() + self.tracker.allocated_bytes,
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_shared::session::tracking::Exception;

    #[test]
    fn a_full_table_invalidates_the_keys_that_it_forgets() {
        let mut tracker = Tracker { table_bytes_max: 2000, ..Tracker::new(AuxiliaryLimits::default(), 1) };
        let mode = Mode::Reads;
        let exception = Exception::None;
        let prefixes = Vec::new();
        let tracking =
            Tracking { mode, exception, skips_own: false, redirection: 0, is_broken: false, prefixes };
        tracker.add(ConnectionId { slot: 0, session: 7 }, &tracking, None).unwrap();
        (0..100).for_each(|name| tracker.record_read(0, &[name], None));
        let Client { id, held, .. } = &tracker.clients[&0];
        let is_reported = |name: u8| held.names().unwrap().contains(&[name][..]);
        assert!((0..100).all(|name| is_reported(name) != tracker.table.has(&[name], *id)));
        assert!((1000..=2000).contains(&tracker.table.bytes()));
    }
}
