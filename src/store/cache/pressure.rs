//! Cache mode apart from single writes: how near the store is to its limits, and which keys go.
//!
//! Invariant: a replica only chooses the keys that its node evicts from all replicas. Only a standalone node removes
//! them here.

use std::sync::atomic::Ordering;

use crate::Store;
use crate::cache::evict::Evictor;
use crate::cache::evict::{Pressure, Unstored, Victim, WRITE_SHARE_MAX};
use crate::cell::Cell;
use crate::config::{DEAD_PERCENT_MAX, PACED_UP_TO_PERCENT, RESERVED_PERCENT_MAX};
use crate::expiry::reclaim::Otherwise;
use crate::memory::{Exchange, OutOfMemory};
use crate::observe::flags::Observers;
use crate::table::shard::Found;
use crate::table::uses::Uses;
use crate::table::{LockMode, Search, ShardWouldBlock, slept};
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::Source;
use annulus_core::config::Eviction;
use annulus_core::types::KeyHash;

/// A node is crowded if its dead cells take more than their limit divided by this.
const CROWDED_SHARE: u64 = 4;

/// In a cluster, one of so many reads of a much used key at level `one` is shown to the other replicas, …
const SHOWN_READ_INTERVAL: u32 = 32;

/// … and one of so many of a key that this node does not hold.
const SHOWN_FOREIGN_READ_INTERVAL: u32 = 4;

/// A read at quorum is shown to all replicas while its key has fewer uses than this.
const SHOWN_USES: u8 = 3;

/// In a cluster, keys are evicted while less than this share of the limit of values is free, as its divisor.
const HEADROOM_SHARE: i64 = 10;

/// If each node has all keys, writes wait wherever they arrive, so less is enough: this share, and so many bytes.
const CLOSE_HEADROOM_SHARE: i64 = 256;

/// See [`CLOSE_HEADROOM_SHARE`].
const CLOSE_HEADROOM_BYTES: i64 = 512 << 10;

/// Writes wait that would leave less than this percentage of that room.
const WAITS_BELOW_PERCENT: i64 = 40;

/// Above this percentage of the limit of dead cells, tombstones are made at a pace.
const PACED_ABOVE_PERCENT: i64 = 30;

/// To evict more bytes than this can take longer than a millisecond.
const EVICTED_ON_WORKER_BYTES_MAX: usize = 256 << 10;

/// A store as a cache, which evicts keys at its memory limit.
#[derive(Clone, Copy)]
pub struct Cache<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// This store as a cache, which evicts keys at its memory limit.
    #[inline(always)]
    #[must_use]
    pub const fn cache(&self) -> Cache<'_> {
        Cache { store: self }
    }
}

