//! The locks of several shards, which one thread holds together.
//!
//! Invariant: a thread sleeps on a shard only while all that it holds are lower ones, so there are no deadlocks. It may
//! try any further shard. Only this and [`found_keys`](super::found_keys) hold more than one.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering, fence};

use smallvec::SmallVec;

use super::locks::{Committing, Guard};
use super::{Access, LockMode, ShardWouldBlock, Table};
use crate::cell::CellRef;
use crate::observe::flags::Observers;
use crate::table::commit::Commit;
use crate::table::entry::Entry;
use crate::table::shard::{Found, Shard};
use crate::table::writer::Writer;
use annulus_core::space::Spaces;
use annulus_core::types::KeyHash;

/// Up to so many indexes are sorted in place even in a store with few shards, which spares an allocation.
const SORTED_INDEXES_MAX: usize = 256;

/// The indexes of shards. Those of a short command need no allocation.
type Indexes = SmallVec<usize, 16>;

/// One of several locked shards.
struct LockedShard<'t> {
    guard: Guard<'t>,
    index: u32,
    /// The slot of the last key that was found there, until the shard is changed, and the low bits of its hash. Few
    /// keys of a transaction or a script share a shard, so each is looked up once.
    slot: Cell<Option<&'t AtomicU64>>,
    hash_bits: Cell<u32>,
}

impl<'t> LockedShard<'t> {
    #[inline(always)]
    const fn new(index: usize, guard: Guard<'t>) -> Self {
        Self { guard, index: index as u32, slot: Cell::new(None), hash_bits: Cell::new(0) }
    }

    #[inline(always)]
    const fn index(&self) -> usize {
        self.index as usize
    }

    /// The slot of this key, if it is the last one that was found.
    #[inline(always)]
    fn recall(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'t>> {
        let slot = self.slot.get().filter(|_| self.hash_bits.get() == hash.0 as u32)?;
        // SAFETY: the shard is locked, and has not changed since a cell was found in the slot.
        Some(unsafe { Found::of((slot, slot.load(Ordering::Relaxed))) }).filter(|it| it.cell.has_key(key))
    }
}

/// Several locked shards.
pub(crate) struct Locked<'t> {
    pub(crate) access: Access,
    /// The shards, ascending. Those of one or two keys need no allocation.
    guards: SmallVec<LockedShard<'t>, 2>,
    /// Whether readers take the locks of its shards.
    bars_readers: bool,
    committing: Committing<'t>,
}

impl Drop for Locked<'_> {
    #[inline]
    fn drop(&mut self) {
        self.committing.finish();
    }
}

/// The shards that a thread has locked.
pub(crate) trait ShardGuards {
    /// The shard with this index, which must be locked.
    fn shard(&self, index: usize) -> &Shard;
}

impl ShardGuards for Locked<'_> {
    #[inline(always)]
    fn shard(&self, index: usize) -> &Shard {
        assert!(self.place_of(index).is_some(), "locked by the caller");
        // SAFETY: its lock is held.
        unsafe { self.committing.table.heads[index].locked() }
    }
}

impl Table {
    /// Locks the shards of `hashes`, or none of them.
    #[inline]
    pub(crate) fn lock_all(
        &self,
        hashes: impl Iterator<Item = KeyHash>,
        access: Access,
        lock_mode: LockMode,
    ) -> Result<Locked<'_>, ShardWouldBlock> {
        self.simulate_contention(lock_mode)?;
        // One test serves all shards, because an operation that begins now passes a later sleeper only once.
        if !self.is_uncongested() {
            return self.lock_all_congested(hashes, access, lock_mode);
        }
        let mut indexes = hashes.map(|hash| self.shard_of(hash.token()));
        let mut locked = Locked::none(self, access);
        let Some(first) = indexes.next() else { return Ok(locked) };
        let try_at_once = |index| self.try_guard(index, access);
        match indexes.find(|index| *index != first) {
            None => locked.lock_next(first, lock_mode, try_at_once)?,
            Some(second) => {
                let mut all = Indexes::from([first.min(second), first.max(second)]);
                all.extend(indexes);
                locked.lock_ascending(&mut all, lock_mode, try_at_once)?;
            }
        }
        Ok(locked)
    }

    #[cold]
    #[inline(never)]
    fn lock_all_congested(
        &self,
        hashes: impl Iterator<Item = KeyHash>,
        access: Access,
        lock_mode: LockMode,
    ) -> Result<Locked<'_>, ShardWouldBlock> {
        if access == Access::Exclusive {
            self.admit_writer(lock_mode)?;
        }
        let mut locked = Locked::none(self, access);
        let mut indexes = hashes.map(|hash| self.shard_of(hash.token())).collect();
        locked.lock_ascending(&mut indexes, lock_mode, |_| None)?;
        Ok(locked)
    }
}

