//! What transactions ask of a replica's store.

use std::collections::BTreeSet;

use crate::cell::unresolved::{is_locked, is_unresolved};
use crate::replica::Replica;
use annulus_core::cells::cell::{Cell, Content};
use annulus_core::types::{KeyHash, Stamp};

/// The number of locks and records that had been stored when a key had no lock.
#[derive(Clone, Copy)]
pub struct Unlocked(u64);

impl Replica<'_> {
    /// Returns a proof that a key has no lock, if it has none.
    #[inline]
    #[must_use]
    pub fn unlocked(self, hash: KeyHash, key: &[u8]) -> Option<Unlocked> {
        let stored = self.store.unresolved.stored();
        (stored == 0 || !self.store.table.read(hash, key, is_locked)).then_some(Unlocked(stored))
    }

    /// Whether that key has surely had no lock since.
    #[inline]
    #[must_use]
    pub fn is_still(self, unlocked: Unlocked) -> bool {
        self.store.unresolved.stored() == unlocked.0
    }

    /// The highest stamp that a key has had here: that of its cell, or of any cell that was dropped from its shard.
    #[must_use]
    pub fn last_stamp(self, key: &[u8]) -> Stamp {
        self.store.table.entry(self.store.hash(key), key).last_stamp()
    }

    /// Whether a ballot is promised above the cell of a key.
    #[must_use]
    pub fn is_promised(self, hash: KeyHash, key: &[u8]) -> bool {
        self.inspect(hash, key, |cell| {
            self.store.promises.bounds(hash).promised > cell.map(|cell| cell.version)
        })
    }

    /// Whether the disk takes the writes of clients.
    #[must_use]
    pub fn takes_writes(self) -> bool {
        self.store.journal().check_space().is_ok()
    }

    /// Whether it takes writes, and has memory for many small ones.
    #[must_use]
    pub fn has_ample_room(self) -> bool {
        self.store.memory.is_ample() && self.takes_writes()
    }

    /// Passes each lock and record to `visit`, with its key and under the lock of its shard.
    pub fn for_each_unresolved(self, mut visit: impl FnMut(&[u8], Cell<'_>)) {
        let _visiting = self.store.unresolved.visiting.lock();
        let listed = self.store.unresolved.take();
        let mut rest = &listed[..];
        let mut found = BTreeSet::new();
        while let Some((length, after)) = rest.split_first_chunk() {
            let key;
            (key, rest) = after.split_at(u32::from_le_bytes(*length) as usize);
            self.inspect(self.store.hash(key), key, |cell| {
                if let Some(cell @ Cell { content: Content::Value { expires_at, .. }, .. }) = cell
                    && is_unresolved(key, expires_at)
                    && found.insert(key)
                {
                    visit(key, cell);
                }
            });
        }
        found.into_iter().for_each(|key| self.store.unresolved.add(key));
    }
}
