//! The slots of one shard, which threads search without its lock.
//!
//! Invariant: a published table never changes its shape. Only the words in its slots change, by atomic stores under the
//! shard's exclusive lock. A new key takes a slot of a removed one, or goes into a small table of *recent* keys. When
//! that is full, the writer *settles*: it builds a new table with all keys, and publishes it as a new view.
#![allow(unsafe_code)]

use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::ptr::NonNull;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use hashbrown::raw::RawTable;

use super::processor::{first_match, prefetch};
use super::word::{Word, address, pointer, zeros};
use crate::allocation::table_blocks::TableAllocator;
use annulus_core::cell_size::SLOT_BYTES;
use annulus_core::types::TAG_BITS;

/// A recent slot that ends a search. No settled slot has this word.
const EMPTY: u64 = 0;
const REMOVED: u64 = 1;

/// The word of a cell has its address below this bit, and then some bits of its hash, which spare most comparisons.
pub const ADDRESS_BITS: u32 = 48;
pub(crate) const FINGERPRINT_BITS: u32 = 11;
const FINGERPRINT: u64 = ((1 << FINGERPRINT_BITS) - 1) << ADDRESS_BITS;

/// A table has so many buckets for each recent slot, which costs a byte for each bucket.
const BUCKETS_PER_RECENT: usize = 8;
/// A small table has more, so that a full cache of few keys does not settle after every few of them.
const RECENT_MIN: usize = 4;
const RECENT_OF_SMALL_TABLES: usize = 8;

/// Up to so many recent slots may all be used. Longer runs of used slots would slow down a search.
const RECENT_FILLED_MAX: usize = 8;

/// The places that a sample visits at once, and a bound of their slots.
pub(crate) const WINDOW_PLACES: usize = 32;
pub(crate) const WINDOW_SLOTS: usize = 2 * WINDOW_PLACES;

/// A slot of a shard's table.
pub struct Slot<W>(W);

/// The table of a shard. Its memory comes from the slabs.
pub type Settled<W> = RawTable<Slot<W>, TableAllocator>;

impl<W: Word> Slot<W> {
    fn of(word: u64) -> Self {
        let slot = W::default();
        slot.store(word, Relaxed);
        Self(slot)
    }
}

impl<W: Word> Clone for Slot<W> {
    #[inline]
    fn clone(&self) -> Self {
        Self::of(self.0.load(Relaxed))
    }
}

/// The word of a cell with the fingerprint of its hash. Its bits choose neither the shard nor, in tables of up to a
/// million buckets, the bucket.
#[inline(always)]
pub const fn with_fingerprint(word: u64, hash: u64) -> u64 {
    word & !FINGERPRINT | hash << (ADDRESS_BITS - 20) & FINGERPRINT
}

#[inline(always)]
const fn may_be(word: u64, hash: u64) -> bool {
    (word ^ with_fingerprint(0, hash)) & FINGERPRINT == 0 && word > REMOVED
}

/// The number of recent slots beside a table with so many buckets.
#[inline]
fn recent_slots(buckets: usize) -> usize {
    (buckets / BUCKETS_PER_RECENT).max((buckets / 2).clamp(RECENT_MIN, RECENT_OF_SMALL_TABLES))
}

/// A view with so many buckets has no more keys than this.
pub(crate) fn keys_max(buckets: usize) -> usize {
    buckets + recent_slots(buckets)
}

/// Bytes of the slots of a view with so many buckets. A table without keys has one bucket, which is static.
#[inline]
pub(crate) fn bytes_of(buckets: usize) -> usize {
    (if buckets == 1 { 0 } else { buckets * SLOT_BYTES }) + recent_slots(buckets) * size_of::<u64>()
}

/// The number of buckets that hashbrown takes for so many keys.
pub(crate) const fn buckets_for(keys: usize) -> usize {
    match keys {
        0 => 1,
        1..4 => 4,
        4..8 => 8,
        _ => (keys * 8).div_ceil(7).next_power_of_two(),
    }
}

