//! The cells of one shard, for a thread that holds its lock.
//!
//! Invariant: a slot has the word of a cell that the shard owns. No cell or view that was found under a lock is freed
//! before that lock is released, because the [commit](crate::table::commit) that unlinks it keeps it until then.
//! Readers may raise the count of uses in a slot at any time, so a cell is borrowed as a copy of its word.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering};

use crate::cell::{AGE_UNIT, Cell, CellRef, just_used, with_uses};
use crate::lock_free::processor::{CACHE_LINE_BYTES, prefetch};
use crate::lock_free::slots::{
    OwnedView, Published, View, WINDOW_PLACES, WINDOW_SLOTS, buckets_for, bytes_of, table_of,
};
use annulus_core::types::KeyHash;

/// A shard with more slots than this shrinks if fewer than 1/16 of them are used.
const SHRINK_BUCKETS_MIN: usize = 64;

/// Number of cells that a walk over a shard prefetches.
const WALKED_AHEAD: usize = 8;

/// Where the slots of a shard are.
#[derive(Default)]
pub(crate) struct Head {
    pub(crate) published: Published<AtomicU64>,
}

impl Head {
    /// The shard.
    ///
    /// # Safety
    /// The caller holds its lock while the result is used.
    #[inline(always)]
    pub(crate) const unsafe fn locked(&self) -> &Shard {
        // SAFETY: a shard is a transparent wrapper.
        unsafe { &*std::ptr::from_ref(self).cast() }
    }

    /// Whether the shard has no slots, and so no cells.
    #[inline]
    pub(crate) fn is_vacant(&self) -> bool {
        self.published.address() == 0
    }

    /// Bytes of the slots.
    pub(crate) fn bytes(&self) -> usize {
        self.published.buckets().map_or(0, bytes_of)
    }

    /// Prefetches the slots in which a key probably is.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        let table = self.published.layout();
        let bucket = hash.0 as usize & table.mask;
        prefetch(table.control(bucket).addr());
        prefetch(table.slot(bucket).addr());
        // Few keys lie further from their first bucket.
        prefetch(table.slot(bucket + 3).addr());
    }

    /// Prefetches the view, which a key needs that is absent, new or removed.
    #[inline(always)]
    pub(crate) fn prefetch_view(&self) {
        prefetch(self.published.address() as usize);
    }

    /// Prefetches the view, and the slots of the next windows from a place on.
    #[inline]
    pub(crate) fn prefetch_windows(&self, place: usize) {
        let first = place & !(WINDOW_PLACES - 1);
        let table = self.published.layout();
        self.prefetch_view();
        prefetch(table.control(first & table.mask).addr());
        for bucket in (first..first + (3 * WINDOW_PLACES).min(table.mask + 1)).step_by(8) {
            prefetch(table.slot(bucket & table.mask).addr());
        }
    }
}

/// A slot with its cell.
#[derive(Clone, Copy)]
pub(crate) struct Found<'s> {
    pub(crate) slot: &'s AtomicU64,
    pub(crate) cell: CellRef<'s>,
}

