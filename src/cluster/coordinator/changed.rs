//! The keys that clients of a worker have lately changed by consensus. Replicas may have promised their next ballots,
//! and would then send a plain write on to the proposer.
//!
//! Invariant: this only saves round trips. A key is forgotten when another one takes its place.

use std::time::Duration;

use annulus_core::config::PROMISE_HOLDS_OFF_MS;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Timestamp};

const PLACES: usize = 256;

pub(super) struct ChangedKeys {
    /// No key counts after this time.
    until: Timestamp,
    keys: Box<[(KeyHash, Timestamp); PLACES]>,
}

impl Default for ChangedKeys {
    fn default() -> Self {
        Self { until: Timestamp::default(), keys: Box::new([(KeyHash(0), Timestamp::default()); PLACES]) }
    }
}

impl ChangedKeys {
    #[inline]
    pub(super) fn record(&mut self, hash: KeyHash, now: Timestamp) {
        seeded_bug!(ChangedKeysForgotten => return);
        self.until = now.after(Duration::from_millis(PROMISE_HOLDS_OFF_MS));
        self.keys[hash.0 as usize % PLACES] = (hash, self.until);
    }

    #[inline]
    pub(super) fn has(&self, hash: KeyHash, now: Timestamp) -> bool {
        now < self.until
            && matches!(self.keys[hash.0 as usize % PLACES], (it, until) if it == hash && now < until)
    }

    /// Forgets a key, and returns whether it has counted.
    #[inline]
    pub(super) fn take(&mut self, hash: KeyHash, now: Timestamp) -> bool {
        let has = self.has(hash, now);
        if has {
            self.keys[hash.0 as usize % PLACES].1 = Timestamp::default();
        }
        has
    }
}
