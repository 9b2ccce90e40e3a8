//! Cache mode: makes room for a write at the memory limit by removing other keys, those written longest ago first.
//!
//! Invariant: keys are removed only after enough of them were found, so a write that is refused removes none. A write
//! at the limit frees what it lacks, and the node's periodic work frees what exceeds a lowered limit. Keys are chosen
//! by their versions, among a few cells next to each other: approximately the oldest ones go. Reads change no version,
//! so this is no LRU. Without cache mode nothing here runs. A replica only chooses keys, which its node then removes
//! from all replicas.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use crate::cells::Source;
use crate::config::Eviction;
use crate::config::store::{LUMP_BYTES, SAMPLED_SLOTS_MAX};
use crate::store::cell::Cell;
use crate::store::memory::{Exchange, Memory, OutOfMemory};
use crate::store::table::Table;
use crate::store::unresolved::is_locked;
use crate::types::{KeyHash, Version};

/// One write makes room for at most the limit divided by this, so that it does not remove most other keys.
pub(super) const WRITE_SHARE_MAX: i64 = 4;

/// How near a replica is to its limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pressure {
    /// Bytes of cells that should be evicted.
    pub excess_bytes: usize,
    /// Whether only keys with an expiry time help.
    pub needs_expiring: bool,
    /// Bytes of values and tables.
    pub used_bytes: usize,
    /// Writes wait that would take them above this: by the limit to which keys are evicted, and by the configured one.
    pub waits_above_bytes: [usize; 2],
    /// Whether dead cells are near their limit, so that new keys should wait for a collection.
    pub is_crowded: bool,
    /// Bytes of tombstones that may be made before that, if they are so few that they must be made at a pace.
    pub dead_room_bytes: Option<usize>,
    /// Size of the largest write for which room is made.
    pub write_bytes_max: usize,
}

/// A key of a replica that should be evicted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Victim {
    /// The key.
    pub key: Box<[u8]>,
    /// Its hash.
    pub hash: KeyHash,
    /// The version that was found to be old.
    pub version: Version,
    /// The size of its cell.
    pub bytes: usize,
    /// Whether it expires, so that room for its tombstone is reserved already.
    pub expires: bool,
}

/// The policy and its effects.
#[derive(Debug, Default)]
pub struct Evictor {
    policy: AtomicU8,
    /// Number of samples that were taken; determines the next one.
    samples: AtomicU64,
    evicted: AtomicU64,
}

impl Evictor {
    pub(super) fn new(policy: Eviction) -> Self {
        Self { policy: AtomicU8::new(policy as u8), ..Self::default() }
    }

    /// Which keys may be removed to make room.
    #[must_use]
    pub fn policy(&self) -> Eviction {
        let policy = usize::from(self.policy.load(Ordering::Relaxed));
        Eviction::ALL.get(policy).copied().unwrap_or_default()
    }

    /// Whether any keys may be removed to make room.
    #[must_use]
    pub fn evicts(&self) -> bool {
        self.policy() != Eviction::Never
    }

    /// Sets which keys may be removed to make room.
    pub fn set_policy(&self, policy: Eviction) {
        self.policy.store(policy as u8, Ordering::Relaxed);
    }

