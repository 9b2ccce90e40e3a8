//! The lock that keeps a key for a blocked client from its wake-up until it has tried or left.
//!
//! Invariant: it is granted under the lock of the shard in which the change was stored, before that change shows. So
//! the client gets its element before any later command sees it, as in Redis.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::table::KeyLocks;
use crate::Store;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;

/// The lock of one blocked client on one of its keys. A thread that releases or drops it calls
/// [`KeyLocks::wake_due`] soon.
pub struct WakeLock {
    locks: Arc<KeyLocks>,
    key: KeyHash,
    /// The key to which the client moves its element, which is locked too.
    destination: Option<KeyHash>,
    /// The rank of the key's wake-up, while the lock is granted.
    rank: Option<u64>,
}

impl WakeLock {
    /// One that is not granted yet.
    pub fn new(store: &Store, key: KeyHash, destination: Option<KeyHash>) -> Self {
        Self { locks: store.use_key_locks(), key, destination, rank: None }
    }

    /// If it is granted, a number that orders the wake-ups of keys. Those of one commit have the same.
    pub const fn rank(&self) -> Option<u64> {
        self.rank
    }

    /// Locks the keys, unless it has done so.
    pub fn grant(&mut self) {
        seeded_bug!(WokenWaiterOvertaken => return);
        if self.rank.is_some() {
            return;
        }
        let mut state = self.locks.state();
        self.locks.granted.fetch_add(1, Ordering::SeqCst);
        for hash in self.destination.into_iter().chain([self.key]) {
            let key = state.keys.entry(hash.0).or_default();
            key.wake_locks += 1;
            if key.wake_locks == 1 {
                key.woken_in = self.locks.commits.load(Ordering::SeqCst);
                self.locks.woken.insert(hash);
            }
        }
        let key = state.keys.get_mut(&self.key.0).expect("it was just locked");
        key.awaited += 1;
        self.rank = Some(key.woken_in);
    }

    /// Unlocks the keys, if it has locked them.
    pub fn release(&mut self) {
        if self.rank.take().is_none() {
            return;
        }
        let mut state = self.locks.state();
        state.keys.get_mut(&self.key.0).expect("it is locked").awaited -= 1;
        for hash in self.destination.into_iter().chain([self.key]) {
            let key = state.keys.get_mut(&hash.0).expect("it is locked");
            key.wake_locks -= 1;
            if key.wake_locks == 0 {
                self.locks.woken.remove(hash);
                state.wake_queue(hash);
                state.forget_if_unused(hash);
            }
        }
        self.locks.released.fetch_add(1, Ordering::SeqCst);
        if self.locks.idle_since().is_some() {
            state.wake_others();
        }
        self.locks.has_due.store(!state.due.is_empty(), Ordering::SeqCst);
    }
}

impl Drop for WakeLock {
    fn drop(&mut self) {
        self.release();
        self.locks.state().users -= 1;
    }
}
