//! The way of a command to its keys: reads and writes that respect the [key locks](crate::key_locks).
//!
//! Invariant: the locks are checked inside the step that they guard: under the lock of the key's shard, or as a part of
//! a read without a lock. An access that [would block](WouldBlock) has changed nothing, and has shown nothing.

use crate::cell::Cell;
use crate::entry::Entry;
use crate::observers::Observers;
use crate::read_shards::ReadShards;
use crate::reading::Sightings;
use crate::{
    Access, ClaimId, Garbage, LiveCell, LockedShards, Need, OutOfMemory, Patience, ShardTaken, Store,
    Updated, is_live,
};
use annulus_core::config::turn::KEYS_AHEAD;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, ValueType, WallTime};
use annulus_value::mutation::Mutation;

/// Why an access was not made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WouldBlock {
    /// Another thread holds one of its shards.
    Shard,
    /// A woken client has locked this key.
    Woken(KeyHash),
    /// It writes this key, which a ticket has locked.
    Owned(KeyHash),
    /// It concerns all keys, and a woken client has locked one.
    AnyWoken,
    /// It would wake a client, and a command about all keys waits for a moment without woken ones.
    Keyspace,
    /// It would outdate the evaluation of a large command.
    Claim(ClaimId),
}

impl WouldBlock {
    /// The locked key, if the cause is one.
    #[must_use]
    pub const fn key(self) -> Option<KeyHash> {
        if let Self::Woken(hash) | Self::Owned(hash) = self { Some(hash) } else { None }
    }
}

impl From<ShardTaken> for WouldBlock {
    fn from(_: ShardTaken) -> Self {
        Self::Shard
    }
}

/// The key locks that stop a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Precedence {
    /// All of them.
    #[default]
    Normal,
    /// Only those of woken clients, because it has a lock itself, or because others have passed it.
    Ahead,
    /// None, because it is the try of a woken client.
    Woken,
}

/// Takes the cells of [several keys](Accessor::read_all), in their order.
pub trait Reader {
    /// Takes the next cell. Returns `false` if it wants no further one.
    fn read(&mut self, cell: Option<LiveCell<'_>>) -> bool;

    /// Forgets the cells so far, because the keys are read again.
    fn restart(&mut self);

    /// The present time. It is asked only if a key expires, or under the locks.
    fn now(&self) -> WallTime;
}

/// A request's access to the keys of a store.
#[derive(Clone, Copy)]
pub struct Accessor<'s> {
    pub(crate) store: &'s Store,
    pub(crate) patience: Patience,
    precedence: Precedence,
}

impl Store {
    /// The access of a request with this patience for shards, and this precedence at key locks.
    #[inline(always)]
    #[must_use]
    pub const fn accessor(&self, patience: Patience, precedence: Precedence) -> Accessor<'_> {
        Accessor { store: self, patience, precedence }
    }

    /// Passes the key's live cell to `decide`, and carries out the effect that it returns, all under one exclusive
    /// lock. If a full cache must release that lock to evict, `decide` is called again.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the effect needs memory beyond the limit; then nothing was changed.
    #[inline]
    pub fn update<'v, R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        mut decide: impl FnMut(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        // Only a node locks keys, and it uses its own accessors.
        let keys = self.accessor(Patience::Sleeps, Precedence::Woken);
        loop {
            if let Ok(updated) = keys.update((hash, key), clock, &mut decide) {
                return updated;
            }
        }
    }
}

impl<'s> Accessor<'s> {
    /// Whether any key may be locked. A caller that holds shards need not check their keys otherwise.
    #[inline(always)]
    #[must_use]
    pub fn may_block(self) -> bool {
        self.store.table.has(Observers::KEY_LOCKS)
    }

    /// Checks a key whose shard the caller holds. Exclusive access means that it writes the key.
    ///
    /// # Errors
    /// [`WouldBlock`], here and below.
    #[inline(always)]
    pub fn check(self, (hash, key): (KeyHash, &[u8]), access: Access) -> Result<(), WouldBlock> {
        if self.may_block() { check_table(self.store, self.precedence, hash, key, access) } else { Ok(()) }
    }

    /// Checks keys in the same way.
    #[inline]
    pub fn check_all<'k>(
        self,
        mut keys: impl Iterator<Item = (KeyHash, &'k [u8])>,
        access: Access,
    ) -> Result<(), WouldBlock> {
        if self.may_block() { keys.try_for_each(|key| self.check(key, access)) } else { Ok(()) }
    }

    /// Checks a write of a key on which a client may be blocked.
    pub fn check_wake_up(self) -> Result<(), WouldBlock> {
        let is_stopped = self.precedence == Precedence::Normal && self.store.key_locks().stops_wake_ups();
        if is_stopped { Err(WouldBlock::Keyspace) } else { Ok(()) }
    }

