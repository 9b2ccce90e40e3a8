//! How often the keys of a cache are used, for OBJECT FREQ.
//!
//! Invariant: a cell counts only its first few uses, so this table counts the sampled requests of the most frequent
//! keys. A key loses its place to others that are sampled more often, and its count halves in each minute. Counts are
//! hints: threads may overwrite each other's.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::config::REQUESTS_PER_SAMPLE;
use annulus_core::types::{KeyHash, WallTime};

const PLACES: usize = 4096;
/// A word has a part of a hash, a minute and a count, from its highest bits on.
const MINUTE_SHIFT: u32 = 24;
const NAME_SHIFT: u32 = 40;
const COUNT_MAX: u64 = (1 << MINUTE_SHIFT) - 1;
/// The counter of Redis grows as the square root of the uses divided by this.
const USES_PER_SQUARE: u64 = 5;

/// The table.
pub struct FrequentKeys(Box<[AtomicU64]>);

impl Default for FrequentKeys {
    fn default() -> Self {
        Self((0..PLACES).map(|_| AtomicU64::new(0)).collect())
    }
}

fn minute(now: WallTime) -> u16 {
    (now.0 / 60_000) as u16
}

impl FrequentKeys {
    /// The name and the count of the key that has the place of this one.
    fn find(&self, hash: KeyHash, now: WallTime) -> (u64, u64) {
        let word = self.0[hash.0 as usize % PLACES].load(Ordering::Relaxed);
        // The time of another worker may be a little ahead.
        let age = (minute(now).wrapping_sub((word >> MINUTE_SHIFT) as u16) as i16).unsigned_abs();
        (word >> NAME_SHIFT, (word & COUNT_MAX).unbounded_shr(age.into()))
    }

    /// Counts a sampled request.
    #[inline(never)]
    pub fn count(&self, hash: KeyHash, now: WallTime) {
        let (name, count) = match (self.find(hash, now), hash.0 >> NAME_SHIFT) {
            ((name, count), own) if name == own => (own, COUNT_MAX.min(count + 1)),
            ((_, ..=1), own) => (own, 1),
            ((name, count), _) => (name, count - 1),
        };
        let word = name << NAME_SHIFT | u64::from(minute(now)) << MINUTE_SHIFT | count;
        self.0[hash.0 as usize % PLACES].store(word, Ordering::Relaxed);
    }

    /// The frequency of a key whose cell has counted these `uses`, on the scale of Redis.
    pub fn frequency(&self, hash: KeyHash, uses: u8, now: WallTime) -> u8 {
        let (name, count) = self.find(hash, now);
        // A key that was sampled once is as likely any other.
        let samples = if name == hash.0 >> NAME_SHIFT { count.saturating_sub(1) } else { 0 };
        uses.saturating_add((samples * REQUESTS_PER_SAMPLE as u64 / USES_PER_SQUARE).isqrt().min(255) as u8)
    }
}

#[test]
fn a_frequent_key_stands_out_among_many_and_is_forgotten_in_time() {
    let table = FrequentKeys::default();
    let hot = KeyHash(u64::MAX);
    let mut random = fastrand::Rng::with_seed(1);
    for sample in 0..100_000 {
        table.count(if sample % 100 == 0 { hot } else { KeyHash(random.u64(..)) }, WallTime(0));
    }
    let at = |hash, minutes: u64| table.frequency(hash, 7, WallTime(minutes * 60_000));
    assert!(at(hot, 0) > 100 && at(hot, 2) < at(hot, 0), "{}", at(hot, 0));
    assert_eq!([at(hot, 10), at(KeyHash(u64::MAX >> 1), 0)], [7, 7]);
}
