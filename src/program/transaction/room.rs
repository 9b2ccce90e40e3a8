//! Whether the replicas have room for what an attempt has written.
//!
//! Invariant: this is decided before the commit, from the answers to the locks. Writes that make the data no larger
//! need no memory. Others need free memory, or their share of the reserve.

use annulus_core::cell_size::HEADER_BYTES;
use annulus_core::config::{AMPLE_BYTES, RESERVE_ON_FULL_DISK_BYTES_MAX};
use annulus_value::demand::Portion;

/// The reserve is reported in so many parts.
const PARTS: u32 = 7;
const FULL_DISK: u32 = PARTS + 1;
const _: () = assert!(((FULL_DISK + PARTS) as usize) < HEADER_BYTES);

/// What the answer to a lock says of the replicas of its key. It is sent as the size of the largest cell that they
/// take. Sizes below that of any cell describe a shortage, which earlier releases therefore read as no room.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Room {
    #[default]
    Ample,
    /// They take a cell of up to so many bytes.
    Bytes(u32),
    /// They take no larger cell, and so many [`PARTS`] of the reserve are spent.
    Short { spent_parts: u32, is_disk_full: bool },
}

impl Room {
    pub(crate) fn is_ample(self) -> bool {
        matches!(self, Self::Ample) || matches!(self, Self::Bytes(bytes) if i64::from(bytes) >= AMPLE_BYTES)
    }

    /// A shortage at a replica that has `spent` so many of the `bytes` of its reserve.
    pub(crate) fn short((spent, bytes): (i64, i64), is_disk_full: bool) -> Self {
        let spent_parts = (spent * i64::from(PARTS)).checked_div(bytes).map_or(PARTS, |parts| parts as u32);
        Self::Short { spent_parts, is_disk_full }
    }

    pub(super) const fn encode(self) -> Option<u32> {
        match self {
            Self::Ample => None,
            Self::Bytes(bytes) => Some(bytes),
            Self::Short { spent_parts, is_disk_full } => {
                Some(spent_parts + if is_disk_full { FULL_DISK } else { 0 })
            }
        }
    }

    pub(super) const fn decode(bytes: Option<u32>) -> Self {
        match bytes {
            None => Self::Ample,
            Some(code) if code <= FULL_DISK + PARTS => {
                Self::Short { spent_parts: code % FULL_DISK, is_disk_full: code >= FULL_DISK }
            }
            Some(bytes) => Self::Bytes(bytes),
        }
    }
}

/// What an attempt needs.
#[derive(Clone, Copy)]
pub(super) struct Need {
    /// By how many bytes all its cells together grow.
    pub(super) growth: i64,
    /// One node may hold all keys, and the record too, which stays until they have their new values.
    pub(super) record_bytes: i64,
    pub(super) share: Portion,
}

impl Need {
    /// Whether it is met at a key that is written, whose cell has these sizes before and after. The nodes have
    /// reserves of `reserve_bytes`.
    pub(super) fn is_met(self, room: Room, (before, after): (usize, usize), reserve_bytes: i64) -> bool {
        let Self { growth, share, .. } = self;
        let needed = self.growth + self.record_bytes;
        let (spent_parts, is_disk_full) = match room {
            Room::Ample => return true,
            Room::Bytes(bytes) if i64::from(bytes) >= before as i64 + needed => return true,
            Room::Bytes(_) => (0, false),
            Room::Short { spent_parts, is_disk_full } => (spent_parts, is_disk_full),
        };
        if is_disk_full && after > 0 && share == Portion::Nothing {
            return false;
        }
        let reserve =
            if is_disk_full { reserve_bytes.min(RESERVE_ON_FULL_DISK_BYTES_MAX) } else { reserve_bytes };
        let spent = reserve * i64::from(spent_parts) / i64::from(PARTS);
        // Replicas keep twice the reserve for transactions.
        growth <= 0
            || after <= before
            || spent + growth <= share.of(reserve) && spent + needed <= 2 * reserve_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RESERVE: i64 = 7000;

    #[test]
    fn a_shortage_is_sent_as_a_size_that_no_cell_has() {
        for (spent, is_disk_full) in (0..=RESERVE).step_by(500).flat_map(|it| [(it, false), (it, true)]) {
            let room = Room::short((spent, RESERVE), is_disk_full);
            assert!(room.encode().is_some_and(|bytes| (bytes as usize) < HEADER_BYTES));
            assert_eq!(Room::decode(room.encode()), room);
        }
        assert_eq!(Room::decode(Some(16)), Room::Bytes(16));
    }

    #[test]
    fn each_share_of_the_reserve_ends_where_it_should() {
        let is_met = |growth: i64, spent, is_disk_full| {
            let room = Room::short((spent, RESERVE), is_disk_full);
            let sizes = (800, (800 + growth) as usize);
            [Portion::Nothing, Portion::Half, Portion::Whole]
                .map(|share| Need { growth, record_bytes: 100, share }.is_met(room, sizes, RESERVE))
        };
        assert_eq!(is_met(8, 0, false), [false, true, true]);
        assert_eq!(is_met(4000, 0, false), [false, false, true]);
        assert_eq!(is_met(8, 4000, false), [false, false, true]);
        assert_eq!(is_met(8, RESERVE, false), [false; 3]);
        assert_eq!(is_met(0, RESERVE, false), [true; 3]);
        assert_eq!(is_met(0, RESERVE, true), [false, true, true]);
    }
}
