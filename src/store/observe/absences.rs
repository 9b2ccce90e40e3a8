//! Tells whether a key that was absent has been created since, even if it is absent again.
//!
//! Invariant: a standalone node keeps nothing of a removed key, so the store counts the creations of keys whose absence
//! somebody watches. Watching begins, and a creation is counted, under the lock of the key's shard. A replica needs
//! neither, because it keeps tombstones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dashmap::DashMap;

use annulus_core::types::KeyHash;

/// The absent keys that are watched.
#[derive(Default)]
pub(crate) struct Absences {
    watchers: AtomicUsize,
    by_hash: DashMap<KeyHash, Watched>,
}

#[derive(Default)]
struct Watched {
    watchers: usize,
    creations: u64,
}

impl Absences {
    /// Begins to watch the absence of a key, whose shard is locked.
    pub(crate) fn watch(self: &Arc<Self>, hash: KeyHash) -> Absence {
        self.watchers.fetch_add(1, Ordering::Relaxed);
        let mut watched = self.by_hash.entry(hash).or_default();
        watched.watchers += 1;
        Absence { absences: Arc::clone(self), hash, creations: watched.creations }
    }

    /// Counts the creation of a key.
    #[inline]
    pub(crate) fn count_creation(&self, hash: KeyHash) {
        if self.watchers.load(Ordering::Relaxed) > 0 {
            self.count(hash);
        }
    }

    #[cold]
    fn count(&self, hash: KeyHash) {
        if let Some(mut watched) = self.by_hash.get_mut(&hash) {
            watched.creations += 1;
        }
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
