//! The table in cache mode: samples cells to find some to evict.
//!
//! Invariant: a [`Search`] either sleeps on shards, for a caller that holds none, or skips those that are taken,
//! perhaps by the caller. It counts these, so that its caller can tell a store without evictable keys from one whose
//! shards are locked. [`uses`](crate::table::uses) has the policy.

use super::{LockMode, ShardWouldBlock, Table};
use crate::cell::Cell;
use crate::cell::unresolved::is_locked;
use crate::config::SKIPPED_SHARDS_MAX;
use crate::lock_free::processor::prefetch;
use crate::lock_free::slots::WINDOW_PLACES;
use crate::observe::flags::Fate;
use crate::table::shard::Found;
use crate::table::uses::{Chosen, Sample, age};
use crate::table::writer::{Exclusive, Writer, signed};
use annulus_core::notification::KeyEvent;
use annulus_core::space::{IMPORT_KEY_PREFIX, Space};
use annulus_core::types::{KeyHash, Token};

/// Which cells may be evicted.
#[derive(Clone, Copy)]
pub(crate) struct Evictable {
    pub(crate) must_expire: bool,
    /// Whether only the strings of database 0 may go, apart from the positions of an import.
    pub(crate) must_be_plain: bool,
}

impl Evictable {
    /// The test as far as the pointer tells.
    #[inline(always)]
    fn may_include(self, cell: &Cell) -> bool {
        !cell.is_dead() & (cell.expires() | !self.must_expire)
    }

    /// Whether a cell is such a value of a client, and no transaction holds it.
    pub(crate) fn includes(self, cell: &Cell) -> bool {
        self.may_include(cell)
            && cell.space().is_database()
            && !is_locked(Some(cell))
            && (!self.must_be_plain || is_plain(cell))
    }
}

fn is_plain(cell: &Cell) -> bool {
    cell.space() == Space::DEFAULT
        && !cell.value_type().is_collection()
        && !cell.key().starts_with(IMPORT_KEY_PREFIX.as_bytes())
}

/// One look for cells to evict.
pub(crate) struct Search {
    evictable: Evictable,
    lock_mode: LockMode,
    skipped: u32,
}

impl Search {
    /// A search that never waits, and that ends early if many shards are locked.
    pub(crate) const fn skipping(evictable: Evictable) -> Self {
        Self { evictable, lock_mode: LockMode::Skips, skipped: 0 }
    }

    /// A search that misses no shard. Its thread must hold none.
    pub(crate) const fn sleeping(evictable: Evictable) -> Self {
        Self { evictable, lock_mode: LockMode::Sleeps, skipped: 0 }
    }

    /// Whether it may have missed cells.
    pub(crate) const fn has_skipped(&self) -> bool {
        self.skipped > 0
    }

    const fn gives_up(&self) -> bool {
        self.skipped >= SKIPPED_SHARDS_MAX
    }

    /// Gets a shard by `lock`, or counts it as skipped.
    #[inline]
    fn lock<G>(&mut self, lock: impl FnOnce(LockMode) -> Result<G, ShardWouldBlock>) -> Option<G> {
        let shard = Table::feign_locked(self.lock_mode).and_then(|()| lock(self.lock_mode));
        self.skipped += u32::from(shard.is_err());
        shard.ok()
    }
}

/// The bits of a sample's number: the highest ones choose its shard, and those from here on its place.
const PLACE_SHIFT: u32 = 16;
const SHARD_SHIFT: u32 = 40;

/// The number of the sample with this index. Its parts are multiples of the golden ratio and of the roots of 2 and 3,
/// which cover the table evenly. Random samples would often meet the same keys several times, and evict new ones.
pub(crate) const fn sample_number(index: u64) -> u64 {
    let shard = index.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let place = index.wrapping_mul(0x6a09_e667_f3bc_c909);
    // A small table looks only at the low bits of a window's number.
    let place = place.reverse_bits() << (PLACE_SHIFT + WINDOW_PLACES.ilog2()) & ((1 << SHARD_SHIFT) - 1);
    shard >> SHARD_SHIFT << SHARD_SHIFT
        | place
        | index.wrapping_mul(0xbb67_ae85_84ca_a73b) >> (64 - PLACE_SHIFT)
}

/// The place at which a sample begins in each shard.
const fn place_of(number: u64) -> usize {
    (number >> PLACE_SHIFT) as usize
}