impl<'s> Found<'s> {
    /// # Safety
    /// The word was in the slot, and its cell stays allocated as long as the slot is borrowed.
    #[inline(always)]
    pub(crate) unsafe fn of((slot, word): (&'s AtomicU64, u64)) -> Self {
        // SAFETY: the caller's promise is passed on.
        Self { slot, cell: unsafe { CellRef::of_word(word) } }
    }

    /// Sets the count of uses and clears the age, unless the slot has changed since it was read.
    #[inline]
    pub(crate) fn set_uses(self, uses: u8) {
        let word = self.cell.word();
        let _ = self.slot.compare_exchange(word, just_used(word, uses), Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Sets only the count under the exclusive lock, at the cost of a plain store.
    #[inline]
    pub(crate) fn overwrite_uses(self, uses: u8) {
        View::exchange(self.slot, with_uses(self.cell.word(), uses));
    }

    /// Raises an age that is below its maximum, unless the key was used since the slot was read.
    pub(crate) fn raise_age(self) {
        let word = self.cell.word();
        let _ = self.slot.compare_exchange(word, word + AGE_UNIT, Ordering::Relaxed, Ordering::Relaxed);
    }
}

/// A shard that is locked.
#[repr(transparent)]
pub(crate) struct Shard(Head);

impl Shard {
    #[inline(always)]
    pub(crate) fn view(&self) -> Option<&View<AtomicU64>> {
        // SAFETY: the lock is held.
        unsafe { self.0.published.view() }
    }

    #[inline(always)]
    fn found<'s>(&'s self, slot: (&'s AtomicU64, u64)) -> Found<'s> {
        // SAFETY: callers pass slots of this shard, whose lock is held.
        unsafe { Found::of(slot) }
    }

    #[inline(always)]
    fn cell(&self, word: u64) -> CellRef<'_> {
        // SAFETY: callers pass words of this shard, whose lock is held.
        unsafe { CellRef::of_word(word) }
    }

    /// The slot of the cell with this hash for which `is_wanted` holds.
    #[inline(always)]
    pub(crate) fn find_by(
        &self,
        hash: KeyHash,
        is_wanted: impl Fn(&Cell) -> bool + Copy,
    ) -> Option<Found<'_>> {
        // SAFETY: the lock is held, and the words are those of this shard.
        unsafe {
            let slot = self.0.published.find(
                hash.0,
                #[inline(always)]
                move |word| is_wanted(&CellRef::of_word(word)),
            );
            slot.map(|slot| Found::of(slot))
        }
    }

    /// Bytes by which its slots would grow if a new key with this hash were stored.
    #[inline]
    pub(crate) fn growth_bytes(&self, hash: KeyHash) -> i64 {
        let has_room = self.view().is_some_and(|view| view.vacancy(hash.0).is_some());
        if has_room { 0 } else { bytes_of(self.grown_buckets()) as i64 - self.bytes() as i64 }
    }

    #[inline(always)]
    pub(crate) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.find_by(
            hash,
            #[inline(always)]
            move |cell| cell.has_key(key),
        )
    }

    /// The same for a caller that needs the value too. The second cache line of the cell is fetched with its first.
    #[inline(always)]
    pub(crate) fn find_whole(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.find_by(
            hash,
            #[inline(always)]
            move |cell| {
                prefetch(cell.address() + CACHE_LINE_BYTES);
                cell.has_key(key)
            },
        )
    }

    #[inline(always)]
    pub(crate) fn get(&self, hash: KeyHash, key: &[u8]) -> Option<CellRef<'_>> {
        self.find(hash, key).map(|found| found.cell)
    }

