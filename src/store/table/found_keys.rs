//! The one or two keys of a command, under the locks of their shards, each looked up once.
//!
//! Invariant: as in [`several`](super::several), the lower shard is locked first. A slot serves one change, and only as
//! the first one in its shard, because a change may move the others.
#![allow(unsafe_code)]

use super::entry::Entry;
use super::locks::{Committing, Guard};
use super::shard::{Found, Shard};
use super::writer::Writer;
use super::{Access, LockMode, ShardWouldBlock, Table};
use crate::cell::CellRef;
use crate::observe::flags::Observers;
use crate::table::commit::Commit;
use annulus_core::types::KeyHash;

/// The locks of the shards of so many keys.
pub(crate) struct KeyShards<'t, const N: usize> {
    access: Access,
    indexes: [usize; N],
    /// A second key in the shard of the first one has none.
    guards: [Option<Guard<'t>>; N],
    committing: Committing<'t>,
}

impl<'t, const N: usize> KeyShards<'t, N> {
    #[inline(always)]
    pub(crate) fn lock(
        table: &'t Table,
        hashes: [KeyHash; N],
        access: Access,
        lock_mode: LockMode,
    ) -> Result<Self, ShardWouldBlock> {
        const { assert!(N == 1 || N == 2) };
        table.simulate_contention(lock_mode)?;
        let is_uncongested = table.is_uncongested();
        if !is_uncongested && access == Access::Exclusive {
            table.admit_writer(lock_mode)?;
        }
        let lock = |index| match is_uncongested.then(|| table.try_guard(index, access)) {
            Some(Some(guard)) => Ok(guard),
            _ => table.contend_for_guard(index, access, lock_mode),
        };
        let indexes = hashes.map(|hash| table.shard_of(hash.token()));
        let mut guards = [const { None }; N];
        let lower = usize::from(indexes[N - 1] < indexes[0]);
        guards[lower] = Some(lock(indexes[lower])?);
        if indexes[N - 1] != indexes[0] {
            guards[1 - lower] = Some(lock(indexes[1 - lower])?);
        }
        Ok(Self { access, indexes, guards, committing: Committing { table, commit: Commit::default() } })
    }

    #[inline(always)]
    fn shard(&self, number: usize) -> &'t Shard {
        // SAFETY: its lock is held, and callers in this file keep the result no longer than that.
        unsafe { self.committing.table.heads[self.indexes[number]].locked() }
    }

    /// Does what dropping it does, but inlined.
    #[inline(always)]
    pub(crate) fn unlock(self) {
        let mut all = std::mem::ManuallyDrop::new(self);
        all.committing.finish();
        all.guards.iter_mut().for_each(|guard| *guard = None);
        let Committing { table, commit } = &mut all.committing;
        commit.end(&table.outlets);
    }
}

impl<const N: usize> Drop for KeyShards<'_, N> {
    fn drop(&mut self) {
        self.committing.finish();
    }
}

/// The keys, which their numbers name.
pub(crate) struct FoundKeys<'l, 't, const N: usize> {
    shards: &'l mut KeyShards<'t, N>,
    keys: &'l [(KeyHash, &'l [u8]); N],
    found: [Option<Found<'l>>; N],
    /// Whether the shard of a key was changed since its lookup.
    is_outdated: [bool; N],
}

impl<'l, 't, const N: usize> FoundKeys<'l, 't, N> {
    /// Looks up the keys whose shards these are, and tells the observers.
    #[inline(always)]
    pub(crate) fn find(shards: &'l mut KeyShards<'t, N>, keys: &'l [(KeyHash, &'l [u8]); N]) -> Self {
        let table = shards.committing.table;
        let mut found = [None; N];
        for (number, &(hash, key)) in keys.iter().enumerate() {
            let shard = shards.shard(number);
            if table.has(Observers::OF_LOOKUPS) {
                match shards.access {
                    Access::Shared => table.notify_of_read(hash, key),
                    Access::Exclusive => table.notify_of_entry(shard, hash, key),
                }
            }
            found[number] = shard.find(hash, key);
        }
        Self { shards, keys, found, is_outdated: [false; N] }
    }

    #[inline(always)]
    pub(crate) const fn key(&self, number: usize) -> &'l [u8] {
        self.keys[number].1
    }

    #[inline(always)]
    fn found(&self, number: usize) -> Option<Found<'l>> {
        if self.is_outdated[number] {
            find_again(self.shards.shard(number), self.keys[number])
        } else {
            self.found[number]
        }
    }

    #[inline(always)]
    pub(crate) fn cell(&self, number: usize) -> Option<CellRef<'_>> {
        self.found(number).map(|found| found.cell)
    }

    /// Bytes by which a table would grow if this absent key got a cell.
    #[inline(always)]
    pub(crate) fn growth_bytes(&self, number: usize) -> i64 {
        self.shards.shard(number).growth_bytes(self.keys[number].0)
    }

    /// Has a cache count a use of a key that is not changed.
    #[inline(always)]
    pub(crate) fn count_use(&self, number: usize) {
        let table = self.shards.committing.table;
        if table.has(Observers::USES)
            && let Some(found) = self.found(number)
        {
            table.uses.count(self.keys[number].0, found);
        }
    }

    /// The slot of a key for a change.
    #[inline(always)]
    pub(crate) fn entry(&mut self, number: usize) -> Entry<'_, Writer<'_>> {
        let found = self.found(number);
        let KeyShards { indexes, guards, committing, .. } = &mut *self.shards;
        let index = indexes[number];
        for (is_outdated, other) in self.is_outdated.iter_mut().zip(&*indexes) {
            *is_outdated |= *other == index;
        }
        let Some(Guard::Exclusive(lock)) = &mut guards[if index == indexes[0] { 0 } else { number }] else {
            unreachable!("only an exclusive lock allows a change")
        };
        // SAFETY: the lock is that of this index, and the shard has not changed since the key was found in it.
        unsafe { Entry::of(committing.table, committing.writer(index, lock), self.keys[number].0, found) }
    }
}

#[cold]
fn find_again<'s>(shard: &'s Shard, (hash, key): (KeyHash, &[u8])) -> Option<Found<'s>> {
    shard.find(hash, key)
}
