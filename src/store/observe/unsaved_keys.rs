//! The last group of the journal that has changed each key, in a table of fixed size.
//!
//! Invariant: the answer for a key is never below the last group that was noted for it. It is higher only if two keys
//! of its bucket have changed in that group or later, if one with the same fingerprint has, or after a flush.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_core::types::KeyHash;

/// Number of buckets of keys for which the last unsaved change is known. A read waits for another key's change only if
/// its bucket has two keys with such changes.
const KEY_BUCKETS: usize = 1 << 15;

const FINGERPRINT_BITS: u32 = u16::BITS;
const NAMED_GROUP_MAX: u64 = u64::MAX >> FINGERPRINT_BITS;

/// Two words in one cache line.
#[derive(Default)]
#[repr(align(16))]
struct Bucket {
    /// The group of the key that was noted last, above the fingerprint of that key.
    named: AtomicU64,
    /// A group that counts for any key: the last one that a further key has displaced from `named`.
    of_any: AtomicU64,
}

pub(crate) struct UnsavedKeys(Box<[Bucket]>);

/// Folds the bits of a hash that do not choose its bucket.
const fn fingerprint(hash: KeyHash) -> u16 {
    let rest = hash.0 / KEY_BUCKETS as u64;
    (rest ^ rest >> FINGERPRINT_BITS ^ rest >> (2 * FINGERPRINT_BITS)) as u16
}

impl UnsavedKeys {
    pub(crate) fn new() -> Self {
        Self((0..KEY_BUCKETS).map(|_| Bucket::default()).collect())
    }

    #[inline]
    fn bucket(&self, hash: KeyHash) -> &Bucket {
        &self.0[hash.0 as usize % KEY_BUCKETS]
    }

    /// The address of a key's bucket.
    #[inline]
    pub(crate) fn address_of(&self, hash: KeyHash) -> usize {
        std::ptr::from_ref(self.bucket(hash)).addr()
    }

    /// Records a change of a key, under the lock of its shard. The other keys of its bucket may be in other shards.
    pub(crate) fn record(&self, hash: KeyHash, group: u64) {
        let Bucket { named, of_any } = self.bucket(hash);
        if group > NAMED_GROUP_MAX {
            of_any.fetch_max(group, Ordering::Release);
            return;
        }
        let own = group << FINGERPRINT_BITS | u64::from(fingerprint(hash));
        _ = named.try_update(Ordering::AcqRel, Ordering::Acquire, |before| {
            if before as u16 == own as u16 {
                return (before < own).then_some(own);
            }
            // This comes first, so that a reader of the displaced key finds its group in one of the two words.
            of_any.fetch_max(before >> FINGERPRINT_BITS, Ordering::Release);
            Some(own)
        });
    }

    /// Records a change of all keys.
    pub(crate) fn record_all(&self, group: u64) {
        self.0.iter().for_each(|bucket| _ = bucket.of_any.fetch_max(group, Ordering::Release));
    }

    /// The last group that may have changed a key.
    pub(crate) fn last_group(&self, hash: KeyHash) -> u64 {
        let bucket = self.bucket(hash);
        let named = bucket.named.load(Ordering::Acquire);
        let own = if named as u16 == fingerprint(hash) { named >> FINGERPRINT_BITS } else { 0 };
        own.max(bucket.of_any.load(Ordering::Acquire))
    }

    /// Takes all groups after `last` for that one, because their numbers will be used again.
    pub(crate) fn rewind(&self, last: u64) {
        let lower = |named: u64| {
            (named >> FINGERPRINT_BITS > last).then(|| last << FINGERPRINT_BITS | u64::from(named as u16))
        };
        for Bucket { named, of_any } in &self.0 {
            _ = named.try_update(Ordering::Relaxed, Ordering::Relaxed, lower);
            of_any.fetch_min(last, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keys of one bucket.
    fn neighbours() -> [KeyHash; 3] {
        [1, 2, 3].map(|number| KeyHash(5 + number * KEY_BUCKETS as u64))
    }

    #[test]
    fn a_key_counts_for_its_neighbours_only_when_it_is_displaced() {
        let keys = UnsavedKeys::new();
        let [one, other, _] = neighbours();
        let groups = || neighbours().map(|hash| keys.last_group(hash));
        keys.record(one, 7);
        assert_eq!(groups(), [7, 0, 0]);
        keys.record(other, 8);
        assert_eq!(groups(), [7, 8, 7]);
        keys.record_all(9);
        keys.record(other, 10);
        assert_eq!(groups(), [9, 10, 9], "a busy key does not prolong the wait of others");
        keys.rewind(3);
        keys.record(other, 4);
        assert_eq!(groups(), [3, 4, 3]);
        keys.record(one, NAMED_GROUP_MAX + 1);
        assert_eq!(keys.last_group(one), NAMED_GROUP_MAX + 1);
    }

    #[test]
    fn threads_that_displace_each_other_lose_no_group() {
        let keys = &UnsavedKeys::new();
        std::thread::scope(|scope| {
            for hash in neighbours() {
                scope.spawn(move || {
                    for group in 1..if cfg!(miri) { 30 } else { 100_000 } {
                        keys.record(hash, group);
                        assert!(keys.last_group(hash) >= group);
                    }
                });
            }
        });
    }
}
