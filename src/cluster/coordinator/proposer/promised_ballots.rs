//! Promised ballots of proposers that were dropped.
//!
//! Invariant: the number of ballots is bounded, and the latest are kept. Each is used once, in the epoch in which it
//! was promised.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use crate::coordinator::replicas::Set;
use annulus_core::types::{KeyHash, Version};
use annulus_protocol::message::peer::Rank;

/// A map from key hashes.
pub(super) type ByHash<V> = HashMap<KeyHash, V, BuildHasherDefault<Hashed>>;

/// A hasher that returns the hash unchanged.
#[derive(Default)]
pub(super) struct Hashed(u64);

impl Hasher for Hashed {
    #[inline]
    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("a hash is a number");
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// A ballot that replicas promised together with their last acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PromisedBallot {
    pub(super) ballot: Version,
    /// The replicas that promised it.
    pub(super) given: Set,
    /// The rank of the cell that they accepted.
    pub(super) over: Option<Rank>,
}

/// Ballots of keys that have no proposer.
#[derive(Default)]
pub(super) struct PromisedBallots {
    latest: ByHash<PromisedBallot>,
    /// The older generation: dropped as a whole when the newer one is full.
    earlier: ByHash<PromisedBallot>,
}

impl PromisedBallots {
    /// Stores a ballot; at most `count_max` are kept.
    pub(super) fn keep(&mut self, hash: KeyHash, promised_ballot: PromisedBallot, count_max: usize) {
        if self.latest.len() >= count_max / 2 {
            std::mem::swap(&mut self.latest, &mut self.earlier);
            self.latest.clear();
        }
        self.latest.insert(hash, promised_ballot);
    }

    /// Takes the ballot of a key.
    pub(super) fn take(&mut self, hash: KeyHash) -> Option<PromisedBallot> {
        let earlier = self.earlier.remove(&hash);
        self.latest.remove(&hash).or(earlier)
    }

    /// Drops all of them.
    pub(super) fn clear(&mut self) {
        (self.latest, self.earlier) = Default::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, WriterId};

    #[test]
    fn the_latest_are_kept_and_each_is_taken_once() {
        let mut promised_ballots = PromisedBallots::default();
        let promised_ballot = |stamp| {
            let ballot = Version { stamp: Stamp(stamp), writer: WriterId(1) };
            PromisedBallot { ballot, given: Set::first(2), over: None }
        };
        (0..9).for_each(|key| promised_ballots.keep(KeyHash(key), promised_ballot(key), 4));
        promised_ballots.keep(KeyHash(8), promised_ballot(20), 4);
        let left: Vec<u64> = (0..9)
            .filter_map(|key| promised_ballots.take(KeyHash(key)))
            .map(|it| it.ballot.stamp.0)
            .collect();
        assert_eq!(left, [6, 7, 20]);
        assert_eq!(promised_ballots.take(KeyHash(8)), None);
    }
}
