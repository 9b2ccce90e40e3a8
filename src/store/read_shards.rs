//! Reads of several keys that see one moment: their shards are locked together, and other readers go on.
//!
//! Invariant: the shards are locked in ascending order, and the time is read after that. A caller that holds them takes
//! no other lock of the store.

use crate::observers::Observers;
use crate::table::LockedForReading;
use crate::{CellCounts, LiveCell, Scanner, Store, live};
use annulus_core::space::Spaces;
use annulus_core::types::{KeyHash, WallTime};

/// The shards of several keys, locked for reading.
pub struct ReadShards<'s> {
    store: &'s Store,
    locked: LockedForReading<'s>,
    now: WallTime,
}

impl Store {
    /// Locks the shards of these hashes for reading, at the store's [time](Self::time).
    pub fn read_shards(&self, hashes: impl Iterator<Item = KeyHash>) -> ReadShards<'_> {
        let locked = self.table.read_all(hashes);
        ReadShards { store: self, locked, now: self.time() }
    }

    /// The same for all shards.
    pub fn read_all_shards(&self) -> ReadShards<'_> {
        self.read_shards(self.table.every_shard())
    }

    /// Prefetches the cell of a key that is about to be read among others. A cache counts that as a use.
    #[inline]
    pub fn prepare_read(&self, hash: KeyHash, key: &[u8]) {
        if self.table.has(Observers::USES) {
            self.table.read_counted(hash, key, |_| ());
        } else {
            self.prefetch_cell(hash);
        }
    }

    /// The numbers of cells for a client, whose reply then waits until every change that they include is saved.
    #[must_use]
    pub fn counts_told(&self, spaces: impl Into<Spaces>) -> CellCounts {
        let counts = self.counts(spaces);
        self.journal().note_all_seen();
        self.note_scan(None);
        counts
    }
}

impl ReadShards<'_> {
    /// The moment that the reads see.
    #[must_use]
    pub const fn now(&self) -> WallTime {
        self.now
    }

    /// The live cell of a key.
    ///
    /// # Panics
    /// If its shard is not locked.
    #[must_use]
    pub fn cell(&self, hash: KeyHash, key: &[u8]) -> Option<LiveCell<'_>> {
        self.store.note_read(hash, key);
        live(self.locked.cell(hash, key), self.now)
    }

    /// A scanner of these shards, which must be all.
    #[must_use]
    pub fn scanner(&self) -> Scanner<'_> {
        Scanner { store: self.store, held: Some(&self.locked) }
    }
}
