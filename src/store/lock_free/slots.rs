//! The slots of one shard, which threads search without its lock.
//!
//! Invariant: a published table never changes its shape. Only the words in its slots change, by atomic stores under the
//! shard's exclusive lock. A new key takes a slot of a removed one, or goes into a small table of *recent* keys. When
//! that is full, the writer *settles*: it builds a new table with all keys, and publishes it as a new view.
#![allow(unsafe_code)]

use std::mem::{self, ManuallyDrop};
use std::ptr::NonNull;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use dashmap::SharedValue;
use hashbrown::raw::RawTable;

use super::word::{Word, address, pointer, zeros};
use annulus_core::cell_size::SLOT_BYTES;

/// A recent slot that ends a search. No settled slot has this word.
const EMPTY: u64 = 0;
const REMOVED: u64 = 1;

/// The word of a cell has its address below this bit, and then some bits of its hash, which spare most comparisons.
pub const ADDRESS_BITS: u32 = 48;
const FINGERPRINT: u64 = ((1 << 13) - 1) << ADDRESS_BITS;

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

/// A slot of DashMap's table.
pub struct Slot<W>(W);

/// DashMap's table of a shard.
pub type Settled<W> = RawTable<(Slot<W>, SharedValue<()>)>;

impl<W: Word> Slot<W> {
    fn of(word: u64) -> (Self, SharedValue<()>) {
        let slot = W::default();
        slot.store(word, Relaxed);
        (Self(slot), SharedValue::new(()))
    }
}

impl<W: Word> Clone for Slot<W> {
    #[inline]
    fn clone(&self) -> Self {
        Self::of(self.0.load(Relaxed)).0
    }
}

// DashMap requires these of its keys, and never calls them: each access brings its own hash and comparison.
impl<W> PartialEq for Slot<W> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl<W> Eq for Slot<W> {}

impl<W> std::hash::Hash for Slot<W> {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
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
fn table_of<W>(buckets: usize) -> Settled<W> {
    let table = RawTable::with_capacity(if buckets < 8 { buckets - 1 } else { buckets / 8 * 7 });
    assert_eq!(table.buckets(), buckets, "a table is charged by its buckets");
    table
}

/// The slots of a shard between two times at which it settles. It does not own the cells, and fills one cache line.
#[repr(align(64))]
pub struct View<W> {
    /// While the view is published, this is an alias of DashMap's table.
    settled: ManuallyDrop<Settled<W>>,
    /// Searched by linear probing.
    recent: Box<[W]>,
    /// The numbers of keys, and of recent slots that are not empty. They are used under the shard's lock.
    len: AtomicU32,
    recent_used: AtomicU32,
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
        let mut word = EMPTY;
        let settled = self.settled.get(hash, |(slot, _)| {
            word = slot.0.load(Acquire);
            may_be(word, hash) && is_key(word)
        });
        if let Some((slot, _)) = settled {
            return Some((&slot.0, word));
        }
        self.find_recent(hash, is_key)
    }

    /// The same among the recent keys.
    #[inline(always)]
    pub(crate) fn find_recent(&self, hash: u64, mut is_key: impl FnMut(u64) -> bool) -> Option<(&W, u64)> {
        let words = self.probed(hash).map(|slot| (slot, slot.load(Acquire)));
        words.take_while(|(_, word)| *word != EMPTY).find(|(_, word)| may_be(*word, hash) && is_key(*word))
    }

    /// The word that a key probably has, or else the recent slot at which its search goes on.
    #[inline(always)]
    pub(crate) fn guess(&self, hash: u64) -> Result<u64, &W> {
        let mut word = EMPTY;
        let settled = self.settled.get(hash, |(slot, _)| {
            word = slot.0.load(Relaxed);
            may_be(word, hash)
        });
        settled.map(|_| word).ok_or_else(|| &self.recent[hash as usize & (self.recent.len() - 1)])
    }

