//! Tells in a cluster whether a key has changed between two linearizable reads.
//!
//! Invariant: a key never counts as unchanged if it was written in between, not even if it was absent both times. It
//! may count as changed although it was only locked or agreed on anew, or although it was absent all the time while
//! the epoch changed or a newer tombstone was dropped from its shard.

use serde::{Deserialize, Serialize};

use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, Stamp, Version};

/// What a proposer has found of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Seen {
    /// The version of its cell, also of a dead one. Without a cell, the highest version that a tombstone of the key may
    /// have had before the proposer's replica dropped it.
    pub version: Version,
    pub(crate) is_live: bool,
    pub epoch: Epoch,
    /// The stamp of the read's ballot: no later write has a lower one.
    pub at: Stamp,
}

impl Seen {
    /// Whether the key has not been written between this read and a `later` one.
    pub(crate) fn lasts_until(&self, later: &Self) -> bool {
        if self.is_live || later.is_live {
            return (self.is_live, self.version) == (later.is_live, later.version);
        }
        seeded_bug!(AbsencesAreAlike => return true);
        // In another epoch the key may have been flushed, or be at replicas that never had its tombstone.
        self.epoch == later.epoch && (self.version == later.version || later.version.stamp < self.at)
    }
}

/// A watched key.
#[derive(Debug)]
pub struct Watch {
    pub key: Box<[u8]>,
    /// `None` until it has been read.
    pub seen: Option<Seen>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_unchanged_only_if_nothing_can_have_been_written() {
        let seen = |stamp, is_live, epoch| {
            let version = Version { stamp: Stamp(stamp), ..Version::default() };
            Seen { version, is_live, epoch: Epoch(epoch), at: Stamp(50) }
        };
        for (first, later, lasts) in [
            (seen(10, true, 1), seen(10, true, 2), true),
            (seen(10, true, 1), seen(60, true, 1), false),
            // It has expired.
            (seen(10, true, 1), seen(10, false, 1), false),
            // An older tombstone was dropped.
            (seen(0, false, 1), seen(49, false, 1), true),
            // It was created and removed, under the ballot of the first read.
            (seen(0, false, 1), seen(50, false, 1), false),
            (seen(50, false, 1), seen(50, false, 1), true),
            (seen(0, false, 1), seen(0, false, 2), false),
        ] {
            assert_eq!(first.lasts_until(&later), lasts, "{first:?} {later:?}");
        }
    }
}
