//! What WATCH notes of a key on a standalone node: its version, or its absence.

use crate::absences::Absence;
use crate::observers::Observers;
use crate::{Store, is_live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{KeyHash, Version};
use annulus_value::mutation::Mutation;

impl Store {
    /// Returns the version of a key.
    ///
    /// # Errors
    /// The key is absent, and its absence is watched from now on.
    pub fn watch(&self, hash: KeyHash, key: &[u8], clock: &mut HybridClock) -> Result<Version, Absence> {
        let entry = self.table.entry(hash, key);
        let now = clock.catch_up(self.time());
        if let Some(cell) = entry.cell().filter(|cell| is_live(cell, now)) {
            return Ok(cell.version());
        }
        self.journal().observers.keep_on(Observers::ABSENCES);
        let absence = self.table.absences.watch(hash);
        // An expired cell could be overwritten in place, which would not count as a creation. A removal needs no
        // memory.
        if entry.cell().is_some() {
            let _ = self.update_entry(entry, key, clock, |_| (Mutation::Remove, ()));
        }
        Err(absence)
    }
}
