//! The cells of one shard, for a thread that holds its lock.
//!
//! Invariant: a slot has the word of a cell that the shard owns. No cell or view that was found under a lock is freed
//! before that lock is released, because the [commit](crate::table::commit) that unlinks it keeps it until then.
//! Readers may raise the count of uses in a slot at any time, so a cell is borrowed as a copy of its word.
#![allow(unsafe_code)]

use std::sync::atomic::{AtomicU64, Ordering};

use crate::cell::{Cell, CellRef, with_uses};
use crate::config::store::SHRINK_BUCKETS_MIN;
use crate::lock_free::slots::{
    self, OwnedView, Published, View, WINDOW_PLACES, WINDOW_SLOTS, buckets_for, bytes_of,
};
use annulus_core::types::KeyHash;

/// DashMap's table of a shard.
pub(crate) type Settled = slots::Settled<AtomicU64>;

/// Number of cells that a walk over a shard prefetches.
const WALKED_AHEAD: usize = 8;

/// Bits of a hint for the logarithm of the number of buckets.
const HINT_LOG_BITS: u32 = 6;

/// Where the slots of a shard are. It changes only when the shard settles, and so stays in every core's cache.
#[derive(Default)]
#[repr(align(16))]
pub(crate) struct Head {
    pub(crate) published: Published<AtomicU64>,
    /// The address of the control bytes with the number of buckets, or 0 without a view. It is never dereferenced.
    hint: AtomicU64,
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
        let hint = self.hint.load(Ordering::Relaxed);
        if hint == 0 { 0 } else { bytes_of(buckets_of(hint)) }
    }

    /// Prefetches the view, and the slots in which a key probably is.
    #[inline(always)]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        let hint = self.hint.load(Ordering::Relaxed);
        let control = (hint >> HINT_LOG_BITS) as usize;
        let buckets = buckets_of(hint);
        let bucket = hash.0 as usize & (buckets - 1);
        prefetch(self.published.address() as usize);
        prefetch(control.wrapping_add(bucket));
        prefetch(control.wrapping_sub((bucket + 1) * size_of::<u64>()));
        // Few keys lie further from their first bucket.
        prefetch(control.wrapping_sub((bucket + 4) * size_of::<u64>()));
    }

    /// Prefetches the view, and the slots of the next windows from a place on.
    #[inline]
    pub(crate) fn prefetch_windows(&self, place: usize) {
        let first = place & !(WINDOW_PLACES - 1);
        let hint = self.hint.load(Ordering::Relaxed);
        let control = (hint >> HINT_LOG_BITS) as usize;
        let mask = buckets_of(hint) - 1;
        prefetch(self.published.address() as usize);
        prefetch(control.wrapping_add(first & mask));
        for bucket in (first..first + (3 * WINDOW_PLACES).min(mask + 1)).step_by(8) {
            prefetch(control.wrapping_sub(((bucket & mask) + 1) * size_of::<u64>()));
        }
    }

    /// Publishes another view, and returns the former one.
    ///
    /// # Safety
    /// As for [`Published::publish`].
    pub(crate) unsafe fn publish(
        &self,
        owner: &mut Settled,
        new: Option<OwnedView<AtomicU64>>,
    ) -> Option<OwnedView<AtomicU64>> {
        let hint = |view: &OwnedView<_>| {
            (view.settled().data_end().addr().get() as u64) << HINT_LOG_BITS
                | u64::from(view.buckets().ilog2())
        };
        self.hint.store(new.as_ref().map_or(0, hint), Ordering::Relaxed);
        // SAFETY: the caller's promises are passed on.
        unsafe { self.published.publish(owner, new) }
    }
}

#[inline(always)]
const fn buckets_of(hint: u64) -> usize {
    1 << (hint & ((1 << HINT_LOG_BITS) - 1))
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

    /// Sets the count of uses, unless the slot has changed since it was read.
    #[inline]
    pub(crate) fn set_uses(self, uses: u8) {
        let word = self.cell.word();
        let _ = self.slot.compare_exchange(word, with_uses(word, uses), Ordering::Relaxed, Ordering::Relaxed);
    }

    /// The same under the exclusive lock, at the cost of a plain store.
    #[inline]
    pub(crate) fn overwrite_uses(self, uses: u8) {
        View::exchange(self.slot, with_uses(self.cell.word(), uses));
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
    pub(crate) fn find_by(&self, hash: KeyHash, is_wanted: impl Fn(&Cell) -> bool) -> Option<Found<'_>> {
        self.view()?.find(hash.0, |word| is_wanted(&self.cell(word))).map(|slot| self.found(slot))
    }

    #[inline(always)]
    pub(crate) fn find(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.find_by(hash, |cell| cell.has_key(key))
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

    /// The same for a walk that reads each cell.
    pub(crate) fn prefetched_cells(&self) -> impl Iterator<Item = CellRef<'_>> {
        let mut ahead = self.cells();
        let mut prefetch_next = move || ahead.next().into_iter().for_each(|cell| prefetch(cell.address()));
        (0..WALKED_AHEAD).for_each(|_| prefetch_next());
        self.cells().inspect(move |_| prefetch_next())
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
        let Some(view) = self.view() else { return OwnedView::of(Settled::new()) };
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

/// Prefetches the cache line at `address`, which need not be valid.
#[inline]
pub(crate) fn prefetch(address: usize) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch of any address, mapped or not, has no effect that a program can see.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::without_provenance(address));
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: as above.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    #[cfg(any(miri, not(any(target_arch = "x86_64", target_arch = "aarch64"))))]
    let _ = address;
}
