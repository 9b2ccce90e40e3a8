//! The way of a command to its keys: reads and writes that respect the [key locks](crate::key_locks).
//!
//! Invariant: the locks are checked inside the step that they guard: under the lock of the key's shard, or as a part of
//! a read without a lock. An access that [would block](WouldBlock) has changed nothing, has shown nothing, and has
//! counted nothing.
//!
//! The store itself applies expiry, counts of use, watches and the reports of changes. What only its owner knows, such
//! as its counters and its blocked clients, the accessor leaves to that owner's [`Rules`].

use crate::access::read_shards::ReadShards;
use crate::access::unlocked::ReadStamps;
use crate::cell::Cell;
use crate::config::KEYS_AHEAD;
use crate::key_locks::WouldBlock;
use crate::observe::flags::Observers;
use crate::table::entry::Entry;
use crate::{Access, Garbage, LiveCell, LockMode, LockedShards, Need, OutOfMemory, Store, Updated, is_live};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp, ValueType, WallTime};
use annulus_value::mutation::Mutation;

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

/// What the owner of a store does whenever a command uses a key. `()` does nothing.
pub trait Rules {
    /// A command has read so many keys that exist, and so many that do not.
    #[inline(always)]
    fn on_lookups(&mut self, _hits: u64, _misses: u64) {}

    /// Whether a write of a key with this hash may wake a blocked client.
    #[inline(always)]
    fn may_wake(&self, _hash: KeyHash) -> bool {
        false
    }

    /// A collection is about to be removed, or replaced by a value of this type. Its shard is locked.
    #[inline(always)]
    fn on_collection_end(&mut self, _key: (KeyHash, &[u8]), _next: Option<ValueType>) {}

    /// All keys of these spaces are about to be removed. All shards are locked.
    #[inline(always)]
    fn on_flush(&mut self, _spaces: Spaces) {}
}

impl Rules for () {}

/// A request's access to the keys of a store.
#[derive(Clone, Copy)]
pub struct Accessor<'s, R = ()> {
    pub(crate) store: &'s Store,
    pub(crate) lock_mode: LockMode,
    precedence: Precedence,
    pub(crate) rules: R,
}

impl Store {
    /// The access of a request with this lock mode for shards, and this precedence at key locks.
    #[inline(always)]
    #[must_use]
    pub const fn accessor(&self, lock_mode: LockMode, precedence: Precedence) -> Accessor<'_> {
        Accessor { store: self, lock_mode, precedence, rules: () }
    }

    /// Passes the key's live cell to `decide`, and carries out the effect that it returns, all under one exclusive
    /// lock. If a full cache must release that lock to evict, `decide` is called again.
    ///
    /// # Errors
    /// [`OutOfMemory`] if the effect needs memory beyond the limit; then nothing was changed.
    #[inline(always)]
    pub fn update<'v, R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        mut decide: impl FnMut(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        match self.sole_accessor().update((hash, key), clock, &mut decide) {
            Ok(updated) => updated,
            Err(_) => self.update_again(hash, key, clock, decide),
        }
    }

    /// The further tries are apart, because a loop around the first one would make that dearer.
    #[cold]
    #[inline(never)]
    fn update_again<'v, R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        clock: &mut HybridClock,
        mut decide: impl FnMut(Option<LiveCell<'_>>) -> (Mutation<'v>, R),
    ) -> Result<Updated<R>, OutOfMemory> {
        loop {
            if let Ok(updated) = self.sole_accessor().update((hash, key), clock, &mut decide) {
                return updated;
            }
        }
    }

    /// Only a node locks keys, and it uses its own accessors.
    #[inline(always)]
    const fn sole_accessor(&self) -> Accessor<'_> {
        self.accessor(LockMode::Sleeps, Precedence::Woken)
    }
}

