//! The interface of this folder: the limits of a store, and the memory that it uses.

use crate::Store;
use annulus_core::config::Eviction;

/// A step of the periodic work frees about so many batches, which takes less than a millisecond.
const FREED_BATCHES_MAX: usize = 64;

/// The memory of a store: its limits, what is in use, and the reserve.
#[derive(Clone, Copy)]
pub struct StoreMemory<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The memory of this store: its limits, what is in use, and the reserve.
    #[inline(always)]
    #[must_use]
    pub const fn memory(&self) -> StoreMemory<'_> {
        StoreMemory { store: self }
    }
}

impl StoreMemory<'_> {
    /// The memory limit in bytes; `None`: no limit.
    #[must_use]
    pub fn bytes_max(self) -> Option<u64> {
        self.store.memory.bytes_max()
    }

    /// Sets the memory limit. Memory in use beyond it stays, and nothing is added.
    pub fn set_bytes_max(self, bytes_max: Option<u64>) {
        self.store.memory.set_bytes_max(bytes_max);
        self.store.table.outlets.retired.follow_limit(bytes_max);
    }

    /// Keeps also to the lowest limit of the other members of a mirror.
    pub fn set_ceiling(self, bytes_max: Option<u64>) {
        self.store.memory.set_max_of_others(bytes_max);
    }

    /// The limit of dead cells in bytes; `None`: no limit.
    #[must_use]
    pub fn dead_bytes_max(self) -> Option<u64> {
        self.store.memory.dead_bytes_max()
    }

    /// Sets the limit of dead cells; `None`: it follows the memory limit.
    pub fn set_dead_bytes_max(self, bytes_max: Option<u64>) {
        self.store.memory.set_dead_bytes_max(bytes_max);
    }

    /// Records the resident bytes of cells, tables and unused memory of the allocator; returns how many bytes the
    /// allocator holds unused. If they are too many, the limit of values is lowered for the time being.
    pub fn record_resident_bytes(self, bytes: u64, is_replica: bool) -> u64 {
        let bytes = bytes.saturating_sub(self.retired_bytes());
        self.store
            .memory
            .on_resident_bytes(bytes, is_replica && self.store.evictor.policy() != Eviction::Never)
    }

    /// Bytes of values and tables.
    #[must_use]
    pub fn used_bytes(self) -> u64 {
        self.store.memory.used_bytes()
    }

    /// Bytes of the cells and tables that were replaced or removed, and that readers without locks may still have.
    #[must_use]
    pub fn retired_bytes(self) -> u64 {
        self.store.table.outlets.retired.bytes() as u64
    }

    /// Takes a short step of the periodic work for readers without locks: frees some of the memory that they can no
    /// longer have, and lets them go on after a listener was switched on. Returns whether more may be free.
    pub fn free_retired(self) -> bool {
        self.store.listeners().pass_shards();
        let mut batches = 0;
        while batches < FREED_BATCHES_MAX {
            let freed @ 1.. = self.store.table.outlets.retired.free_some() else { return false };
            batches += freed;
        }
        true
    }

    /// Bytes of dead cells.
    #[must_use]
    pub fn dead_bytes(self) -> u64 {
        self.store.memory.dead_bytes()
    }

    /// Bytes reserved for the dead cells that current values will leave when they expire.
    #[must_use]
    pub fn reserved_dead_bytes(self) -> u64 {
        u64::try_from(self.store.memory.reserved_bytes()).unwrap_or(0)
    }

    /// Bytes of the tables, which [`used_bytes`](Self::used_bytes) includes.
    #[must_use]
    pub fn table_bytes(self) -> u64 {
        self.store.table.bytes() as u64
    }
}