    /// A slot in which a search would find a new key; `None` if the shard must settle first.
    #[inline]
    pub fn vacancy(&self, hash: u64) -> Option<&W> {
        if let Some((slot, _)) = self.settled.get(hash, |(slot, _)| slot.0.load(Relaxed) == REMOVED) {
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
        add(&self.recent_used, i32::from(slot.load(Relaxed) == EMPTY));
        add(&self.len, 1);
        Self::exchange(slot, word);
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
                add(&self.recent_used, -1);
                place = place.wrapping_sub(1) & mask;
            }
        }
    }

    /// The slots that have a key, with their words.
    #[inline]
    pub(crate) fn all(&self) -> impl Iterator<Item = (&W, u64)> {
        // SAFETY: the table outlives the iterator, and keeps its shape.
        let settled = unsafe { self.settled.iter().map(|bucket| &bucket.as_ref().0.0) };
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
        let table = &*self.settled;
        // SAFETY: the bucket exists and is full, and the table outlives the reference.
        with_word(unsafe {
            (place < table.buckets() && table.is_bucket_full(place))
                .then(|| &table.bucket(place).as_ref().0.0)?
        })
    }

    /// Puts the slots with a key among the [`WINDOW_PLACES`] from a multiple of that on into `slots`, and returns their
    /// number. It has no branch that depends on a slot.
    #[inline]
    pub(crate) fn window<'v>(&'v self, first: usize, slots: &mut [&'v W; WINDOW_SLOTS]) -> usize {
        let table = &*self.settled;
        let mut full = [0; WINDOW_PLACES];
        let mut count = 0;
        for place in first..table.buckets().min(first + WINDOW_PLACES) {
            full[count % WINDOW_PLACES] = place;
            // SAFETY: the bucket exists.
            count += usize::from(unsafe { table.is_bucket_full(place) });
        }
        // SAFETY: these buckets exist and are full, and the table outlives the references.
        let settled = full[..count].iter().map(|place| unsafe { &table.bucket(*place).as_ref().0.0 });
        let shift = self.places().trailing_zeros() - self.recent.len().trailing_zeros();
        let recent = self.recent.iter().skip(first >> shift).take(WINDOW_PLACES >> shift);
        settled.chain(recent).fold(0, |count, slot| {
            slots[count % WINDOW_SLOTS] = slot;
            count + usize::from(slot.load(Relaxed) > REMOVED)
        })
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
            let mut table = (*self.settled).clone();
            // SAFETY: the table is not shared, and erasing the bucket just yielded is allowed while iterating.
            unsafe {
                for bucket in table.iter() {
                    if with_word(&bucket.as_ref().0.0).is_none_or(|(_, word)| !keeps(word)) {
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
        let view = View { settled: ManuallyDrop::new(table), recent, len, recent_used: AtomicU32::new(0) };
        Self(NonNull::from(Box::leak(Box::new(view))))
    }

    /// The same slots in new memory.
    pub(crate) fn copy_of(view: &View<W>) -> Self {
        let copy = Self::of((*view.settled).clone());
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
        // SAFETY: it owns the view, which came from a box, and the table, which DashMap does not have.
        unsafe { ManuallyDrop::drop(&mut Box::from_raw(self.0.as_ptr()).settled) }
    }
}

/// The published view of a shard, if it has slots.
#[derive(Default)]
pub struct Published<W>(W);

impl<W: Word> Published<W> {
    /// The address of the view, or 0.
    #[inline(always)]
    pub fn address(&self) -> u64 {
        self.0.load(Acquire)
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

    /// Publishes another view, whose table DashMap takes, and returns the former one.
    ///
    /// # Safety
    /// `owner` is DashMap's table of this shard, which only this function changes. The former view is dropped only
    /// when no reader can have it.
    pub unsafe fn publish(&self, owner: &mut Settled<W>, new: Option<OwnedView<W>>) -> Option<OwnedView<W>> {
        let (new, former) = (new.map(ManuallyDrop::new), NonNull::new(pointer(self.0.load(Relaxed))));
        // SAFETY: of the two aliases of a table only one is ever dropped: DashMap's while the view is published, and
        // the view's afterwards. Neither changes the table's shape.
        let table = new.as_ref().map_or_else(RawTable::new, |new| unsafe { std::ptr::read(&*new.settled) });
        mem::forget(mem::replace(owner, table));
        self.0.store(new.map_or(0, |new| address(new.0.as_ptr())), Release);
        former.map(OwnedView)
    }
}