impl<'s, R: Rules> Accessor<'s, R> {
    /// The same access for a step that the rules need not know of.
    #[inline(always)]
    pub const fn without_rules(&self) -> Accessor<'s> {
        Accessor { store: self.store, lock_mode: self.lock_mode, precedence: self.precedence, rules: () }
    }

    /// Passes the key's live cell to `read`, mostly without a lock. A cache counts that as a use. `read` must not use
    /// the store.
    #[inline(always)]
    pub fn read<T>(
        mut self,
        key: (KeyHash, &[u8]),
        (now, need): (WallTime, Need),
        read: impl FnOnce(Option<LiveCell<'_>>) -> T,
    ) -> Result<T, WouldBlock> {
        let keys = self.without_rules();
        keys.store.table.simulate_contention(keys.lock_mode)?;
        let (is_found, result) = keys.store.read_unlocked_or(
            key,
            now,
            need,
            #[inline(always)]
            move |cell: Option<LiveCell<'_>>| (cell.is_some(), read(cell)),
            #[inline(always)]
            |read| keys.read_locked(key, now, read),
        )?;
        self.rules.on_lookups(is_found.into(), (!is_found).into());
        Ok(result)
    }

    /// Passes the cells that these keys have at one moment to the reader. It makes so many `tries` without locks.
    /// Returns how many of the keys exist. If the reader gives up, nothing is counted.
    #[inline]
    pub fn read_all<'k>(
        mut self,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        need: Need,
        tries: u32,
        read_stamps: &mut ReadStamps,
        reader: &mut impl Reader,
    ) -> Result<u64, WouldBlock> {
        let read = self.without_rules().read_at_once(hashes, keys, need, tries, read_stamps, reader)?;
        let Some(hits) = read else { return Ok(0) };
        self.rules.on_lookups(hits, hashes.len() as u64 - hits);
        Ok(hits)
    }

    /// Passes the key's live cell to `decide`, and carries out the effect that it returns, all under one exclusive
    /// lock.
    ///
    /// # Errors
    /// After the inner error, the effect needs memory beyond the limit, and nothing was changed. The outer error may
    /// follow the call of `decide`, if a full cache finds the shards locked from which it would evict. Even a caller
    /// that sleeps gets it then, but room was made for its next try.
    #[inline(always)]
    pub fn update<'v, T>(
        mut self,
        key: (KeyHash, &[u8]),
        clock: &mut HybridClock,
        decide: impl FnOnce(Option<LiveCell<'_>>) -> (Mutation<'v>, T),
    ) -> Result<Result<Updated<T>, OutOfMemory>, WouldBlock> {
        let slot = self.store.table.lock_slot(key.0, key.1, self.lock_mode, || {
            clock.catch_up(self.store.time());
            seeded_bug!(WritePassesKeyLock => return Ok(()));
            self.check_write(key)
        })?;
        let updated = self.store.update_slot(
            slot,
            key.1,
            clock,
            #[inline(always)]
            |cell| follow(&mut self.rules, key, cell, decide(cell)),
        );
        match updated {
            Ok(updated) => Ok(Ok(updated)),
            Err(unstored) => Ok(Err(self.store.cache().end_unstored(key.0, unstored, self.lock_mode)?)),
        }
    }

    /// Locks the shards of keys that a command writes.
    #[inline]
    pub(crate) fn lock<'k>(
        &self,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> Result<LockedShards<'s>, WouldBlock> {
        let shards = self.store.try_lock_shards(hashes.iter().copied(), Access::Exclusive, self.lock_mode)?;
        seeded_bug!(WritePassesKeyLock => return Ok(shards));
        if self.without_rules().may_block() {
            for key in hashes.iter().copied().zip(keys) {
                self.check_write(key)?;
            }
        }
        Ok(shards)
    }

    /// Checks a write of a key whose shard the caller holds.
    #[inline(always)]
    pub(crate) fn check_write(&self, (hash, key): (KeyHash, &[u8])) -> Result<(), WouldBlock> {
        let keys = self.without_rules();
        if !keys.may_block() {
            return Ok(());
        }
        check_table(self.store, self.precedence, hash, key, Access::Exclusive)?;
        if self.rules.may_wake(hash) { keys.check_wake_up() } else { Ok(()) }
    }

    /// Counts the lookups of a command that has made them under locks of its own, in its final try.
    #[inline(always)]
    pub fn count_lookups(mut self, hits: u64, misses: u64) {
        self.rules.on_lookups(hits, misses);
    }

    /// Removes the keys with these hashes at one moment, and returns how many of them existed.
    ///
    /// # Errors
    /// The inner error means that the disk is full.
    #[inline]
    pub fn remove_all<'k>(
        mut self,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        clock: &mut HybridClock,
    ) -> Result<Result<u64, OutOfMemory>, WouldBlock> {
        self.store.prefetch_first(hashes);
        let mut shards = self.lock(hashes, keys.clone())?;
        clock.catch_up(self.store.time());
        let mut count = 0;
        for (hash, key) in self.store.prefetching(hashes).zip(keys) {
            let updated = shards.update(hash, key, clock, |cell| {
                let decision = if cell.is_some() { (Mutation::Remove, 1) } else { (Mutation::Keep, 0) };
                follow(&mut self.rules, (hash, key), cell, decision)
            });
            match updated {
                Ok(updated) => count += updated.answer,
                Err(full) => return Ok(Err(full)),
            }
        }
        Ok(Ok(count))
    }

    /// Flushes these spaces for a client. The commit log tells the time of the flush by its stamp. If few cells stay,
    /// the others leave the account of values at once, so that the next write finds room.
    pub fn flush(mut self, spaces: Spaces, now: WallTime) -> Result<Garbage, WouldBlock> {
        let Store { table, memory, .. } = self.store;
        table.record_issued(Stamp::last_of(WallTime(now.0.saturating_sub(1))));
        let locked = table.lock_all(table.every_shard(), Access::Exclusive, self.lock_mode)?;
        self.without_rules().check_keyspace()?;
        self.rules.on_flush(spaces);
        let mut advance = 0;
        let taken = table.take(locked, spaces, |left_bytes| advance = memory.keep_only(left_bytes));
        Ok(self.store.garbage(taken, advance))
    }
}

