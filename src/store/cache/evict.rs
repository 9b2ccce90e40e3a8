//! Cache mode: makes room for a write at the memory limit by removing other keys, the least used ones first.
//!
//! Invariant: keys are removed only after enough of them were found, so a write that is refused removes none. A write
//! at the limit frees what it lacks and a little for the next writes of its thread, and the node's periodic work frees
//! what exceeds a lowered limit. [`uses`](super::uses) chooses the keys. Without cache mode nothing here runs. A
//! replica only chooses keys, which its node then removes from all replicas.
//!
//! Locked shards never cause a refusal. An eviction that they block says so, and its write releases its own shards.
//! It ends with [`ShardWouldBlock`] then, or sleeps on the other shards if it may, and starts again.

use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::cache::eviction_credits::EvictionCredits;
use crate::config::{DOMAINS, LUMP_BYTES};
use crate::memory::{Exchange, Memory, OutOfMemory};
use crate::table::{Evictable, LockMode, Search, ShardWouldBlock, Table, sample_number};
use annulus_core::cells::Source;
use annulus_core::config::Eviction;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Version};

/// A write at the limit makes room for the next ones of its thread too: the limit divided by this, …
const EVICTED_AHEAD_SHARE: u64 = 4096;

/// … and at most so many bytes. Until that is used up, the thread writes no cache line that others use for evictions.
const EVICTED_AHEAD_BYTES_MAX: u64 = 4 << 10;

/// An eviction is blocked after so many searches in a row that have met locked shards and found nothing.
const BLOCKED_SAMPLES_MAX: u32 = 8;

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

/// Why a write under the lock of a shard was not stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unstored {
    Full(OutOfMemory),
    /// Keys must be removed for so many bytes, which the write cannot do while it holds its shards.
    EvictionBlocked(i64),
}

impl From<OutOfMemory> for Unstored {
    #[inline]
    fn from(full: OutOfMemory) -> Self {
        Self::Full(full)
    }
}

impl Unstored {
    /// The limit that was met, for a caller that then unlocks its shards and calls `Cache::make_room`.
    pub(crate) const fn limit(self) -> OutOfMemory {
        match self {
            Self::Full(full) => full,
            Self::EvictionBlocked(_) => OutOfMemory::Values,
        }
    }
}

/// The result of an eviction.
#[derive(Clone, Copy, Default)]
pub(crate) struct Evicted {
    pub(crate) bytes: i64,
    /// Whether it has ended early because shards were locked.
    is_blocked: bool,
}

