//! Operations that are atomic across several keys: their shards are locked together.
//!
//! Invariant: shards are locked in ascending order, so that there are no deadlocks. A caller that holds them waits for
//! no other lock of the store, but may try further shards.

use crate::cache::evict::Unstored;
use crate::memory::cell_growth;
use crate::observe::flags::Observers;
use crate::table::{Access, LockMode, Locked, ShardGuards, ShardWouldBlock, slept};
use crate::{HybridClock, LiveCell, OutOfMemory, Scanner, Store, Updated, live};
use annulus_core::types::{KeyHash, WallTime};
use annulus_value::demand::Portion;
use annulus_value::mutation::{Edited, Mutation};

/// The locked shards of several keys.
pub struct LockedShards<'s> {
    pub(crate) store: &'s Store,
    pub(crate) locked: Locked<'s>,
}

/// What writes may take beyond the memory that is free.
#[derive(Clone, Copy, Debug)]
pub struct Entitlement {
    /// Their share of the reserve.
    pub share: Portion,
    /// Whether `Cache::make_room` has succeeded for them. A cache then stores them even if others have taken that
    /// room.
    pub has_made_room: bool,
}

impl Store {
    /// Locks the shards of these hashes exclusively, however long that takes.
    pub fn lock_shards(&self, hashes: impl Iterator<Item = KeyHash> + Clone) -> LockedShards<'_> {
        slept(self.try_lock_shards(hashes, Access::Exclusive, LockMode::Sleeps))
    }

    /// Locks the shards of these hashes. A cache counts that as a use of their keys.
    ///
    /// # Errors
    /// [`ShardWouldBlock`], here and below. No shard is locked then.
    #[inline]
    pub fn try_lock_shards(
        &self,
        hashes: impl Iterator<Item = KeyHash> + Clone,
        access: Access,
        lock_mode: LockMode,
    ) -> Result<LockedShards<'_>, ShardWouldBlock> {
        let locked = self.table.lock_all(hashes.clone(), access, lock_mode)?;
        if self.table.has(Observers::USES) {
            hashes.for_each(|hash| locked.count_use(hash));
        }
        Ok(self.holding(locked))
    }

    #[inline]
    fn holding<'s>(&'s self, mut locked: Locked<'s>) -> LockedShards<'s> {
        if locked.access == Access::Exclusive {
            self.table.journal.begin_together();
            locked.begin_counting();
        }
        LockedShards { store: self, locked }
    }

    /// Number of shards, a power of two.
    #[inline]
    pub fn shard_count(&self) -> usize {
        self.table.shards()
    }

    /// Locks all shards.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn lock_all_shards(
        &self,
        access: Access,
        lock_mode: LockMode,
    ) -> Result<LockedShards<'_>, ShardWouldBlock> {
        Ok(self.holding(self.table.lock_all(self.table.every_shard(), access, lock_mode)?))
    }
}

impl Drop for LockedShards<'_> {
    #[inline]
    fn drop(&mut self) {
        // The changes take effect after this.
        if self.locked.access == Access::Exclusive {
            self.store.table.journal.end_together();
        }
    }
}

impl LockedShards<'_> {
    /// Whether the shard of this hash is locked.
    #[must_use]
    #[inline]
    pub fn covers(&self, hash: KeyHash) -> bool {
        self.locked.covers(hash)
    }

    /// Whether no shard is locked.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.locked.is_empty()
    }

    /// Locks the shard of a further key, which is not locked yet.
    ///
    /// # Errors
    /// [`ShardWouldBlock`]. The other shards stay locked.
    pub fn add(&mut self, hash: KeyHash) -> Result<(), ShardWouldBlock> {
        self.locked.add(hash)?;
        if self.store.table.has(Observers::USES) {
            self.locked.count_use(hash);
        }
        Ok(())
    }

    /// Has readers wait for the changes that are made under these locks, instead of reading the state before them.
    /// Returns whether a reader could still do that just now.
    pub fn bar_readers(&mut self) -> bool {
        self.locked.bar_readers()
    }

    /// A scanner of these shards, if they are all.
    #[must_use]
    pub fn scanner(&self) -> Option<Scanner<'_>> {
        self.locked.covers_all().then_some(Scanner::holding(self.store, &self.locked))
    }

    /// The key's live cell.
    ///
    /// # Panics
    /// If the shard of the key's hash is not locked, here and below.
    #[must_use]
    #[inline]
    pub fn cell(&self, hash: KeyHash, key: &[u8], now: WallTime) -> Option<LiveCell<'_>> {
        live(self.locked.cell(hash, key), now)
    }

    /// Stores or removes all of these keys, or none. `None` removes a key. `buffer` is for patches.
    ///
    /// # Errors
    /// Together they need more memory than is free, or the disk is full: the reason, and how many bytes they need.
    pub fn write_all<'w>(
        &mut self,
        writes: impl Iterator<Item = (KeyHash, &'w [u8], Option<&'w Edited>)> + Clone,
        entitlement: Entitlement,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), (OutOfMemory, usize)> {
        let mut prepaid = self.growth(writes.clone()).max(0);
        if writes.clone().any(|(_, _, new)| new.is_some()) {
            self.store.charge_writes(prepaid, entitlement).map_err(|full| (full, prepaid as usize))?;
        }
        let Self { store, locked, .. } = self;
        for (hash, key, new) in writes {
            prepaid -= store.write_edited(locked.entry(hash, key), key, new, clock, buffer);
        }
        // The growth of tables was only estimated, and removed cells have released their memory by themselves.
        store.memory.charge_anyway(-prepaid);
        Ok(())
    }

    /// By how many bytes these writes change the cells and the tables.
    fn growth<'w>(&self, writes: impl Iterator<Item = (KeyHash, &'w [u8], Option<&'w Edited>)>) -> i64 {
        let mut growth = 0;
        let mut grown_shards = Vec::new();
        for (hash, key, new) in writes {
            let before = self.locked.cell(hash, key);
            growth += cell_growth(key, before.as_deref(), new);
            if before.is_none() && new.is_some() {
                let shard = self.store.shard_of(hash);
                let table = self.locked.shard(shard).growth_bytes(hash);
                if table > 0
                    && let Err(place) = grown_shards.binary_search(&shard)
                {
                    grown_shards.insert(place, shard);
                    growth += table;
                }
            }
        }
        growth
    }

    /// Has the changes take effect before the shards are unlocked, so that messages can follow them and wait for their
    /// group. If there are events, readers wait instead: one who has seen a change must not add a later event first.
    pub fn end_changes(&mut self, has_events: bool) {
        self.store.table.journal.end_together();
        if has_events {
            self.locked.bar_readers();
        } else {
            self.locked.show_before_messages();
        }
    }

    /// Changes a key as [`Store::update`] does.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the effect needs memory beyond the limit; then nothing was changed. For a cache that is no
    /// more final than the error of [`write_all`](Self::write_all).
    pub fn update<'v, R>(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        self.store.update_entry(self.locked.entry(hash, key), key, clock, decide).map_err(Unstored::limit)
    }
}
