//! Promised ballots: a replica that has promised a ballot for a key refuses all lower versions of it.
//!
//! Invariants: promises are read and made under the lock of the key's shard. The table has a fixed size. When a bucket
//! is full, its lowest ballot is evicted and becomes a lower bound for all keys of the bucket. So no promise is ever
//! broken; otherwise a change that only a minority accepted could win over one that a majority accepted later. Two keys
//! with the same hash share a promise.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use crate::lock_free::processor::prefetch;
use annulus_core::cells::cell::Supersession;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Stamp, Version};
use annulus_core::unpoisoned::Unpoisoned;

/// Promises per bucket. Each bucket has a lock.
const BUCKET: usize = 8;

/// The lower bounds of a key's next version: nothing at or below them is accepted.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct Bounds {
    /// The ballot that is promised, or was promised and accepted.
    pub(crate) promised: Option<Version>,
    /// The highest ballot that was evicted from the key's bucket.
    pub(crate) forgotten: Option<Version>,
    /// The recovery fence of the store.
    pub(crate) fence: Option<Version>,
}

impl Bounds {
    /// The highest bound above `version`, and whether a ballot is above it, not only the fence.
    #[inline]
    pub(crate) fn above(&self, version: Version) -> Option<(Version, Supersession)> {
        let ballot = self.promised.max(self.forgotten);
        let by = ballot.max(self.fence).filter(|by| *by > version)?;
        let what = if ballot > Some(version) { Supersession::Promise } else { Supersession::Fence };
        Some((by, what))
    }
}

/// Hashes and ballots are in separate arrays, so that a lookup touches few cache lines. An empty slot has the default
/// version, which is never issued.
#[derive(Default)]
struct Bucket {
    hashes: [u64; BUCKET],
    ballots: [Version; BUCKET],
    /// The highest evicted ballot.
    lower_bound: Version,
}

/// The promises of a node.
pub(crate) struct Promises {
    /// Whether any promise was ever made: on most nodes none is.
    any: AtomicBool,
    buckets: OnceLock<Box<[Mutex<Bucket>]>>,
    buckets_count: usize,
    /// The recovery fence.
    fence: AtomicU64,
}

impl Promises {
    /// Returns a table for about `count_max` promises.
    pub(crate) fn new(count_max: usize) -> Self {
        let buckets_count = (count_max / BUCKET).max(1);
        Self {
            any: AtomicBool::new(false),
            buckets: OnceLock::new(),
            buckets_count,
            fence: AtomicU64::new(0),
        }
    }

    /// Refuses all versions up to `fence` from now on, for all keys.
    pub(crate) fn raise_fence(&self, fence: Stamp) {
        seeded_bug!(FenceNotRaised => return);
        self.fence.fetch_max(fence.0, Ordering::Relaxed);
        self.any.store(true, Ordering::Relaxed);
    }

    /// The bounds of keys with this hash.
    #[inline]
    pub(crate) fn bounds(&self, hash: KeyHash) -> Bounds {
        // Relaxed is enough: promises for this key are made under the shard's lock, which the caller holds.
        if self.any.load(Ordering::Relaxed) { self.find(hash) } else { Bounds::default() }
    }

    #[cold]
    fn find(&self, hash: KeyHash) -> Bounds {
        let fence = Stamp(self.fence.load(Ordering::Relaxed));
        let fence = (fence.0 > 0).then_some(Version::last_of(fence));
        let (promised, forgotten) =
            self.with(hash, |bucket| (bucket.promised(hash), issued(bucket.lower_bound)));
        Bounds { promised, forgotten, fence }
    }