/// An empty table with so many buckets.
pub fn table_of<W>(buckets: usize) -> Settled<W> {
    let capacity = if buckets < 8 { buckets - 1 } else { buckets / 8 * 7 };
    let table = RawTable::with_capacity_in(capacity, TableAllocator);
    assert_eq!(table.buckets(), buckets, "a table is charged by its buckets");
    table
}

/// The slots of a shard between two times at which it settles. A view owns no cells, and fills one cache line.
#[repr(align(64))]
pub struct View<W> {
    settled: Settled<W>,
    /// Searched by linear probing.
    recent: Box<[W]>,
    /// The number of recent slots that are not empty. Readers rely on it, so it changes only within a commit.
    recent_used: W,
    /// That number, as the background work saw it last.
    recent_seen: AtomicU32,
    /// The number of keys. It is changed under the shard's lock.
    len: AtomicU32,
}

impl<W: Word> View<W> {
    /// The number of keys.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len.load(Relaxed) as usize
    }

    #[inline]
    pub(crate) fn buckets(&self) -> usize {
        self.settled.buckets()
    }

    pub(crate) fn settled(&self) -> &Settled<W> {
        &self.settled
    }

    fn recent_address(&self) -> usize {
        self.recent.as_ptr().addr()
    }

    /// The recent slots in the order in which a search for this hash visits them.
    #[inline(always)]
    fn probed(&self, hash: u64) -> impl Iterator<Item = &W> {
        let count = self.recent.len();
        (0..count).map(move |step| &self.recent[(hash as usize).wrapping_add(step) & (count - 1)])
    }

    /// The slot and the word of the key with this hash for which `is_key` holds.
    #[inline(always)]
    pub fn find(&self, hash: u64, mut is_key: impl FnMut(u64) -> bool) -> Option<(&W, u64)> {
        self.find_settled(hash, &mut is_key).or_else(|| self.find_recent(hash, is_key))
    }

    #[inline(always)]
    fn find_settled(&self, hash: u64, mut is_key: impl FnMut(u64) -> bool) -> Option<(&W, u64)> {
        let mut word = EMPTY;
        let settled = self.settled.get(hash, |slot| {
            word = slot.0.load(Acquire);
            may_be(word, hash) && is_key(word)
        });
        settled.map(|slot| (&slot.0, word))
    }

    /// The same among the recent keys.
    #[inline(always)]
    pub(crate) fn find_recent(&self, hash: u64, mut is_key: impl FnMut(u64) -> bool) -> Option<(&W, u64)> {
        let words = self.probed(hash).map(|slot| (slot, slot.load(Acquire)));
        words.take_while(|(_, word)| *word != EMPTY).find(|(_, word)| may_be(*word, hash) && is_key(*word))
    }

    /// The recent slot at which the search for a hash begins.
    #[inline(always)]
    pub(crate) fn first_recent(&self, hash: u64) -> &W {
        &self.recent[hash as usize & (self.recent.len() - 1)]
    }

    /// A slot in which a search would find a new key; `None` if the shard must settle first.
    #[inline]
    pub fn vacancy(&self, hash: u64) -> Option<&W> {
        if let Some(slot) = self.settled.get(hash, |slot| slot.0.load(Relaxed) == REMOVED) {
            return Some(&slot.0);
        }
        let used = self.recent_used.load(Relaxed) as usize;
        let count = self.recent.len();
        let has_room = count <= RECENT_FILLED_MAX || used < count / 4 * 3;
        let slot = self.probed(hash).find(|slot| slot.load(Relaxed) <= REMOVED)?;
        (has_room || slot.load(Relaxed) == REMOVED).then_some(slot)
    }

    /// Puts a word, which has its fingerprint, into a [vacancy](Self::vacancy).
    #[inline]
    pub fn fill(&self, slot: &W, word: u64) {
        self.count_recent(i64::from(slot.load(Relaxed) == EMPTY));
        add(&self.len, 1);
        Self::exchange(slot, word);
    }

    #[inline(always)]
    fn count_recent(&self, by: i64) {
        self.recent_used.store(self.recent_used.load(Relaxed).wrapping_add_signed(by), Relaxed);
    }

    /// Gives a slot another word of the same key.
    #[inline]
    pub fn exchange(slot: &W, word: u64) {
        slot.store(word, Release);
    }

    /// Removes the key of a slot.
    #[inline]
    pub fn clear(&self, slot: &W) {
        add(&self.len, -1);
        slot.store(REMOVED, Relaxed);
        let mask = self.recent.len() - 1;
        let mut place = std::ptr::from_ref(slot).addr().wrapping_sub(self.recent_address()) / size_of::<W>();
        // No search passes the end of a run, so keys that come and go rarely make their shard settle.
        if place <= mask && self.recent[(place + 1) & mask].load(Relaxed) == EMPTY {
            while self.recent[place].load(Relaxed) == REMOVED {
                self.recent[place].store(EMPTY, Relaxed);
                self.count_recent(-1);
                place = place.wrapping_sub(1) & mask;
            }
        }
    }

    /// The slots that have a key, with their words.
    #[inline]
    pub(crate) fn all(&self) -> impl Iterator<Item = (&W, u64)> {
        // SAFETY: the table outlives the iterator, and keeps its shape.
        let settled = unsafe { self.settled.iter().map(|bucket| &bucket.as_ref().0) };
        settled.chain(&self.recent).filter_map(with_word)
    }

    /// The number of *places*, a power of two. The recent slots are spread evenly over them, among the buckets.
    #[inline]
    pub(crate) fn places(&self) -> usize {
        self.buckets().max(self.recent.len())
    }

    /// The bucket or the recent slot of a place, if there is one with a key.
    #[inline(always)]
    pub(crate) fn at(&self, place: usize, is_recent: bool) -> Option<(&W, u64)> {
        if is_recent {
            let shift = self.places().trailing_zeros() - self.recent.len().trailing_zeros();
            return self
                .recent
                .get(place >> shift)
                .filter(|_| place >> shift << shift == place)
                .and_then(with_word);
        }
        let table = &self.settled;
        // SAFETY: the bucket exists and is full, and the table outlives the reference.
        with_word(unsafe {
            (place < table.buckets() && table.is_bucket_full(place))
                .then(|| &table.bucket(place).as_ref().0)?
        })
    }

    /// Puts the slots with a key among the [`WINDOW_PLACES`] from a multiple of that on into `slots`, and returns their
    /// number. It has no branch that depends on a slot.
    #[inline]
    pub(crate) fn window<'v>(&'v self, first: usize, slots: &mut [&'v W; WINDOW_SLOTS]) -> usize {
        let table = &self.settled;
        let mut full = [0; WINDOW_PLACES];
        let mut count = 0;
        for place in first..table.buckets().min(first + WINDOW_PLACES) {
            full[count % WINDOW_PLACES] = place;
            // SAFETY: the bucket exists.
            count += usize::from(unsafe { table.is_bucket_full(place) });
        }
        // SAFETY: these buckets exist and are full, and the table outlives the references.
        let settled = full[..count].iter().map(|place| unsafe { &table.bucket(*place).as_ref().0 });
        let shift = self.places().trailing_zeros() - self.recent.len().trailing_zeros();
        let recent = self.recent.iter().skip(first >> shift).take(WINDOW_PLACES >> shift);
        settled.chain(recent).fold(0, |count, slot| {
            slots[count % WINDOW_SLOTS] = slot;
            count + usize::from(slot.load(Relaxed) > REMOVED)
        })
    }

    /// Whether it has recent keys, as many as at the last call, and its table has room for them.
    pub(crate) fn should_settle(&self) -> bool {
        let used = self.recent_used.load(Relaxed) as u32;
        let is_steady = self.recent_seen.load(Relaxed) == used;
        if !is_steady {
            self.recent_seen.store(used, Relaxed);
        }
        is_steady && used > 0 && buckets_for(self.len()) <= self.buckets()
    }

    /// The words of the recent keys.
    pub(crate) fn recent_words(&self) -> impl Iterator<Item = u64> {
        self.recent.iter().filter_map(with_word).map(|(_, word)| word)
    }

    /// A table with so many buckets, which suffice for the keys that it `keeps`. A table of the same size is copied
    /// if possible, because `hash_of` reads a cell.
    pub fn settle(
        &self,
        buckets: usize,
        keeps: impl Fn(u64) -> bool,
        hash_of: impl Fn(u64) -> u64,
    ) -> Settled<W> {
        let insert = |table: &mut Settled<W>, word| {
            !keeps(word) || table.try_insert_no_grow(hash_of(word), Slot::of(word)).is_ok()
        };
        if buckets == self.buckets() {
            let mut table = self.settled.clone();
            // SAFETY: the table is not shared, and erasing the bucket just yielded is allowed while iterating.
            unsafe {
                for bucket in table.iter() {
                    if with_word(&bucket.as_ref().0).is_none_or(|(_, word)| !keeps(word)) {
                        table.erase(bucket);
                    }
                }
            }
            // Erased buckets may leave too few empty ones.
            if self.recent_words().all(|word| insert(&mut table, word)) {
                return table;
            }
        }
        let mut table = table_of(buckets);
        assert!(self.all().all(|(_, word)| insert(&mut table, word)), "the buckets suffice");
        table
    }
}

