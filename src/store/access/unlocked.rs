//! Reads keys for clients, without a lock where that is possible.
//!
//! Invariant: a read takes the lock only for a long value that is edited, for a cell that has expired, while a program
//! bars readers or may have an exclusive read set on the key, while a woken client has locked the key, and just after a
//! listener was switched on. An expired cell needs it because a writer with an earlier time may be about to prolong its
//! life. Several keys were as they were [read](ReadStamps::read) at one moment if all are unchanged afterwards.

use crate::cell::copying::{CellCopy, CopySpace};
use crate::cell::{Cell, CellRef};
use crate::lock_free::grace::{is_simulated, pin};
use crate::lock_free::undo::Sequence;
use crate::table::unlocked::Seen;
use crate::table::{LockMode, ShardWouldBlock, slept};
use crate::{LiveCell, Need, Pinned, Store, is_live};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Version, WallTime};

/// What a read without a lock has found of a key.
#[derive(Clone, Copy, Debug)]
pub struct ReadStamp {
    sequence: Sequence,
    /// Its version, or the number of removals in its shard if it is absent.
    state: Result<Version, u32>,
}

/// Room for the copy of a short value with its key.
pub struct ShortCopy(CopySpace);

impl Default for ShortCopy {
    #[inline(always)]
    fn default() -> Self {
        Self(CopySpace::uninit())
    }
}

/// The keys that a command has read without locks.
#[derive(Default)]
pub struct ReadStamps(Vec<ReadStamp>);

impl ReadStamps {
    /// Forgets them.
    #[inline]
    pub fn clear(&mut self) {
        self.0.clear();
    }

    /// Passes the live cell of a further key to `read`. Returns `None` instead if that needs the key's lock.
    #[inline(always)]
    pub fn read<R>(
        &mut self,
        store: &Store,
        key: (KeyHash, &[u8]),
        (now, need): (WallTime, Need),
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Option<R> {
        let (result, read_stamp) = store.read_stamped(key, now, need, read)?;
        self.0.push(read_stamp);
        Some(result)
    }

    /// Forgets the last key.
    #[inline]
    pub fn pop(&mut self) {
        self.0.pop();
    }

    /// Whether the keys, which are given in the order of their reads, are all still as they were read.
    #[inline]
    pub fn are_unchanged<'k>(&self, store: &Store, keys: impl Iterator<Item = (KeyHash, &'k [u8])>) -> bool {
        keys.zip(&self.0).all(|(key, read_stamp)| store.is_unchanged(key, *read_stamp))
    }
}

#[inline(always)]
fn state_of(seen: Seen<'_>) -> Result<Version, u32> {
    seen.map(|cell| cell.version())
}

impl Store {
    /// Makes the next reads of this thread cheaper. It must drop the result before it writes, waits or computes long.
    #[inline]
    #[must_use]
    pub fn pin(&self) -> Option<Pinned> {
        // A simulated thread may wait before any read.
        (!is_simulated()).then(pin)
    }

