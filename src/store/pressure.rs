//! Cache mode apart from single writes: how near the store is to its limits, and which keys go.
//!
//! Invariant: a replica only chooses the keys that its node evicts from all replicas. Only a standalone node removes
//! them here.

use crate::Store;
use crate::cell::Cell;
use crate::evict::{Pressure, Victim, WRITE_SHARE_MAX};
use crate::memory::OutOfMemory;
use crate::shard::Found;
use crate::table::Evictable;
use crate::uses::Uses;
use annulus_core::cell_size::cell_bytes;
use annulus_core::config::Eviction;
use annulus_core::config::anti_entropy::CROWDED_SHARE;
use annulus_core::config::cache::{
    CLOSE_HEADROOM_BYTES, CLOSE_HEADROOM_SHARE, DEAD_PERCENT_MAX, HEADROOM_SHARE, PACED_ABOVE_PERCENT,
    PACED_UP_TO_PERCENT, RESERVED_PERCENT_MAX, SHOWN_FOREIGN_READ_INTERVAL, SHOWN_READ_INTERVAL, SHOWN_USES,
    WAITS_BELOW_PERCENT,
};
use annulus_core::config::store::EVICTED_ON_WORKER_BYTES_MAX;
use annulus_core::types::KeyHash;

impl Store {
    /// How near this replica is to its limits, if it is to store `wanted_bytes` more. All replicas are about as near
    /// if each `has_all_keys`.
    #[must_use]
    pub fn pressure(&self, wanted_bytes: usize, has_all_keys: bool) -> Pressure {
        let headroom = |max: i64| {
            let close = has_all_keys.then_some(CLOSE_HEADROOM_BYTES + max / CLOSE_HEADROOM_SHARE);
            close.unwrap_or(max).min(max / HEADROOM_SHARE)
        };
        let (max, dead_max) = self.memory.limits();
        let (used, dead) = (self.used_bytes() as i64, self.dead_bytes() as i64);
        let set_max = self.memory.bytes_max().map_or(i64::MAX, u64::cast_signed);
        let reserved = self.memory.reserved_bytes();
        let excess = used + wanted_bytes as i64 - (max - headroom(max));
        let bytes = |bytes: i64| usize::try_from(bytes).unwrap_or(0);
        Pressure {
            excess_bytes: bytes(excess.max(reserved - dead_max / 100 * RESERVED_PERCENT_MAX)),
            needs_expiring: excess <= 0 || self.evictor.policy() == Eviction::Volatile,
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
    pub fn is_crowded(&self) -> bool {
        self.dead_bytes_max().is_some_and(|bytes_max| self.dead_bytes() > bytes_max / CROWDED_SHARE)
    }

    /// Chooses the least used of a few keys, other than those that are `evicted` already; `None` if no key is left, or
    /// no `expiring` one. Adds the shards that it has looked at to `shards`: all of them, if few keys are left.
    #[must_use]
    pub fn victim(
        &self,
        expiring: bool,
        evicted: impl Fn(KeyHash) -> bool,
        shards: &mut usize,
    ) -> Option<Victim> {
        let may_go = |cell: &Cell| !evicted(self.hash(cell.key()));
        loop {
            let sample = self.table.sample(
                Evictable { must_expire: expiring },
                self.evictor.begin_sample(),
                may_go,
                shards,
            );
            let chosen = sample.chosen().next()?;
            let victim = self.table.with_chosen(chosen, |_, Found { cell, .. }| Victim {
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
    pub fn shows_read(&self, hash: KeyHash, key: &[u8], random: &mut fastrand::Rng) -> bool {
        self.evictor.evicts()
            && match self.table.read(hash, key, |cell| cell.map(Uses::would_count)) {
                Some(would_count) => would_count || random.u32(..SHOWN_READ_INTERVAL) == 0,
                // Other nodes may hold the key.
                None => random.u32(..SHOWN_FOREIGN_READ_INTERVAL) == 0,
            }
    }

    /// Whether a read that a majority answers is shown to the other replicas too, because its key has had few uses
    /// here. They would otherwise evict it as unused.
    #[inline]
    #[must_use]
    pub fn shows_read_of_majority(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.table.read(hash, key, |cell| cell.is_some_and(|it| !it.is_dead() && it.uses() < SHOWN_USES))
    }

    /// In cache mode, the size of the largest write for which room is made.
    #[must_use]
    pub fn evicted_bytes_max(&self) -> Option<usize> {
        let bytes_max = self.memory.bytes_max().unwrap_or(u64::MAX) / WRITE_SHARE_MAX as u64;
        self.evictor.evicts().then(|| usize::try_from(bytes_max).unwrap_or(usize::MAX))
    }

    /// In cache mode, asks for room for a write that was refused for memory and will be tried again.
    #[cold]
    pub fn note_refused(&self, key_bytes: usize, value_bytes: usize) {
        if self.evicted_bytes_max().is_some_and(|most| key_bytes + value_bytes <= most) {
            self.evictor.note_refused(cell_bytes(key_bytes, value_bytes, true));
        }
    }

    /// In cache mode, makes room for several cells that are about to be stored under the locks of their shards, in
    /// which no keys can be removed any more. `bytes` is their size.
    ///
    /// # Errors
    /// [`OutOfMemory`] if no room can be made; then nothing was removed.
    pub fn make_room(&self, bytes: usize) -> Result<(), OutOfMemory> {
        let bytes = bytes as i64;
        if self.evictor.policy() == Eviction::Never || self.memory.has_room(bytes) {
            return Ok(());
        }
        self.journal().check_space()?;
        self.evictor.free_for(&self.table, &self.memory, bytes).map(drop)
    }

    /// Whether a write of so many bytes would have more keys evicted than an event loop should.
    #[inline]
    #[must_use]
    pub fn evicts_much_for(&self, bytes: usize) -> bool {
        bytes > EVICTED_ON_WORKER_BYTES_MAX
            && self.evicted_bytes_max().is_some_and(|bytes_max| bytes <= bytes_max)
            && (bytes - EVICTED_ON_WORKER_BYTES_MAX) as i64 > self.memory.free_bytes()
    }

    /// In cache mode, removes a key if more memory is in use than the limit allows; returns whether it has. Only a
    /// standalone node may call this.
    pub fn evict_excess(&self) -> bool {
        self.evictor.policy() != Eviction::Never
            && self.memory.bytes_max().is_some_and(|max| self.used_bytes() > max)
            && self.evictor.evict(&self.table, 1, |freed| self.memory.release_at_once(freed)) > 0
    }
}