impl<'s> Accessor<'s> {
    /// The same access with the rules of the store's owner.
    #[inline(always)]
    pub const fn with_rules<R: Rules>(self, rules: R) -> Accessor<'s, R> {
        Accessor { store: self.store, lock_mode: self.lock_mode, precedence: self.precedence, rules }
    }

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
        match self
            .store
            .read_sets()
            .conflicting_with_scans()
            .filter(|_| self.precedence == Precedence::Normal)
        {
            Some(read_set) => Err(WouldBlock::ReadSet(read_set)),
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

    #[inline(never)]
    fn read_locked<R>(
        self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, WouldBlock> {
        // The lookup counts as a read, which would outdate the large command for which this one must wait.
        self.check(key, Access::Shared)?;
        self.store.read_locked(key, now, self.lock_mode, |cell| {
            self.check(key, Access::Shared)?;
            Ok(read(cell))
        })?
    }

    /// Returns the number of existing keys, unless the reader has given up.
    #[inline]
    fn read_at_once<'k>(
        self,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        need: Need,
        tries: u32,
        read_stamps: &mut ReadStamps,
        reader: &mut impl Reader,
    ) -> Result<Option<u64>, WouldBlock> {
        for _ in 0..tries {
            read_stamps.clear();
            let mut lasts_until = WallTime(u64::MAX);
            let mut hits = 0;
            let are_read = self.visit(hashes, keys.clone(), |key| {
                let read = |cell: Option<LiveCell<'_>>| {
                    if let Some(expires_at) = cell.and_then(LiveCell::expires_at) {
                        lasts_until = lasts_until.min(expires_at);
                    }
                    hits += u64::from(cell.is_some());
                    reader.read(cell)
                };
                read_stamps.read(self.store, key, (WallTime(0), need), read) == Some(true)
            });
            // The moment of the command lies between the two reads.
            let are_live = are_read && (lasts_until == WallTime(u64::MAX) || reader.now() < lasts_until);
            let both = hashes.iter().copied().zip(keys.clone());
            let are_steady = are_live && (hashes.len() == 1 || read_stamps.are_unchanged(self.store, both));
            seeded_bug!(KeysReadOnce => let are_steady = are_live);
            if are_steady {
                return Ok(Some(hits));
            }
            reader.restart();
            if !are_live {
                break;
            }
        }
        let mut shards = self.store.read_shards(hashes.iter().copied(), self.lock_mode)?;
        self.check_all(hashes.iter().copied().zip(keys.clone()), Access::Shared)?;
        shards.set_now(reader.now());
        let mut hits = 0;
        let is_complete = self.visit(hashes, keys, |(hash, key)| {
            let cell = shards.cell(hash, key);
            hits += u64::from(cell.is_some());
            reader.read(cell)
        });
        Ok(is_complete.then_some(hits))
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
            self.store.prefetch_window(group, Access::Shared);
            group.iter().copied().zip(keys.by_ref()).all(&mut visit)
        })
    }

    /// The slot of a key under the exclusive lock of its shard, if `check` lets the command have it.
    #[inline(always)]
    pub(crate) fn entry(
        self,
        (hash, key): (KeyHash, &[u8]),
        check: impl FnOnce() -> Result<(), WouldBlock>,
    ) -> Result<Entry<'s>, WouldBlock> {
        let table = &self.store.table;
        let shard = table.writing(table.shard_of(hash.token()), self.lock_mode)?;
        seeded_bug!(WritePassesKeyLock => return Ok(Entry::find(table, shard, hash, key)));
        check()?;
        Ok(Entry::find(table, shard, hash, key))
    }

    /// Locks all shards for a command that lists the keys of one moment.
    pub fn read_keyspace(self) -> Result<ReadShards<'s>, WouldBlock> {
        let shards = self.store.read_all_shards(self.lock_mode)?;
        self.check_keyspace()?;
        Ok(shards)
    }

    /// The number of keys that a space has at one moment.
    pub fn count(self, space: Space) -> Result<usize, WouldBlock> {
        let idle_since = || self.store.key_locks().idle_since();
        let before = idle_since();
        self.check_keyspace()?;
        let count = self.store.count_at_once(space, self.lock_mode)?;
        let is_sure = before.is_some() && before == idle_since();
        seeded_bug!(ScanSeesOwedKey => let is_sure = true);
        if is_sure { Ok(count) } else { Err(WouldBlock::AnyWoken) }
    }

    /// The number of keys of a space, and of their additions and removals so far, if that can be read without a lock.
    /// The same result later shows that the space has had the same keys all the time.
    pub fn census(self, space: Space) -> Option<(usize, u64)> {
        self.check_keyspace().ok()?;
        self.store.read_sets().on_scan(None);
        self.store.table.notes.spaces.steady_values(space)
    }

    /// The count of uses of a live key in a cache, which this does not raise.
    pub fn uses(self, key: (KeyHash, &[u8]), now: WallTime) -> Result<Option<u8>, WouldBlock> {
        self.store.table.try_read(key, self.lock_mode, |cell| {
            self.check(key, Access::Shared)?;
            Ok(cell.filter(|cell| is_live(cell, now)).map(Cell::uses))
        })?
    }
}

/// Notifies the rules if a decision about a locked cell ends a collection, and returns that decision.
#[inline(always)]
pub(crate) fn follow<'v, T>(
    rules: &mut impl Rules,
    key: (KeyHash, &[u8]),
    cell: Option<LiveCell<'_>>,
    decision: (Mutation<'v>, T),
) -> (Mutation<'v>, T) {
    if let Some(held) = cell.map(LiveCell::value_type).filter(|held| held.is_collection()) {
        match decision.0 {
            Mutation::Remove => rules.on_collection_end(key, None),
            Mutation::Store { value_type, .. } if value_type != held => {
                rules.on_collection_end(key, Some(value_type));
            }
            Mutation::Store { .. } | Mutation::Keep => {}
        }
    }
    decision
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
            store.read_sets().conflicting(hash, key, writes).map(WouldBlock::ReadSet).map_or(Ok(()), Err)
        }
    }
}
