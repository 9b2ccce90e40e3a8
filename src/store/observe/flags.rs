//! Which observers of the store are on. They share a word, so one test tells an operation that none of them is.
//!
//! Invariant: a write reads the word under its shard's lock. An observer that locks a shard after it was switched
//! on therefore learns of every later change there. [`on_change`](crate::table::on_change) notifies the observers.

use std::sync::atomic::{AtomicU16, Ordering};

/// A set of observers.
#[derive(Clone, Copy)]
pub(crate) struct Observers(u16);

impl Observers {
    /// The commit log, and the followers of a mirror.
    pub(crate) const JOURNAL: Self = Self(1);
    /// Clients that cache.
    pub(crate) const TRACKING: Self = Self(2);
    /// The counts of uses in cache mode.
    pub(crate) const USES: Self = Self(4);
    pub(crate) const READ_SETS: Self = Self(8);
    pub(crate) const CAPTURES: Self = Self(16);
    pub(crate) const ABSENCES: Self = Self(32);
    pub(crate) const TIMED_HASHES: Self = Self(64);
    /// No observer: one was switched on, and some writer may not know that yet. Reads take locks meanwhile.
    pub(crate) const NEW_LISTENER: Self = Self(128);
    /// No observer either: the table of key locks may have entries.
    pub(crate) const KEY_LOCKS: Self = Self(1 << 15);

    /// Those that learn of a key as soon as a command looks at it.
    pub(crate) const OF_LOOKUPS: Self =
        Self(Self::JOURNAL.0 | Self::USES.0 | Self::READ_SETS.0 | Self::CAPTURES.0);
    /// A value that is overwritten in place creates no key, and neither gains nor loses its expiring fields.
    pub(crate) const OF_OVERWRITES: Self = Self(Self::OF_LOOKUPS.0 | Self::TRACKING.0);
    /// Those that may send a read without a lock to the lock.
    pub(crate) const NEEDING_LOCKS: Self = Self(Self::READ_SETS.0 | Self::NEW_LISTENER.0 | Self::KEY_LOCKS.0);
    /// Those that concern such a read.
    pub(crate) const OF_UNLOCKED_READS: Self = Self(Self::NEEDING_LOCKS.0 | Self::USES.0);
    pub(crate) const ALL: Self = Self(!Self::KEY_LOCKS.0);
}

#[derive(Default)]
pub(crate) struct ActiveObservers(AtomicU16);

impl ActiveObservers {
    #[inline]
    pub(crate) fn any(&self, observers: Observers, ordering: Ordering) -> bool {
        self.0.load(ordering) & observers.0 != 0
    }

    pub(crate) fn set(&self, observer: Observers, is_on: bool) {
        match is_on {
            true => self.0.fetch_or(observer.0, Ordering::SeqCst),
            false => self.0.fetch_and(!observer.0, Ordering::SeqCst),
        };
    }

    /// Switches an observer on for good. Only the first call writes the cache line, which every request reads.
    pub(crate) fn keep_on(&self, observer: Observers) {
        if !self.any(observer, Ordering::Relaxed) {
            self.set(observer, true);
        }
    }
}

/// What has happened to a cell.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Stored,
    Removed,
    /// It has expired or is evicted, which no client has asked for.
    Lost,
}
