//! Divides the keys among the workers of a node for proposing, so that the ballots of a key come from one worker and do
//! not compete.
//!
//! Invariant: each key belongs to exactly one worker.

use annulus_core::types::KeyHash;

/// The part of the ring for which one worker proposes. The parts have equal lengths.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Share {
    /// Index of the worker.
    pub worker: u32,
    /// Number of workers.
    pub workers: u32,
}

impl Default for Share {
    /// The whole ring.
    fn default() -> Self {
        Self { worker: 0, workers: 1 }
    }
}

impl Share {
    /// The worker that proposes for keys with this hash.
    #[inline]
    #[must_use]
    pub fn owner(self, hash: KeyHash) -> u32 {
        ((u128::from(hash.token().0) * u128::from(self.workers)) >> 64) as u32
    }

    /// Whether keys with this hash belong to this worker.
    #[inline]
    #[must_use]
    pub fn has(self, hash: KeyHash) -> bool {
        self.workers == 1 || self.owner(hash) == self.worker
    }
}
