//! Changes the slots of a shard that is locked exclusively.
//!
//! Invariant: this is the only code that does so. It saves the former state for readers before each change, and retires
//! what it unlinks. The notes about the shard follow each change; observers and the memory account are left to callers.
#![allow(unsafe_code)]

use std::sync::atomic::AtomicU64;

use crate::cell::{Cell, CellRef};
use crate::lock_free::slots::{OwnedView, View, buckets_for, with_fingerprint};
use crate::lock_free::undo::Before;
use crate::memory::retired::Retiree;
use crate::table::commit::{Commit, Outlets};
use crate::table::shard::{Detached, Found, Head, Shard};
use crate::table::shard_notes::ShardNotes;
use annulus_core::types::KeyHash;

/// What a writer changes of a store.
#[derive(Clone, Copy)]
pub(crate) struct Parts<'w> {
    pub(crate) head: &'w Head,
    pub(crate) outlets: &'w Outlets,
    pub(crate) notes: &'w ShardNotes,
    pub(crate) seed: u64,
}

/// The right to change a shard.
pub(crate) struct Writer<'w> {
    parts: Parts<'w>,
    pub(crate) index: usize,
    pub(crate) commit: &'w mut Commit,
}

/// The exclusive lock of a shard, or a loan of it.
pub(crate) trait Exclusive: Sized {
    fn writer(&mut self) -> Writer<'_>;

    /// Drops it. The compiler does not inline a destructor that has many callers.
    #[inline(always)]
    fn unlock(self) {}
}

impl Exclusive for Writer<'_> {
    #[inline(always)]
    fn writer(&mut self) -> Writer<'_> {
        Writer { parts: self.parts, index: self.index, commit: self.commit }
    }
}

#[inline]
pub(crate) fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).expect("less than the address space")
}

impl<'w> Writer<'w> {
    /// # Safety
    /// The shard with this head is locked exclusively for `'w`. The commit is finished before the shard is unlocked,
    /// and ends only afterwards.
    #[inline(always)]
    pub(crate) const unsafe fn new(parts: Parts<'w>, index: usize, commit: &'w mut Commit) -> Self {
        Self { parts, index, commit }
    }

