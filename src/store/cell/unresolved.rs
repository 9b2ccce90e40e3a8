//! Finds the locks and records of transactions in a replica's store, without a walk through all cells.
//!
//! Invariant: the key of every such cell is in the list. A key stays there until a visit finds that its cell is
//! something else, so storing a lock appends to a buffer, and removing it costs nothing.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::cell::Cell;
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_core::unpoisoned::Unpoisoned;

#[derive(Default)]
pub(crate) struct Unresolved {
    /// The keys, each after its length in four bytes. A key may be there several times.
    keys: Mutex<Vec<u8>>,
    stored: AtomicU64,
    /// Held by whoever has taken the keys, until they are back.
    pub(crate) visiting: Mutex<()>,
}

impl Unresolved {
    /// Records a lock or record, under the lock of its shard.
    pub(crate) fn on_stored(&self, key: &[u8]) {
        self.stored.fetch_add(1, Ordering::Release);
        self.add(key);
    }

    /// The number of locks and records that were stored so far.
    #[inline]
    pub(crate) fn stored(&self) -> u64 {
        self.stored.load(Ordering::Acquire)
    }

    /// Empties the list, and returns its keys, each after its length in four bytes.
    pub(crate) fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.keys.lock().unpoisoned())
    }

    pub(crate) fn add(&self, key: &[u8]) {
        let mut keys = self.keys.lock().unpoisoned();
        keys.extend_from_slice(&(key.len() as u32).to_le_bytes());
        keys.extend_from_slice(key);
    }
}

/// Whether a value with this key and expiry time is a lock or a record.
#[inline]
pub(crate) fn is_unresolved(key: &[u8], expires_at: Option<WallTime>) -> bool {
    expires_at.is_some_and(WallTime::marks_lock) || Space::of(key).0 == Space::RECORDS
}

#[inline]
pub(crate) fn is_locked(cell: Option<&Cell>) -> bool {
    cell.and_then(Cell::expires_at).is_some_and(WallTime::marks_lock)
}
