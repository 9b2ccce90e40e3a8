//! The estimates of the HyperLogLogs that a worker has counted last.
//!
//! Redis writes an estimate into its value. Here PFCOUNT only reads, so the worker remembers it instead.
//!
//! Invariant: an estimate is returned only for the version of the key that it was computed from, so no reply depends on
//! what is remembered.

use annulus_core::types::{KeyHash, Version};

/// Keys share their places, and the later one stays.
const PLACES: usize = 4096;

#[derive(Clone, Copy)]
struct Remembered {
    hash: KeyHash,
    version: Version,
    estimate: i64,
}

/// The table, which takes memory from its first use on.
#[derive(Default)]
pub(crate) struct Estimates(Vec<Option<Remembered>>);

impl Estimates {
    pub(crate) fn get(&self, hash: KeyHash, version: Version) -> Option<i64> {
        let found = (*self.0.get(hash.0 as usize % PLACES)?)?;
        ((found.hash, found.version) == (hash, version)).then_some(found.estimate)
    }

    pub(crate) fn put(&mut self, hash: KeyHash, version: Version, estimate: i64) {
        self.0.resize(PLACES, None);
        self.0[hash.0 as usize % PLACES] = Some(Remembered { hash, version, estimate });
    }
}
