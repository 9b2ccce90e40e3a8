//! Which worker makes the attempts of a program: that of its client, or a *home*. Programs that have met in conflicts
//! go to one home, where they share attempts. A program with large values goes to a home that has their replicas.
//!
//! Invariant: all of this serves speed only, and is forgotten soon. Any worker can carry out any program.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::{CANDIDATES_MAX, CONTENDED_FOR, NOTED_KEYS_MAX, TRAVEL_BYTES_MIN};
use crate::transaction::interface::Surroundings;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, hash_tag};
use annulus_core::types::{KeyHash, NodeNumber, Timestamp};

/// For so long after keys have ceased to count as contended, the answer of a home can still renew that.
const RENEWABLE_FOR: Duration = Duration::from_secs(5);

/// Names a home: the worker that would propose for a [key](Self::key) that never has a cell.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Route(u64);

impl Route {
    /// The home of the programs that contend for a key: one for each hash tag, and one for all keys without a tag.
    pub(super) fn of_contended(key: &[u8]) -> Self {
        Self(hash_tag(Space::of(key).1).map_or(0, xxh3_64))
    }

    /// The home at the node with most bytes of these values, unless that has hardly more of them than this node.
    pub(super) fn of_values(values: &[(KeyHash, usize)], surroundings: &Surroundings<'_>) -> Option<Self> {
        let placement = surroundings.placement;
        let mut held = BTreeMap::<NodeNumber, usize>::new();
        for (hash, bytes) in values {
            placement.replicas(*hash).iter().for_each(|node| *held.entry(*node).or_default() += bytes);
        }
        let own_bytes = held.remove(&placement.own()).unwrap_or(0);
        let (largest, _) = *values.iter().max_by_key(|(hash, bytes)| (bytes, hash.0))?;
        let proposer = placement.proposer(largest);
        let (node, bytes) = held.into_iter().max_by_key(|(node, bytes)| (*bytes, Some(*node) == proposer))?;
        let leads_there = |route: &Self| route.node(surroundings) == Some(node);
        let candidates = if bytes >= own_bytes + TRAVEL_BYTES_MIN { CANDIDATES_MAX } else { 0 };
        (0..candidates).map(|number| Self(largest.0.wrapping_add(number))).find(leads_there)
    }

    /// The home with this [key](Self::key).
    pub(super) fn of_key(key: &[u8]) -> Option<Self> {
        Some(Self(u64::from_le_bytes(Space::of(key).1.try_into().ok()?)))
    }

    /// The node of this home.
    pub(super) fn node(self, surroundings: &Surroundings<'_>) -> Option<NodeNumber> {
        surroundings.placement.proposer(KeyHash::of(&self.key(), surroundings.hash_seed))
    }

    pub(super) fn key(self) -> Vec<u8> {
        Space::RECORDS.key(&self.0.to_le_bytes())
    }
}

/// What is known of some keys, each for a while.
pub(super) struct Notes<T>(HashMap<KeyHash, (T, Timestamp)>);

impl<T> Default for Notes<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T: Copy> Notes<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn get(&self, hash: KeyHash, now: Timestamp) -> Option<T> {
        self.0.get(&hash).filter(|(_, until)| now < *until).map(|(note, _)| *note)
    }

    /// Keeps a note for so much `time`, unless there are too many.
    pub(super) fn put(&mut self, hash: KeyHash, note: T, now: Timestamp, time: Duration) {
        if self.0.len() < NOTED_KEYS_MAX || self.0.contains_key(&hash) {
            self.0.insert(hash, (note, now.after(time)));
        }
    }

    /// Keeps the note of a key, if it has one, for a while longer.
    pub(super) fn renew(&mut self, hash: KeyHash, now: Timestamp) {
        if let Some((_, until)) = self.0.get_mut(&hash) {
            *until = now.after(CONTENDED_FOR).max(*until);
        }
    }

    /// Drops notes that are over. While there is room they stay for a renewal, which a slow home sends late.
    pub(super) fn forget_old(&mut self, now: Timestamp) {
        let grace = if self.0.len() < NOTED_KEYS_MAX / 2 { RENEWABLE_FOR } else { Duration::ZERO };
        seeded_bug!(LateRenewalLost => let grace = Duration::ZERO);
        self.0.retain(|_, (_, until)| now < until.after(grace));
    }
}
