//! Lowers the versions of loaded cells that a wrong clock has issued.
//!
//! Invariant: a key is never without a cell, in memory or on disk. A loader keeps the higher version, so the journal
//! gets the removal of the old cell, in one group with the new one.

use crate::cell::Cell;
use crate::cell::peer_cell::describe;
use crate::load::Loading;
use crate::load::{cell_of, exchange_for};
use crate::memory::OutOfMemory;
use annulus_core::cells::Source;
use annulus_core::cells::cell::Cell as PeerCell;
use annulus_core::types::{Stamp, Version};

impl Loading<'_> {
    /// Whether a cell that was loaded has a version above `limit`.
    #[must_use]
    pub fn has_versions_above(self, limit: Stamp) -> bool {
        // A loader counts its highest stamp as removed, which usually spares the walk.
        self.store.bulk().removed_until() > limit
            && (0..self.store.table.shards()).any(|shard| !self.keys_above(shard, limit).is_empty())
    }

    /// Gives each cell of a replica with a version above `limit` the stamp `lowered`; returns their number.
    ///
    /// # Errors
    /// [`OutOfMemory`]; the call can be repeated.
    pub fn lower_versions(self, limit: Stamp, lowered: Stamp) -> Result<u64, OutOfMemory> {
        let mut count = 0;
        for key in (0..self.store.table.shards()).flat_map(|shard| self.keys_above(shard, limit)) {
            self.exchange_above(limit, &key, |present| {
                let version = Version { stamp: lowered, ..present.version() };
                cell_of(&key, &PeerCell { version, ..describe(present) })
            })?;
            count += 1;
        }
        Ok(count)
    }

    /// Replaces the cell of a key in a replica if its version is above `limit`.
    ///
    /// # Errors
    /// [`OutOfMemory`]; nothing was changed.
    pub fn replace_above(self, limit: Stamp, key: &[u8], cell: &PeerCell<'_>) -> Result<(), OutOfMemory> {
        self.exchange_above(limit, key, |_| cell_of(key, cell))
    }

    fn keys_above(self, shard: usize, limit: Stamp) -> Vec<Box<[u8]>> {
        let mut keys = Vec::new();
        self.store.table.for_each(shard, |cells| {
            keys.extend(
                cells.filter(|(_, cell)| cell.version().stamp > limit).map(|(_, cell)| cell.key().into()),
            );
        });
        keys
    }

    fn exchange_above(
        self,
        limit: Stamp,
        key: &[u8],
        new: impl FnOnce(&Cell) -> Cell,
    ) -> Result<(), OutOfMemory> {
        let hash = self.store.hash(key);
        let journal = self.store.journal();
        let entry = self.store.table.entry(hash, key);
        let Some(present) = entry.cell().filter(|cell| cell.version().stamp > limit) else { return Ok(()) };
        let until = present.version().stamp;
        let new = new(present);
        let (exchange, growth) = exchange_for(&entry, &new, true);
        self.store.memory.exchange(&exchange, Source::Repair)?;
        journal.begin_together();
        if journal.is_on() {
            journal.record_dropped(hash, key, until);
        }
        entry.record_written();
        entry.record_fields(new.value_type(), new.value());
        self.store.put_cell(entry, new, growth);
        journal.end_together();
        Ok(())
    }
}