    /// Promises `ballot`, in the place of an earlier promise for this hash.
    pub(crate) fn promise(&self, hash: KeyHash, ballot: Version) {
        self.any.store(true, Ordering::Relaxed);
        self.with(hash, |bucket| {
            let slot = bucket.slot_of(hash).unwrap_or_else(|| {
                let lowest = (0..BUCKET).min_by_key(|&slot| bucket.ballots[slot]);
                let slot = lowest.expect("a bucket has slots");
                seeded_bug!(EvictedPromiseForgotten => return slot);
                bucket.lower_bound = bucket.lower_bound.max(bucket.ballots[slot]);
                slot
            });
            bucket.hashes[slot] = hash.0;
            bucket.ballots[slot] = ballot;
        });
    }

    /// Prefetches the bucket of this hash.
    #[inline]
    pub(crate) fn prefetch(&self, hash: KeyHash) {
        if let Some(buckets) = self.buckets.get() {
            let bucket = std::ptr::from_ref(&buckets[self.place_of(hash)]).addr();
            (0..size_of::<Mutex<Bucket>>()).step_by(64).for_each(|line| prefetch(bucket + line));
        }
    }

    #[inline]
    fn place_of(&self, hash: KeyHash) -> usize {
        (hash.0 % self.buckets_count as u64) as usize
    }

    /// Allocates the buckets, unless that is done.
    pub(crate) fn allocate(&self) {
        self.buckets();
    }

    #[inline]
    fn buckets(&self) -> &[Mutex<Bucket>] {
        self.buckets.get_or_init(|| (0..self.buckets_count).map(|_| Mutex::default()).collect())
    }

    fn with<R>(&self, hash: KeyHash, act: impl FnOnce(&mut Bucket) -> R) -> R {
        let bucket = &self.buckets()[self.place_of(hash)];
        act(&mut bucket.lock().unpoisoned())
    }
}

impl Bucket {
    fn slot_of(&self, hash: KeyHash) -> Option<usize> {
        let held = |slot: &usize| self.hashes[*slot] == hash.0 && issued(self.ballots[*slot]).is_some();
        (0..BUCKET).find(held)
    }

    fn promised(&self, hash: KeyHash) -> Option<Version> {
        self.slot_of(hash).map(|slot| self.ballots[slot])
    }
}

/// The version, or `None` for the default version, which marks an empty slot.
fn issued(version: Version) -> Option<Version> {
    (version != Version::default()).then_some(version)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::WriterId;

    fn ballot(stamp: u64) -> Version {
        Version { stamp: Stamp(stamp), writer: WriterId(1) }
    }

    #[test]
    fn the_lowest_makes_room_and_binds_the_others_from_then_on() {
        let promises = Promises::new(BUCKET);
        let holds = |key: u64, stamp| promises.bounds(KeyHash(key)).promised == Some(ballot(stamp));
        let bound = |key: u64| promises.bounds(KeyHash(key)).above(Version::default());
        assert_eq!(bound(1), None);
        for key in 0..BUCKET as u64 {
            promises.promise(KeyHash(key), ballot(10 + key));
            promises.promise(KeyHash(key), ballot(20 + key));
        }
        assert!((0..BUCKET as u64).all(|key| holds(key, 20 + key)));
        promises.promise(KeyHash(99), ballot(50));
        assert!(!holds(0, 20) && holds(99, 50) && holds(1, 21));
        assert_eq!(
            bound(0),
            Some((ballot(20), Supersession::Promise)),
            "what was forgotten binds its bucket"
        );
        assert_eq!(bound(1), Some((ballot(21), Supersession::Promise)));
        promises.raise_fence(Stamp(40));
        let above = |key, stamp| promises.bounds(KeyHash(key)).above(ballot(stamp));
        assert_eq!(above(3, 22).map(|(_, what)| what), Some(Supersession::Promise));
        let (by, what) = above(3, 30).expect("the fence is above it");
        assert!(by > ballot(40) && by < ballot(41) && what == Supersession::Fence);
        assert_eq!(above(3, 41), None);
        assert!(above(99, 45) == Some((ballot(50), Supersession::Promise)) && holds(99, 50));
    }
}
