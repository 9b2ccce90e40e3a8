//! Finds out whether two servers have listed the same names, in memory that does not grow with their number.
//!
//! Invariant: a name belongs to one bucket, whose sum is 0 if both listings have the same names in it equally often.
//! Otherwise it is 0 only by a chance of 2^-64, whatever the names are, because each comparison draws its own seed.

use xxhash_rust::xxh3::xxh3_128_with_seed;

const BUCKETS: usize = 1 << 15;

pub(super) struct NameSums {
    seed: u64,
    sums: Vec<u64>,
}

impl NameSums {
    pub(super) fn new() -> Self {
        Self { seed: fastrand::u64(..), sums: vec![0; BUCKETS] }
    }

    fn bucket_and_digest(&self, name: &[u8]) -> (usize, u64) {
        let hash = xxh3_128_with_seed(name, self.seed);
        ((hash >> 64) as usize % BUCKETS, hash as u64)
    }

    /// Adds a name that side 0 or 1 has listed.
    pub(super) fn add(&mut self, side: usize, name: &[u8]) {
        let (bucket, digest) = self.bucket_and_digest(name);
        self.sums[bucket] =
            self.sums[bucket].wrapping_add(if side == 0 { digest } else { digest.wrapping_neg() });
    }

    pub(super) fn are_equal(&self) -> bool {
        self.sums.iter().all(|sum| *sum == 0)
    }

    /// Whether only one side may have listed this name.
    pub(super) fn may_differ_in(&self, name: &[u8]) -> bool {
        self.sums[self.bucket_and_digest(name).0] != 0
    }
}