/// Sorts the indexes of shards, and removes repeated ones. Many of them are sorted in linear time.
#[inline]
fn sort_distinct(indexes: &mut Indexes, shards: usize) {
    if indexes.len() <= (shards / 4).max(SORTED_INDEXES_MAX) {
        indexes.sort_unstable();
        indexes.dedup();
        return;
    }
    let mut is_listed = vec![false; shards];
    for index in indexes.drain(..) {
        is_listed[index] = true;
    }
    indexes.extend((0..shards).filter(|index| is_listed[*index]));
}

impl<'t> Locked<'t> {
    #[inline(always)]
    fn none(table: &'t Table, access: Access) -> Self {
        let committing = Committing { table, commit: Commit::default() };
        Self { access, guards: SmallVec::new(), bars_readers: false, committing }
    }

    /// Locks each shard by `try_at_once`, or else through its queue.
    fn lock_ascending(
        &mut self,
        indexes: &mut Indexes,
        lock_mode: LockMode,
        try_at_once: impl Fn(usize) -> Option<Guard<'t>>,
    ) -> Result<(), ShardWouldBlock> {
        if !indexes.is_sorted_by(|lower, higher| lower < higher) {
            sort_distinct(indexes, self.committing.table.shards());
        }
        self.guards.reserve(indexes.len());
        indexes.iter().try_for_each(|index| self.lock_next(*index, lock_mode, &try_at_once))
    }

    /// Does that for a shard above those that it has.
    #[inline(always)]
    fn lock_next(
        &mut self,
        index: usize,
        lock_mode: LockMode,
        try_at_once: impl Fn(usize) -> Option<Guard<'t>>,
    ) -> Result<(), ShardWouldBlock> {
        let guard = match try_at_once(index) {
            Some(guard) => guard,
            None => self.committing.table.contend_for_guard(index, self.access, lock_mode)?,
        };
        self.guards.push(LockedShard::new(index, guard));
        Ok(())
    }

    /// Locks the shard of a hash too, which is not locked yet. It never sleeps, because the shard may be a lower one.
    pub(crate) fn add(&mut self, hash: KeyHash) -> Result<(), ShardWouldBlock> {
        // A thread that may write has begun a commit, which the simulator must not interrupt.
        if self.access == Access::Shared {
            self.committing.table.let_others_run();
        }
        Table::feign_locked(LockMode::Spins)?;
        let table = self.committing.table;
        let index = table.shard_of(hash.token());
        assert!(self.place_of(index).is_none(), "no shard is locked twice");
        let guard = match table.is_uncongested().then(|| table.try_guard(index, self.access)) {
            Some(Some(guard)) => guard,
            _ => table.contend_for_guard(index, self.access, LockMode::Spins)?,
        };
        let place = self.guards.partition_point(|other| other.index() < index);
        self.guards.insert(place, LockedShard::new(index, guard));
        if self.bars_readers {
            self.committing.commit.bar_readers(&self.committing.table.outlets, index);
            fence(Ordering::SeqCst);
        }
        Ok(())
    }

    /// Has readers take the locks of these shards, and of further ones, if they are exclusive. Returns whether they
    /// could do without until now.
    pub(crate) fn bar_readers(&mut self) -> bool {
        if self.access == Access::Shared || std::mem::replace(&mut self.bars_readers, true) {
            return false;
        }
        let Committing { table, commit } = &mut self.committing;
        self.guards.iter().for_each(|shard| commit.bar_readers(&table.outlets, shard.index()));
        fence(Ordering::SeqCst);
        true
    }

    /// Keeps DBSIZE from counting without locks, until these are released.
    #[inline]
    pub(crate) fn begin_counting(&mut self) {
        self.committing.commit.begin_counting(&self.committing.table.notes.spaces);
    }

    /// Has the changes so far take effect before the thread looks who listens to them.
    pub(crate) fn show_before_messages(&mut self) {
        self.committing.commit.show_before_messages(&self.committing.table.outlets);
    }

