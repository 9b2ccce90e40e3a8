//! Captures: the keys of the databases as they were at one moment, read page by page while writers go on.
//!
//! Invariant: a *pass* begins while all shards are locked, and gives each key that it owes exactly once. A writer that
//! is about to change such a key first saves its cell for the pass, under the lock of its shard. The first pass owes
//! all keys, and each later one those that have changed since the one before it began.
//!
//! A replica of a ring has no moment of its own, so its capture gives only the names of the keys that have changed.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use crate::cell::Cell;
use crate::journal::Records;
use crate::peer_cell::describe;
use annulus_core::config::capture::NAME_BYTES;
use annulus_core::protocol::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::Stamp;

/// What a capture gives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CaptureKind {
    /// All keys, in one pass.
    Once,
    /// All keys, and then their changes.
    Following,
    /// The names of changed keys, as removals.
    Names,
}

/// A capture was given up, because it held too much memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Overrun;

pub(crate) type Names = HashSet<Box<[u8]>>;

/// The keys of a shard that the present pass has not given yet.
pub(crate) enum Owed {
    AllBut(Names),
    Only(Names),
}

impl Default for Owed {
    fn default() -> Self {
        Self::Only(Names::new())
    }
}

#[derive(Default)]
pub(crate) struct ShardState {
    pub(crate) owed: Owed,
    pub(crate) changed: Names,
}

/// A capture. It ends soon after its reader has dropped it.
pub struct Capture {
    pub(crate) kind: CaptureKind,
    pub(crate) shards: Box<[Mutex<ShardState>]>,
    /// The first shard that the pass has not read.
    pub(crate) next_shard: AtomicUsize,
    /// The bits of the databases that were flushed since the pass began. It owes none of their keys any more.
    pub(crate) flushed: AtomicU32,
    /// What writers have saved for the pass.
    pub(crate) saved: Mutex<Records>,
    /// The memory of names and of saved records, without long values, which are shared.
    pub(crate) held_bytes: AtomicUsize,
    pub(crate) held_bytes_max: usize,
    pub(crate) is_overrun: AtomicBool,
}

/// The captures of a store.
pub(crate) type Captures = RwLock<Vec<Arc<Capture>>>;

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn put(records: &mut Records, key: &[u8], cell: Option<&Cell>) {
    match cell {
        Some(cell) => records.push_shared(&Record::Stored { key, cell: describe(cell) }, cell.shareable()),
        None => records.push(&Record::Dropped { key, until: Stamp(0), number: 0 }),
    }
}

impl std::fmt::Debug for Capture {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_tuple("Capture").field(&self.kind).finish()
    }
}

impl Capture {
    /// What it gives.
    #[must_use]
    pub const fn kind(&self) -> CaptureKind {
        self.kind
    }

    pub(crate) fn charge(&self, bytes: usize) {
        if self.held_bytes.fetch_add(bytes, Ordering::Relaxed) > self.held_bytes_max {
            self.is_overrun.store(true, Ordering::SeqCst);
        }
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.held_bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Adds a name; returns whether it is new.
    fn add(&self, names: &mut Names, key: &[u8]) -> bool {
        let is_new = !names.contains(key) && names.insert(key.into());
        if is_new {
            self.charge(NAME_BYTES + key.len());
        }
        is_new
    }

    pub(crate) fn save(&self, key: &[u8], cell: Option<&Cell>) {
        let mut saved = lock(&self.saved);
        let before = saved.copied_bytes();
        put(&mut saved, key, cell);
        self.charge(saved.copied_bytes() - before);
    }

    /// The databases of which the pass may still owe keys.
    pub(crate) fn unflushed(&self) -> Spaces {
        Spaces::from_bits(Spaces::DATABASES.bits() & !self.flushed.load(Ordering::Relaxed))
    }

    /// Saves the cell of a key that is about to change, if the pass owes it.
    pub(crate) fn keep(&self, shard: usize, key: &[u8], cell: Option<&Cell>) {
        if self.kind == CaptureKind::Names || !self.unflushed().contains(Space::of(key).0) {
            return;
        }
        let is_owed = match &mut lock(&self.shards[shard]).owed {
            Owed::AllBut(given) => self.add(given, key) && cell.is_some(),
            Owed::Only(owed) => owed.take(key).map(|key| self.release(NAME_BYTES + key.len())).is_some(),
        };
        if is_owed {
            self.save(key, cell);
        }
    }

    pub(crate) fn note_changed(&self, shard: usize, key: &[u8]) {
        if self.kind != CaptureKind::Once && Space::of(key).0.is_database() {
            self.add(&mut lock(&self.shards[shard]).changed, key);
        }
    }
}
