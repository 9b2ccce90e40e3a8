//! Keeps the keyspace notifications of a key in order when its proposer changes.
//!
//! Invariant: the events of one proposer arrive in order, but the last ones of a former proposer can arrive after the
//! first ones of its successor. They have lower versions, and are dropped. A key is remembered until the events of at
//! least [`KEYS_PER_GENERATION`] other keys have arrived.

use std::collections::HashMap;

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Version};

const KEYS_PER_GENERATION: usize = 100_000;

/// The versions of the keys whose events have last reached subscribers of this node.
#[derive(Default)]
pub(crate) struct KeyOrder {
    newer: HashMap<KeyHash, Version>,
    older: HashMap<KeyHash, Version>,
}

impl KeyOrder {
    /// Records an event of the key with this hash and version. Returns `false` if a later one has arrived before.
    pub(crate) fn admits(&mut self, hash: KeyHash, version: Version) -> bool {
        seeded_bug!(LateEventDelivered => return true);
        if self.newer.get(&hash).or_else(|| self.older.get(&hash)).is_some_and(|latest| *latest > version) {
            return false;
        }
        if self.newer.len() >= KEYS_PER_GENERATION {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(hash, version);
        true
    }
}
