//! The way of a single command to its one or two keys, which it looks up once.
//!
//! Invariant: nothing changes before the whole growth is charged. The writes are one commit, and one group of the log.

use crate::access::accessor::{Accessor, Rules};
use crate::key_locks::WouldBlock;
use crate::memory::cell_growth;
use crate::table::found_keys::{FoundKeys, KeyShards};
use crate::{Access, Entitlement, LiveCell, OutOfMemory, Store, live};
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
pub struct LockedKeys<'l, 's, const N: usize> {
    store: &'s Store,
    found: FoundKeys<'l, 's, N>,
}

impl<'s, R: Rules> Accessor<'s, R> {
    /// Locks one key or two distinct ones, and passes them to `command`.
    ///
    /// # Errors
    /// [`WouldBlock`]; `command` has not run then.
    #[inline(always)]
    pub fn with_locked<const N: usize, T>(
        &self,
        keys: &[(KeyHash, &[u8]); N],
        access: Access,
        command: impl FnOnce(&mut LockedKeys<'_, 's, N>) -> T,
    ) -> Result<T, WouldBlock> {
        let store = self.store;
        let mut shards = KeyShards::lock(&store.table, keys.map(|(hash, _)| hash), access, self.lock_mode)?;
        if self.without_rules().may_block() {
            let checked = keys.iter().try_for_each(|key| match access {
                Access::Shared => self.without_rules().check(*key, access),
                Access::Exclusive => self.check_write(*key),
            });
            seeded_bug!(WritePassesKeyLock => let checked = Ok(()));
            checked?;
        }
        let result = command(&mut LockedKeys { store, found: FoundKeys::find(&mut shards, keys) });
        shards.unlock();
        Ok(result)
    }
}

impl<const N: usize> LockedKeys<'_, '_, N> {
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
        writes: [Write<'_>; N],
        share: Portion,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), OutOfMemory> {
        let Self { store, found } = self;
        let mut growth = 0;
        let mut stores = false;
        for (number, write) in writes.into_iter().enumerate() {
            let Some(new) = write.new_value() else {
                found.count_use(number);
                continue;
            };
            let before = found.cell(number);
            growth += cell_growth(found.key(number), before.as_deref(), new);
            if before.is_none() && new.is_some() {
                growth += found.growth_bytes(number);
            }
            stores |= new.is_some();
        }
        let mut prepaid = growth.max(0);
        if stores {
            store.charge_writes(prepaid, Entitlement { share, has_made_room: false })?;
        }
        if N > 1 {
            store.journal().begin_together();
        }
        for (number, write) in writes.into_iter().enumerate() {
            if let Some(new) = write.new_value() {
                let key = found.key(number);
                prepaid -= store.write_edited(found.entry(number), key, new, clock, buffer);
            }
        }
        if N > 1 {
            store.journal().end_together();
        }
        // The growth of tables was only estimated, and removed cells have released their memory by themselves.
        if prepaid != 0 {
            store.memory.charge_anyway(-prepaid);
        }
        Ok(())
    }
}