impl<'s> Cache<'s> {
    /// What removes keys to make room for others.
    #[must_use]
    pub fn evictor(self) -> &'s Evictor {
        &self.store.evictor
    }

    /// Sets which keys may be removed to make room.
    pub fn set_eviction(self, policy: Eviction) {
        self.store.evictor.set_policy(policy);
        self.store.memory.leave_to_domains(0);
        self.store.table.journal.observers.set(Observers::USES, policy != Eviction::Never);
    }

    /// Keeps collections, the databases other than 0 and the positions of an import from being evicted.
    pub fn evict_only_plain_strings(self) {
        self.store.evictor.is_only_plain.store(true, Ordering::Relaxed);
    }

    /// Whether the store may grow by so many bytes in one write, with or without an eviction. If not, that write would
    /// be refused now.
    #[must_use]
    pub fn may_admit(self, bytes: usize) -> bool {
        bytes <= self.evicted_bytes_max().unwrap_or(0)
            || self.store.memory.bytes_max().is_none()
            || self.store.memory.has_room(bytes as i64)
            || self.store.memory.bytes_max() >= Some(bytes as u64) && self.has_expired()
    }

    /// Whether [`make_room`](Self::make_room) may help a write that was refused under the locks of its shards.
    #[must_use]
    pub fn may_make_room(self) -> bool {
        self.store.evictor.evicts() || self.store.expiry().had_expiring()
    }

    fn has_expired(self) -> bool {
        let expiry = self.store.expiry();
        expiry.is_due(expiry.present_time())
    }

    /// What happens to a write of so many bytes if it has no room.
    fn otherwise(self, bytes: i64) -> Otherwise {
        let is_evicted_for = self.evicted_bytes_max().is_some_and(|max| bytes <= max as i64);
        if is_evicted_for { Otherwise::Evicts } else { Otherwise::Refused }
    }

    /// Charges the change of a client's write, which was refused with `error`, after removing expired keys for it, or
    /// else evicting others. The caller may hold locks of shards.
    pub(crate) fn charge_at_limit(self, exchange: &Exchange, error: OutOfMemory) -> Result<(), Unstored> {
        let Store { evictor, table, memory, .. } = self.store;
        let expiry = self.store.expiry();
        if expiry.had_expiring() && error == OutOfMemory::Values {
            let bytes = exchange.values_bytes();
            let charge = || memory.exchange(exchange, Source::Client).is_ok();
            match expiry.reclaim(self.otherwise(bytes), LockMode::Skips, &charge) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(ShardWouldBlock) => return Err(Unstored::EvictionBlocked(bytes)),
            }
        }
        evictor.make_room(table, memory, exchange, error)
    }

    /// How near this replica is to its limits, if it is to store `wanted_bytes` more. All replicas are about as near
    /// if each `has_all_keys`.
    #[must_use]
    pub fn pressure(self, wanted_bytes: usize, has_all_keys: bool) -> Pressure {
        let headroom = |max: i64| {
            let close = has_all_keys.then_some(CLOSE_HEADROOM_BYTES + max / CLOSE_HEADROOM_SHARE);
            close.unwrap_or(max).min(max / HEADROOM_SHARE)
        };
        let (max, dead_max) = self.store.memory.limits();
        let used = self.store.memory().used_bytes() as i64;
        let dead = self.store.memory().dead_bytes() as i64;
        let set_max = self.store.memory.bytes_max().map_or(i64::MAX, u64::cast_signed);
        let reserved = self.store.memory.reserved_bytes();
        let excess = used + wanted_bytes as i64 - (max - headroom(max));
        let bytes = |bytes: i64| usize::try_from(bytes).unwrap_or(0);
        Pressure {
            excess_bytes: bytes(excess.max(reserved - dead_max / 100 * RESERVED_PERCENT_MAX)),
            needs_expiring: excess <= 0 || self.store.evictor.policy() == Eviction::Volatile,
            used_bytes: bytes(used),
            waits_above_bytes: [max, set_max]
                .map(|max| bytes(max - headroom(max) / 100 * WAITS_BELOW_PERCENT)),
            saved_bytes: bytes((set_max / HEADROOM_SHARE - headroom(set_max)) / 100 * WAITS_BELOW_PERCENT),
            is_crowded: dead + reserved > dead_max / 100 * DEAD_PERCENT_MAX,
            dead_room_bytes: (dead + reserved > dead_max / 100 * PACED_ABOVE_PERCENT)
                .then(|| bytes(dead_max / 100 * PACED_UP_TO_PERCENT - dead - reserved)),
            write_bytes_max: bytes(set_max / WRITE_SHARE_MAX),
        }
    }

    /// Whether dead cells take so much of their limit that they should be collected without delay.
    #[must_use]
    pub fn is_crowded(self) -> bool {
        self.store
            .memory()
            .dead_bytes_max()
            .is_some_and(|bytes_max| self.store.memory().dead_bytes() > bytes_max / CROWDED_SHARE)
    }

    /// Chooses the least used of a few keys, other than those that are `evicted` already; `None` if no key is left, or
    /// no `expiring` one. Adds the shards that it has looked at to `shards`: all of them, if few keys are left.
    /// It sleeps on a shard only if those that are free have yielded no key.
    #[must_use]
    pub fn victim(
        self,
        expiring: bool,
        evicted: impl Fn(KeyHash) -> bool,
        shards: &mut usize,
    ) -> Option<Victim> {
        let may_go = |cell: &Cell| !evicted(self.store.hash(cell.key()));
        let evictable = self.store.evictor.evictable(expiring);
        let mut search = Search::skipping(evictable);
        loop {
            if search.has_skipped() {
                search = Search::sleeping(evictable);
            }
            let sample =
                self.store.table.sample(&mut search, self.store.evictor.begin_sample(), may_go, shards);
            let chosen = match sample.chosen().next() {
                None if search.has_skipped() => continue,
                chosen => chosen?,
            };
            let victim = self.store.table.with_chosen(&mut search, chosen, |_, Found { cell, .. }| Victim {
                key: cell.key().into(),
                hash: chosen.hash,
                version: cell.version(),
                bytes: cell.charged_bytes(),
                expires: cell.expires(),
            });
            if victim.is_some() {
                return victim;
            }
        }
    }

    /// Draws whether a read that one replica answers is shown to the others, which would otherwise evict its key as
    /// unused. In cache mode it is until the key's count here is at its maximum, and otherwise now and then.
    #[inline]
    #[must_use]
    pub fn shows_read(self, hash: KeyHash, key: &[u8], random: &mut fastrand::Rng) -> bool {
        self.store.evictor.evicts()
            && match self.store.table.read(hash, key, |cell| cell.map(Uses::would_count)) {
                Some(would_count) => would_count || random.u32(..SHOWN_READ_INTERVAL) == 0,
                // Other nodes may hold the key.
                None => random.u32(..SHOWN_FOREIGN_READ_INTERVAL) == 0,
            }
    }

    /// Whether a read that a majority answers is shown to the other replicas too, because its key has had few uses
    /// here. They would otherwise evict it as unused.
    #[inline]
    #[must_use]
    pub fn shows_read_of_majority(self, hash: KeyHash, key: &[u8]) -> bool {
        self.store
            .table
            .read(hash, key, |cell| cell.is_some_and(|it| !it.is_dead() && it.uses() < SHOWN_USES))
    }

    /// In cache mode, the size of the largest write for which room is made.
    #[must_use]
    pub fn evicted_bytes_max(self) -> Option<usize> {
        let bytes_max = self.store.memory.bytes_max().unwrap_or(u64::MAX) / WRITE_SHARE_MAX as u64;
        self.store.evictor.evicts().then(|| usize::try_from(bytes_max).unwrap_or(usize::MAX))
    }

    /// In cache mode, asks for room for a write that was refused for memory and will be tried again.
    #[cold]
    pub fn on_refused(self, key_bytes: usize, value_bytes: usize) {
        if self.evicted_bytes_max().is_some_and(|most| key_bytes + value_bytes <= most) {
            self.store.evictor.record_refused(cell_bytes(key_bytes, value_bytes, true));
        }
    }

    /// Makes room for cells that are about to be stored under the locks of their shards, in which no keys can be
    /// removed any more. `bytes` is their size. The caller holds no shard, because this may sleep on any.
    ///
    /// # Errors
    /// [`OutOfMemory`] if no room can be made; then no live key was removed.
    pub fn make_room(self, bytes: usize) -> Result<(), OutOfMemory> {
        slept(self.try_make_room(bytes, LockMode::Sleeps))
    }

    /// Does what [`make_room`](Self::make_room) does, with any lock mode.
    ///
    /// # Errors
    /// The outer error is [`ShardWouldBlock`]: the shards that were free had too few keys, and those may be gone.
    pub fn try_make_room(
        self,
        bytes: usize,
        lock_mode: LockMode,
    ) -> Result<Result<(), OutOfMemory>, ShardWouldBlock> {
        let bytes = bytes as i64;
        let has_room = || self.store.memory.has_room(bytes);
        if has_room() || self.store.expiry().reclaim(self.otherwise(bytes), lock_mode, &has_room)? {
            return Ok(Ok(()));
        }
        if !self.store.evictor.evicts() {
            return Ok(Err(OutOfMemory::Values));
        }
        let free = |()| self.store.evictor.free_for(&self.store.table, &self.store.memory, bytes, lock_mode);
        match self.store.journal().check_space().and_then(free) {
            Ok(_) if self.store.memory.has_room(bytes) => Ok(Ok(())),
            Ok(evicted) => evicted.check(bytes).map(Ok),
            Err(full) => Ok(Err(full)),
        }
    }

    /// Charges a client's write of one key, which the account has refused with `error`, after evicting for it.
    #[cold]
    pub(crate) fn charge_evicting(
        self,
        key: &[u8],
        exchange: &Exchange,
        error: OutOfMemory,
    ) -> Result<(), Unstored> {
        match self.charge_at_limit(exchange, error) {
            Err(Unstored::EvictionBlocked(bytes))
                if self.store.evictor.credits.redeem(self.store.hash(key), bytes) =>
            {
                self.store.memory.charge_anyway(bytes);
                Ok(())
            }
            charged => charged,
        }
    }

    /// Ends a write of one key that was not stored, after its shard was unlocked. If it may sleep, it makes the room
    /// for its next try.
    #[cold]
    pub(crate) fn end_unstored(
        self,
        hash: KeyHash,
        unstored: Unstored,
        lock_mode: LockMode,
    ) -> Result<OutOfMemory, ShardWouldBlock> {
        match unstored {
            Unstored::Full(full) => return Ok(full),
            Unstored::EvictionBlocked(bytes) if lock_mode == LockMode::Sleeps => {
                if let Err(full) = self.make_room(bytes as usize) {
                    return Ok(full);
                }
                if self.store.evictor.evicts() {
                    self.store.evictor.credits.grant(hash, bytes);
                }
            }
            Unstored::EvictionBlocked(_) => {}
        }
        Err(ShardWouldBlock)
    }

    /// Whether a write of so many bytes would have more keys evicted than an event loop should.
    #[inline]
    #[must_use]
    pub fn evicts_much_for(self, bytes: usize) -> bool {
        bytes > EVICTED_ON_WORKER_BYTES_MAX
            && self.evicted_bytes_max().is_some_and(|bytes_max| bytes <= bytes_max)
            && (bytes - EVICTED_ON_WORKER_BYTES_MAX) as i64 > self.store.memory.free_bytes()
    }

    /// In cache mode, removes a key, or some expired ones, if more memory is in use than the limit allows; returns
    /// whether it has. Only a standalone node may call this.
    ///
    /// # Errors
    /// [`ShardWouldBlock`], unless it sleeps.
    pub fn evict_excess(self, lock_mode: LockMode) -> Result<bool, ShardWouldBlock> {
        if !self.store.evictor.evicts()
            || self.store.memory().used_bytes() <= self.store.memory.max_in_force().cast_unsigned()
        {
            return Ok(false);
        }
        let expiry = self.store.expiry();
        let used_bytes = self.store.memory().used_bytes();
        if expiry.reclaim(Otherwise::Evicts, lock_mode, &|| self.store.memory().used_bytes() < used_bytes)? {
            return Ok(true);
        }
        let evicted = self
            .store
            .evictor
            .evict(&self.store.table, 1, lock_mode, |freed| self.store.memory.release_at_once(freed));
        evicted.check(1).map(|()| evicted.bytes > 0)
    }
}
