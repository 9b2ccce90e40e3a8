//! Locks the shards of the table, and reads those that have a [lease](crate::leases) without their locks.
//!
//! Invariant: every exclusive lock is taken here, because it would wait for a lease for ever. A thread that holds a
//! [`Reading`] takes no other lock of a shard, so ending a lease waits only briefly.
#![allow(unsafe_code)]

use std::cell::Cell;
use std::mem;
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering};

use dashmap::{RwLock, RwLockWriteGuard};

use super::{Shard, Table};
use crate::leases::Visit;
use annulus_core::config::store::RECENT_SAMPLES;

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
    pub(super) fn reading(&self, index: usize) -> Reading<'_> {
        self.let_others_run();
        let lock = self.lock(index);
        let visit = if self.leases.has(index) { self.visit(index) } else { None };
        if visit.is_none() {
            mem::forget(lock.read());
        }
        Reading { lock, visit }
    }

    #[cold]
    #[inline(never)]
    fn visit(&self, index: usize) -> Option<Visit<'_>> {
        self.leases.visit(index, own_reader())
    }

    /// Locks a shard exclusively.
    #[inline]
    pub(super) fn write(&self, index: usize) -> RwLockWriteGuard<'_, Shard> {
        self.let_others_run();
        self.lock(index).try_write().unwrap_or_else(|| self.wait_to_write(index))
    }

    #[cold]
    #[inline(never)]
    fn wait_to_write(&self, index: usize) -> RwLockWriteGuard<'_, Shard> {
        self.leases.without(index, |index| self.release_lease(index), || self.lock(index).write())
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
