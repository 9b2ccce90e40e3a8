//! Replaces loaded cells, before a standalone store serves.
//!
//! Invariant: neither the memory limit nor a slow disk refuses that, and the journal gets each change.

use crate::cell::Cell;
use crate::charged;
use crate::load::Loading;
use crate::load::cell_of;
use annulus_core::cells::cell::{Cell as PeerCell, Content};
use annulus_core::types::{Stamp, Version};

impl Loading<'_> {
    /// Gives a key that has a cell this content in the next version, or removes the cell.
    pub fn replace(self, key: &[u8], content: Option<Content<'_>>) {
        let entry = self.store.table.entry(self.store.hash(key), key);
        let Some(present) = entry.cell().map(Cell::version) else { return };
        let version = Version { stamp: Stamp(present.stamp.0 + 1), ..present };
        let Some(content) = content else { return self.store.remove(entry, version.stamp) };
        let new = cell_of(key, &PeerCell { version, content });
        let growth = entry.growth_bytes();
        self.store.memory.charge_anyway(charged(&new) - entry.cell().map_or(0, charged) + growth);
        self.store.table.record_issued(version.stamp);
        entry.record_written();
        entry.record_fields(new.value_type(), new.value());
        self.store.put_cell(entry, new, growth);
    }
}