#[inline(always)]
fn with_word<W: Word>(slot: &W) -> Option<(&W, u64)> {
    Some((slot, slot.load(Relaxed))).filter(|(_, word)| *word > REMOVED)
}

/// Changes a number that only the holder of the exclusive lock writes.
#[inline(always)]
fn add(count: &AtomicU32, by: i32) {
    count.store(count.load(Relaxed).wrapping_add_signed(by), Relaxed);
}

/// A view with its table, which is not published or no longer. Readers may still search a former one.
pub struct OwnedView<W>(NonNull<View<W>>);

// SAFETY: it owns the view, as a box would.
unsafe impl<W: Send + Sync> Send for OwnedView<W> {}

impl<W: Word> OwnedView<W> {
    /// A view of a table without removed keys.
    #[must_use]
    pub fn of(table: Settled<W>) -> Self {
        let recent = zeros(recent_slots(table.buckets()));
        let len = AtomicU32::new(table.len() as u32);
        let view = View { settled: table, recent, len, recent_used: W::default(), recent_seen: 0.into() };
        Self(NonNull::from(Box::leak(Box::new(view))))
    }

    /// The same slots in new memory.
    pub(crate) fn copy_of(view: &View<W>) -> Self {
        let copy = Self::of(view.settled.clone());
        copy.recent.iter().zip(&view.recent).for_each(|(new, old)| new.store(old.load(Relaxed), Relaxed));
        copy.len.store(view.len.load(Relaxed), Relaxed);
        copy.recent_used.store(view.recent_used.load(Relaxed), Relaxed);
        copy
    }
}

