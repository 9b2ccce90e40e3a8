//! Finds the locks and records of transactions in a replica's store, without a walk through all cells.
//!
//! Invariant: the key of every such cell is in the list. A key stays there until a visit finds that its cell is
//! something else, so storing a lock appends to a buffer, and removing it costs nothing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use crate::message::peer::{Cell, Content};
use crate::space::Space;
use crate::store::Store;
use crate::types::{KeyHash, Stamp, WallTime};

#[derive(Default)]
pub(super) struct Unresolved {
    /// The keys, each after its length in four bytes. A key may be there several times.
    keys: Mutex<Vec<u8>>,
    stored: AtomicU64,
}

impl Unresolved {
    /// Notes a lock or record, under the lock of its shard.
    pub(super) fn note_stored(&self, key: &[u8]) {
        self.stored.fetch_add(1, Ordering::Release);
        self.add(key);
    }

    fn add(&self, key: &[u8]) {
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        keys.extend_from_slice(&(key.len() as u32).to_le_bytes());
        keys.extend_from_slice(key);
    }
}

/// The number of locks and records that had been stored when a key had no lock.
#[derive(Clone, Copy)]
pub struct Unlocked(u64);

/// Whether a value with this key and expiry time is a lock or a record.
#[inline]
pub(super) fn is_unresolved(key: &[u8], expires_at: Option<WallTime>) -> bool {
    expires_at.is_some_and(WallTime::marks_lock) || Space::of(key).0 == Space::RECORDS
}

impl Store {
    /// Returns a proof that a key has no lock, if it has none.
    #[inline]
    #[must_use]
    pub fn unlocked(&self, hash: KeyHash, key: &[u8]) -> Option<Unlocked> {
        let stored = self.unresolved.stored.load(Ordering::Acquire);
        (stored == 0 || !self.table.read(hash, key, super::replica::is_locked)).then_some(Unlocked(stored))
    }

    /// Whether that key has surely had no lock since.
    #[inline]
    #[must_use]
    pub fn is_still(&self, unlocked: Unlocked) -> bool {
        self.unresolved.stored.load(Ordering::Acquire) == unlocked.0
    }

    /// The highest stamp that a key has had here: that of its cell, or of any cell that was dropped from its shard.
    #[must_use]
    pub fn last_stamp(&self, key: &[u8]) -> Stamp {
        self.table.entry(self.hash(key), key).last_stamp()
    }

    /// Whether the disk takes the writes of clients.
    #[must_use]
    pub fn takes_writes(&self) -> bool {
        self.journal().check_space().is_ok()
    }

    /// Passes each lock and record to `visit`, with its key and under the lock of its shard.
    pub fn for_each_unresolved(&self, mut visit: impl FnMut(&[u8], Cell<'_>)) {
        let listed =
            std::mem::take(&mut *self.unresolved.keys.lock().unwrap_or_else(PoisonError::into_inner));
        let (mut rest, mut found) = (&listed[..], BTreeSet::new());
        while let Some((length, after)) = rest.split_first_chunk() {
            let key;
            (key, rest) = after.split_at(u32::from_le_bytes(*length) as usize);
            self.inspect(self.hash(key), key, |cell| {
                if let Some(cell @ Cell { content: Content::Value { expires_at, .. }, .. }) = cell
                    && is_unresolved(key, expires_at)
                    && found.insert(key)
                {
                    visit(key, cell);
                }
            });
        }
        found.into_iter().for_each(|key| self.unresolved.add(key));
    }
}
