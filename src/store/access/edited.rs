//! Stores the values that a command or a program has edited beside their cells.
//!
//! Invariant: the caller has charged the growth of all its writes before the first one, so none of them can fail.

use crate::cell::Cell;
use crate::memory::Exchange;
use crate::observe::flags::Observers;
use crate::table::entry::Entry;
use crate::table::writer::Writer;
use crate::{Entitlement, OutOfMemory, Store, is_long};
use annulus_core::cell_size::cell_bytes;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::patch::{Difference, View};
use annulus_value::mutation::Edited;

impl Store {
    /// Stores or removes a key, and returns how many of the charged bytes that has used. `buffer` is for a patch.
    #[inline]
    pub(super) fn write_edited(
        &self,
        mut entry: Entry<'_, Writer<'_>>,
        key: &[u8],
        new: Option<&Edited>,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> i64 {
        let version = clock.issue_above(entry.last_stamp());
        let Some(new @ &Edited { ref edits, expires_at, value_type, .. }) = new else {
            if self.table.has(Observers::ALL) {
                entry.notify_of_fleeting_key(key);
            }
            self.remove(entry, version.stamp);
            return 0;
        };
        self.table.record_issued(version.stamp);
        if let Some(value) = edits.whole()
            && entry.overwrite((version, expires_at), value_type, (0, value))
        {
            entry.record_fields(value_type, value);
            entry.record_change();
            return 0;
        }
        let bytes = cell_bytes(key.len(), edits.value_bytes(), expires_at.is_some());
        let growth = Exchange::new(entry.cell(), bytes, false, 0).values_bytes();
        if let Some(value) = new.shared_value() {
            let cell = Cell::holding(version, expires_at, key, value.clone());
            entry.record_fields(value_type, value);
            return growth + entry.put(cell.of_type(value_type));
        }
        let base = entry.cell().filter(|cell| cell.value_type() == value_type && new.base.is_none());
        let view = View::new(new.base.as_deref().or(base.map(Cell::value)).unwrap_or(&[]), Some(edits));
        // Only the commit log gains by a short patch. If it begins just now, it takes the whole cell first.
        let patch = match self.journal().is_on() && new.base.is_none() {
            true => view.as_patch(buffer).map(Difference::Patch),
            false => base.filter(|_| edits.whole().is_none()).map(|_| Difference::Edits(edits)),
        };
        if let Some(patch) = patch {
            Self::patch(entry, version, expires_at, patch);
            return growth;
        }
        let cell = match view.whole() {
            value if is_long(&value) => Cell::holding(version, expires_at, key, value.into_owned().into()),
            value => Cell::new(version, expires_at, key, &[], &value),
        };
        entry.record_fields(value_type, cell.value());
        growth + entry.put(cell.of_type(value_type))
    }

    /// Charges the growth of writes that store something, under the locks of their shards. A cache makes room in the
    /// shards that are free. If that fails, its caller must unlock its own and call `Cache::try_make_room`, which has
    /// the last word.
    #[inline]
    pub(crate) fn charge_writes(&self, bytes: i64, entitlement: Entitlement) -> Result<(), OutOfMemory> {
        let charged = self.journal().check_space().and_then(|()| self.memory.charge(bytes));
        charged.or_else(|error| self.charge_when_full(bytes, entitlement, error))
    }

    #[cold]
    fn charge_when_full(
        &self,
        bytes: i64,
        entitlement: Entitlement,
        error: OutOfMemory,
    ) -> Result<(), OutOfMemory> {
        let Store { evictor, table, memory, .. } = self;
        if entitlement.has_made_room && evictor.evicts() && error == OutOfMemory::Values {
            memory.charge_anyway(bytes);
            return Ok(());
        }
        // The caller unlocks its shards before it has many keys evicted.
        if error == OutOfMemory::Values && self.cache().evicts_much_for(bytes as usize) {
            return Err(error);
        }
        // The shard of an evicted key is unlocked at once, so its record must not wait for those of the writes.
        let was_together = table.journal.end_together();
        let charged = self.cache().charge_at_limit(&Exchange::of_values(bytes), error);
        if was_together {
            table.journal.begin_together();
        }
        charged.or_else(|unstored| self.memory().charge_reserve(bytes, entitlement.share, unstored.limit()))
    }
}
