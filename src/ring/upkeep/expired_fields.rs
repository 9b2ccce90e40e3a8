//! Has expired fields removed in a ring, by consensus, and expired keys too while their expiry is announced.
//!
//! Invariant: only the node that proposes for a key begins a removal, so each is made once. Nothing waits for its
//! answer: it has ended when the local cell has another version, and is begun again if that takes too long.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::RingWorker;
use crate::operation::key_operation::KeyOperation;
use crate::operation::waiting::Waiting;
use annulus_cluster::replica::ReplicaRole;
use annulus_core::config::SWEEP_SLOTS;
use annulus_core::types::{KeyHash, Level, RequestContext, Timestamp, Version, WallTime};
use annulus_program::Program;
use annulus_program::transaction::step::Step;
use annulus_reactor::config::HOUSEKEEPING_INTERVAL;
use annulus_store::expiry::expired_fields::{DueHash, DueHashes, Expiring};
use annulus_store::{Store, Sweeper};

/// A worker begins no further step while so many of its removals are under way.
const UNDER_WAY_MAX: usize = 256;

/// A removal that has not changed the local cell after this time is begun again.
const REPEATED_AFTER: Duration = Duration::from_secs(1);

/// A key is removed this long after its expiry, because the worker that proposes for it may have an earlier time.
const KEY_DELAY_MS: u64 = 10;

struct Proposed {
    key: Vec<u8>,
    /// The version of the local cell at the beginning.
    version: Version,
    begun: Timestamp,
    /// Number of the fields that it removes.
    fields: usize,
}

/// The removals of one worker that are under way, by the hashes of their keys.
#[derive(Default)]
pub struct ProposedRemovals(BTreeMap<u64, Proposed>);

impl ProposedRemovals {
    /// Forgets those that have ended or are overdue. Returns whether one is left that will probably end soon.
    pub fn settle(&mut self, store: &Store, now: Timestamp) -> bool {
        self.0.retain(|hash, Proposed { key, version, begun, fields }| {
            let is_unchanged = store
                .replica()
                .inspect(KeyHash(*hash), key, |cell| cell.is_some_and(|cell| cell.version == *version));
            if !is_unchanged {
                store.expiry().count_expired_fields(*fields);
            }
            is_unchanged && now < begun.after(REPEATED_AFTER)
        });
        self.0.values().any(|proposed| now < proposed.begun.after(HOUSEKEEPING_INTERVAL))
    }

    /// Begins the removals for the sweeper's next shards; `None` if it may begin none now.
    pub fn step(
        &mut self,
        expiring: Expiring,
        ring: &mut RingWorker,
        store: &Store,
        sweeper: &mut Sweeper,
    ) -> Option<DueHashes> {
        let RingWorker { operations, replica, departure, wall, .. } = ring;
        if replica.role != ReplicaRole::Active || departure.has_begun() || self.0.len() >= UNDER_WAY_MAX {
            return None;
        }
        let is_wanted = |hash: KeyHash| {
            !self.0.contains_key(&hash.0)
                && operations.coordinator.proposer_of(hash) == Some(operations.view.own)
        };
        let by = WallTime(wall.0.saturating_sub(if expiring == Expiring::Keys { KEY_DELAY_MS } else { 0 }));
        let due = store.expiry().find_expired(expiring, sweeper, by, SWEEP_SLOTS, is_wanted);
        for DueHash { hash, key, version, fields } in &due.found {
            let change = match expiring {
                Expiring::Fields => Step::encode_own(&Program::removing_expired_fields(key, *wall)),
                Expiring::Keys => Step::Expire.encode(),
            };
            let change = KeyOperation::Change { change, reads: false, is_combinable: false };
            operations.begin(Waiting::Nobody, key, *hash, RequestContext::at(Level::Linearizable), &change);
            let begun = operations.turn_at;
            let fields = if expiring == Expiring::Fields { *fields } else { 0 };
            self.0.insert(hash.0, Proposed { key: key.clone(), version: *version, begun, fields });
        }
        Some(due)
    }
}
