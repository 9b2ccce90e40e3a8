//! Empties sparse slabs while the log is replayed, as the node that wrote it did.
//!
//! Invariant: a pass runs only when the slabs outgrow their earlier size although they have many holes, which happens
//! if the sizes of values change. Other logs cost only a few measurements.

use crate::allocation::slabs::SlabUsage;
use crate::table::Table;
use crate::table::defragmenting::{Defragmented, Defragmenter};

/// Between two measurements, the log goes on by this share of the slabs' cells …
const MEASURING_SHARE: u64 = 8;

/// … but at least by so many bytes.
const MEASURING_BYTES_MIN: u64 = 2 << 20;

/// A pass is worthwhile if the holes are as long as so many of these intervals.
const HOLE_INTERVALS_MIN: u64 = 2;

/// When the slabs are measured and emptied next.
#[derive(Clone, Copy, Default)]
pub(super) struct Passes {
    /// How far the log may go on before the next measurement.
    bytes_left: u64,
    /// Up to this size of the slabs, their holes do no harm.
    tolerated_bytes: u64,
}

impl Passes {
    /// Runs a pass if one is due before a group of this length.
    pub(super) fn run_before(&mut self, table: &Table, group_bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(group_bytes as u64);
        if self.bytes_left > 0 {
            return;
        }
        let SlabUsage { used_bytes, hole_bytes } = SlabUsage::measure();
        let interval_bytes = (used_bytes / MEASURING_SHARE).max(MEASURING_BYTES_MIN);
        self.bytes_left = interval_bytes;
        if hole_bytes < HOLE_INTERVALS_MIN * interval_bytes {
            self.tolerated_bytes = self.tolerated_bytes.max(used_bytes + hole_bytes);
        } else if used_bytes + hole_bytes > self.tolerated_bytes {
            let mut pass = Defragmenter::default();
            while table.defragment(&mut pass) != Defragmented::Wholly {}
            let left = SlabUsage::measure();
            let left_bytes = left.used_bytes + left.hole_bytes;
            self.tolerated_bytes = self.tolerated_bytes.max(left_bytes + interval_bytes);
        }
    }
}
