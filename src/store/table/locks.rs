//! Locks the shards of the table.
//!
//! Invariant: only a caller whose [`Patience`] allows it sleeps on a lock. An exclusive lock has a [`Commit`], which
//! takes effect before the lock is released, and retires what it has unlinked afterwards.
#![allow(unsafe_code)]

use std::mem::ManuallyDrop;
use std::ops::Deref;

use dashmap::{RwLockReadGuard, RwLockWriteGuard};

use super::Table;
use crate::commit::Commit;
use crate::shard::{Settled, Shard};
use crate::writer::{Exclusive, Parts, Writer};
use annulus_core::config::retired::WRITER_PAUSE;
use annulus_core::config::store::{LOCK_TRIES, PAUSES_PER_LOCK_TRY};

/// What a thread does if another one holds a shard that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Patience {
    /// It tries the lock for some microseconds, and then gives up.
    Spins,
    /// It sleeps until it has the lock.
    Sleeps,
}

/// An operation has done nothing, because another thread holds one of its shards.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardTaken;

/// The result of an operation that [sleeps](Patience::Sleeps).
#[inline(always)]
pub(crate) fn slept<T>(result: Result<T, ShardTaken>) -> T {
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
    Shared(#[expect(dead_code, reason = "it is only held")] RwLockReadGuard<'t, Settled>),
    Exclusive(RwLockWriteGuard<'t, Settled>),
}

/// A shard under a shared lock.
pub(crate) struct Reading<'t> {
    shard: &'t Shard,
    _lock: RwLockReadGuard<'t, Settled>,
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
    /// `owner` is locked, and is the table of the shard with this index.
    #[inline(always)]
    pub(super) unsafe fn writer<'w>(&'w mut self, index: usize, owner: &'w mut Settled) -> Writer<'w> {
        let Table { heads, outlets, notes, seed, .. } = self.table;
        // SAFETY: the holder of the locks keeps to the order that this type demands.
        unsafe {
            Writer::new(
                Parts { head: &heads[index], outlets, notes, seed: *seed },
                index,
                owner,
                &mut self.commit,
            )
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
    lock: RwLockWriteGuard<'t, Settled>,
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

fn spin<G>(try_lock: impl Fn() -> Option<G>) -> Result<G, ShardTaken> {
    for _ in 0..LOCK_TRIES {
        if let Some(guard) = try_lock() {
            return Ok(guard);
        }
        (0..PAUSES_PER_LOCK_TRY).for_each(|_| std::hint::spin_loop());
    }
    Err(ShardTaken)
}

impl Table {
    #[inline(always)]
    fn reading_under<'t>(&'t self, index: usize, lock: RwLockReadGuard<'t, Settled>) -> Reading<'t> {
        // SAFETY: callers pass the lock of this index.
        Reading { shard: unsafe { self.heads[index].locked() }, _lock: lock }
    }

    #[inline(always)]
    fn writing_under<'t>(&'t self, index: usize, lock: RwLockWriteGuard<'t, Settled>) -> Writing<'t> {
        Writing { index, lock, committing: Committing { table: self, commit: Commit::default() } }
    }

    /// Locks a shard for reading, however long that takes.
    pub(super) fn reading(&self, index: usize) -> Reading<'_> {
        self.reading_under(index, self.lock(index).read())
    }

    /// Locks a shard for reading, unless a thread writes it.
    pub(crate) fn try_reading(&self, index: usize) -> Option<Reading<'_>> {
        self.lock(index).try_read().map(|lock| self.reading_under(index, lock))
    }

    #[inline(always)]
    pub(super) fn shared(&self, index: usize, patience: Patience) -> Result<Reading<'_>, ShardTaken> {
        self.shared_lock(index, patience).map(|lock| self.reading_under(index, lock))
    }

    #[inline(always)]
    fn shared_lock(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockReadGuard<'_, Settled>, ShardTaken> {
        match self.lock(index).try_read() {
            Some(shard) => Ok(shard),
            None => self.contend_to_read(index, patience),
        }
    }

    #[cold]
    #[inline(never)]
    fn contend_to_read(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockReadGuard<'_, Settled>, ShardTaken> {
        match patience {
            Patience::Spins => spin(|| self.lock(index).try_read()),
            Patience::Sleeps => Ok(self.lock(index).read()),
        }
    }

    /// Locks a shard exclusively, however long that takes.
    #[inline]
    pub(super) fn write(&self, index: usize) -> Writing<'_> {
        slept(self.writing(index, Patience::Sleeps))
    }

    /// Locks a shard exclusively.
    #[inline(always)]
    pub(super) fn writing(&self, index: usize, patience: Patience) -> Result<Writing<'_>, ShardTaken> {
        self.before_lock(patience)?;
        self.admit_writer(patience)?;
        self.exclusive(index, patience).map(|lock| self.writing_under(index, lock))
    }

    /// Keeps a writer that holds no lock from retiring more memory while a reader that stands still holds too much.
    #[inline(always)]
    pub(super) fn admit_writer(&self, patience: Patience) -> Result<(), ShardTaken> {
        if self.outlets.retired.admits_writer() { Ok(()) } else { self.wait_for_readers(patience) }
    }

    #[cold]
    fn wait_for_readers(&self, patience: Patience) -> Result<(), ShardTaken> {
        if patience == Patience::Spins {
            return Err(ShardTaken);
        }
        while !self.outlets.retired.admits_writer() {
            #[expect(clippy::disallowed_methods, reason = "a reader tells nobody when it unpins")]
            std::thread::sleep(WRITER_PAUSE);
        }
        Ok(())
    }

    #[inline(always)]
    fn exclusive(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockWriteGuard<'_, Settled>, ShardTaken> {
        match self.lock(index).try_write() {
            Some(shard) => Ok(shard),
            None => self.contend_to_write(index, patience),
        }
    }

    /// While a thread sleeps on a lock, no other one gets that exclusively by trying.
    #[cold]
    #[inline(never)]
    fn contend_to_write(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockWriteGuard<'_, Settled>, ShardTaken> {
        match patience {
            Patience::Spins => spin(|| self.lock(index).try_write()),
            Patience::Sleeps => Ok(self.lock(index).write()),
        }
    }

    /// Locks a shard for a thread that may hold others. The simulator switches no threads here.
    #[inline]
    pub(super) fn guard(
        &self,
        index: usize,
        access: Access,
        patience: Patience,
    ) -> Result<Guard<'_>, ShardTaken> {
        match access {
            Access::Shared => self.shared_lock(index, patience).map(Guard::Shared),
            Access::Exclusive => self.exclusive(index, patience).map(Guard::Exclusive),
        }
    }

    /// Locks a shard exclusively, unless a thread has locked it.
    #[inline]
    pub(super) fn try_write(&self, index: usize) -> Option<Writing<'_>> {
        self.lock(index).try_write().map(|lock| self.writing_under(index, lock))
    }

    /// Marks a point at which the simulator may switch threads. Without the feature `simulation` it does nothing.
    #[inline(always)]
    pub(crate) fn let_others_run(&self) {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::switching::is_used() {
            self.switch_if_unlocked();
        }
    }

    /// Like [`let_others_run`](Self::let_others_run), and the simulator may also pretend that the shard is taken.
    #[inline(always)]
    pub(crate) fn before_lock(&self, patience: Patience) -> Result<(), ShardTaken> {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::switching::is_used() {
            self.switch_if_unlocked();
            return Self::feign_taken(patience);
        }
        let _ = patience;
        Ok(())
    }

    /// Fails if the simulator pretends that a shard is taken, because its threads stop only without locks.
    #[inline]
    pub(super) fn feign_taken(patience: Patience) -> Result<(), ShardTaken> {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if patience == Patience::Spins && crate::switching::is_used() && crate::switching::feigns_taken() {
            return Err(ShardTaken);
        }
        let _ = patience;
        Ok(())
    }

    /// Other threads have stopped without locks, so any lock is the caller's.
    #[cfg(all(feature = "simulation", debug_assertions))]
    #[cold]
    #[inline(never)]
    fn switch_if_unlocked(&self) {
        if let Some(switch) = crate::switching::switch()
            && !crate::journal::is_collecting()
            && (0..self.shards()).all(|index| !self.lock(index).is_locked())
        {
            switch();
        }
    }
}