    /// The shard. Its slots that were found before it has settled must not be changed afterwards.
    #[inline(always)]
    pub(crate) fn shard(&self) -> &'w Shard {
        // SAFETY: the lock is held as long as the writer lives.
        unsafe { self.parts.head.locked() }
    }

    pub(crate) fn hash_of(&self, cell: &Cell) -> KeyHash {
        KeyHash::of(cell.key(), self.parts.seed)
    }

    /// Has the changes so far take effect.
    pub(crate) fn show(&mut self) {
        self.commit.show(self.parts.outlets);
    }

    /// Keeps a cell readable as it is, before these words of it are overwritten or it leaves its slot.
    #[inline(always)]
    pub(crate) fn save(&mut self, hash: KeyHash, cell: CellRef<'_>, words: &[AtomicU64]) {
        self.commit.save(self.parts.outlets, self.index, hash, &Before::Cell(cell.word(), words));
    }

    #[inline(always)]
    fn retire(&mut self, cell: CellRef<'_>) {
        // SAFETY: callers have just taken its word out of its slot.
        self.commit.retire(Retiree::Cell(unsafe { Cell::of_word(cell.word()) }));
    }

    /// Records that a key gets another cell, its first one, or none.
    #[inline(always)]
    fn count(&mut self, before: Option<&Cell>, after: Option<&Cell>) {
        let change =
            |is: fn(&Cell) -> bool| i32::from(after.is_some_and(is)) - i32::from(before.is_some_and(is));
        let notes = self.parts.notes;
        let dead = change(Cell::is_dead);
        if before.is_some() != after.is_some() || dead != 0 {
            self.commit.begin_counting(&notes.spaces);
        }
        notes.count(self.index, change(Cell::expires), dead);
        match (before, after) {
            (_, Some(cell)) => notes.spaces.exchange(self.index, before, cell),
            (Some(cell), None) => notes.spaces.subtract(self.index, cell),
            (None, None) => {}
        }
    }

    /// Replaces the cell of a slot by another one of the same key.
    #[inline]
    pub(crate) fn replace(&mut self, hash: KeyHash, found: Found<'_>, cell: Cell) {
        self.save(hash, found.cell, &[]);
        self.count(Some(&found.cell), Some(&cell));
        View::exchange(found.slot, with_fingerprint(cell.into_word(), hash.0));
        self.retire(found.cell);
    }

    /// Adds the cell of a new key; returns the growth of the slots in bytes.
    #[inline]
    pub(crate) fn insert(&mut self, hash: KeyHash, cell: Cell) -> i64 {
        let shard = self.shard();
        let mut growth = 0;
        let (view, slot) = loop {
            match shard.view().and_then(|view| Some((view, view.vacancy(hash.0)?))) {
                Some(vacancy) => break vacancy,
                None => growth += self.settle(shard.grown_buckets()),
            }
        };
        self.commit.save(self.parts.outlets, self.index, hash, &Before::Absent(cell.lend().word()));
        self.count(None, Some(&cell));
        view.fill(slot, with_fingerprint(cell.into_word(), hash.0));
        growth
    }

    /// Removes the cell of a slot. It can still be read until the shard is unlocked.
    #[inline]
    pub(crate) fn remove(&mut self, hash: KeyHash, found: Found<'_>) {
        self.save(hash, found.cell, &[]);
        self.count(Some(&found.cell), None);
        self.parts.notes.count_removal(self.index);
        self.shard().view().expect("it has a slot").clear(found.slot);
        self.retire(found.cell);
    }

    /// Returns the change of the slots in bytes, after cells were removed.
    #[inline]
    pub(crate) fn shrink_if_sparse(&mut self) -> i64 {
        let shard = self.shard();
        match shard.shrunk_buckets(shard.len()) {
            None => 0,
            Some(_) if shard.len() == 0 => {
                let bytes = signed(shard.bytes());
                self.renew(None);
                -bytes
            }
            Some(buckets) => self.settle(buckets),
        }
    }

    /// Publishes a table with all keys and so many buckets; returns the growth in bytes.
    #[inline(never)]
    pub(super) fn settle(&mut self, buckets: usize) -> i64 {
        let before = self.shard().bytes();
        self.renew(Some(self.shard().settled(buckets, self.parts.seed, |_| true)));
        signed(self.shard().bytes()) - signed(before)
    }

    /// Publishes a view with the same cells. No reader notices that, so it needs no undo record.
    pub(crate) fn renew(&mut self, view: Option<OwnedView<AtomicU64>>) {
        // SAFETY: the lock is exclusive, and the former view is retired.
        let former = unsafe { self.parts.head.published.publish(view) };
        if let Some(former) = former {
            self.commit.retire(Retiree::View(former));
        }
    }

    /// Detaches the `count` cells that are gone, as the only change of the shard in this commit, and without counting
    /// them. That takes constant time if they are all.
    ///
    /// # Safety
    /// The result is dropped only after a grace period that begins when the commit is finished.
    pub(crate) unsafe fn detach(
        &mut self,
        count: usize,
        is_gone: impl Fn(&Cell) -> bool,
    ) -> Option<Detached> {
        let shard = self.shard();
        let head = self.parts.head;
        let buckets = shard.view()?.buckets();
        let kept = shard.len() - count;
        let (new, some) = (kept > 0)
            .then(|| {
                let buckets = shard.shrunk_buckets(kept).unwrap_or(buckets).max(buckets_for(kept));
                let gone = shard.cells().filter(|cell| is_gone(cell)).map(CellRef::word);
                (shard.settled(buckets, self.parts.seed, |cell| !is_gone(cell)), gone.collect())
            })
            .unzip();
        self.commit.save(self.parts.outlets, self.index, KeyHash(0), &Before::View(head.published.address()));
        self.parts.notes.count_removal(self.index);
        // SAFETY: the lock is exclusive, the new view lacks these cells, and the caller delays their end.
        unsafe { head.published.publish(new).map(|view| Detached::new(view, some)) }
    }
}
