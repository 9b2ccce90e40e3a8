//! The locks of several shards, which one thread holds together.
//!
//! Invariant: a thread sleeps on a shard only while all that it holds are lower ones, so there are no deadlocks. It may
//! try any further shard. This is the only way to hold more than one.

use super::locks::Guard;
use super::{Access, Patience, Shard, ShardTaken, Table};
use crate::cell::Cell;
use crate::entry::Entry;
use annulus_core::types::KeyHash;

/// Several locked shards.
pub(crate) struct Locked<'t> {
    table: &'t Table,
    pub(crate) access: Access,
    /// The shard and its index, if there is exactly one. Otherwise they are in `several`, by ascending indexes.
    only: Option<(usize, Guard<'t>)>,
    several: Vec<(usize, Guard<'t>)>,
}

/// The shards that a thread has locked.
pub(crate) trait HeldShards {
    /// The shard with this index, which must be locked.
    fn shard(&self, index: usize) -> &Shard;
}

impl HeldShards for Locked<'_> {
    #[inline(always)]
    fn shard(&self, index: usize) -> &Shard {
        let shards = self.only.as_ref().map_or(&self.several[..], std::slice::from_ref);
        &shards[self.place_of(index).expect("locked by the caller")].1
    }
}

impl Table {
    /// Locks the shards of `hashes`, or none of them.
    #[inline]
    pub(crate) fn lock_all(
        &self,
        hashes: impl Iterator<Item = KeyHash>,
        access: Access,
        patience: Patience,
    ) -> Result<Locked<'_>, ShardTaken> {
        self.before_lock(patience)?;
        let mut indexes = hashes.map(|hash| self.shard_of(hash.token()));
        let mut locked = Locked { table: self, access, only: None, several: Vec::new() };
        let Some(first) = indexes.next() else { return Ok(locked) };
        // Most programs have one key, and allocate nothing here.
        let Some(second) = indexes.find(|index| *index != first) else {
            locked.only = Some((first, self.guard(first, access, patience)?));
            return Ok(locked);
        };
        let mut all = Vec::with_capacity(2 + indexes.size_hint().0);
        all.extend([first, second].into_iter().chain(indexes));
        locked.lock_ascending(all, patience)?;
        Ok(locked)
    }
}

impl<'t> Locked<'t> {
    fn lock_ascending(&mut self, mut indexes: Vec<usize>, patience: Patience) -> Result<(), ShardTaken> {
        indexes.sort_unstable();
        indexes.dedup();
        self.several.reserve(indexes.len());
        for index in indexes {
            self.several.push((index, self.table.guard(index, self.access, patience)?));
        }
        Ok(())
    }

    /// Locks the shard of a hash too, which is not locked yet. It never sleeps, because the shard may be a lower one.
    pub(crate) fn add(&mut self, hash: KeyHash) -> Result<(), ShardTaken> {
        // A thread that may write has begun a commit, which the simulator must not interrupt.
        if self.access == Access::Shared {
            self.table.let_others_run();
        }
        Table::feign_taken(Patience::Spins)?;
        let index = self.table.shard_of(hash.token());
        let guard = self.table.guard(index, self.access, Patience::Spins)?;
        self.several.extend(self.only.take());
        self.several.insert(self.several.partition_point(|(other, _)| *other < index), (index, guard));
        Ok(())
    }

    #[inline(always)]
    fn place_of(&self, index: usize) -> Option<usize> {
        match self.only {
            Some((only, _)) => (only == index).then_some(0),
            None if self.covers_all() => Some(index),
            None => self.several.binary_search_by_key(&index, |(index, _)| *index).ok(),
        }
    }

    #[inline]
    fn place(&self, hash: KeyHash) -> Option<usize> {
        self.place_of(self.table.shard_of(hash.token()))
    }

    /// Whether the shard of this hash is locked.
    #[inline]
    pub(crate) fn covers(&self, hash: KeyHash) -> bool {
        self.place(hash).is_some()
    }

    /// Whether every shard is locked.
    #[inline]
    pub(crate) fn covers_all(&self) -> bool {
        self.several.len() == self.table.shards()
    }

    /// The cell of the key, whose shard must be locked.
    pub(crate) fn cell(&self, hash: KeyHash, key: &[u8]) -> Option<&Cell> {
        self.table.journal.note_seen(hash);
        let shard = self.shard(self.table.shard_of(hash.token()));
        shard.get(hash.0, |(cell, _)| cell.has_key(key)).map(|(cell, _)| cell)
    }

    #[inline]
    fn shard_mut(&mut self, hash: KeyHash) -> (usize, &mut Shard) {
        let place = self.place(hash).expect("locked by the caller");
        let (index, guard) = self.only.as_mut().unwrap_or_else(|| &mut self.several[place]);
        (*index, guard.shard_mut())
    }

    /// Counts a use of the key with this hash, whose shard must be locked exclusively.
    pub(crate) fn count_use(&mut self, hash: KeyHash) {
        let table = self.table;
        table.count_use_in(self.shard_mut(hash).1, hash);
    }

    /// The slot of the key, whose shard must be locked exclusively.
    pub(crate) fn entry(&mut self, hash: KeyHash, key: &[u8]) -> Entry<'_, &mut Shard> {
        let (table, (index, shard)) = (self.table, self.shard_mut(hash));
        Entry::find(table, shard, index, hash, key)
    }

    /// The shards by ascending indexes. Each stays locked until its guard is dropped.
    pub(super) fn into_guards(self) -> Vec<(usize, Guard<'t>)> {
        self.only.into_iter().chain(self.several).collect()
    }
}