    /// Passes the key's live cell to `read`. A cache counts that as a use. `read` may run under the shard's shared
    /// lock, and must not use the store.
    #[inline]
    pub fn get<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        // Fetches the cache lines of shard and slot together, not one after the other.
        self.table.prefetch_slot(hash, false);
        self.get_prefetched(hash, key, now, read)
    }

    /// The same for a key whose slot was prefetched. Inlined, `read` is specialised for its command.
    #[inline(always)]
    pub fn get_prefetched<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        slept(self.try_get((hash, key), now, Need::Value, LockMode::Sleeps, read))
    }

    /// Does what [`get_prefetched`](Self::get_prefetched) does, with any need and lock mode.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    #[inline(always)]
    pub fn try_get<R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        need: Need,
        lock_mode: LockMode,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, ShardWouldBlock> {
        self.table.simulate_contention(lock_mode)?;
        self.read_unlocked_or(key, now, need, read, |read| self.read_locked(key, now, lock_mode, read))
    }

    /// Passes the key's live cell to `read` if that needs no lock, and otherwise passes `read` to `locked`.
    #[inline(always)]
    pub(crate) fn read_unlocked_or<R, E, F: FnOnce(Option<LiveCell<'_>>) -> R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        need: Need,
        read: F,
        locked: impl FnOnce(F) -> Result<R, E>,
    ) -> Result<R, E> {
        match self.read_short(key.0, key.1, now, &mut ShortCopy::default()) {
            Some((cell, _)) => Ok(read(cell)),
            None => self.read_patiently(key, now, need, read).map_or_else(locked, |(result, _)| Ok(result)),
        }
    }

    /// The live cell of a key, in `copy`. This is the short path of every read without a lock. Returns `None` for what
    /// is rare, such as a long value or a writer at work, and the caller then takes [another](Self::read_stamped).
    #[inline(always)]
    pub fn read_short<'c>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        copy: &'c mut ShortCopy,
    ) -> Option<(Option<LiveCell<'c>>, ReadStamp)> {
        let (seen, sequence) = self.table.read_unlocked(hash, key, &mut copy.0)?;
        let read_stamp = ReadStamp { sequence, state: state_of(seen) };
        self.is_live_or_absent(seen, now).then(|| (seen.ok().map(LiveCell), read_stamp))
    }

    /// Passes any live cell to `read`, or gives that back if the read needs the lock.
    #[inline(never)]
    fn read_patiently<R, F: FnOnce(Option<LiveCell<'_>>) -> R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        need: Need,
        read: F,
    ) -> Result<(R, ReadStamp), F> {
        let mut space = CopySpace::uninit();
        match self.table.read_patiently(key, &mut CellCopy::new(&mut space), need) {
            Some((seen, sequence)) if self.is_live_or_absent(seen, now) => {
                let read_stamp = ReadStamp { sequence, state: state_of(seen) };
                Ok((read(seen.ok().map(LiveCell)), read_stamp))
            }
            _ => Err(read),
        }
    }

    #[inline(never)]
    pub(crate) fn read_locked<R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        lock_mode: LockMode,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, ShardWouldBlock> {
        self.table.read_counted(key, lock_mode, |cell| {
            read(cell.filter(|cell| self.is_live_now(cell, now)).map(|cell| LiveCell(cell.lend())))
        })
    }

    #[inline(always)]
    fn is_live_or_absent(&self, seen: Seen<'_>, now: WallTime) -> bool {
        seen.ok().is_none_or(|cell: CellRef<'_>| cell.never_expires() || self.is_live_now(&cell, now))
    }

    /// Whether a cell is live at `now`, and at the store's time.
    #[inline]
    fn is_live_now(&self, cell: &Cell, now: WallTime) -> bool {
        seeded_bug!(ExpiryByTimeOfTurn => return is_live(cell, now));
        is_live(cell, self.time().max(now))
    }

    /// Passes the key's live cell to `read`, which runs without a lock and without a pin. Returns `None` instead if
    /// the read needs the lock.
    #[inline(always)]
    pub fn read_stamped<R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        need: Need,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Option<(R, ReadStamp)> {
        self.table.let_others_run();
        match self.read_short(key.0, key.1, now, &mut ShortCopy::default()) {
            Some((cell, read_stamp)) => Some((read(cell), read_stamp)),
            None => self.read_patiently(key, now, need, read).ok(),
        }
    }

    /// Whether a key has surely been as it was at its read stamp ever since, apart from its expiry.
    #[inline]
    #[must_use]
    pub fn is_unchanged(&self, (hash, key): (KeyHash, &[u8]), read_stamp: ReadStamp) -> bool {
        self.table.let_others_run();
        self.table.is_as_at(hash, read_stamp.sequence) || self.has_state((hash, key), read_stamp.state)
    }

    #[inline(never)]
    fn has_state(&self, key: (KeyHash, &[u8]), state: Result<Version, u32>) -> bool {
        let mut space = CopySpace::uninit();
        let mut copy = CellCopy::new(&mut space);
        let present = self.table.read_patiently(key, &mut copy, Need::Head).map(|it| state_of(it.0));
        seeded_bug!(AbsenceUncounted => return present.map(Result::ok) == Some(state.ok()));
        present == Some(state)
    }
}
