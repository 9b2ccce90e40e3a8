//! The place of a request in the queues of its keys, and the locks that it takes with that.
//!
//! Invariant: a ticket locks its keys when no earlier ticket names any of them. Any other request waits only while a
//! key is locked. A request goes to sleep under the table's mutex, so it misses no release. These locks serve speed and
//! fairness alone: they keep commands from copying a value that a helper shares, and from outdating its result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Waker;

use super::table::{KeyLocks, Label, State};
use crate::Store;
use crate::key_locks::WouldBlock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;

/// The place of a request. Dropping it releases its locks, and wakes those who wait for them.
pub struct Ticket {
    locks: Arc<KeyLocks>,
    number: u64,
    hashes: Vec<KeyHash>,
    owns_keys: bool,
    owns_keyspace: bool,
}

impl Ticket {
    /// A ticket behind all present ones.
    pub fn new(store: &Store) -> Self {
        let locks = store.use_key_locks();
        let number = {
            let mut state = locks.state();
            state.last_ticket += 1;
            state.last_ticket
        };
        Self { locks, number, hashes: Vec::new(), owns_keys: false, owns_keyspace: false }
    }

    /// Whether it has locked its keys, or stops wake-ups.
    pub const fn has_lock(&self) -> bool {
        self.owns_keys || self.owns_keyspace
    }

    /// Queues for further keys, and keeps its place. If any is new, it releases the keys that it has locked.
    pub fn join(&mut self, hashes: impl IntoIterator<Item = KeyHash>) {
        let locks = Arc::clone(&self.locks);
        let mut state = locks.state();
        for hash in hashes {
            if state.keys.entry(hash.0).or_default().tickets.insert(self.number) {
                self.release_keys(&mut state);
                self.hashes.push(hash);
            }
        }
        locks.unlock_and_wake(state);
    }

    /// Locks its keys against writers if it is first in all their queues. Otherwise returns `false`, and calls the
    /// waker when that may have changed. The `command` is what others then wait for.
    pub fn lock_keys(&mut self, command: Option<Label>, waker: &Waker) -> bool {
        if self.owns_keys {
            return true;
        }
        let mut state = self.locks.state();
        let is_next = |hash: &KeyHash| {
            let key = &state.keys[&hash.0];
            key.owner.is_none() && key.tickets.first() == Some(&self.number)
        };
        if !self.hashes.iter().all(is_next) {
            state.wakers.insert(self.number, waker.clone());
            return false;
        }
        for hash in &self.hashes {
            state.keys.get_mut(&hash.0).expect("the ticket names it").owner = Some(self.number);
            self.locks.owned.insert(*hash);
        }
        state.owners.insert(self.number, command);
        self.owns_keys = true;
        true
    }

    /// Stops the later writes that would wake clients, so that a moment without any wake lock comes soon.
    pub fn lock_keyspace(&mut self) {
        seeded_bug!(ScanNeverGetsItsTurn => return);
        if !self.owns_keyspace {
            self.owns_keyspace = true;
            let mut state = self.locks.state();
            state.keyspace_owners.insert(self.number);
            self.locks.stops_wake_ups.store(true, Ordering::SeqCst);
        }
    }

    /// Lets such writes go on.
    pub fn unlock_keyspace(&mut self) {
        if std::mem::take(&mut self.owns_keyspace) {
            let mut state = self.locks.state();
            state.keyspace_owners.remove(&self.number);
            self.locks.stops_wake_ups.store(!state.keyspace_owners.is_empty(), Ordering::SeqCst);
            state.wake_others();
            self.locks.unlock_and_wake(state);
        }
    }

    /// Whether the request would still block for this cause. If so, the waker is called when that may have changed.
    ///
    /// # Panics
    /// If the cause is a key that the ticket has not joined.
    pub fn sleep_on(&self, store: &Store, cause: WouldBlock, waker: &Waker) -> bool {
        let mut state = self.locks.state();
        let key = cause.key().map(|hash| &state.keys[&hash.0]);
        assert!(key.is_none_or(|key| key.tickets.contains(&self.number)), "it has joined the key");
        let lasts = match cause {
            WouldBlock::Shard => false,
            WouldBlock::Woken(_) => key.is_some_and(|key| key.wake_locks > 0),
            WouldBlock::Owned(_) => key.is_some_and(|key| key.owner.is_some_and(|it| it != self.number)),
            WouldBlock::AnyWoken => self.locks.idle_since().is_none(),
            WouldBlock::Keyspace => state.keyspace_owners.first().is_some_and(|first| *first < self.number),
            WouldBlock::ReadSet(read_set) => store.read_sets().lasts(read_set),
        };
        if lasts {
            state.wakers.insert(self.number, waker.clone());
            if cause.key().is_none() {
                state.others.insert(self.number);
            }
        }
        lasts
    }

    /// Whether a woken client has locked one of its keys. If so, the waker is called when that may have changed.
    pub fn sleep_on_wake_locks(&self, waker: &Waker) -> bool {
        let mut state = self.locks.state();
        let is_locked = self.hashes.iter().any(|hash| state.keys[&hash.0].wake_locks > 0);
        if is_locked {
            state.wakers.insert(self.number, waker.clone());
        }
        is_locked
    }

    /// The large command for which it waits: one that has locked a key of it, or else the only one that runs.
    pub fn culprit(&self, cause: Option<WouldBlock>) -> Option<Label> {
        let state = self.locks.state();
        let mut owners = self.hashes.iter().filter_map(|hash| state.keys[&hash.0].owner);
        let is_read_set = matches!(cause, Some(WouldBlock::ReadSet(_))) && state.owners.len() == 1;
        let only = state.owners.keys().next().copied().filter(|_| is_read_set);
        state.owners.get(&owners.find(|owner| *owner != self.number).or(only)?)?.clone()
    }

    fn release_keys(&mut self, state: &mut State) {
        if !std::mem::take(&mut self.owns_keys) {
            return;
        }
        state.owners.remove(&self.number);
        for hash in &self.hashes {
            let owner = state.keys.get_mut(&hash.0).and_then(|key| key.owner.take());
            assert_eq!(owner, Some(self.number), "a key has one owner");
            self.locks.owned.remove(*hash);
            state.wake_queue(*hash);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.unlock_keyspace();
        let locks = Arc::clone(&self.locks);
        let mut state = locks.state();
        state.users -= 1;
        state.wakers.remove(&self.number);
        state.others.remove(&self.number);
        self.release_keys(&mut state);
        for hash in &self.hashes {
            let tickets = &mut state.keys.get_mut(&hash.0).expect("the ticket names it").tickets;
            let was_first = tickets.first() == Some(&self.number);
            tickets.remove(&self.number);
            // The next ticket may have waited for its turn.
            let next = tickets.first().copied().filter(|_| was_first);
            let waker = next.and_then(|next| state.wakers.remove(&next));
            state.due.extend(waker);
            state.forget_if_unused(*hash);
        }
        locks.unlock_and_wake(state);
    }
}