    /// Checks a command about all keys. One that does not hold all shards leaves out [owed](Self::is_owed) keys too.
    pub fn check_keyspace(self) -> Result<(), WouldBlock> {
        if !self.may_block() || self.precedence == Precedence::Woken {
            return Ok(());
        }
        seeded_bug!(ScanSeesOwedKey => return Ok(()));
        self.store.key_locks().idle_since().ok_or(WouldBlock::AnyWoken)?;
        match self.store.claim_against_scans().filter(|_| self.precedence == Precedence::Normal) {
            Some(claim) => Err(WouldBlock::Claim(claim)),
            None => Ok(()),
        }
    }

    /// Whether a scan must leave out a key, because a push has made it for a blocked client since the scan was
    /// [checked](Self::check_keyspace). A stream exists whether or not its reader has tried.
    #[inline]
    #[must_use]
    pub fn is_owed(self, cell: LiveCell<'_>) -> bool {
        self.may_block()
            && matches!(cell.value_type(), ValueType::List | ValueType::SortedSet)
            && self.store.key_locks().is_awaited(self.store.hash(cell.key()))
    }

    /// Passes the key's live cell to `read`, mostly without a lock. A cache counts that as a use. `read` must not use
    /// the store.
    #[inline(always)]
    pub fn read<R>(
        self,
        key: (KeyHash, &[u8]),
        (now, need): (WallTime, Need),
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, WouldBlock> {
        self.store.table.before_lock(self.patience)?;
        self.store.read_unlocked_or(
            key,
            (now, need),
            read,
            #[inline(always)]
            |read| self.read_locked(key, now, read),
        )
    }

    #[inline(never)]
    fn read_locked<R>(
        self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, WouldBlock> {
        // The lookup counts as a read, which would outdate the large command for which this one must wait.
        self.check(key, Access::Shared)?;
        self.store.read_locked(key, now, self.patience, |cell| {
            self.check(key, Access::Shared)?;
            Ok(read(cell))
        })?
    }

    /// Passes the cells that these keys have at one moment to the reader. It makes so many `tries` without locks.
    #[inline]
    pub fn read_all<'k>(
        self,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        need: Need,
        tries: u32,
        sightings: &mut Sightings,
        reader: &mut impl Reader,
    ) -> Result<(), WouldBlock> {
        for _ in 0..tries {
            sightings.clear();
            let mut lasts_until = WallTime(u64::MAX);
            let are_read = self.visit(hashes, keys.clone(), |key| {
                let read = |cell: Option<LiveCell<'_>>| {
                    if let Some(expires_at) = cell.and_then(LiveCell::expires_at) {
                        lasts_until = lasts_until.min(expires_at);
                    }
                    reader.read(cell)
                };
                sightings.read(self.store, key, (WallTime(0), need), read) == Some(true)
            });
            // The moment of the command lies between the two reads.
            let are_live = are_read && (lasts_until == WallTime(u64::MAX) || reader.now() < lasts_until);
            let both = hashes.iter().copied().zip(keys.clone());
            let are_steady = are_live && (hashes.len() == 1 || sightings.are_unchanged(self.store, both));
            seeded_bug!(KeysReadOnce => let are_steady = are_live);
            if are_steady {
                return Ok(());
            }
            reader.restart();
            if !are_live {
                break;
            }
        }
        let mut shards = self.store.read_shards(hashes.iter().copied(), self.patience)?;
        self.check_all(hashes.iter().copied().zip(keys.clone()), Access::Shared)?;
        shards.set_now(reader.now());
        self.visit(hashes, keys, |(hash, key)| reader.read(shards.cell(hash, key)));
        Ok(())
    }

