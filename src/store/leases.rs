//! Lets threads read a hot shard without writing to its lock, whose cache line they would take from each other.
//!
//! A *lease* is a shared lock of a shard that is held on behalf of all readers. A reader notes the shard in a word of
//! its own, and then looks whether the lease still lasts. A writer ends the lease, waits for the readers that have
//! noted the shard, and releases its lock.
//!
//! Invariant: while a [`Visit`] of a shard lasts, a lease holds that shard's lock. No lease lasts while a writer waits.
//! Both rest on a fence between a thread's own write and its look at the word of the other side.
//!
//! Source: Dice and Kogan, "BRAVO: Biased Locking for Reader-Writer Locks" (2019).

use std::sync::atomic::{self, AtomicU32, Ordering};

use crossbeam::utils::{Backoff, CachePadded};

/// Number of leases at most. Shards whose numbers differ by a multiple of it displace each other.
const PLACES: usize = 64;

/// A word that has no shard.
const NONE: u32 = 0;

/// An atomic number, initially 0. The tests replace it by that of a model checker.
pub trait Word: Default {
    /// Reads it.
    fn load(&self, order: Ordering) -> u32;

    /// Sets it.
    fn store(&self, value: u32, order: Ordering);

    /// Replaces `present` by `value`, acquiring and releasing; returns whether it had that.
    fn replace(&self, present: u32, value: u32) -> bool;

    /// Adds to it, wrapping around.
    fn add(&self, amount: u32);

    /// A sequentially consistent fence.
    fn fence();

    /// Returns when `is_over` does.
    fn wait(is_over: impl Fn() -> bool);
}

impl Word for AtomicU32 {
    #[inline]
    fn load(&self, order: Ordering) -> u32 {
        Self::load(self, order)
    }

    #[inline]
    fn store(&self, value: u32, order: Ordering) {
        Self::store(self, value, order);
    }

    #[inline]
    fn replace(&self, present: u32, value: u32) -> bool {
        self.compare_exchange(present, value, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }

    fn add(&self, amount: u32) {
        self.fetch_add(amount, Ordering::Relaxed);
    }

    #[inline]
    fn fence() {
        atomic::fence(Ordering::SeqCst);
    }

    fn wait(is_over: impl Fn() -> bool) {
        let backoff = Backoff::new();
        while !is_over() {
            backoff.snooze();
        }
    }
}

/// The leases of a table. Each `release` of its methods releases a shared lock of the shard that it gets.
pub struct Leases<W = AtomicU32> {
    /// The leased shards.
    leased: CachePadded<[W; PLACES]>,
    /// How many writers wait for a shard of each place.
    writers: Box<[CachePadded<W>]>,
    /// The shard that each reader visits.
    visited: Box<[CachePadded<W>]>,
}

/// The permission to read a shard.
pub struct Visit<'l, W: Word = AtomicU32>(&'l W);

impl<W: Word> Drop for Visit<'_, W> {
    #[inline]
    fn drop(&mut self) {
        self.0.store(NONE, Ordering::Release);
    }
}

/// A shard as a word.
#[inline]
const fn word_of(shard: usize) -> u32 {
    (shard as u32).wrapping_add(1)
}

impl<W: Word> Leases<W> {
    /// No leases, for so many `readers`. Further ones share their words.
    #[must_use]
    pub fn new(readers: usize) -> Self {
        let words = |count| (0..count).map(|_| CachePadded::default()).collect();
        Self {
            leased: CachePadded::new(std::array::from_fn(|_| W::default())),
            writers: words(PLACES),
            visited: words(readers),
        }
    }

    /// Whether the shard has a lease. That may end at any time.
    #[inline]
    pub fn has(&self, shard: usize) -> bool {
        self.leased[shard % PLACES].load(Ordering::Acquire) == word_of(shard)
    }

    /// Begins a visit of the thread with the number `reader`; `None` if it must lock the shard instead.
    #[inline]
    pub fn visit(&self, shard: usize, reader: u32) -> Option<Visit<'_, W>> {
        let own = &self.visited[(reader % self.visited.len() as u32) as usize];
        let visit = own.replace(NONE, word_of(shard)).then(|| Visit(&**own))?;
        W::fence();
        self.has(shard).then_some(visit)
    }

    /// Makes a lease of a shared lock that the caller has taken, or releases that.
    pub fn grant(&self, shard: usize, release: impl Fn(usize)) {
        let leased = &self.leased[shard % PLACES];
        if let Some(other) = leased.load(Ordering::Relaxed).checked_sub(1).filter(|it| *it as usize != shard)
        {
            self.end(other as usize, &release);
        }
        if !leased.replace(NONE, word_of(shard)) {
            return release(shard);
        }
        W::fence();
        if self.writers[shard % PLACES].load(Ordering::Relaxed) > 0 {
            self.end(shard, release);
        }
    }

    /// Ends the lease of a shard, if it has one.
    pub fn end(&self, shard: usize, release: impl FnOnce(usize)) {
        if self.has(shard) && self.leased[shard % PLACES].replace(word_of(shard), NONE) {
            W::fence();
            for visited in &self.visited {
                W::wait(|| visited.load(Ordering::Acquire) != word_of(shard));
            }
            release(shard);
        }
    }

    /// Keeps leases off a shard while `lock` waits for its exclusive lock.
    pub fn without<G>(&self, shard: usize, release: impl FnOnce(usize), lock: impl FnOnce() -> G) -> G {
        let writers = &self.writers[shard % PLACES];
        writers.add(1);
        W::fence();
        self.end(shard, release);
        let guard = lock();
        writers.add(1_u32.wrapping_neg());
        guard
    }
}
