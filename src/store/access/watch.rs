//! What WATCH notes of a key on a standalone node: its version, or its absence.

use crate::access::accessor::Accessor;
use crate::key_locks::WouldBlock;
use crate::observe::absences::Absence;
use crate::observe::flags::Observers;
use crate::{Access, is_live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{KeyHash, Version};
use annulus_value::mutation::Mutation;

impl Accessor<'_> {
    /// Returns the version of a key.
    ///
    /// # Errors
    /// The outer error is [`WouldBlock`]. After the inner one the key is absent, and its absence is now watched.
    pub fn watch(
        self,
        (hash, key): (KeyHash, &[u8]),
        clock: &mut HybridClock,
    ) -> Result<Result<Version, Absence>, WouldBlock> {
        let store = self.store;
        let entry = self.entry((hash, key), || self.check((hash, key), Access::Shared))?;
        let now = clock.catch_up(store.time());
        if let Some(cell) = entry.cell().filter(|cell| is_live(cell, now)) {
            return Ok(Ok(cell.version()));
        }
        store.journal().observers.keep_on(Observers::ABSENCES);
        let absence = store.table.absences.watch(hash);
        // An expired cell could be overwritten in place, which would not count as a creation. A removal needs no
        // memory.
        if entry.cell().is_some() {
            let _ = store.update_entry(entry, key, clock, |_| (Mutation::Remove, ()));
        }
        Ok(Err(absence))
    }
}
