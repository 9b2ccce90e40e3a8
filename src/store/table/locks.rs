//! Locks the shards of the table, and reads those that have a [lease](crate::leases) without their locks.
//!
//! Invariant: every exclusive lock is taken here, because it would wait for a lease for ever. A thread that holds a
//! [`Reading`] takes no other lock of a shard, so ending a lease waits only briefly. Only a caller whose [`Patience`]
//! allows it sleeps on a lock.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::mem;
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};

use dashmap::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::{Shard, Table};
use crate::leases::Visit;
use annulus_core::config::store::{LOCK_TRIES, PAUSES_PER_LOCK_TRY, RECENT_SAMPLES};

thread_local! {
    /// The number of this thread among the readers of leased shards; 0 until it has one.
    static READER: Cell<u32> = const { Cell::new(0) };
}

fn own_reader() -> u32 {
    static READERS: AtomicU32 = AtomicU32::new(1);
    if READER.get() == 0 {
        READER.set(READERS.fetch_add(1, Ordering::Relaxed));
    }
    READER.get()
}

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
pub(crate) enum Guard<'t> {
    Shared(RwLockReadGuard<'t, Shard>),
    Exclusive(RwLockWriteGuard<'t, Shard>),
}

impl Guard<'_> {
    #[inline]
    pub(super) fn shard_mut(&mut self) -> &mut Shard {
        match self {
            Self::Exclusive(shard) => shard,
            Self::Shared(_) => unreachable!("only an exclusive lock allows a change"),
        }
    }
}

impl Deref for Guard<'_> {
    type Target = Shard;

    #[inline(always)]
    fn deref(&self) -> &Shard {
        match self {
            Self::Shared(shard) => shard,
            Self::Exclusive(shard) => shard,
        }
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

/// A shard that is being read: under its lease, or else under a shared lock that this owns.
pub(super) struct Reading<'t> {
    lock: &'t RwLock<Shard>,
    visit: Option<Visit<'t>>,
}

impl Deref for Reading<'_> {
    type Target = Shard;

    #[inline]
    fn deref(&self) -> &Shard {
        // SAFETY: a shared lock of the shard is held as long as `self` lasts, by it or by the lease.
        unsafe { &*self.lock.data_ptr() }
    }
}

impl Drop for Reading<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.visit.is_none() {
            // SAFETY: `Table::reading` has taken this lock, and has forgotten its guard.
            unsafe { self.lock.force_unlock_read() }
        }
    }
}

/// The shards of one worker's latest sampled requests.
#[derive(Default)]
pub struct RecentShards([Option<usize>; RECENT_SAMPLES]);

impl Table {
    /// Grants a lease to the shard of a sampled request, if that is among the `recent` ones.
    pub(crate) fn note_sample(&self, index: usize, RecentShards(recent): &mut RecentShards) {
        if recent.contains(&Some(index))
            && !self.leases.has(index)
            && let Some(guard) = self.lock(index).try_read()
        {
            mem::forget(guard);
            self.leases.grant(index, |index| self.release_lease(index));
        }
        recent.rotate_right(1);
        recent[0] = Some(index);
    }

    /// Begins to read a shard for a client.
    #[inline(always)]
    pub(super) fn reading(&self, index: usize, patience: Patience) -> Result<Reading<'_>, ShardTaken> {
        self.before_lock(patience)?;
        let visit = if self.leases.has(index) { self.visit(index) } else { None };
        if visit.is_none() {
            mem::forget(self.shared(index, patience)?);
        }
        Ok(Reading { lock: self.lock(index), visit })
    }

    #[inline(always)]
    pub(super) fn shared(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockReadGuard<'_, Shard>, ShardTaken> {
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
    ) -> Result<RwLockReadGuard<'_, Shard>, ShardTaken> {
        match patience {
            Patience::Spins => spin(|| self.lock(index).try_read()),
            Patience::Sleeps => Ok(self.lock(index).read()),
        }
    }

    #[cold]
    #[inline(never)]
    fn visit(&self, index: usize) -> Option<Visit<'_>> {
        self.leases.visit(index, own_reader())
    }

    /// Locks a shard exclusively, however long that takes.
    #[inline]
    pub(super) fn write(&self, index: usize) -> RwLockWriteGuard<'_, Shard> {
        slept(self.writing(index, Patience::Sleeps))
    }

    /// Locks a shard exclusively.
    #[inline]
    pub(super) fn writing(
        &self,
        index: usize,
        patience: Patience,
    ) -> Result<RwLockWriteGuard<'_, Shard>, ShardTaken> {
        self.before_lock(patience)?;
        self.exclusive(index, patience)
    }

    #[inline(always)]
    fn exclusive(&self, index: usize, patience: Patience) -> Result<RwLockWriteGuard<'_, Shard>, ShardTaken> {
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
    ) -> Result<RwLockWriteGuard<'_, Shard>, ShardTaken> {
        match patience {
            Patience::Spins => spin(|| self.try_write(index)),
            Patience::Sleeps => {
                Ok(self.leases.without(index, |index| self.release_lease(index), || self.lock(index).write()))
            }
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
            Access::Shared => self.shared(index, patience).map(Guard::Shared),
            Access::Exclusive => self.exclusive(index, patience).map(Guard::Exclusive),
        }
    }

    /// Locks a shard exclusively, unless a thread has locked it.
    pub(super) fn try_write(&self, index: usize) -> Option<RwLockWriteGuard<'_, Shard>> {
        self.leases.end(index, |index| self.release_lease(index));
        self.lock(index).try_write()
    }

    /// Marks a point at which the simulator may switch threads. Without the feature `simulation` it does nothing.
    #[inline(always)]
    pub(super) fn let_others_run(&self) {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::switching::is_used() {
            self.switch_if_unlocked();
        }
    }

    /// Like [`let_others_run`](Self::let_others_run), and the simulator may also pretend that the shard is taken.
    #[inline(always)]
    pub(super) fn before_lock(&self, patience: Patience) -> Result<(), ShardTaken> {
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

    /// Other threads have stopped without locks, so any lock but that of a lease is the caller's.
    #[cfg(all(feature = "simulation", debug_assertions))]
    #[cold]
    #[inline(never)]
    fn switch_if_unlocked(&self) {
        if let Some(switch) = crate::switching::switch()
            && (0..self.shards()).all(|index| !self.lock(index).is_locked() || self.leases.has(index))
        {
            switch();
        }
    }

    fn release_lease(&self, index: usize) {
        // SAFETY: only `Leases` calls this, once for each guard that `note_sample` has forgotten.
        unsafe { self.lock(index).force_unlock_read() }
    }
}
