//! What WATCH notes of a key on a standalone node: its version, or its absence.

use crate::absences::Absence;
use crate::observers::Observers;
use crate::{Patience, ShardTaken, Store, is_live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{KeyHash, Version};
use annulus_value::mutation::Mutation;

impl Store {
    /// Returns the version of a key.
    ///
    /// # Errors
    /// The outer error is [`ShardTaken`]. After the inner one the key is absent, and its absence is now watched.
    pub fn watch(
        &self,
        (hash, key): (KeyHash, &[u8]),
        clock: &mut HybridClock,
        patience: Patience,
    ) -> Result<Result<Version, Absence>, ShardTaken> {
        let entry = self.table.try_entry((hash, key), patience)?;
        let now = clock.catch_up(self.time());
        if let Some(cell) = entry.cell().filter(|cell| is_live(cell, now)) {
            return Ok(Ok(cell.version()));
        }
        self.journal().observers.keep_on(Observers::ABSENCES);
        let absence = self.table.absences.watch(hash);
        // An expired cell could be overwritten in place, which would not count as a creation. A removal needs no
        // memory.
        if entry.cell().is_some() {
            let _ = self.update_entry(entry, key, clock, |_| (Mutation::Remove, ()));
        }
        Ok(Err(absence))
    }
}
