//! The table in cache mode: samples cells to find one to evict.
//!
//! Invariant: nothing here waits for the exclusive lock of a shard. A shard that is locked, perhaps by the caller, is
//! left out. [`uses`](crate::uses) has the policy.

use super::{Table, Writing};
use crate::cell::{Cell, CellRef};
use crate::observers::Fate;
use crate::shard::{Found, prefetch};
use crate::unresolved::is_locked;
use crate::writer::{Exclusive, signed};
use annulus_core::config::cache::SAMPLED_UNUSED_MIN;
use annulus_core::message::notification::KeyEvent;
use annulus_core::types::Token;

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
    shard: Writing<'t>,
    slot: usize,
}

impl Chosen<'_> {
    pub(crate) fn cell(&self) -> CellRef<'_> {
        self.shard.numbered(self.slot).expect("it was found under this lock").cell
    }
}

/// The same slots. The cells on probation, whose versions a sample compares, are fetched several at a time.
fn fetching_unused<'s>(
    mut slots: impl Iterator<Item = (usize, Found<'s>)>,
) -> impl Iterator<Item = (usize, Found<'s>)> {
    let (mut some, mut next) = ([None; SAMPLED_UNUSED_MIN as usize], SAMPLED_UNUSED_MIN as usize);
    let fetch = |(_, found): &(_, Found<'_>)| {
        if found.cell.uses() == 0 {
            prefetch(found.cell.address());
        }
    };
    std::iter::from_fn(move || {
        if next == some.len() {
            some.fill_with(|| slots.next().inspect(fetch));
            next = 0;
        }
        next += 1;
        some[next - 1]
    })
}

impl Table {
    /// The shards that may have evictable cells, from the one that `random` selects on.
    fn shards_with(&self, evictable: Evictable, random: u64) -> impl Iterator<Item = usize> {
        let first = self.shard_of(Token(random));
        let shards = (first..self.shards()).chain(0..first).filter(|shard| !self.is_vacant(*shard));
        shards.filter(move |shard| !evictable.must_expire || self.notes.expiring(*shard) > 0)
    }

    /// Whether the evictable cells take at least `bytes`.
    pub(crate) fn can_free(&self, evictable: Evictable, random: u64, mut bytes: i64) -> bool {
        let mut shards = self.shards_with(evictable, random).filter_map(|index| self.try_reading(index));
        bytes <= 0
            || shards.any(|shard| {
                shard.cells().filter(|cell| evictable.includes(cell)).any(|cell| {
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
            let Some(shard) = self.try_write(index) else { continue };
            let mut best = None;
            for (slot, found) in fetching_unused(shard.slots_from((random >> 16) as u32 as usize, usize::MAX))
            {
                if !sample.step() {
                    break;
                }
                if evictable.may_include(&found.cell)
                    && sample.add(found, |it| evictable.includes(it) && may_go(it))
                {
                    best = Some(slot);
                }
            }
            if let Some(slot) = best {
                chosen = Some(Chosen { shard, slot });
            }
        }
        self.uses.conclude(&sample);
        chosen
    }

    /// Removes a cell; returns the bytes that this frees, in the table too.
    pub(crate) fn evict(&self, Chosen { mut shard, slot }: Chosen<'_>) -> i64 {
        let mut writer = shard.writer();
        let found = writer.shard().numbered(slot).expect("it was found under this lock");
        let (cell, hash) = (&*found.cell, writer.hash_of(&found.cell));
        self.notes.note_removed(writer.index, cell.version().stamp);
        self.tell_observers(writer.commit, cell, Fate::Lost);
        if self.journal.is_on() {
            self.journal.record_dropped(hash, cell.key(), cell.version().stamp);
        }
        writer.remove(hash, found);
        self.announcements.add_showing(cell.key(), [Some(KeyEvent::Evicted)], || writer.show());
        signed(cell.charged_bytes()) - writer.shrink_if_sparse()
    }
}
