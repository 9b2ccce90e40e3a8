//! Finds the hashes whose fields have expired, and the keys whose expiry a ring must announce, in bounded steps.
//!
//! Invariant: nothing is changed here. A replica that removed fields by itself would have other bytes than the others
//! for the same version, so the caller has a program remove them.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::Sweeper;
use crate::cell::Cell;
use crate::expiry::cursor::Step;
use crate::expiry::sweep::Expiry;
use crate::observe::flags::Observers;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Version, WallTime};
use annulus_value::hash::REMOVED_AT_ONCE_MAX;

/// What a sweep looks for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Expiring {
    /// Fields of hashes.
    Fields,
    /// Keys of a replica, each of which counts as a hash with one field.
    Keys,
}

/// A hash with fields that have expired.
pub struct DueHash {
    /// The hash of its key.
    pub hash: KeyHash,
    /// Its stored key, with the prefix of its space.
    pub key: Vec<u8>,
    /// The version in which the fields were found.
    pub version: Version,
    /// Number of those that its next change removes.
    pub fields: usize,
}

/// The result of a step.
#[derive(Default)]
pub struct DueHashes {
    /// The hashes, in the order of their shards.
    pub found: Vec<DueHash>,
    /// Number of cells that were examined.
    pub cells: usize,
}

/// The removal of a field takes about as long as the examination of so many cells.
const CELLS_PER_FIELD: usize = 32;

impl<'s> Expiry<'s> {
    /// Whether any field has ever had an expiry time; if not, there is nothing to find.
    pub fn had_expiring_fields(self) -> bool {
        self.store.table.has(Observers::TIMED_HASHES)
    }

    /// Counts fields that a program has removed because they had expired.
    pub fn count_expired_fields(self, fields: usize) {
        self.store.table.notes.expired_fields.fetch_add(fields as u64, Ordering::Relaxed);
    }

    /// That count.
    pub fn expired_fields(self) -> &'s AtomicU64 {
        &self.store.table.notes.expired_fields
    }

    /// Number of hashes in a space that have a field with an expiry time.
    pub fn timed_hashes(self, space: Space) -> usize {
        self.store.table.notes.timed.of(space)
    }

    /// Finds the `wanted` hashes in the sweeper's next shards, until the work on them equals the examination of about
    /// `cells_max` cells, or the whole share was visited. `wanted` must not use the store.
    pub fn find_expired(
        self,
        expiring: Expiring,
        sweeper: &mut Sweeper,
        now: WallTime,
        cells_max: usize,
        wanted: impl Fn(KeyHash) -> bool,
    ) -> DueHashes {
        let mut due = DueHashes::default();
        let notes = &self.store.table.notes;
        let is_due = |shard| match expiring {
            Expiring::Fields => notes.soonest_field(shard) <= now,
            Expiring::Keys => notes.soonest(shard) <= now,
        };
        sweeper.advance(self.store.shard_count(), cells_max, is_due, |shard, lock_mode| {
            let mut work = 0;
            let visit = |cell: &Cell, fields: usize| {
                let hash = self.store.hash(cell.key());
                if wanted(hash) {
                    due.found.push(DueHash { hash, key: cell.key().into(), version: cell.version(), fields });
                    work += fields.min(REMOVED_AT_ONCE_MAX) * CELLS_PER_FIELD;
                }
                if work < cells_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            };
            let cells = match expiring {
                Expiring::Fields => {
                    self.store.table.for_each_with_expired_fields(shard, now, lock_mode, visit)?
                }
                Expiring::Keys => self.store.table.for_each_expired_key(shard, now, lock_mode, visit)?,
            };
            due.cells += cells;
            Ok(Step { slots: cells + work, cells: 0, stopped: false })
        });
        due
    }
}
