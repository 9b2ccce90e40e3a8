//! Remembers the keys whose writes have released their shard to evict, until they have started again.
//!
//! Other writes may take the room before such a write has its shard again, and its next eviction may be blocked as the
//! first one was. It then uses its credit, and is stored beyond the limit, as a program is that has
//! [made room](crate::Entitlement::has_made_room). So it is not passed for ever.
//!
//! Invariant: a credit is used once, and for no more bytes than were asked for. One that is overwritten only costs its
//! write a further try.

use std::sync::atomic::{AtomicU64, Ordering};

use annulus_core::types::KeyHash;

const PLACES: usize = 32;

/// A credit has the upper half of its key's hash, and its bytes in the lower half.
const BYTES_MASK: u64 = u32::MAX as u64;

#[derive(Debug, Default)]
pub(crate) struct EvictionCredits([AtomicU64; PLACES]);

impl EvictionCredits {
    /// Records that room for so many bytes was made for a key.
    pub(crate) fn grant(&self, hash: KeyHash, bytes: i64) {
        let credit = hash.0 & !BYTES_MASK | bytes.unsigned_abs().min(BYTES_MASK);
        self.place(hash).store(credit, Ordering::Relaxed);
    }

    /// Uses the credit of a key, if that covers so many bytes.
    pub(crate) fn redeem(&self, hash: KeyHash, bytes: i64) -> bool {
        let covers =
            |credit: u64| (credit ^ hash.0) & !BYTES_MASK == 0 && bytes.unsigned_abs() <= credit & BYTES_MASK;
        let spend = |credit| covers(credit).then_some(0);
        self.place(hash).try_update(Ordering::Relaxed, Ordering::Relaxed, spend).is_ok()
    }

    fn place(&self, hash: KeyHash) -> &AtomicU64 {
        &self.0[hash.0 as usize % PLACES]
    }
}