impl<W> std::ops::Deref for OwnedView<W> {
    type Target = View<W>;

    fn deref(&self) -> &View<W> {
        // SAFETY: it owns the view.
        unsafe { self.0.as_ref() }
    }
}

impl<W> Drop for OwnedView<W> {
    fn drop(&mut self) {
        // SAFETY: it owns the view, which came from a box.
        drop(unsafe { Box::from_raw(self.0.as_ptr()) });
    }
}

/// Bits of a [table's word](Published::table) for the logarithm of its number of buckets.
const LOG_BITS: u32 = 6;

/// Where the slots of a shard are, if it has any. It changes only when the shard settles, and so stays in every core's
/// cache.
#[derive(Default)]
#[repr(align(16))]
pub struct Published<W> {
    view: W,
    /// The address of the control bytes of the view's table, with its number of buckets. It spares most searches the
    /// cache line of the view.
    table: W,
}

/// A published table as hashbrown lays it out: the control bytes follow the buckets, which count downwards from there.
#[derive(Clone, Copy)]
pub(crate) struct Layout<W> {
    control: *const u8,
    /// The number of buckets less one.
    pub(crate) mask: usize,
    slots: PhantomData<W>,
}

impl<W> Layout<W> {
    #[inline(always)]
    fn of(word: u64) -> Self {
        let mask = (1 << (word & ((1 << LOG_BITS) - 1))) - 1;
        Self { control: pointer(word >> LOG_BITS), mask, slots: PhantomData }
    }

    #[inline(always)]
    pub(crate) fn control(&self, bucket: usize) -> *const u8 {
        self.control.wrapping_add(bucket)
    }

