//! Cache mode: makes room for a write at the memory limit by removing other keys, the least used ones first.
//!
//! Invariant: keys are removed only after enough of them were found, so a write that is refused removes none. A write
//! at the limit frees what it lacks, and the node's periodic work frees what exceeds a lowered limit.
//! [`uses`](super::uses) chooses the keys. Without cache mode nothing here runs. A replica only chooses keys, which its
//! node then removes from all replicas.

use std::sync::atomic::{AtomicU8, AtomicU64, AtomicUsize, Ordering};

use crossbeam::utils::CachePadded;

use crate::memory::{Exchange, Memory, OutOfMemory, own_domain};
use crate::table::{Evictable, Table};
use annulus_core::cells::Source;
use annulus_core::config::Eviction;
use annulus_core::config::store::{DOMAINS, LUMP_BYTES};
use annulus_core::types::{KeyHash, Version};

/// One write makes room for at most the limit divided by this, so that it does not remove most other keys.
pub(crate) const WRITE_SHARE_MAX: i64 = 4;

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
    /// By how much the room above that is less than in a cluster whose nodes have different keys.
    pub saved_bytes: usize,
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
    /// The version that was chosen.
    pub version: Version,
    /// The size of its cell.
    pub bytes: usize,
    /// Whether it expires, so that room for its tombstone is reserved already.
    pub expires: bool,
}

/// What the threads of one domain have done.
#[derive(Debug, Default)]
struct Counts {
    /// It determines their next sample. Each domain begins at a number of its own, far from those of the others.
    samples: AtomicU64,
    evicted: AtomicU64,
}

/// The policy and its effects.
#[derive(Debug, Default)]
pub struct Evictor {
    policy: AtomicU8,
    counts: Box<[CachePadded<Counts>; DOMAINS]>,
    /// The number of domains that have taken a sample.
    samplers: AtomicU64,
    /// Size of the largest write that this replica has refused for memory and that no worker evicts for yet.
    refused_bytes: AtomicUsize,
}

impl Evictor {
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

    pub(crate) fn set_policy(&self, policy: Eviction) {
        self.policy.store(policy as u8, Ordering::Relaxed);
    }

    /// Number of keys that were removed to make room.
    #[must_use]
    pub fn evicted(&self) -> u64 {
        self.counts.iter().map(|counts| counts.evicted.load(Ordering::Relaxed)).sum()
    }

    /// Counts a key that was removed to make room.
    pub fn note_evicted(&self) {
        self.counts[own_domain()].evicted.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the removed keys from 0 again.
    pub fn forget(&self) {
        self.counts.iter().for_each(|counts| counts.evicted.store(0, Ordering::Relaxed));
    }

    pub(crate) fn note_refused(&self, bytes: usize) {
        self.refused_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Returns the size of the largest write that this replica has refused for memory since the last call.
    #[inline]
    pub fn take_refused_bytes(&self) -> Option<usize> {
        // All workers call this in every turn, so it writes only after a refusal.
        let is_noted = self.refused_bytes.load(Ordering::Relaxed) > 0;
        is_noted.then(|| self.refused_bytes.swap(0, Ordering::Relaxed)).filter(|&bytes| bytes > 0)
    }

    /// Charges the change of a client's write, which was refused with `error`, after making room for it. The caller may
    /// hold locks of shards: those are left out.
    #[cold]
    pub(crate) fn make_room(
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
                    memory.charge_anyway(bytes);
                    break;
                }
            }
        }
        Ok(())
    }

    /// Frees what a write of `bytes` lacks, and a little for the next ones; returns how much. If that is not possible,
    /// nothing is removed.
    pub(crate) fn free_for(&self, table: &Table, memory: &Memory, bytes: i64) -> Result<i64, OutOfMemory> {
        // Above a lowered limit, a write frees only its own size, so that no single client waits for the rest.
        let lacking = bytes - memory.free_bytes().clamp(0, bytes.max(0));
        let fits = memory.bytes_max().is_some_and(|max| bytes.unsigned_abs() <= max / WRITE_SHARE_MAX as u64);
        if !fits || !table.can_free(self.evictable(), self.random(), lacking) {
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

    fn evictable(&self) -> Evictable {
        Evictable { must_expire: self.policy() == Eviction::Volatile }
    }

    /// Removes the least used of a few cells; returns the freed bytes, or `None` if no shard has a suitable cell.
    pub(crate) fn evict_one(&self, table: &Table, memory: &Memory) -> Option<i64> {
        let bytes = table.evict(table.choose(self.evictable(), self.random(), |_| true, &mut 0)?);
        memory.release_at_once(bytes);
        self.note_evicted();
        Some(bytes)
    }

    /// A pseudo-random number (`SplitMix64`; Steele, Lea and Flood, 2014).
    pub(crate) fn random(&self) -> u64 {
        const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;
        let samples = &self.counts[own_domain()].samples;
        let number = 1 + match samples.load(Ordering::Relaxed) {
            0 => self.samplers.fetch_add(1, Ordering::Relaxed) << 48,
            number => number,
        };
        samples.store(number, Ordering::Relaxed);
        let mut mixed = number.wrapping_mul(GAMMA);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}