impl Table {
    /// Prefetches where a sample with this number begins.
    pub(crate) fn prefetch_sample(&self, random: u64) {
        let (_, _, head, lock) = self.parts_of(Token(random).hash());
        prefetch(std::ptr::from_ref(lock).addr());
        head.prefetch_windows(place_of(random));
    }

    /// The shards that may have evictable cells, from the one that `random` selects on.
    fn shards_with(&self, evictable: Evictable, random: u64) -> impl Iterator<Item = usize> {
        let first = self.shard_of(Token(random));
        let shards = (first..self.shards()).chain(0..first).filter(|shard| !self.is_vacant(*shard));
        shards.filter(move |shard| !evictable.must_expire || self.notes.expiring(*shard) > 0)
    }

    /// Whether the evictable cells that the search finds take at least `bytes`.
    pub(crate) fn can_free(&self, search: &mut Search, random: u64, mut bytes: i64) -> bool {
        if bytes <= 0 {
            return true;
        }
        let evictable = search.evictable;
        for index in self.shards_with(evictable, random) {
            if search.gives_up() {
                break;
            }
            let Some(shard) = search.lock(|lock_mode| self.shared(index, lock_mode)) else { continue };
            for cell in shard.cells().filter(|cell| evictable.includes(cell)) {
                bytes -= signed(cell.charged_bytes());
                if bytes <= 0 {
                    return true;
                }
            }
        }
        false
    }

    /// Compares evictable cells that `may_go`, among neighbours in as many shards as it takes to have a choice. Adds
    /// the number of those to `shards`.
    pub(crate) fn sample(
        &self,
        search: &mut Search,
        random: u64,
        may_go: impl Fn(&Cell) -> bool,
        shards: &mut usize,
    ) -> Sample {
        let evictable = search.evictable;
        let mut sample = self.uses.sample();
        for index in self.shards_with(evictable, random) {
            if !sample.goes_on(1) || search.gives_up() {
                break;
            }
            *shards += 1;
            let Some(shard) = search.lock(|lock_mode| self.exclusive(index, lock_mode)) else { continue };
            shard.visit_windows(place_of(random), |slots| {
                let choose = |cell: &Cell| {
                    (evictable.includes(cell) && may_go(cell)).then(|| KeyHash::of(cell.key(), self.seed))
                };
                sample.add(slots, |cell| evictable.may_include(cell), choose);
                sample.goes_on(slots.len() as u32)
            });
        }
        self.age(evictable, random, sample.steps_to_age(random));
        sample
    }

    /// Ages the cells that a sample with this number passes in so many steps.
    fn age(&self, evictable: Evictable, random: u64, steps: u32) {
        let mut steps = i64::from(steps);
        let mut shards = self.shards_with(evictable, random);
        while steps > 1
            && let Some(index) = shards.next()
        {
            steps -= 1;
            let Ok(shard) = self.exclusive(index, LockMode::Skips) else { continue };
            shard.visit_windows(place_of(random), |slots| {
                age(slots, |cell| evictable.may_include(cell));
                steps -= slots.len() as i64;
                steps > 0
            });
        }
    }

    /// Locks the shard of a cell that was chosen, and passes its slot to `act`, unless it was changed meanwhile.
    pub(crate) fn with_chosen<R>(
        &self,
        search: &mut Search,
        chosen: Chosen,
        act: impl FnOnce(Writer<'_>, Found<'_>) -> R,
    ) -> Option<R> {
        let mut shard =
            search.lock(|lock_mode| self.exclusive(self.shard_of(chosen.hash.token()), lock_mode))?;
        let writer = shard.writer();
        let found = writer.shard().find_by(chosen.hash, |cell| chosen.is(cell))?;
        Some(act(writer, found))
    }

    /// Removes a cell; returns the bytes that this frees, in the table too.
    pub(crate) fn evict(&self, search: &mut Search, chosen: Chosen) -> Option<i64> {
        self.with_chosen(search, chosen, |mut writer, found| {
            let cell = &*found.cell;
            let hash = chosen.hash;
            self.notes.record_removed(writer.index, cell.version().stamp);
            self.notify_observers(writer.commit, cell, Fate::Lost);
            if self.journal.is_on() {
                self.journal.record_dropped(hash, cell.key(), cell.version().stamp);
            }
            writer.remove(hash, found);
            self.announcements.add_loss(cell, KeyEvent::Evicted, || writer.show());
            signed(cell.charged_bytes()) - writer.shrink_if_sparse()
        })
    }
}
