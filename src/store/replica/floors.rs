//! Collection floors: for every part of the ring, the version up to which all replicas had the same cells when they
//! last compared them.
//!
//! Invariants: a floor only rises, and belongs to exactly the tokens that were compared: neither the lower nor the
//! higher of two neighbouring floors stands for both. Nothing up to the fence is taken from clients, and the fence is
//! never below a floor. Floors are never taken over from another node: a node that receives cells has none for them.

use std::collections::BTreeMap;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_core::cells::ranges::CollectionFloor;
use annulus_core::types::{Stamp, Token, TokenSpan};
use annulus_core::unpoisoned::Unpoisoned;

/// Neighbouring parts of the ring with different floors. A ring has fewer; beyond this, no floor is raised.
const FLOORS_MAX: usize = 1 << 20;

/// Marks that tokens have different floors.
const MIXED: u64 = u64::MAX;

/// The floors of a store.
pub(crate) struct Floors {
    /// Clients' versions and ballots up to this stamp are refused.
    fence: AtomicU64,
    /// The floor's stamp of all tokens, if they have one, or `MIXED`.
    common: AtomicU64,
    /// Each floor begins at its key and reaches to the next one. The first key is 0.
    pieces: RwLock<BTreeMap<u64, CollectionFloor>>,
    /// Bytes of the dead cells that were dropped below them.
    collected_bytes: AtomicU64,
}

impl Default for Floors {
    fn default() -> Self {
        let pieces = BTreeMap::from([(0, CollectionFloor::default())]);
        Self {
            fence: AtomicU64::new(0),
            common: AtomicU64::new(0),
            pieces: RwLock::new(pieces),
            collected_bytes: AtomicU64::new(0),
        }
    }
}

impl Floors {
    /// Refuses clients' versions up to `until` from now on.
    pub(crate) fn raise_fence(&self, until: Stamp) {
        self.fence.fetch_max(until.0, Ordering::Relaxed);
    }

    /// The stamp up to which clients' versions and ballots are refused.
    #[inline]
    pub(crate) fn fence(&self) -> Stamp {
        Stamp(self.fence.load(Ordering::Relaxed))
    }

    /// The stamp of a token's floor; 0 without one.
    #[inline]
    pub(crate) fn stamp_of(&self, token: Token) -> Stamp {
        match self.common.load(Ordering::Relaxed) {
            MIXED => self.of(token).stamp,
            common => Stamp(common),
        }
    }

    /// A token's floor.
    pub(crate) fn of(&self, token: Token) -> CollectionFloor {
        let pieces = self.pieces.read().unpoisoned();
        pieces.range(..=token.0).next_back().map_or_else(CollectionFloor::default, |(_, floor)| *floor)
    }

    /// The lowest stamp of a floor in `span`.
    pub(crate) fn lowest(&self, span: TokenSpan) -> Stamp {
        let pieces = self.pieces.read().unpoisoned();
        let first = pieces.range(..=span.first.0).next_back();
        let others = pieces.range(span.first.0..=span.last.0);
        first.into_iter().chain(others).map(|(_, floor)| floor.stamp).min().unwrap_or_default()
    }

    /// Raises the floor of the tokens in `span`, where it is lower.
    pub(crate) fn raise(&self, span: TokenSpan, floor: CollectionFloor) {
        self.raise_fence(floor.stamp);
        let mut pieces = self.pieces.write().unpoisoned();
        if pieces.len() >= FLOORS_MAX {
            return;
        }
        let behind = span.last.0.checked_add(1);
        for start in [Some(span.first.0), behind].into_iter().flatten() {
            let present = pieces.range(..=start).next_back().map(|(_, floor)| *floor).unwrap_or_default();
            pieces.entry(start).or_insert(present);
        }
        for (_, present) in pieces.range_mut(span.first.0..=span.last.0) {
            if present.stamp < floor.stamp {
                *present = floor;
            }
        }
        let mut before = None;
        pieces.retain(|_, floor| before.replace(*floor) != Some(*floor));
        let common = match pieces.values().next() {
            Some(only) if pieces.len() == 1 => only.stamp.0,
            _ => MIXED,
        };
        self.common.store(common, Ordering::Relaxed);
    }

    /// Counts dead cells that were dropped. Requests read this cache line, so it is written only if there were any.
    pub(crate) fn record_collected(&self, bytes: u64) {
        if bytes > 0 {
            self.collected_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// The bytes of all of them.
    pub(crate) fn collected_bytes(&self) -> u64 {
        self.collected_bytes.load(Ordering::Relaxed)
    }

    /// Forgets all floors; the fence stays.
    pub(crate) fn forget(&self) {
        *self.pieces.write().unpoisoned() = BTreeMap::from([(0, CollectionFloor::default())]);
        self.common.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::WallTime;

    fn span(first: u64, last: u64) -> TokenSpan {
        TokenSpan { first: Token(first), last: Token(last) }
    }

    fn floor(stamp: u64) -> CollectionFloor {
        CollectionFloor { stamp: Stamp(stamp), expired: WallTime(stamp / 2) }
    }

    #[test]
    fn each_token_has_the_highest_floor_that_was_raised_for_it() {
        let floors = Floors::default();
        let mut random = fastrand::Rng::with_seed(3);
        let mut expected = [0; 64];
        let place = |index: u64| index << 58;
        for stamp in 1..500 {
            let one = random.u64(..64);
            let other = random.u64(..64);
            let first = one.min(other);
            let last = one.max(other);
            let stamp = if random.bool() { stamp } else { stamp / 2 };
            floors.raise(span(place(first), place(last) + (place(1) - 1)), floor(stamp));
            expected[first as usize..=last as usize].iter_mut().for_each(|known| *known = stamp.max(*known));
            for (index, known) in expected.iter().enumerate() {
                let token = Token(place(index as u64) + random.u64(..place(1)));
                assert_eq!((floors.of(token), floors.stamp_of(token)), (floor(*known), Stamp(*known)));
            }
            let lowest = expected[first as usize..=last as usize].iter().min().copied();
            assert_eq!(Some(floors.lowest(span(place(first) + 5, place(last) + 5)).0), lowest);
        }
        floors.raise(span(0, u64::MAX), floor(1000));
        assert_eq!((floors.pieces.read().unwrap().len(), floors.fence()), (1, Stamp(1000)));
    }
}
