//! The table in cache mode: counts the uses of cells, and samples cells to find one to evict.
//!
//! Invariant: nothing here waits for the exclusive lock of a shard. A shard that is locked, perhaps by the caller, is
//! left out. [`uses`](crate::uses) has the policy.

use dashmap::RwLockWriteGuard;

use super::locks::Reading;
use super::{Patience, Shard, ShardTaken, Table, cell_at, cells_from, cells_of, signed, take_at};
use crate::cell::Cell;
use crate::observers::Fate;
use crate::unresolved::is_locked;
use crate::uses::Uses;
use annulus_core::message::notification::KeyEvent;
use annulus_core::types::{KeyHash, Token};

/// Which cells may be evicted.
#[derive(Clone, Copy)]
pub(crate) struct Evictable {
    pub(crate) must_expire: bool,
}

impl Evictable {
    /// The test as far as the pointer tells.
    fn may_include(self, cell: &Cell) -> bool {
        !cell.is_dead() && (cell.expires() || !self.must_expire)
    }

    /// Whether a cell is such a value of a client, and no transaction holds it.
    fn includes(self, cell: &Cell) -> bool {
        self.may_include(cell) && cell.space().is_database() && !is_locked(Some(cell))
    }
}

/// A cell that was chosen for eviction, with the lock of its shard.
pub(crate) struct Chosen<'t> {
    index: usize,
    shard: RwLockWriteGuard<'t, Shard>,
    slot: usize,
}

impl Chosen<'_> {
    pub(crate) fn cell(&self) -> &Cell {
        cell_at(&self.shard, self.slot).expect("it was found under this lock")
    }
}

impl Table {
    /// Counts a read of a key, whose shard the caller has locked. That lock may be released in between.
    #[cold]
    #[inline(never)]
    pub(super) fn count_read<'t>(
        &'t self,
        shard: Reading<'t>,
        hash: KeyHash,
        key: &[u8],
        patience: Patience,
    ) -> Result<Reading<'t>, ShardTaken> {
        let found = shard.get(hash.0, |(cell, _)| cell.has_key(key));
        if !found.is_some_and(|(cell, _)| Uses::would_count(cell)) {
            return Ok(shard);
        }
        drop(shard);
        let index = self.shard_of(hash.token());
        if let Some(mut shard) = self.try_write(index)
            && let Some((cell, _)) = shard.get_mut(hash.0, |(cell, _)| cell.has_key(key))
        {
            self.uses.count(hash, cell);
        }
        self.reading(index, patience)
    }

    /// Counts a use of the key with this hash, unless a thread has locked its shard.
    #[inline(never)]
    pub(crate) fn count_use(&self, hash: KeyHash) {
        let index = self.shard_of(hash.token());
        let would_count = |shard: &Shard| {
            let found = shard.get(hash.0, |(cell, _)| KeyHash::of(cell.key(), self.seed) == hash);
            found.is_some_and(|(cell, _)| Uses::would_count(cell))
        };
        let is_due = self.lock(index).try_read().is_some_and(|shard| would_count(&shard));
        if is_due && let Some(mut shard) = self.try_write(index) {
            self.count_use_in(&mut shard, hash);
        }
    }

    pub(super) fn count_use_in(&self, shard: &mut Shard, hash: KeyHash) {
        if let Some((cell, _)) = shard.get_mut(hash.0, |(cell, _)| KeyHash::of(cell.key(), self.seed) == hash)
        {
            self.uses.count(hash, cell);
        }
    }

    /// The shards that may have evictable cells, from the one that `random` selects on.
    fn shards_with(&self, evictable: Evictable, random: u64) -> impl Iterator<Item = usize> {
        let first = self.shard_of(Token(random));
        let shards = (first..self.shards()).chain(0..first).filter(|shard| !self.is_vacant(*shard));
        shards.filter(move |shard| !evictable.must_expire || self.notes.expiring(*shard) > 0)
    }

    /// Whether the evictable cells take at least `bytes`.
    pub(crate) fn can_free(&self, evictable: Evictable, random: u64, mut bytes: i64) -> bool {
        let mut shards = self.shards_with(evictable, random).filter_map(|index| self.lock(index).try_read());
        bytes <= 0
            || shards.any(|shard| {
                cells_of(&shard).filter(|cell| evictable.includes(cell)).any(|cell| {
                    bytes -= signed(cell.charged_bytes());
                    bytes <= 0
                })
            })
    }

    /// Chooses an evictable cell that `may_go`, among neighbours in as many shards as it takes to have a choice. Adds
    /// the number of those to `shards`.
    pub(crate) fn choose(
        &self,
        evictable: Evictable,
        random: u64,
        may_go: impl Fn(&Cell) -> bool,
        shards: &mut usize,
    ) -> Option<Chosen<'_>> {
        let (mut sample, mut chosen) = (self.uses.sample(random), None);
        for index in self.shards_with(evictable, random) {
            if !sample.step() {
                break;
            }
            *shards += 1;
            let Some(mut shard) = self.try_write(index) else { continue };
            let mut best = None;
            for (slot, cell) in cells_from(&mut shard, (random >> 16) as u32 as usize) {
                if !sample.step() {
                    break;
                }
                if evictable.may_include(cell) && sample.add(cell, |it| evictable.includes(it) && may_go(it))
                {
                    best = Some(slot);
                }
            }
            if let Some(slot) = best {
                chosen = Some(Chosen { index, shard, slot });
            }
        }
        self.uses.conclude(&sample);
        chosen
    }

    /// Removes a cell; returns it with the change in the table's size.
    pub(crate) fn evict(&self, Chosen { index, mut shard, slot }: Chosen<'_>) -> (Cell, i64) {
        let cell = take_at(&mut shard, slot).expect("it was found under this lock");
        self.notes.note_removed(index, cell.version().stamp);
        self.notes.count(index, -i32::from(cell.expires()), 0);
        self.tell_observers(&cell, Fate::Lost);
        if self.journal.is_on() {
            let hash = KeyHash::of(cell.key(), self.seed);
            self.journal.record_dropped(hash, cell.key(), cell.version().stamp);
        }
        self.notes.spaces.subtract(index, &cell);
        self.announcements.add(cell.key(), KeyEvent::Evicted);
        (cell, self.shrink_if_sparse(index, &mut shard))
    }
}
