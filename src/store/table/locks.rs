//! Locks the shards of the table.
//!
//! Invariant: only a caller whose [`LockMode`] allows it sleeps on a lock, and only in the shard's
//! [queue](crate::shard_lock::shard_queue). While any thread sleeps, every try heeds the queue of its shard, so no
//! thread may lock a shard twice, not even to read. An exclusive lock has a [`Commit`], which takes effect before the
//! lock is released, and retires what it has unlinked afterwards.
#![allow(unsafe_code)]

use std::mem::ManuallyDrop;
use std::ops::Deref;
use std::time::Duration;

use dashmap::{RwLock, RwLockReadGuard, RwLockWriteGuard, SharedValue};
use hashbrown::raw::RawTable;

use super::Table;
use crate::shard_lock::mode::{LockMode, ShardWouldBlock};
use crate::table::commit::Commit;
use crate::table::shard::Shard;
use crate::table::writer::{Exclusive, Parts, Writer};

/// How long a writer that may sleep does so at the bound of retired memory, before it looks again.
const WRITER_PAUSE: Duration = Duration::from_millis(1);

/// What DashMap keeps behind the lock of a shard: a table that stays empty. The cells are reached through the shard's
/// head, also by readers without the lock.
pub(super) type Guarded = RawTable<((), SharedValue<()>)>;

/// The result of an operation that [sleeps](LockMode::Sleeps).
#[inline(always)]
pub(crate) fn slept<T>(result: Result<T, ShardWouldBlock>) -> T {
    result.expect("a thread that sleeps gets its locks")
}

/// What the holder of a lock may do with its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    /// It only reads, so other readers go on.
    Shared,
    /// It may write.
    Exclusive,
}

/// The lock of a shard, of either kind.
pub(super) enum Guard<'t> {
    Shared(#[expect(dead_code, reason = "it is only held")] RwLockReadGuard<'t, Guarded>),
    Exclusive(RwLockWriteGuard<'t, Guarded>),
}

/// A shard under a shared lock.
pub(crate) struct Reading<'t> {
    shard: &'t Shard,
    _lock: RwLockReadGuard<'t, Guarded>,
}

impl Deref for Reading<'_> {
    type Target = Shard;

    #[inline(always)]
    fn deref(&self) -> &Shard {
        self.shard
    }
}

/// The commit of some locks. Their holder finishes it, and drops it after them.
pub(super) struct Committing<'t> {
    pub(super) table: &'t Table,
    pub(super) commit: Commit,
}

impl Committing<'_> {
    /// # Safety
    /// `_lock` is borrowed from the exclusive lock of the shard with this index.
    #[inline(always)]
    pub(super) unsafe fn writer<'w>(&'w mut self, index: usize, _lock: &'w mut Guarded) -> Writer<'w> {
        let Table { heads, outlets, notes, seed, .. } = self.table;
        // SAFETY: the holder of the locks keeps to the order that this type demands.
        unsafe {
            Writer::new(Parts { head: &heads[index], outlets, notes, seed: *seed }, index, &mut self.commit)
        }
    }

    #[inline(always)]
    pub(super) fn finish(&mut self) {
        self.commit.finish(&self.table.outlets, &self.table.notes.spaces);
    }
}

impl Drop for Committing<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.commit.end(&self.table.outlets);
    }
}

/// A shard under its exclusive lock.
pub(crate) struct Writing<'t> {
    index: usize,
    lock: RwLockWriteGuard<'t, Guarded>,
    committing: Committing<'t>,
}

impl Exclusive for Writing<'_> {
    #[inline(always)]
    fn writer(&mut self) -> Writer<'_> {
        // SAFETY: the lock is that of this index.
        unsafe { self.committing.writer(self.index, &mut self.lock) }
    }

    #[inline(always)]
    fn unlock(self) {
        let mut all = ManuallyDrop::new(self);
        all.committing.finish();
        // SAFETY: the guard is not used again. The commit owns nothing when it has ended.
        drop(unsafe { std::ptr::read(&raw const all.lock) });
        let Committing { table, commit } = &mut all.committing;
        commit.end(&table.outlets);
    }
}

/// A loan of the lock. An entry with this has no destructor, so it is not copied for the sake of unwinding.
impl Exclusive for &mut Writing<'_> {
    #[inline(always)]
    fn writer(&mut self) -> Writer<'_> {
        (**self).writer()
    }
}