    #[inline(always)]
    fn place_of(&self, index: usize) -> Option<usize> {
        match &self.guards[..] {
            [only] => (only.index() == index).then_some(0),
            [first, second] => {
                (first.index() == index).then_some(0).or((second.index() == index).then_some(1))
            }
            guards if guards.len() == self.committing.table.shards() => Some(index),
            guards => guards.binary_search_by_key(&index, LockedShard::index).ok(),
        }
    }

    #[inline]
    fn place(&self, hash: KeyHash) -> Option<usize> {
        self.place_of(self.committing.table.shard_of(hash.token()))
    }

    /// Whether the shard of this hash is locked.
    #[inline]
    pub(crate) fn covers(&self, hash: KeyHash) -> bool {
        self.place(hash).is_some()
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.guards.is_empty()
    }

    /// Whether every shard is locked.
    #[inline]
    pub(crate) fn covers_all(&self) -> bool {
        self.guards.len() == self.committing.table.shards()
    }

    /// The cell of the key, whose shard must be locked.
    #[inline]
    pub(crate) fn cell(&self, hash: KeyHash, key: &[u8]) -> Option<CellRef<'_>> {
        let table = self.committing.table;
        table.journal.record_seen(hash);
        let locked = &self.guards[self.place(hash).expect("locked by the caller")];
        let found = locked.recall(hash, key).or_else(|| {
            // SAFETY: its lock is held, and the slot is forgotten before the shard is changed or unlocked.
            let found = unsafe { table.heads[locked.index()].locked() }.find(hash, key)?;
            locked.slot.set(Some(found.slot));
            locked.hash_bits.set(hash.0 as u32);
            Some(found)
        });
        found.map(|found| found.cell)
    }

    /// The writer of a shard, which must be locked exclusively.
    #[inline]
    pub(super) fn writer(&mut self, index: usize) -> Writer<'_> {
        self.writer_at(self.place_of(index).expect("locked by the caller"))
    }

    #[inline(always)]
    fn writer_at(&mut self, place: usize) -> Writer<'_> {
        let LockedShard { index, guard: Guard::Exclusive(lock), slot, .. } = &mut self.guards[place] else {
            unreachable!("only an exclusive lock allows a change")
        };
        slot.set(None);
        // SAFETY: the lock is that of this index.
        unsafe { self.committing.writer(*index as usize, lock) }
    }

    /// Counts a use of the key with this hash, whose shard must be locked.
    pub(crate) fn count_use(&self, hash: KeyHash) {
        let table = self.committing.table;
        let found = self.shard(table.shard_of(hash.token())).find_by(hash, |_| true);
        if let Some(found) = found {
            table.uses.count(hash, found);
        }
    }

    /// The slot of the key, whose shard must be locked exclusively.
    #[inline]
    pub(crate) fn entry(&mut self, hash: KeyHash, key: &[u8]) -> Entry<'_, Writer<'_>> {
        let table = self.committing.table;
        let place = self.place(hash).expect("locked by the caller");
        let found = self.guards[place].recall(hash, key);
        let writer = self.writer_at(place);
        if found.is_none() {
            return Entry::find(table, writer, hash, key);
        }
        if table.has(Observers::OF_LOOKUPS) {
            table.notify_of_entry(writer.shard(), hash, key);
        }
        // SAFETY: the shard has not changed since the key was found in it.
        unsafe { Entry::of(table, writer, hash, found) }
    }

    /// Notifies the observers that these spaces are about to be emptied. All shards must be locked exclusively.
    pub(super) fn notify_of_flush(&mut self, spaces: Spaces) {
        assert!(self.covers_all());
        let Committing { table, commit } = &mut self.committing;
        // SAFETY: their locks are held.
        table.notify_of_flush(commit, &table.heads.iter().map(|head| unsafe { head.locked() }), spaces);
    }
}

#[test]
fn few_and_many_indexes_are_sorted_and_distinct() {
    for count in [2, 256, 257, 1024, 1025, 5000] {
        let mut indexes = Indexes::from_iter((0..count).map(|number| number * 7919 % 3000));
        let expected = std::collections::BTreeSet::from_iter(indexes.iter().copied());
        sort_distinct(&mut indexes, 4096);
        assert!(indexes.into_iter().eq(expected), "{count}");
    }
}