    #[inline(always)]
    pub(crate) fn slot(&self, bucket: usize) -> *const W {
        const { assert!(size_of::<Slot<W>>() == size_of::<W>()) };
        self.control.cast::<W>().wrapping_sub(bucket + 1)
    }
}

impl<W: Word> Published<W> {
    /// The address of the view, or 0.
    #[inline(always)]
    pub fn address(&self) -> u64 {
        self.view.load(Acquire)
    }

    /// The number of buckets, unless it has no view.
    pub(crate) fn buckets(&self) -> Option<usize> {
        Some(self.table.load(Relaxed)).filter(|word| *word != 0).map(|word| Layout::<W>::of(word).mask + 1)
    }

    /// The addresses of the table, only to prefetch them.
    #[inline(always)]
    pub(crate) fn layout(&self) -> Layout<W> {
        Layout::of(self.table.load(Relaxed))
    }

    /// The slot that a settled key with this hash nearly always has, with its word. `None` says nothing of the key.
    ///
    /// # Safety
    /// As for [`view`](Self::view).
    #[inline(always)]
    pub unsafe fn guess<'v>(&self, hash: u64) -> Option<(&'v W, u64)> {
        let table = Layout::<W>::of(Some(self.table.load(Acquire)).filter(|word| *word != 0)?);
        let first = hash as usize & table.mask;
        prefetch(table.slot(first).addr());
        // SAFETY: a group of control bytes begins at each bucket, and those of a published table never change. The
        // bytes behind the last bucket repeat the first ones or are empty, and only a full bucket has a tag.
        let slot = unsafe {
            let distance = first_match(table.control(first), (hash >> (u64::BITS - TAG_BITS)) as u8)?;
            &*table.slot((first + distance) & table.mask)
        };
        Some((slot, slot.load(Acquire))).filter(|(_, word)| may_be(*word, hash))
    }

    /// The slot and the word of the key with this hash for which `is_key` holds.
    ///
    /// # Safety
    /// As for [`view`](Self::view).
    #[inline(always)]
    pub unsafe fn find<'v>(&self, hash: u64, is_key: impl Fn(u64) -> bool + Copy) -> Option<(&'v W, u64)> {
        // SAFETY: the caller's promise is passed on.
        unsafe {
            match self.guess(hash) {
                Some((slot, word)) if is_key(word) => Some((slot, word)),
                _ => self.search(hash, is_key),
            }
        }
    }

    #[inline(never)]
    unsafe fn search<'v>(&self, hash: u64, is_key: impl Fn(u64) -> bool + Copy) -> Option<(&'v W, u64)> {
        // SAFETY: the caller's promise is passed on.
        let view = unsafe { self.view() }?;
        // A reader who sees the count of another state than its own finds its seqlock changed.
        if view.recent_used.load(Relaxed) == 0 {
            return view.find_settled(hash, is_key);
        }
        // A key that the guess has missed is most likely recent.
        view.find_recent(hash, is_key).or_else(|| view.find_settled(hash, is_key))
    }

    /// The view.
    ///
    /// # Safety
    /// No view that was published at this call or later is dropped while the result is used.
    #[inline(always)]
    pub unsafe fn view<'v>(&self) -> Option<&'v View<W>> {
        // SAFETY: `publish` has stored the address of a view.
        unsafe { pointer::<View<W>>(self.address()).as_ref() }
    }

    /// Publishes another view, and returns the former one.
    ///
    /// # Safety
    /// No other thread publishes a view of this shard meanwhile. The former view is dropped only when no reader can
    /// have it.
    pub unsafe fn publish(&self, new: Option<OwnedView<W>>) -> Option<OwnedView<W>> {
        let new = new.map(ManuallyDrop::new);
        let former = NonNull::new(pointer(self.view.load(Relaxed)));
        let table = |view: &View<W>| {
            address(view.settled.data_end().as_ptr()) << LOG_BITS | u64::from(view.buckets().ilog2())
        };
        self.view.store(new.as_ref().map_or(0, |new| address(new.0.as_ptr())), Release);
        self.table.store(new.as_ref().map_or(0, |new| table(new)), Release);
        former.map(OwnedView)
    }
}
