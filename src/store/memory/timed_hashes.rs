//! Counts the hashes of each space that have a field with an expiry time.
//!
//! Invariant: a count changes under the lock of the hash's shard. Until a field has had such a time, no cell is
//! looked at.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::cell::Cell;
use annulus_core::space::{Space, Spaces};
use annulus_value::hash::times;

#[derive(Default)]
pub(crate) struct TimedHashes([AtomicU32; Spaces::PLACES]);

impl TimedHashes {
    pub(crate) fn of(&self, space: Space) -> usize {
        self.0[space.place()].load(Ordering::Relaxed) as usize
    }

    /// Records a flush, for which all shards are locked.
    pub(crate) fn forget(&self, spaces: Spaces) {
        spaces.iter().for_each(|space| self.0[space.place()].store(0, Ordering::Relaxed));
    }

    /// Adds `by` to the count if this cell is such a hash.
    #[cold]
    pub(crate) fn count(&self, cell: &Cell, by: i32) {
        if !cell.is_dead() && times::are_in(cell.value_type(), cell.value()) {
            self.0[cell.space().place()].fetch_add(by.cast_unsigned(), Ordering::Relaxed);
        }
    }
}
