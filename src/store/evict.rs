//! Cache mode: makes room for a write at the memory limit by removing other keys, those written longest ago first.
//!
//! Invariant: a write at the limit frees at least twice what it takes, or is refused, so the memory in use never rises
//! above the limit and falls back below a lowered one. Keys are chosen by their versions, among a few cells next to
//! each other: approximately the oldest ones go. Reads change no version, so this is no LRU. Without cache mode nothing
//! here runs. A replica only chooses keys, which its node then removes from all replicas.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use crate::config::Eviction;
use crate::config::store::EVICTED_AT_ONCE_MAX;
use crate::store::cell::Cell;
use crate::store::memory::{Exchange, Memory, OutOfMemory};
use crate::store::table::Table;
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
    /// Bytes that may be written before that is done.
    pub room_bytes: usize,
    /// Whether dead cells are near their limit, so that new keys should wait for a collection.
    pub is_crowded: bool,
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
        let (policy, bytes) = (self.policy(), exchange.values_bytes());
        let fits = memory.bytes_max().is_some_and(|max| bytes.unsigned_abs() <= max / WRITE_SHARE_MAX as u64);
        if policy == Eviction::Never || error != OutOfMemory::Values || !fits {
            return Err(error);
        }
        let mut freed_bytes = 0;
        for _ in 0..EVICTED_AT_ONCE_MAX {
            freed_bytes += self.evict_one(table, memory, policy == Eviction::Volatile).ok_or(error)?;
            if freed_bytes >= 2 * bytes {
                memory.exchange_anyway(exchange);
                return Ok(());
            }
        }
        Err(error)
    }

    /// Removes the oldest of a few cells; returns the freed bytes, or `None` if no shard has a suitable cell.
    fn evict_one(&self, table: &Table, memory: &Memory, volatile: bool) -> Option<i64> {
        let (cell, table_change) =
            self.sample(table, volatile, |shard, from, fit| table.evict(shard, from, fit))?;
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
            true => |cell| cell.dead_kind().is_none() && cell.expires(),
            false => |cell| cell.dead_kind().is_none(),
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
