//! The newest cell that the replicas of a key have reported, and which replicas hold it.
//!
//! Invariant: all `holders` have reported this very cell. Older cells are not kept.

use crate::coordinator::replicas::Set;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::peer::Summary;

/// The newest cell; `None` if no replica has one.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Newest {
    pub(super) cell: Option<Summary>,
    pub(super) holders: Set,
}

impl Newest {
    /// Records the cell of the replica at `place`.
    #[inline]
    pub(super) fn add(&mut self, place: usize, cell: Option<Summary>) {
        self.holders.remove(place);
        let Some(cell) = cell else { return };
        let newest = self.cell.unwrap_or(cell);
        if cell.rank > newest.rank {
            self.holders = Set::default();
        }
        if cell.rank >= newest.rank {
            self.holders.insert(place);
        }
        self.cell = Some(if cell.order() > newest.order() { cell } else { newest });
    }

    /// Whether no `reachable` replica is known to hold the cell. Its value cannot be fetched then, but the others may
    /// still answer without it.
    pub(super) fn is_out_of_reach(&self, reachable: Set) -> bool {
        seeded_bug!(GoneHolderAwaited => return false);
        self.holders.common(reachable).is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Stamp, Version, WriterId};
    use annulus_protocol::message::peer::{Kind, Rank};

    #[test]
    fn the_highest_is_kept_with_all_that_have_it() {
        let of = |stamp, kind| {
            let version = Version { stamp: Stamp(stamp), writer: WriterId(1) };
            Some(Summary { rank: Rank { version, expired: false }, kind })
        };
        let hollow = Kind::Hollow { expires_at: annulus_core::types::WallTime(5) };
        let mut newest = Newest::default();
        newest.add(0, None);
        assert_eq!((newest.cell, newest.holders), (None, Set::default()));
        newest.add(1, of(7, Kind::Tombstone));
        newest.add(2, of(7, hollow));
        newest.add(3, of(6, Kind::Tombstone));
        assert_eq!((newest.cell, newest.holders), (of(7, hollow), Set::default().with(1).with(2)));
        newest.add(3, of(8, Kind::Tombstone));
        assert_eq!((newest.cell, newest.holders), (of(8, Kind::Tombstone), Set::default().with(3)));
    }
}
