//! The way of a single command to its one or two keys, which it looks up once.
//!
//! Invariant: nothing changes before the whole growth is charged. The writes are one commit, and one group of the log.

use crate::access::accessor::{Accessor, Rules};
use crate::access::edited::cell_growth;
use crate::key_locks::WouldBlock;
use crate::table::found_keys::{FOUND_KEYS_MAX, FoundKeys};
use crate::{Access, Entitlement, LiveCell, LockedShards, OutOfMemory, Store, live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_value::demand::Portion;
use annulus_value::mutation::Edited;

/// What a command does with a key.
#[derive(Clone, Copy)]
pub enum Write<'e> {
    /// It leaves it as it is.
    Keep,
    /// It removes it.
    Remove,
    /// It stores these edits of its value.
    Store(&'e Edited),
}

impl<'e> Write<'e> {
    /// The new value, or its absence; `None` if the key is kept.
    #[inline(always)]
    #[must_use]
    pub const fn new_value(self) -> Option<Option<&'e Edited>> {
        match self {
            Self::Keep => None,
            Self::Remove => Some(None),
            Self::Store(new) => Some(Some(new)),
        }
    }
}

/// The keys of a command under their locks. Their numbers name them.
pub struct LockedKeys<'l, 's> {
    store: &'s Store,
    found: FoundKeys<'l, 's>,
}

impl<'s, R: Rules> Accessor<'s, R> {
    /// Locks up to [`FOUND_KEYS_MAX`] distinct keys, and passes them to `command`.
    ///
    /// # Errors
    /// [`WouldBlock`]; `command` has not run then.
    #[inline(always)]
    pub fn with_locked<T>(
        &self,
        keys: &[(KeyHash, &[u8])],
        access: Access,
        command: impl FnOnce(&mut LockedKeys<'_, 's>) -> T,
    ) -> Result<T, WouldBlock> {
        let store = self.store;
        let locked = store.table.lock_all(keys.iter().map(|(hash, _)| *hash), access, self.lock_mode)?;
        let mut shards = LockedShards { store, locked };
        if self.without_rules().may_block() {
            let checked = keys.iter().try_for_each(|key| match access {
                Access::Shared => self.without_rules().check(*key, access),
                Access::Exclusive => self.check_write(*key),
            });
            seeded_bug!(WritePassesKeyLock => let checked = checked.or(Ok::<_, WouldBlock>(())));
            checked?;
        }
        Ok(command(&mut LockedKeys { store, found: FoundKeys::find(&mut shards.locked, keys) }))
    }
}

impl LockedKeys<'_, '_> {
    /// The live cell of a key.
    #[inline(always)]
    #[must_use]
    pub fn cell(&self, number: usize, now: WallTime) -> Option<LiveCell<'_>> {
        live(self.found.cell(number), now)
    }

    /// Carries out all writes, or none. They may take this `share` of the reserve. A cache counts a use of each key.
    /// `buffer` is for patches.
    ///
    /// # Errors
    /// Together they need more memory than is free, or the disk is full. For a cache that is not final.
    #[inline(always)]
    pub fn write(
        &mut self,
        writes: [Write<'_>; FOUND_KEYS_MAX],
        share: Portion,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), OutOfMemory> {
        let Self { store, found } = self;
        let keys = found.keys();
        let mut growth = 0;
        let mut count = 0;
        let mut stores = false;
        for (number, ((_, key), write)) in keys.iter().zip(writes).enumerate() {
            let Some(new) = write.new_value() else {
                found.count_use(number);
                continue;
            };
            growth += cell_growth(key, found.cell(number).as_deref(), new);
            growth += new.map_or(0, |_| found.growth_bytes(number));
            count += 1;
            stores |= new.is_some();
        }
        let mut prepaid = growth.max(0);
        if stores {
            store.charge_writes(prepaid, Entitlement { share, has_made_room: false })?;
        }
        if count > 1 {
            store.journal().begin_together();
        }
        for (number, ((_, key), write)) in keys.iter().zip(writes).enumerate() {
            if let Some(new) = write.new_value() {
                prepaid -= store.write_edited(found.entry(number), key, new, clock, buffer);
            }
        }
        // The growth of tables was only estimated, and removed cells have released their memory by themselves.
        if prepaid != 0 {
            store.memory.charge_anyway(-prepaid);
        }
        Ok(())
    }
}
