//! Begins and ends [read sets](super::read_sets), and tells them of the changes and reads of their keys.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::cell::Cell;
use crate::observe::flags::Observers;
use crate::observe::read_sets::{ReadSet, ReadSetId, read, write};
use crate::table::{LockMode, ShardWouldBlock, Table, slept};
use crate::{LiveCell, Store, live};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};

impl Table {
    /// Passes the read sets that cover a key to `visit` until that returns `true`: all, or `only_exclusive` ones.
    #[cold]
    fn find_read_set(
        &self,
        (hash, key): (KeyHash, &[u8]),
        only_exclusive: bool,
        mut visit: impl FnMut(&ReadSet) -> bool,
    ) -> Option<ReadSetId> {
        if only_exclusive && self.read_sets.exclusive.load(Ordering::SeqCst) == 0
            || !self.read_sets.filter.may_have(hash)
        {
            return None;
        }
        let counts = |read_set: &ReadSet| !only_exclusive || read_set.is_exclusive.load(Ordering::SeqCst);
        let all = read(&self.read_sets.all);
        all.iter()
            .find(|read_set| counts(read_set) && read_set.covers(hash, key) && visit(read_set))
            .map(|read_set| read_set.id)
    }

    /// Whether any read set covers a key.
    #[inline]
    pub(crate) fn is_covered(&self, key: &[u8]) -> bool {
        self.has(Observers::READ_SETS)
            && self.find_read_set((KeyHash::of(key, self.seed), key), false, |_| true).is_some()
    }

    /// Notifies the read sets of a change, under the lock of the key's shard.
    #[cold]
    pub(crate) fn notify_read_sets_of_change(&self, key: &[u8]) {
        self.find_read_set((KeyHash::of(key, self.seed), key), false, |read_set| {
            read_set.is_changed.store(true, Ordering::SeqCst);
            false
        });
    }

    /// Notifies the read sets of a flush.
    pub(crate) fn notify_read_sets_of_flush(&self) {
        read(&self.read_sets.all)
            .iter()
            .for_each(|read_set| read_set.is_changed.store(true, Ordering::SeqCst));
    }

    /// Notifies the read sets of a read, apart from the reader's `own` one.
    #[inline]
    pub(crate) fn notify_read_sets_of_read(&self, hash: KeyHash, key: &[u8], own: Option<ReadSetId>) {
        if self.has(Observers::READ_SETS) {
            self.find_read_set((hash, key), true, |read_set| {
                read_set.is_seen.fetch_or(Some(read_set.id) != own, Ordering::SeqCst);
                false
            });
        }
    }
}

impl Store {
    /// Passes the live cell of a key to `read`, for a look of which no client learns.
    pub fn peek<R>(
        &self,
        hash: KeyHash,
        key: &[u8],
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        slept(self.try_peek((hash, key), now, LockMode::Sleeps, read))
    }

    /// Does what [`peek`](Self::peek) does, with any lock mode.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn try_peek<R>(
        &self,
        key: (KeyHash, &[u8]),
        now: WallTime,
        lock_mode: LockMode,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> Result<R, ShardWouldBlock> {
        self.table.try_read(key, lock_mode, |cell| read(live(cell.map(Cell::lend), now)))
    }
}

/// The read sets of the large commands that run on a store.
#[derive(Clone, Copy)]
pub struct ReadSetAccess<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The read sets of the large commands that run on this store.
    #[inline(always)]
    #[must_use]
    pub const fn read_sets(&self) -> ReadSetAccess<'_> {
        ReadSetAccess { store: self }
    }
}

impl ReadSetAccess<'_> {
    /// Begins a read set without keys, which lasts until [`end`](Self::end).
    #[must_use]
    pub fn begin(self) -> Arc<ReadSet> {
        let id = ReadSetId(self.store.table.read_sets.last_id.fetch_add(1, Ordering::Relaxed));
        let read_set = Arc::new(ReadSet::new(id, Arc::clone(&self.store.table.read_sets.filter)));
        let mut all = write(&self.store.table.read_sets.all);
        all.push(Arc::clone(&read_set));
        self.store.journal().observers.set(Observers::READ_SETS, true);
        read_set
    }

    /// Makes a read set exclusive.
    pub fn exclude_readers(self, read_set: &ReadSet) {
        if !read_set.is_exclusive.swap(true, Ordering::SeqCst) {
            self.store.table.read_sets.exclusive.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// Ends a read set.
    pub fn end(self, read_set: &ReadSet) {
        let mut all = write(&self.store.table.read_sets.all);
        all.retain(|other| other.id != read_set.id);
        self.store.journal().observers.set(Observers::READ_SETS, !all.is_empty());
        if all.is_empty() {
            self.store.table.read_sets.filter.clear();
        }
        if read_set.is_exclusive.swap(false, Ordering::SeqCst) {
            self.store.table.read_sets.exclusive.fetch_sub(1, Ordering::SeqCst);
        }
        drop(all);
        self.store.key_locks().wake_others();
    }

    /// Whether a read set has not ended.
    #[must_use]
    pub fn lasts(self, id: ReadSetId) -> bool {
        read(&self.store.table.read_sets.all).iter().any(|read_set| read_set.id == id)
    }

    /// A read set whose evaluation would be in vain if a command read this key, or if it `writes` it.
    #[inline]
    #[must_use]
    pub fn conflicting(self, hash: KeyHash, key: &[u8], writes: bool) -> Option<ReadSetId> {
        self.store
            .table
            .has(Observers::READ_SETS)
            .then(|| self.store.table.find_read_set((hash, key), !writes, |_| true))
            .flatten()
    }

    /// A read set whose evaluation would be in vain if a command listed or counted keys.
    #[must_use]
    pub fn conflicting_with_scans(self) -> Option<ReadSetId> {
        let all = read(&self.store.table.read_sets.all);
        all.iter().find(|read_set| read_set.is_exclusive.load(Ordering::SeqCst)).map(|read_set| read_set.id)
    }

    /// Records that a command has read a key of a shard that it holds.
    #[inline]
    pub fn on_read(self, hash: KeyHash, key: &[u8]) {
        self.store.table.notify_read_sets_of_read(hash, key, None);
    }

    /// Records that a transaction relies on a watched key of a shard that it holds, apart from its `own` read set.
    #[inline]
    pub fn on_watched(self, key: &[u8], own: Option<&ReadSet>) {
        seeded_bug!(CheckOfWatchIsNoRead => return);
        if self.store.table.has(Observers::READ_SETS) {
            self.store.table.notify_read_sets_of_read(self.store.hash(key), key, own.map(|own| own.id));
        }
    }

    /// Records that a command has listed or counted keys, apart from its `own` read set.
    pub fn on_scan(self, own: Option<&ReadSet>) {
        if self.store.table.read_sets.exclusive.load(Ordering::SeqCst) > 0 {
            for read_set in
                read(&self.store.table.read_sets.all).iter().filter(|it| Some(it.id) != own.map(|own| own.id))
            {
                read_set.is_seen.fetch_or(read_set.is_exclusive.load(Ordering::SeqCst), Ordering::SeqCst);
            }
        }
    }

    /// Passes the live cell of a key that a `read_set` covers to `read`.
    pub fn get_covered<R>(
        self,
        read_set: &ReadSet,
        (hash, key): (KeyHash, &[u8]),
        now: WallTime,
        read: impl FnOnce(Option<LiveCell<'_>>) -> R,
    ) -> R {
        self.store.table.read(hash, key, |cell| {
            self.store.table.notify_read_sets_of_read(hash, key, Some(read_set.id));
            read(live(cell.map(Cell::lend), now))
        })
    }
}
