//! The keys whose plain writes and reads keep ending at their proposer, so that the next ones go there at once.
//!
//! Invariant: this only saves a round trip, and the proposer's answer is right for any key. A key counts for a short
//! time, after which its requests try the replicas again.

use std::time::Duration;

use annulus_core::types::{KeyHash, Timestamp};

const PLACES: usize = 16;

#[derive(Clone, Copy, Default)]
struct Seen {
    hash: u64,
    /// Until when another request that ends at the proposer makes the key contended, or it is so.
    until: Timestamp,
    is_contended: bool,
}

#[derive(Default)]
pub(super) struct ContendedKeys {
    /// No key is contended after this time.
    until: Timestamp,
    keys: [Seen; PLACES],
}

impl ContendedKeys {
    /// Records that the replicas have sent a request on to the proposer. A second one within `period` begins such a
    /// period of contention.
    pub(super) fn record(&mut self, hash: KeyHash, now: Timestamp, period: Duration) {
        let seen = &mut self.keys[hash.0 as usize % PLACES];
        let is_recent = now < seen.until;
        if !(is_recent && seen.is_contended) {
            *seen = Seen {
                hash: hash.0,
                until: now.after(period),
                is_contended: is_recent && seen.hash == hash.0,
            };
        }
        if seen.is_contended {
            self.until = self.until.max(seen.until);
        }
    }

    #[inline]
    pub(super) fn has(&self, hash: KeyHash, now: Timestamp) -> bool {
        let seen = &self.keys[hash.0 as usize % PLACES];
        now < self.until && seen.is_contended && seen.hash == hash.0 && now < seen.until
    }
}

#[test]
fn a_key_is_contended_for_one_period_after_its_second_request() {
    let mut keys = ContendedKeys::default();
    let period = Duration::from_nanos(10);
    let hash = KeyHash(1);
    let reported = [0, 20, 25, 30].map(|now| {
        keys.record(hash, Timestamp(now), period);
        keys.has(hash, Timestamp(now))
    });
    assert_eq!(reported, [false, false, true, true]);
    assert!(!keys.has(hash, Timestamp(35)) && !keys.has(KeyHash(1 + PLACES as u64), Timestamp(30)));
}
