//! A set of hashes that any thread can test without a lock.
//!
//! Invariant: one thread at a time changes it. A hash never moves while it is in the set, so a test cannot miss it.
//! A hash that does not fit into its bucket is only counted there, and the test then says that it does not know.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_core::types::KeyHash;

const BUCKETS: usize = 512;
const SLOTS: usize = 7;
const EMPTY: u64 = 0;

/// One cache line.
#[derive(Default)]
#[repr(align(64))]
struct Bucket {
    slots: [AtomicU64; SLOTS],
    overflow: AtomicU64,
}

pub(super) struct Index(Box<[Bucket]>);

impl Default for Index {
    fn default() -> Self {
        Self((0..BUCKETS).map(|_| Bucket::default()).collect())
    }
}

impl Index {
    fn bucket(&self, hash: KeyHash) -> &Bucket {
        &self.0[hash.0 as usize % BUCKETS]
    }

    /// Whether the hash is in the set, or `None` if the index cannot tell.
    #[inline]
    pub(super) fn contains(&self, hash: KeyHash) -> Option<bool> {
        let bucket = self.bucket(hash);
        if hash.0 != EMPTY && bucket.slots.iter().any(|slot| slot.load(Ordering::SeqCst) == hash.0) {
            return Some(true);
        }
        (bucket.overflow.load(Ordering::SeqCst) == 0).then_some(false)
    }

    /// Adds a hash that is not in the set.
    pub(super) fn insert(&self, hash: KeyHash) {
        let bucket = self.bucket(hash);
        match bucket.slots.iter().find(|slot| hash.0 != EMPTY && slot.load(Ordering::Relaxed) == EMPTY) {
            Some(slot) => slot.store(hash.0, Ordering::SeqCst),
            None => _ = bucket.overflow.fetch_add(1, Ordering::SeqCst),
        }
    }

    /// Removes a hash that is in the set.
    pub(super) fn remove(&self, hash: KeyHash) {
        let bucket = self.bucket(hash);
        match bucket.slots.iter().find(|slot| hash.0 != EMPTY && slot.load(Ordering::Relaxed) == hash.0) {
            Some(slot) => slot.store(EMPTY, Ordering::SeqCst),
            None => assert!(bucket.overflow.fetch_sub(1, Ordering::SeqCst) > 0, "the hash was in the set"),
        }
    }
}

#[test]
fn a_full_bucket_never_denies_a_hash_that_it_has() {
    let index = Index::default();
    let hashes: Vec<KeyHash> = (0..10).map(|number| KeyHash(number * BUCKETS as u64)).collect();
    for hash in &hashes[1..=SLOTS] {
        index.insert(*hash);
    }
    assert_eq!(index.contains(hashes[9]), Some(false));
    for hash in [hashes[0], hashes[8]] {
        index.insert(hash);
    }
    assert_eq!([0, 1, 8, 9].map(|at| index.contains(hashes[at])), [None, Some(true), None, None]);
    assert_eq!(index.contains(KeyHash(1)), Some(false));
    for hash in &hashes[..9] {
        index.remove(*hash);
    }
    assert!(hashes.iter().all(|hash| index.contains(*hash) == Some(false)));
}