    /// Visits keys until `visit` returns `false`, and fetches the memory of a few of them together.
    #[inline(always)]
    fn visit<'k>(
        self,
        hashes: &[KeyHash],
        mut keys: impl Iterator<Item = &'k [u8]>,
        mut visit: impl FnMut((KeyHash, &'k [u8])) -> bool,
    ) -> bool {
        hashes.chunks(KEYS_AHEAD).all(|group| {
            let _pinned = self.store.pin();
            for hash in group {
                self.store.prefetch_slot_to_read(*hash);
            }
            self.store.prefetch_cells(group.iter().copied());
            group.iter().copied().zip(keys.by_ref()).all(&mut visit)
        })
    }

    /// Passes the key's live cell to `decide`, and carries out the effect that it returns, all under one exclusive
    /// lock.
    ///
    /// # Errors
    /// After the inner error, the effect needs memory beyond the limit, and nothing was changed. The outer error may
    /// follow the call of `decide`, if a full cache finds the shards taken from which it would evict. Even a caller
    /// that sleeps gets it then, but room was made for its next try.
    #[inline(always)]
    pub fn update<'v, R>(
        self,
        key: (KeyHash, &[u8]),
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Result<Updated<R>, OutOfMemory>, WouldBlock> {
        let entry = self.entry(key, Access::Exclusive)?;
        clock.catch_up(self.store.time());
        match self.store.update_entry(entry, key.1, clock, decide) {
            Ok(updated) => Ok(Ok(updated)),
            Err(unstored) => Ok(Err(self.store.end_unstored(key.0, unstored, self.patience)?)),
        }
    }

    /// The slot of a key under the exclusive lock of its shard, for a command that reads or writes the key.
    #[inline(always)]
    pub(crate) fn entry(
        self,
        (hash, key): (KeyHash, &[u8]),
        access: Access,
    ) -> Result<Entry<'s>, WouldBlock> {
        let table = &self.store.table;
        let shard = table.writing(table.shard_of(hash.token()), self.patience)?;
        seeded_bug!(WritePassesKeyLock => return Ok(Entry::find(table, shard, hash, key)));
        self.check((hash, key), access)?;
        Ok(Entry::find(table, shard, hash, key))
    }

    /// Locks the shards of keys that a command writes.
    #[inline]
    pub fn lock<'k>(
        self,
        keys: impl Iterator<Item = (KeyHash, &'k [u8])> + Clone,
    ) -> Result<LockedShards<'s>, WouldBlock> {
        let hashes = keys.clone().map(|(hash, _)| hash);
        let shards = self.store.try_lock_shards(hashes, Access::Exclusive, self.patience)?;
        seeded_bug!(WritePassesKeyLock => return Ok(shards));
        self.check_all(keys, Access::Exclusive)?;
        Ok(shards)
    }

    /// Locks all shards for a command that lists the keys of one moment.
    pub fn read_keyspace(self) -> Result<ReadShards<'s>, WouldBlock> {
        let shards = self.store.read_all_shards(self.patience)?;
        self.check_keyspace()?;
        Ok(shards)
    }

    /// Flushes these spaces for a client. The commit log tells the time of the flush by its stamp. If few cells stay,
    /// the others leave the account of values at once, so that the next write finds room.
    pub fn flush(self, spaces: Spaces, now: WallTime) -> Result<Garbage, WouldBlock> {
        let Store { table, memory, .. } = self.store;
        table.note_issued(Stamp::last_of(WallTime(now.0.saturating_sub(1))));
        let locked = table.lock_all(table.every_shard(), Access::Exclusive, self.patience)?;
        self.check_keyspace()?;
        let mut advance = 0;
        let taken = table.take(locked, spaces, |left_bytes| advance = memory.keep_only(left_bytes));
        Ok(self.store.garbage(taken, advance))
    }

    /// The number of keys that a space has at one moment.
    pub fn count(self, space: Space) -> Result<usize, WouldBlock> {
        let idle_since = || self.store.key_locks().idle_since();
        let before = idle_since();
        self.check_keyspace()?;
        let count = self.store.count_at_once(space, self.patience)?;
        let is_sure = before.is_some() && before == idle_since();
        seeded_bug!(ScanSeesOwedKey => let is_sure = true);
        if is_sure { Ok(count) } else { Err(WouldBlock::AnyWoken) }
    }

    /// The count of uses of a live key in a cache, which this does not raise.
    pub fn uses(self, key: (KeyHash, &[u8]), now: WallTime) -> Result<Option<u8>, WouldBlock> {
        self.store.table.try_read(key, self.patience, |cell| {
            self.check(key, Access::Shared)?;
            Ok(cell.filter(|cell| is_live(cell, now)).map(Cell::uses))
        })?
    }
}

#[inline(never)]
fn check_table(
    store: &Store,
    precedence: Precedence,
    hash: KeyHash,
    key: &[u8],
    access: Access,
) -> Result<(), WouldBlock> {
    let locks = store.key_locks();
    let writes = access == Access::Exclusive;
    match precedence {
        Precedence::Woken => Ok(()),
        _ if locks.is_woken(hash) => Err(WouldBlock::Woken(hash)),
        Precedence::Ahead => Ok(()),
        Precedence::Normal if writes && locks.is_owned(hash) => Err(WouldBlock::Owned(hash)),
        Precedence::Normal => {
            store.claim_against(hash, key, writes).map(WouldBlock::Claim).map_or(Ok(()), Err)
        }
    }
}
