//! Operations that are atomic across several keys: their shards are locked together.
//!
//! Invariant: shards are locked in ascending order, so that there are no deadlocks. A caller that holds them takes no
//! other lock of the store.

use bytes::Bytes;

use crate::cell_size::{SLOT_BYTES, cell_bytes};
use crate::command::mutation::{Edited, Mutation};
use crate::patch::{Difference, View};
use crate::store::cell::Cell;
use crate::store::memory::Exchange;
use crate::store::table::Locked;
use crate::store::{HybridClock, LiveCell, OutOfMemory, Store, Updated, is_long, live};
use crate::types::{KeyHash, WallTime};

/// The locked shards of several keys.
pub struct LockedShards<'s> {
    store: &'s Store,
    locked: Locked<'s>,
}

impl Store {
    /// Locks the shards of these hashes. A cache counts that as a use of their keys.
    pub fn lock_shards(&self, hashes: impl Iterator<Item = KeyHash> + Clone) -> LockedShards<'_> {
        let mut locked = self.table.lock_all(hashes.clone());
        if self.table.journal.counts_uses() {
            hashes.for_each(|hash| locked.count_use(hash));
        }
        self.table.journal.begin_together();
        LockedShards { store: self, locked }
    }

    /// Locks all shards.
    pub fn lock_all_shards(&self) -> LockedShards<'_> {
        self.lock_shards((0..self.table.shards()).map(|shard| self.table.first_token(shard).hash()))
    }
}

impl Drop for LockedShards<'_> {
    fn drop(&mut self) {
        // The shards are unlocked after this.
        self.store.table.journal.end_together();
    }
}

impl LockedShards<'_> {
    /// Passes the key's live cell to `read`.
    ///
    /// # Panics
    /// If the shard of the key's hash is not locked, here and below.
    pub fn get<R>(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        read(live(self.locked.entry(hash, key).cell(), now))
    }

    /// Whether the shard of this hash is locked.
    #[must_use]
    pub fn covers(&self, hash: KeyHash) -> bool {
        self.locked.covers(hash)
    }

    /// The key's live cell.
    #[must_use]
    pub fn cell(&self, hash: KeyHash, key: &[u8], now: WallTime) -> Option<LiveCell<'_>> {
        live(self.locked.cell(hash, key), now)
    }

    /// Stores or removes all of these keys, or none. `None` removes a key. Edits were made on the present values.
    /// A long value that is `assembled` at the index of its key takes the place of the edits. `buffer` is for patches.
    ///
    /// # Errors
    /// Together they need more memory than is free: the reason, and how many bytes they need.
    pub fn write_all<'w>(
        &mut self,
        writes: impl Iterator<Item = (KeyHash, &'w [u8], Option<&'w Edited>)> + Clone,
        assembled: &[Option<Bytes>],
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), (OutOfMemory, usize)> {
        let Self { store, locked } = self;
        let growth = writes.clone().map(|(hash, key, new)| {
            let size = |new: &Edited| {
                cell_bytes(key.len(), new.edits.value_bytes(), new.expires_at.is_some()) + SLOT_BYTES
            };
            let before = locked.cell(hash, key).map_or(0, |cell| cell.charged_bytes() + SLOT_BYTES);
            new.map_or(0, size) as i64 - before as i64
        });
        let growth = growth.sum::<i64>().max(0);
        let stores = writes.clone().any(|(_, _, new)| new.is_some());
        let space = if stores { store.journal().check_space() } else { Ok(()) };
        space.and_then(|()| store.memory.charge(growth)).map_err(|full| (full, growth as usize))?;
        for (index, (hash, key, new)) in writes.enumerate() {
            let mut entry = locked.entry(hash, key);
            let version = clock.issue_above(entry.last_stamp());
            let Some(&Edited { ref edits, expires_at, value_type }) = new else {
                store.remove(entry, version.stamp);
                continue;
            };
            store.table.note_issued(version.stamp);
            if let Some(value) = edits.whole()
                && entry
                    .cell_mut()
                    .is_some_and(|it| it.change_in_place(version, (expires_at, value_type), 0, value))
            {
                entry.record_change();
                continue;
            }
            let (bytes, grows) =
                (cell_bytes(key.len(), edits.value_bytes(), expires_at.is_some()), entry.growth_bytes());
            store.memory.exchange_anyway(&Exchange::new(entry.cell(), bytes, false, grows));
            if let Some(Some(value)) = assembled.get(index) {
                let cell = Cell::holding(version, expires_at, key, value.clone());
                store.put_cell(entry, cell.of_type(value_type), grows);
                continue;
            }
            let base = entry.cell().filter(|cell| cell.value_type() == value_type);
            let view = View::new(base.map_or(&[], Cell::value), Some(edits));
            // Only the commit log gains by a short patch. If it begins just now, it takes the whole cell first.
            let patch = match store.journal().is_on() {
                true => view.as_patch(buffer).map(Difference::Patch),
                false => base.filter(|_| edits.whole().is_none()).map(|_| Difference::Edits(edits)),
            };
            if let Some(patch) = patch {
                Store::patch(entry, version, expires_at, patch);
                continue;
            }
            let cell = match view.whole() {
                value if is_long(&value) => {
                    Cell::holding(version, expires_at, key, value.into_owned().into())
                }
                value => Cell::new(version, expires_at, key, &[], &value),
            };
            store.put_cell(entry, cell.of_type(value_type), grows);
        }
        store.memory.release(growth);
        Ok(())
    }

    /// Changes a key as [`Store::update`] does.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the effect needs memory beyond the limit; then nothing was changed.
    pub fn update<'v, R>(
        &mut self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        self.store.update_entry(self.locked.entry(hash, key), key, clock, decide)
    }
}