    /// Number of keys that were removed to make room.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.evicted.load(Ordering::Relaxed)
    }

    /// Counts a key that was removed to make room.
    pub fn note_evicted(&self) {
        self.evicted.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the removed keys from 0 again.
    pub fn forget(&self) {
        self.evicted.store(0, Ordering::Relaxed);
    }

    /// Charges the change of a client's write, which was refused with `error`, after making room for it. The caller may
    /// hold locks of shards: those are left out.
    #[cold]
    pub(super) fn make_room(
        &self,
        table: &Table,
        memory: &Memory,
        exchange: &Exchange,
        error: OutOfMemory,
    ) -> Result<(), OutOfMemory> {
        if self.policy() == Eviction::Never || error != OutOfMemory::Values {
            return Err(error);
        }
        let bytes = exchange.values_bytes();
        let mut freed_bytes = self.free_for(table, memory, bytes)?;
        // Other writes may take what was freed. This one is stored at the latest when it has freed all that it takes,
        // or when others have removed the last keys that it counted on.
        while let Err(error) = memory.exchange(exchange, Source::Client) {
            let more = if freed_bytes < bytes { self.evict_one(table, memory) } else { None };
            match more {
                Some(more) => freed_bytes += more,
                None if freed_bytes == 0 => return Err(error),
                None => {
                    memory.exchange_anyway(exchange);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Frees what a write of `bytes` lacks, and a little for the next ones; returns how much. If that is not possible,
    /// nothing is removed.
    pub(super) fn free_for(&self, table: &Table, memory: &Memory, bytes: i64) -> Result<i64, OutOfMemory> {
        // Above a lowered limit, a write frees only its own size, so that no single client waits for the rest.
        let lacking = bytes - memory.free_bytes().clamp(0, bytes.max(0));
        let fits = memory.bytes_max().is_some_and(|max| bytes.unsigned_abs() <= max / WRITE_SHARE_MAX as u64);
        if !fits || !self.can_free(table, lacking) {
            return Err(OutOfMemory::Values);
        }
        let mut freed_bytes = 0;
        while freed_bytes < lacking + bytes.min(LUMP_BYTES)
            && let Some(more) = self.evict_one(table, memory)
        {
            freed_bytes += more;
        }
        Ok(freed_bytes)
    }

    /// Whether the keys that may be removed take at least `bytes`.
    fn can_free(&self, table: &Table, mut bytes: i64) -> bool {
        let volatile = self.policy() == Eviction::Volatile;
        let count = |shard, from, fit| {
            bytes -= table.evictable_bytes(shard, from, fit, bytes);
            (bytes <= 0).then_some(())
        };
        self.sample(table, volatile, count).is_some() || bytes <= 0
    }

    /// Removes the oldest of a few cells; returns the freed bytes, or `None` if no shard has a suitable cell.
    pub(super) fn evict_one(&self, table: &Table, memory: &Memory) -> Option<i64> {
        let volatile = self.policy() == Eviction::Volatile;
        let among =
            |slots| self.sample(table, volatile, |shard, from, fit| table.evict(shard, from, slots, fit));
        // A few keys with an expiry time among many others may lie outside of every sample.
        let (cell, table_change) = among(SAMPLED_SLOTS_MAX).or_else(|| among(usize::MAX))?;
        let bytes = cell.charged_bytes() as i64 - table_change;
        // Long values are freed here, without the lock.
        drop(cell);
        memory.release_at_once(bytes);
        self.note_evicted();
        Some(bytes)
    }

    /// Calls `take` for shards from a random one on, with a random slot and the test for suitable cells, until it
    /// returns something.
    pub(super) fn sample<R>(
        &self,
        table: &Table,
        volatile: bool,
        mut take: impl FnMut(usize, usize, fn(&Cell) -> bool) -> Option<R>,
    ) -> Option<R> {
        let fit: fn(&Cell) -> bool = match volatile {
            true => |cell| is_evictable(cell) && cell.expires(),
            false => is_evictable,
        };
        let (random, shards) = (self.random(), table.shards());
        let shards = (0..shards).map(|step| (random as usize).wrapping_add(step) % shards);
        let mut used = shards
            .filter(|shard| !table.is_vacant(*shard) && (!volatile || table.notes.expiring(*shard) > 0));
        used.find_map(|shard| take(shard, (random >> 32) as usize, fit))
    }

    /// A pseudo-random number (`SplitMix64`; Steele, Lea and Flood, 2014).
    fn random(&self) -> u64 {
        const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut mixed = self.samples.fetch_add(1, Ordering::Relaxed).wrapping_add(1).wrapping_mul(GAMMA);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// Whether a cell is a value of a client that no transaction holds.
fn is_evictable(cell: &Cell) -> bool {
    cell.dead_kind().is_none() && cell.space().is_database() && !is_locked(Some(cell))
}