impl Deref for Writing<'_> {
    type Target = Shard;

    #[inline(always)]
    fn deref(&self) -> &Shard {
        // SAFETY: the lock is held.
        unsafe { self.committing.table.heads[self.index].locked() }
    }
}

impl Drop for Writing<'_> {
    #[inline(always)]
    fn drop(&mut self) {
        self.committing.finish();
    }
}

impl Table {
    #[inline(always)]
    fn reading_under<'t>(&'t self, index: usize, lock: RwLockReadGuard<'t, Guarded>) -> Reading<'t> {
        // SAFETY: callers pass the lock of this index.
        Reading { shard: unsafe { self.heads[index].locked() }, _lock: lock }
    }

    #[inline(always)]
    pub(super) fn writing_under<'t>(
        &'t self,
        index: usize,
        lock: RwLockWriteGuard<'t, Guarded>,
    ) -> Writing<'t> {
        Writing { index, lock, committing: Committing { table: self, commit: Commit::default() } }
    }

    /// Whether a thread may take any shard that is free. Otherwise it must [contend](Self::contend) for it.
    #[inline(always)]
    pub(super) fn is_uncongested(&self) -> bool {
        self.outlets.retired.congestion.is_clear()
    }

    /// Gets the lock of a shard through its queue, by `try_lock` or else by `lock`.
    fn contend<G>(
        &self,
        index: usize,
        lock_mode: LockMode,
        try_lock: impl Fn() -> Option<G>,
        lock: impl FnOnce() -> G,
    ) -> Result<G, ShardWouldBlock> {
        let queue = &self.queues[index];
        match lock_mode.spin(|| queue.try_pass(&try_lock)) {
            Some(guard) => Ok(guard),
            None if lock_mode == LockMode::Sleeps => {
                Ok(self.outlets.retired.congestion.with_sleeper(|| queue.wait(lock)))
            }
            None => Err(ShardWouldBlock),
        }
    }

    #[cold]
    #[inline(never)]
    fn contend_to_read(
        &self,
        index: usize,
        lock_mode: LockMode,
    ) -> Result<RwLockReadGuard<'_, Guarded>, ShardWouldBlock> {
        self.contend(index, lock_mode, || self.lock(index).try_read(), || self.lock(index).read())
    }

    #[cold]
    #[inline(never)]
    fn contend_to_write(
        &self,
        index: usize,
        lock_mode: LockMode,
    ) -> Result<RwLockWriteGuard<'_, Guarded>, ShardWouldBlock> {
        self.contend(index, lock_mode, || self.lock(index).try_write(), || self.lock(index).write())
    }

    /// Locks a shard for reading, however long that takes.
    pub(super) fn reading(&self, index: usize) -> Reading<'_> {
        slept(self.shared(index, LockMode::Sleeps))
    }

    /// Locks a shard for reading, unless a thread writes it or waits for it.
    pub(crate) fn try_reading(&self, index: usize) -> Option<Reading<'_>> {
        self.shared(index, LockMode::Skips).ok()
    }

    /// Locks a shard for reading.
    #[inline(always)]
    pub(super) fn shared(&self, index: usize, lock_mode: LockMode) -> Result<Reading<'_>, ShardWouldBlock> {
        if self.is_uncongested()
            && let Some(lock) = self.lock(index).try_read()
        {
            return Ok(self.reading_under(index, lock));
        }
        self.contend_to_read(index, lock_mode).map(|lock| self.reading_under(index, lock))
    }

    /// Locks a shard exclusively, for a thread that holds no other one.
    #[inline(always)]
    pub(crate) fn writing(&self, index: usize, lock_mode: LockMode) -> Result<Writing<'_>, ShardWouldBlock> {
        Ok(self.writing_under(index, self.lock_to_write(index, self.lock(index), lock_mode)?))
    }

    /// Does the same without a commit. `lock` is that of this index.
    #[inline(always)]
    pub(super) fn lock_to_write<'t>(
        &'t self,
        index: usize,
        lock: &'t RwLock<Guarded>,
        lock_mode: LockMode,
    ) -> Result<RwLockWriteGuard<'t, Guarded>, ShardWouldBlock> {
        self.simulate_contention(lock_mode)?;
        match self.try_write_uncongested(lock) {
            Some(guard) => Ok(guard),
            None => self.admit_and_contend(index, lock_mode),
        }
    }

    /// Locks a shard exclusively for work that frees memory, and that therefore does not wait for readers.
    #[inline]
    pub(super) fn exclusive(
        &self,
        index: usize,
        lock_mode: LockMode,
    ) -> Result<Writing<'_>, ShardWouldBlock> {
        let lock = match self.try_write_uncongested(self.lock(index)) {
            Some(lock) => lock,
            None => self.contend_to_write(index, lock_mode)?,
        };
        Ok(self.writing_under(index, lock))
    }

    #[inline(always)]
    fn try_write_uncongested<'t>(&self, lock: &'t RwLock<Guarded>) -> Option<RwLockWriteGuard<'t, Guarded>> {
        if self.is_uncongested() { lock.try_write() } else { None }
    }

    #[cold]
    #[inline(never)]
    fn admit_and_contend(
        &self,
        index: usize,
        lock_mode: LockMode,
    ) -> Result<RwLockWriteGuard<'_, Guarded>, ShardWouldBlock> {
        self.admit_writer(lock_mode)?;
        self.contend_to_write(index, lock_mode)
    }

    /// Keeps a writer that holds no lock from retiring more memory while a reader that stands still holds too much.
    /// One that may sleep also [assists](crate::Keeper::assist) here.
    #[cold]
    pub(crate) fn admit_writer(&self, lock_mode: LockMode) -> Result<(), ShardWouldBlock> {
        while !self.outlets.retired.admits_writer() {
            if lock_mode != LockMode::Sleeps {
                return Err(ShardWouldBlock);
            }
            #[expect(clippy::disallowed_methods, reason = "a reader tells nobody when it unpins")]
            std::thread::sleep(WRITER_PAUSE);
        }
        if self.outlets.retired.congestion.has_chores()
            && lock_mode == LockMode::Sleeps
            && let Some(keeper) = self.keeper.get()
        {
            keeper.assist();
        }
        Ok(())
    }

    /// Locks a shard if it is free, for a thread that has found the table [uncongested](Self::is_uncongested).
    #[inline(always)]
    pub(super) fn try_guard(&self, index: usize, access: Access) -> Option<Guard<'_>> {
        match access {
            Access::Shared => self.lock(index).try_read().map(Guard::Shared),
            Access::Exclusive => self.lock(index).try_write().map(Guard::Exclusive),
        }
    }

    /// Locks a shard through its queue, for a thread that may hold others. The simulator switches no threads here.
    #[cold]
    pub(super) fn contend_for_guard(
        &self,
        index: usize,
        access: Access,
        lock_mode: LockMode,
    ) -> Result<Guard<'_>, ShardWouldBlock> {
        match access {
            Access::Shared => self.contend_to_read(index, lock_mode).map(Guard::Shared),
            Access::Exclusive => self.contend_to_write(index, lock_mode).map(Guard::Exclusive),
        }
    }

    /// Marks a point at which the simulator may switch threads. Without the feature `simulation` it does nothing.
    #[inline(always)]
    pub(crate) fn let_others_run(&self) {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::lock_free::switching::is_used() {
            self.switch_if_unlocked();
        }
    }

    /// Like [`let_others_run`](Self::let_others_run), and the simulator may also pretend that the shard is locked.
    #[inline(always)]
    pub(crate) fn simulate_contention(&self, lock_mode: LockMode) -> Result<(), ShardWouldBlock> {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::lock_free::switching::is_used() {
            self.switch_if_unlocked();
            return Self::feign_locked(lock_mode);
        }
        let _ = lock_mode;
        Ok(())
    }

    /// Fails if the simulator pretends that a shard is locked, because its threads stop only without locks.
    #[inline]
    pub(super) fn feign_locked(lock_mode: LockMode) -> Result<(), ShardWouldBlock> {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if lock_mode != LockMode::Sleeps
            && crate::lock_free::switching::is_used()
            && crate::lock_free::switching::feigns_locked()
        {
            return Err(ShardWouldBlock);
        }
        let _ = lock_mode;
        Ok(())
    }

    /// Other threads have stopped without locks, so any lock is the caller's.
    #[cfg(all(feature = "simulation", debug_assertions))]
    #[cold]
    #[inline(never)]
    fn switch_if_unlocked(&self) {
        if let Some(switch) = crate::lock_free::switching::switch()
            && !crate::observe::journal::is_collecting()
            && (0..self.shards()).all(|index| !self.lock(index).is_locked())
        {
            switch();
        }
    }
}
