//! The commands of a stream that wait for the target, and how many of them go into its next transaction.
//!
//! Invariant: a transaction of the source is divided only if it has a flush, or is too large for this process or for
//! the target. A flush stands alone.

use std::collections::VecDeque;

use super::changes::{Change, Unit};

/// No further transaction of the source is awaited when so many commands wait, or they take so much memory.
const UNITS_HIGH: usize = 1000;
const BYTES_HIGH: usize = 1 << 20;

/// With so much memory in the batches of all shards, a transaction is divided.
const BYTES_MAX: usize = 16 << 20;

pub(super) struct WaitingUnits {
    units: VecDeque<Unit>,
    bytes: usize,
    bytes_max: usize,
    /// The number of commands that the target is expected to take at once.
    count_max: usize,
}

impl WaitingUnits {
    pub(super) fn new(shards: usize) -> Self {
        let bytes_max = BYTES_HIGH.max(BYTES_MAX / shards);
        Self { units: VecDeque::new(), bytes: 0, bytes_max, count_max: usize::MAX }
    }

    pub(super) fn push(&mut self, unit: Unit) {
        self.bytes += unit.memory_bytes();
        self.units.push_back(unit);
    }

    /// Drops the commands that a target at this offset has.
    pub(super) fn drop_until(&mut self, offset: u64) {
        let count = self.units.partition_point(|unit| unit.end.offset <= offset);
        self.bytes -= self.units.drain(..count).map(|unit| unit.memory_bytes()).sum::<usize>();
    }

    /// Whether the last command ends a transaction, or is outside one.
    pub(super) fn is_closed(&self) -> bool {
        self.units.back().is_some_and(|unit| !unit.end.is_in_transaction)
    }

    /// Whether changes wait behind the first `count` commands.
    pub(super) fn has_changes_after(&self, count: usize) -> bool {
        self.units.iter().skip(count).any(|unit| !unit.changes.is_empty())
    }

    pub(super) fn wants_more(&self) -> bool {
        self.bytes < self.bytes_max
            && (!self.is_closed() || self.units.len() < UNITS_HIGH && self.bytes < BYTES_HIGH)
    }

    /// The commands for the next transaction of the target.
    pub(super) fn batch(&self) -> Vec<&Unit> {
        let is_flush = |unit: &Unit| unit.changes.iter().any(Change::is_flush);
        let before_flush = self.units.iter().position(is_flush).map_or(usize::MAX, |count| count.max(1));
        let limit = self.count_max.min(before_flush);
        let mut units: Vec<_> = self.units.iter().take(limit).collect();
        match units.iter().rposition(|unit| !unit.end.is_in_transaction) {
            Some(last) => units.truncate(last + 1),
            None if units.len() < limit && self.wants_more() => units.clear(),
            None => {}
        }
        units
    }

    pub(super) const fn was_taken(&mut self) {
        self.count_max = self.count_max.saturating_add(1 + self.count_max / 16);
    }

    pub(super) const fn was_refused(&mut self, count: usize) {
        self.count_max = count.div_ceil(2);
    }
}