    /// The number of cells.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.view().map_or(0, View::len)
    }

    /// The number of places that a walk visits.
    pub(crate) fn places(&self) -> usize {
        self.view().map_or(0, View::places)
    }

    /// Bytes of the slots.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.view().map_or(0, |view| bytes_of(view.buckets()))
    }

    #[inline]
    pub(crate) fn slots(&self) -> impl Iterator<Item = Found<'_>> {
        self.view().into_iter().flat_map(View::all).map(|slot| self.found(slot))
    }

    #[inline]
    pub(crate) fn cells(&self) -> impl Iterator<Item = CellRef<'_>> {
        self.slots().map(|found| found.cell)
    }

    /// The slots, for a walk that reads each cell for which `is_read` holds by its pointer.
    pub(crate) fn prefetched_slots(
        &self,
        is_read: impl Fn(&Cell) -> bool + Copy,
    ) -> impl Iterator<Item = Found<'_>> {
        let mut ahead = self.cells().filter(move |cell| is_read(cell));
        let mut prefetch_next = move || ahead.next().into_iter().for_each(|cell| prefetch(cell.address()));
        (0..WALKED_AHEAD).for_each(|_| prefetch_next());
        self.slots().inspect(move |found| {
            if is_read(&found.cell) {
                prefetch_next();
            }
        })
    }

    /// The cells, for a walk that reads each of them.
    pub(crate) fn prefetched_cells(&self) -> impl Iterator<Item = CellRef<'_>> {
        self.prefetched_slots(|_| true).map(|found| found.cell)
    }

    /// One of its cells, each with the same chance. It must have one.
    pub(crate) fn random_cell(&self) -> CellRef<'_> {
        let view = self.view().filter(|view| view.len() > 0).expect("it has a cell");
        // Sparse tables shrink, so this takes a few tries.
        loop {
            let number = fastrand::usize(..2 * view.places());
            if let Some(slot) = view.at(number / 2, number % 2 == 1) {
                return self.found(slot).cell;
            }
        }
    }

    /// The slots of so many places from any one on. Each comes with a number, which is twice its place, or one more.
    #[inline]
    pub(crate) fn slots_from(&self, first: usize, places: usize) -> impl Iterator<Item = (usize, Found<'_>)> {
        let view = self.view();
        let mask = (2 * self.places()).wrapping_sub(1);
        let numbers = (0..2 * places.min(self.places())).map(move |step| (2 * first + step) & mask);
        numbers.filter_map(move |number| Some((number, self.found(view?.at(number / 2, number % 2 == 1)?))))
    }

    /// Passes the slots of all places to `visit`, a few at a time and from any place on, while it returns `true`.
    #[inline(always)]
    pub(crate) fn visit_windows<'s>(&'s self, place: usize, mut visit: impl FnMut(&[Found<'s>]) -> bool) {
        static NONE: AtomicU64 = AtomicU64::new(1);
        let Some(view) = self.view() else { return };
        let mut slots = [&NONE; WINDOW_SLOTS];
        let mut all = [self.found((&NONE, 1)); WINDOW_SLOTS];
        for step in (0..view.places()).step_by(WINDOW_PLACES) {
            let first = (place + step) & (view.places() - 1) & !(WINDOW_PLACES - 1);
            let count = view.window(first, &mut slots);
            for (found, slot) in all.iter_mut().zip(&slots[..count]) {
                *found = self.found((slot, slot.load(Ordering::Relaxed)));
            }
            if !visit(&all[..count]) {
                return;
            }
        }
    }

    /// The number of buckets after the shard has settled to make room for a key.
    pub(crate) fn grown_buckets(&self) -> usize {
        self.view().map_or(1, |view| view.buckets().max(buckets_for(view.len())))
    }

    /// The number of buckets to which the shard should shrink if it has so many cells.
    #[inline]
    pub(crate) fn shrunk_buckets(&self, cells: usize) -> Option<usize> {
        let buckets = self.view()?.buckets();
        (buckets > SHRINK_BUCKETS_MIN && cells * 16 <= buckets).then(|| buckets_for(2 * cells))
    }

    /// A view with so many buckets, and with the cells that it `keeps`.
    pub(crate) fn settled(
        &self,
        buckets: usize,
        seed: u64,
        keeps: impl Fn(&Cell) -> bool,
    ) -> OwnedView<AtomicU64> {
        let Some(view) = self.view() else { return OwnedView::of(table_of(1)) };
        let kept = |cell: &CellRef<'_>| keeps(cell);
        match buckets == view.buckets() {
            true => view.recent_words().for_each(|word| prefetch(self.cell(word).address())),
            false => self.cells().filter(kept).for_each(|cell| prefetch(cell.address())),
        }
        let hash_of = |word| KeyHash::of(self.cell(word).key(), seed).0;
        OwnedView::of(view.settle(buckets, |word| keeps(&self.cell(word)), hash_of))
    }
}

/// Cells that were detached from a shard, and the view in which they were. Both are freed when this is dropped.
pub(crate) struct Detached {
    view: OwnedView<AtomicU64>,
    /// Their words, unless they are all cells of the view.
    some: Option<Vec<u64>>,
}

impl Detached {
    /// # Safety
    /// No shard has these cells any more. The result is dropped only when no reader can have them or the view.
    pub(crate) const unsafe fn new(view: OwnedView<AtomicU64>, some: Option<Vec<u64>>) -> Self {
        Self { view, some }
    }

    pub(crate) fn len(&self) -> usize {
        self.some.as_ref().map_or(self.view.len(), Vec::len)
    }

    fn words(&self) -> impl Iterator<Item = u64> {
        let all = self.some.is_none().then(|| self.view.all().map(|(_, word)| word));
        all.into_iter().flatten().chain(self.some.iter().flatten().copied())
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = CellRef<'_>> {
        // SAFETY: it owns them.
        self.words().map(|word| unsafe { CellRef::of_word(word) })
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        // SAFETY: it owns them, and has each once.
        self.words().for_each(|word| drop(unsafe { Cell::of_word(word) }));
    }
}
