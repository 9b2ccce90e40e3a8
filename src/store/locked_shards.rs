//! Operations that are atomic across several keys: their shards are locked together.
//!
//! Invariant: shards are locked in ascending order, so that there are no deadlocks. A caller that holds them takes no
//! other lock of the store.

use crate::command::mutation::Mutation;
use crate::store::table::Locked;
use crate::store::{HybridClock, LiveCell, OutOfMemory, Store, Updated, live};
use crate::types::{KeyHash, WallTime};

/// The locked shards of several keys.
pub struct LockedShards<'s> {
    store: &'s Store,
    locked: Locked<'s>,
}

impl Store {
    /// Locks the shards of these hashes.
    pub fn lock_shards(&self, hashes: impl Iterator<Item = KeyHash>) -> LockedShards<'_> {
        let locked = self.table.lock_all(hashes);
        self.table.journal.begin_together();
        LockedShards { store: self, locked }
    }
}

impl Drop for LockedShards<'_> {
    fn drop(&mut self) {
        // The shards are unlocked after this.
        self.store.table.journal.end_together();
    }
}

impl LockedShards<'_> {
    /// Passes the key's live cell to `read`.
    ///
    /// # Panics
    /// If the shard of the key's hash is not locked, here and below.
    pub fn get<R>(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        read(live(self.locked.entry(hash, key).cell(), now))
    }

    /// Changes a key as [`Store::update`] does.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the effect needs memory beyond the limit; then nothing was changed.
    pub fn update<'v, R>(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        self.store.update_entry(self.locked.entry(hash, key), key, clock, decide)
    }
}