impl Evicted {
    /// Fails if locked shards have kept it from freeing so many bytes.
    pub(crate) const fn check(self, bytes: i64) -> Result<(), ShardWouldBlock> {
        if self.is_blocked && self.bytes < bytes { Err(ShardWouldBlock) } else { Ok(()) }
    }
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
    /// See [`Evictable::must_be_plain`].
    pub(crate) is_only_plain: AtomicBool,
    counts: Box<[CachePadded<Counts>; DOMAINS]>,
    /// The number of domains that have taken a sample.
    samplers: AtomicU64,
    /// Size of the largest write that this replica has refused for memory and that no worker evicts for yet.
    refused_bytes: AtomicUsize,
    pub(crate) credits: EvictionCredits,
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
    pub fn record_evicted(&self) {
        self.counts[own_domain()].evicted.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the removed keys from 0 again.
    pub fn forget(&self) {
        self.counts.iter().for_each(|counts| counts.evicted.store(0, Ordering::Relaxed));
    }

    pub(crate) fn record_refused(&self, bytes: usize) {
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
    ) -> Result<(), Unstored> {
        if self.policy() == Eviction::Never || error != OutOfMemory::Values {
            return Err(error.into());
        }
        let bytes = exchange.values_bytes();
        let first = self.free_for(table, memory, bytes, LockMode::Skips).ok();
        let mut evicted = first.unwrap_or_default();
        // Other writes may take what was freed. This one is stored at the latest when it has freed all that it takes,
        // or when others have removed the last keys that it counted on.
        while memory.exchange(exchange, Source::Client).is_err() {
            let wanted =
                if first.is_some() && !evicted.is_blocked { (bytes - evicted.bytes).min(1) } else { 0 };
            let more = self.evict(table, wanted, LockMode::Skips, |freed| memory.release(freed));
            evicted.bytes += more.bytes;
            evicted.is_blocked |= more.is_blocked;
            if more.bytes == 0 {
                // What other threads have freed for their next writes may suffice.
                memory.leave_to_domains(0);
                let Err(error) = memory.exchange(exchange, Source::Client) else { break };
                seeded_bug!(LockedShardRefusesWrite => evicted.is_blocked = false);
                evicted.check(bytes).map_err(|ShardWouldBlock| Unstored::EvictionBlocked(bytes))?;
                if evicted.bytes == 0 {
                    return Err(error.into());
                }
                memory.charge_anyway(bytes);
                break;
            }
        }
        Ok(())
    }

    /// Frees what a write of `bytes` lacks, and a little for the next ones. If that is not possible, nothing is
    /// removed.
    pub(crate) fn free_for(
        &self,
        table: &Table,
        memory: &Memory,
        bytes: i64,
        lock_mode: LockMode,
    ) -> Result<Evicted, OutOfMemory> {
        let max = memory.bytes_max().filter(|max| bytes.unsigned_abs() <= max / WRITE_SHARE_MAX as u64);
        let max = max.ok_or(OutOfMemory::Values)?;
        // Above a lowered limit, a write frees only its own size, so that no single client waits for the rest.
        let lacking = bytes - memory.free_bytes().clamp(0, bytes.max(0));
        let mut search = self.search(lock_mode);
        if !table.can_free(&mut search, self.next_sample(), lacking) {
            return match search.has_skipped() {
                true => Ok(Evicted { bytes: 0, is_blocked: true }),
                false => Err(OutOfMemory::Values),
            };
        }
        let ahead = (max / EVICTED_AHEAD_SHARE).min(EVICTED_AHEAD_BYTES_MAX) as i64;
        memory.leave_to_domains(2 * ahead);
        let wanted = lacking + bytes.min(LUMP_BYTES).max(ahead);
        Ok(self.evict(table, wanted, lock_mode, |freed| memory.release(freed)))
    }

    pub(crate) fn evictable(&self, must_expire: bool) -> Evictable {
        Evictable { must_expire, must_be_plain: self.is_only_plain.load(Ordering::Relaxed) }
    }

    /// A search that does not spin, because any other shard will do as well as one that is taken.
    fn search(&self, lock_mode: LockMode) -> Search {
        let evictable = self.evictable(self.policy() == Eviction::Volatile);
        if lock_mode == LockMode::Sleeps { Search::sleeping(evictable) } else { Search::skipping(evictable) }
    }

    /// Removes little used cells until so many bytes are freed, or no shard has a suitable cell. Passes the bytes of
    /// each to `release`. A caller that sleeps is never blocked, but it too takes the shards that are free first.
    pub(crate) fn evict(
        &self,
        table: &Table,
        bytes: i64,
        lock_mode: LockMode,
        release: impl Fn(i64),
    ) -> Evicted {
        let mut evicted = Evicted::default();
        let mut count = 0;
        let mut blocked_samples = 0;
        while evicted.bytes < bytes {
            let is_blocked = blocked_samples == BLOCKED_SAMPLES_MAX;
            if is_blocked && lock_mode != LockMode::Sleeps {
                evicted.is_blocked = true;
                break;
            }
            let mut search = self.search(if is_blocked { lock_mode } else { LockMode::Skips });
            let random = self.begin_sample();
            table.prefetch_sample(self.next_sample());
            let sample = table.sample(&mut search, random, |_| true, &mut 0);
            if sample.chosen().next().is_none() && !search.has_skipped() {
                break;
            }
            let count_before = count;
            for freed in sample.chosen().filter_map(|chosen| table.evict(&mut search, chosen)) {
                release(freed);
                evicted.bytes += freed;
                count += 1;
                if evicted.bytes >= bytes {
                    break;
                }
            }
            blocked_samples =
                if count == count_before && search.has_skipped() { blocked_samples + 1 } else { 0 };
        }
        self.counts[own_domain()].evicted.fetch_add(count, Ordering::Relaxed);
        evicted
    }

    /// The number that says where the next sample of this thread begins.
    fn next_sample(&self) -> u64 {
        sample_number(self.counts[own_domain()].samples.load(Ordering::Relaxed))
    }

    /// The same for a sample that is taken now.
    pub(crate) fn begin_sample(&self) -> u64 {
        let samples = &self.counts[own_domain()].samples;
        let index = match samples.load(Ordering::Relaxed) {
            0 => self.samplers.fetch_add(1, Ordering::Relaxed) << 48,
            index => index,
        };
        samples.store(index + 1, Ordering::Relaxed);
        sample_number(index)
    }
}
