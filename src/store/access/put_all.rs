//! MSET on a standalone node.
//!
//! Invariant: all strings are stored at one moment and in one group of the commit log, or none is.

use crate::access::accessor::{Accessor, Rules};
use crate::cell::Cell;
use crate::key_locks::WouldBlock;
use crate::memory::Exchange;
use crate::{Entitlement, OutOfMemory, Shareable, is_long};
use annulus_core::cell_size::cell_bytes;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::types::{KeyHash, ValueType};
use annulus_value::demand::Portion;

impl<R: Rules> Accessor<'_, R> {
    /// Stores the keys with these hashes and their values, without an expiry time. The last value of a key that is
    /// listed twice wins.
    ///
    /// # Errors
    /// Together they need more memory than is free, or the disk is full. The outer error is [`WouldBlock`].
    pub fn put_all<'p>(
        mut self,
        hashes: &[KeyHash],
        pairs: impl Iterator<Item = (&'p [u8], &'p [u8])> + Clone,
        shareable: Shareable<'_>,
        clock: &mut HybridClock,
    ) -> Result<Result<(), OutOfMemory>, WouldBlock> {
        let store = self.store;
        let mut entitlement = Entitlement { share: Portion::Nothing, has_made_room: false };
        store.prefetch_first(hashes);
        let (mut shards, mut prepaid) = loop {
            let shards = self.lock(hashes, pairs.clone().map(|(key, _)| key))?;
            // What a key gives up does not count, because it may be listed several times.
            let growth = |(hash, (key, value)): (KeyHash, (&[u8], &[u8]))| {
                let before = shards.locked.cell(hash, key).map_or(0, |cell| cell.charged_bytes());
                cell_bytes(key.len(), value.len(), false).saturating_sub(before)
            };
            let bytes: usize = store.prefetching(hashes).zip(pairs.clone()).map(growth).sum();
            match self.store.charge_writes(bytes as i64, entitlement) {
                Ok(()) => break (shards, bytes as i64),
                Err(OutOfMemory::Values) if store.cache().may_make_room() => drop(shards),
                Err(full) => return Ok(Err(full)),
            }
            if let Err(full) = store.cache().try_make_room(bytes, self.lock_mode)? {
                return Ok(Err(full));
            }
            entitlement.has_made_room = true;
        };
        for (hash, (key, value)) in store.prefetching(hashes).zip(pairs) {
            let mut entry = shards.locked.entry(hash, key);
            if entry.cell().is_some_and(|cell| cell.value_type().is_collection()) {
                self.rules.on_collection_end((hash, key), Some(ValueType::String));
            }
            let version = clock.issue_above(entry.last_stamp());
            store.table.record_issued(version.stamp);
            if entry.overwrite((version, None), ValueType::String, (0, value)) {
                entry.record_change();
                continue;
            }
            let bytes = cell_bytes(key.len(), value.len(), false);
            let grows = entry.growth_bytes();
            prepaid -= Exchange::new(entry.cell(), bytes, false, grows).values_bytes();
            let cell = match is_long(value) {
                true => Cell::holding(version, None, key, shareable.share(value)),
                false => Cell::new(version, None, key, &[], value),
            };
            store.put_cell(entry, cell, grows);
        }
        // Tables may have grown, and values may have shrunk.
        store.memory.charge_anyway(-prepaid);
        Ok(Ok(()))
    }
}
