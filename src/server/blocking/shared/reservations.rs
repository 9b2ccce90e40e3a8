//! The keys of a node with all keys that are reserved for blocked clients which were woken, and have not tried yet.
//!
//! Invariant: a reservation begins under the lock of the shard in which the change was stored, and other commands on
//! the key wait until it ends. So a waiter gets its element before any later command sees that, as in Redis.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use annulus_core::config::blocking::BUCKETS;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::KeyHash;

/// The reservations of a node.
pub(crate) struct Reservations {
    /// Their number, so that a command takes no lock if there are none.
    count: AtomicUsize,
    buckets: Box<[Mutex<Vec<KeyHash>>]>,
    /// The number of hashes in each bucket, so that a command on another key takes no lock either.
    lengths: Box<[AtomicUsize]>,
    has_ended_one: AtomicBool,
}

impl Default for Reservations {
    fn default() -> Self {
        let buckets = (0..BUCKETS).map(|_| Mutex::default()).collect();
        let lengths = (0..BUCKETS).map(|_| AtomicUsize::new(0)).collect();
        Self { count: AtomicUsize::new(0), buckets, lengths, has_ended_one: AtomicBool::new(false) }
    }
}

impl Reservations {
    fn bucket(&self, hash: KeyHash) -> MutexGuard<'_, Vec<KeyHash>> {
        self.buckets[hash.0 as usize % BUCKETS].lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn length(&self, hash: KeyHash) -> &AtomicUsize {
        &self.lengths[hash.0 as usize % BUCKETS]
    }

    /// Whether any key is reserved.
    #[inline]
    pub(crate) fn has_any(&self) -> bool {
        self.count.load(Ordering::SeqCst) > 0
    }

    /// Whether the key with this hash is reserved.
    #[inline]
    pub(crate) fn has(&self, hash: KeyHash) -> bool {
        self.may_have(hash) && self.bucket(hash).contains(&hash)
    }

    /// Whether it may be reserved, which takes no lock.
    #[inline]
    pub(crate) fn may_have(&self, hash: KeyHash) -> bool {
        self.has_any() && self.length(hash).load(Ordering::SeqCst) > 0
    }

    /// The hashes of all reserved keys.
    pub(crate) fn all(&self) -> Vec<KeyHash> {
        (0..BUCKETS as u64).flat_map(|bucket| self.bucket(KeyHash(bucket)).clone()).collect()
    }

    /// Whether a reservation has ended since the last call. The caller then reminds those who wait.
    pub(crate) fn take_ended(&self) -> bool {
        self.has_ended_one.load(Ordering::SeqCst) && self.has_ended_one.swap(false, Ordering::SeqCst)
    }
}

/// The keys that are reserved while a waiter is woken: its own one, and the destination if it moves an element.
pub(super) struct Reservation {
    reservations: Arc<Reservations>,
    hashes: [Option<KeyHash>; 2],
    has_begun: bool,
}

impl Reservation {
    /// One that has not begun.
    pub(super) fn new(reservations: &Arc<Reservations>, hash: KeyHash, destination: Option<KeyHash>) -> Self {
        Self { reservations: Arc::clone(reservations), hashes: [Some(hash), destination], has_begun: false }
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn begin(&mut self) {
        seeded_bug!(WokenWaiterOvertaken => return);
        if !std::mem::replace(&mut self.has_begun, true) {
            self.reservations.count.fetch_add(1, Ordering::SeqCst);
            for hash in self.hashes.into_iter().flatten() {
                self.reservations.length(hash).fetch_add(1, Ordering::SeqCst);
                self.reservations.bucket(hash).push(hash);
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if !self.has_begun {
            return;
        }
        for hash in self.hashes.into_iter().flatten() {
            let mut bucket = self.reservations.bucket(hash);
            let place = bucket.iter().position(|reserved| *reserved == hash);
            bucket.swap_remove(place.expect("it was added when the reservation began"));
            self.reservations.length(hash).fetch_sub(1, Ordering::SeqCst);
        }
        self.reservations.count.fetch_sub(1, Ordering::SeqCst);
        self.reservations.has_ended_one.store(true, Ordering::SeqCst);
    }
}
