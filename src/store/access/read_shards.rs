//! Reads of several keys that see one moment: their shards are locked together, and other readers go on.
//!
//! Invariant: the shards are locked in ascending order, and the time is read after that. A caller that holds them takes
//! no other lock of the store.

use crate::observe::flags::Observers;
use crate::table::{Access, LockMode, Locked, ShardWouldBlock};
use crate::{CellCounts, LiveCell, Scanner, Store, live};
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, WallTime};

/// The shards of several keys, locked for reading.
pub struct ReadShards<'s> {
    store: &'s Store,
    locked: Locked<'s>,
    now: WallTime,
}

impl Store {
    /// Locks the shards of these hashes for reading, at the store's [time](Self::time).
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn read_shards(
        &self,
        hashes: impl Iterator<Item = KeyHash>,
        lock_mode: LockMode,
    ) -> Result<ReadShards<'_>, ShardWouldBlock> {
        let locked = self.table.lock_all(hashes, Access::Shared, lock_mode)?;
        Ok(ReadShards { store: self, locked, now: self.time() })
    }

    /// Locks all shards for reading.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn read_all_shards(&self, lock_mode: LockMode) -> Result<ReadShards<'_>, ShardWouldBlock> {
        self.read_shards(self.table.every_shard(), lock_mode)
    }

    /// The number of keys that a space of a node with all keys has at one moment, for a client. It locks the shards
    /// only if other threads change that number all the time, or are in the middle of a commit.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn count_at_once(&self, space: Space, lock_mode: LockMode) -> Result<usize, ShardWouldBlock> {
        // Without a lock, a large program could otherwise commit before it has learnt of this read.
        self.read_sets().on_scan(None);
        let Some((count, _)) = self.table.notes.spaces.steady_values(space) else {
            return self.read_all_shards(lock_mode).map(|_locked| self.counts_for_client(space).cells);
        };
        self.journal().record_all_seen();
        Ok(count)
    }

    /// The numbers of cells for a client, whose reply then waits until every change that they include is saved.
    #[must_use]
    pub fn counts_for_client(&self, spaces: impl Into<Spaces>) -> CellCounts {
        let counts = self.counts(spaces);
        self.journal().record_all_seen();
        self.read_sets().on_scan(None);
        counts
    }
}

impl ReadShards<'_> {
    /// The moment that the reads see.
    #[must_use]
    pub const fn now(&self) -> WallTime {
        self.now
    }

    /// Has the reads see a time that was read under these locks.
    pub(crate) const fn set_now(&mut self, now: WallTime) {
        self.now = now;
    }

    /// The live cell of a key. A cache counts that as a use.
    ///
    /// # Panics
    /// If its shard is not locked.
    #[must_use]
    pub fn cell(&self, hash: KeyHash, key: &[u8]) -> Option<LiveCell<'_>> {
        self.store.read_sets().on_read(hash, key);
        if self.store.table.has(Observers::USES) {
            self.locked.count_use(hash);
        }
        live(self.locked.cell(hash, key), self.now)
    }

    /// A scanner of these shards, which must be all.
    #[must_use]
    pub fn scanner(&self) -> Scanner<'_> {
        Scanner::holding(self.store, &self.locked)
    }
}
