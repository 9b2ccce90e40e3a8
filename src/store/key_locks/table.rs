//! Which keys are locked and by whom, and the wakers of the requests that wait.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;

use super::index::Index;
use annulus_core::types::KeyHash;
use annulus_core::unpoisoned::Unpoisoned;

/// What the owner of keys tells those who wait for them about itself.
pub type Label = Arc<dyn Any + Send + Sync>;

/// A key that is locked, or that a ticket names.
#[derive(Default)]
pub(super) struct Key {
    pub(super) wake_locks: usize,
    /// How many of those are for a client that waits for this key, and not for the destination of its move.
    pub(super) awaited: usize,
    /// The [commit](KeyLocks::begin_commit) since which it has had a wake lock without a gap.
    pub(super) woken_in: u64,
    /// The number of the ticket that has locked it.
    pub(super) owner: Option<u64>,
    pub(super) tickets: BTreeSet<u64>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) keys: HashMap<u64, Key>,
    /// The number of tickets and wake locks that exist, whether they lock anything or not.
    pub(super) users: usize,
    pub(super) last_ticket: u64,
    /// By their numbers, the tickets whose requests sleep.
    pub(super) wakers: BTreeMap<u64, Waker>,
    /// Those of them that wait for something else than one of their keys.
    pub(super) others: BTreeSet<u64>,
    /// The commands of the tickets that have locked their keys.
    pub(super) owners: BTreeMap<u64, Option<Label>>,
    /// The tickets that stop wake-ups.
    pub(super) keyspace_owners: BTreeSet<u64>,
    /// The wakers that are called when the mutex is free.
    pub(super) due: Vec<Waker>,
}

impl State {
    pub(super) fn wake_queue(&mut self, hash: KeyHash) {
        let tickets = self.keys.get(&hash.0).into_iter().flat_map(|key| &key.tickets);
        self.due.extend(tickets.filter_map(|number| self.wakers.remove(number)));
    }

    pub(super) fn wake_others(&mut self) {
        let others = mem::take(&mut self.others);
        self.due.extend(others.iter().filter_map(|number| self.wakers.remove(number)));
    }

    pub(super) fn forget_if_unused(&mut self, hash: KeyHash) {
        if self.keys.get(&hash.0).is_some_and(|key| key.wake_locks == 0 && key.tickets.is_empty()) {
            self.keys.remove(&hash.0);
        }
    }
}

/// The key locks of a store.
#[derive(Default)]
pub struct KeyLocks {
    pub(super) state: Mutex<State>,
    /// The keys that have a wake lock, and those that a ticket has locked.
    pub(super) woken: Index,
    pub(super) owned: Index,
    /// How many wake locks were ever granted, and how many were released.
    pub(super) granted: AtomicU64,
    pub(super) released: AtomicU64,
    /// Whether any ticket stops wake-ups.
    pub(super) stops_wake_ups: AtomicBool,
    pub(super) commits: AtomicU64,
    pub(super) has_due: AtomicBool,
}

impl KeyLocks {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unpoisoned()
    }

    /// Whether a woken client has locked this key.
    #[inline]
    pub fn is_woken(&self, hash: KeyHash) -> bool {
        let look_up = || self.state().keys.get(&hash.0).is_some_and(|key| key.wake_locks > 0);
        self.woken.contains(hash).unwrap_or_else(look_up)
    }

    /// Whether a client that waits for this key has locked it.
    pub(crate) fn is_awaited(&self, hash: KeyHash) -> bool {
        self.is_woken(hash) && self.state().keys.get(&hash.0).is_some_and(|key| key.awaited > 0)
    }

    /// Whether a ticket has locked this key.
    #[inline]
    pub(crate) fn is_owned(&self, hash: KeyHash) -> bool {
        let look_up = || self.state().keys.get(&hash.0).is_some_and(|key| key.owner.is_some());
        self.owned.contains(hash).unwrap_or_else(look_up)
    }

    /// If no key has a wake lock, returns how many were granted so far. The same result later shows that none was
    /// granted in between.
    pub(crate) fn idle_since(&self) -> Option<u64> {
        let released = self.released.load(Ordering::SeqCst);
        (self.granted.load(Ordering::SeqCst) == released).then_some(released)
    }

    pub(crate) fn stops_wake_ups(&self) -> bool {
        self.stops_wake_ups.load(Ordering::SeqCst)
    }

    /// Records that a commit begins which may wake clients. The keys that it wakes rank behind those of earlier ones.
    pub fn begin_commit(&self) {
        self.commits.fetch_add(1, Ordering::SeqCst);
    }

    /// Wakes the requests whose locks were released, and returns whether there were any. The caller holds no lock.
    pub fn wake_due(&self) -> bool {
        let has_due = self.has_due.load(Ordering::SeqCst);
        if has_due {
            self.unlock_and_wake(self.state());
        }
        has_due
    }

    pub(super) fn unlock_and_wake(&self, mut state: MutexGuard<'_, State>) {
        self.has_due.store(false, Ordering::SeqCst);
        let due = mem::take(&mut state.due);
        drop(state);
        due.into_iter().for_each(Waker::wake);
    }

    /// Wakes the requests that wait for a read set.
    pub(crate) fn wake_others(&self) {
        let mut state = self.state();
        state.wake_others();
        self.unlock_and_wake(state);
    }
}
