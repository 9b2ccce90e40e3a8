//! Tells whether a key that was absent has been created since, even if it is absent again.
//!
//! Invariant: a standalone node keeps nothing of a removed key, so the store counts the creations of keys whose absence
//! somebody watches. Watching begins, and a creation is counted, under the lock of the key's shard. A replica needs
//! neither, because it keeps tombstones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;

use crate::command::mutation::Mutation;
use crate::hybrid_clock::HybridClock;
use crate::store::{Store, is_live};
use crate::types::{KeyHash, Version};

/// The absent keys that are watched.
#[derive(Default)]
pub(super) struct Absences {
    watchers: AtomicUsize,
    by_hash: DashMap<KeyHash, Watched>,
}

#[derive(Default)]
struct Watched {
    watchers: usize,
    creations: u64,
}

impl Absences {
    /// Counts the creation of a key.
    #[inline]
    pub(super) fn note_created(&self, hash: KeyHash) {
        if self.watchers.load(Ordering::Relaxed) > 0 {
            self.count(hash);
        }
    }

    #[cold]
    fn count(&self, hash: KeyHash) {
        self.by_hash.get_mut(&hash).into_iter().for_each(|mut watched| watched.creations += 1);
    }
}

/// The absence of a key, which is watched until this is dropped.
pub struct Absence {
    absences: Arc<Absences>,
    hash: KeyHash,
    creations: u64,
}

impl Absence {
    /// Whether the key has not been created.
    #[must_use]
    pub fn lasts(&self) -> bool {
        self.absences.by_hash.get(&self.hash).is_some_and(|watched| watched.creations == self.creations)
    }
}

impl Drop for Absence {
    fn drop(&mut self) {
        self.absences.by_hash.remove_if_mut(&self.hash, |_, watched| {
            watched.watchers -= 1;
            watched.watchers == 0
        });
        self.absences.watchers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Store {
    /// Returns the version of a key.
    ///
    /// # Errors
    /// The key is absent, and its absence is watched from now on.
    pub fn watch(&self, hash: KeyHash, key: &[u8], clock: &mut HybridClock) -> Result<Version, Absence> {
        let entry = self.table.entry(hash, key);
        if let Some(cell) = entry.cell().filter(|cell| is_live(cell, clock.wall())) {
            return Ok(cell.version());
        }
        let absences = Arc::clone(&self.table.absences);
        absences.watchers.fetch_add(1, Ordering::Relaxed);
        let creations = {
            let mut watched = absences.by_hash.entry(hash).or_default();
            watched.watchers += 1;
            watched.creations
        };
        // An expired cell could be overwritten in place, which would not count as a creation. A removal needs no memory.
        if entry.cell().is_some() {
            let _ = self.update_entry(entry, key, clock, |_| (Mutation::Remove, ()));
        }
        Err(Absence { absences, hash, creations })
    }
}
