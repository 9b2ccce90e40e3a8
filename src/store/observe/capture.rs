//! Captures: the keys of the databases as they were at one moment, read page by page while writers go on.
//!
//! Invariant: a *pass* begins while all shards are locked, and gives each key that it owes exactly once. A writer that
//! is about to change such a key first saves its cell for the pass, under the lock of its shard. The first pass owes
//! all keys, and each later one those that have changed since the one before it began.
//!
//! A replica of a ring has no moment of its own, so its capture gives only the names of the keys that have changed.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use crate::cell::Cell;
use crate::cell::background_bytes::Account;
use crate::config::SAVED_PAGE_BYTES;
use crate::observe::cell_page::{CellPage, RECORD_HEAD_BYTES_MAX};
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::Stamp;
use annulus_core::unpoisoned::Unpoisoned;

/// Memory that is charged for a name, in addition to its bytes.
const NAME_BYTES: usize = 40;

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

/// A capture was given up, because the background work of its node held too much memory.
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
    pub(crate) saved: Mutex<VecDeque<CellPage>>,
    /// The rest of a page that its reader has begun to send. It is kept here, so that an overrun frees it too.
    pub(crate) unsent: Mutex<Option<CellPage>>,
    /// The memory of its names and its pages.
    pub(crate) account: Arc<Account>,
    /// The bound for the whole node when it was made.
    pub(crate) allocated_bytes_max: usize,
    pub(crate) is_overrun: AtomicBool,
}

/// The captures of a store.
#[derive(Default)]
pub(crate) struct Captures {
    pub(crate) all: RwLock<Vec<Arc<Capture>>>,
    /// The account of snapshots and copies, which share the bound with them.
    pub(crate) of_others: Arc<Account>,
    /// By how much the resident memory of the store exceeded the memory limit when it was last measured.
    pub(crate) excess_bytes: AtomicUsize,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

pub(crate) fn put(page: &mut CellPage, key: &[u8], cell: Option<&Cell>) {
    match cell {
        Some(cell) => page.push_cell(cell),
        None => page.push(&Record::Dropped { key, until: Stamp(0), number: 0 }),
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

    /// Takes the page that [`keep_unsent`](Self::keep_unsent) was given, unless that was empty.
    ///
    /// # Errors
    /// [`Overrun`].
    pub fn take_unsent(&self) -> Result<Option<CellPage>, Overrun> {
        let unsent = lock(&self.unsent).take();
        self.check().map(|()| unsent)
    }

    /// Keeps the rest of a page until its reader asks for more.
    pub fn keep_unsent(&self, page: CellPage) {
        let mut unsent = lock(&self.unsent);
        *unsent = Some(page).filter(|page| !page.is_empty() && self.check().is_ok());
    }

    pub(crate) fn check(&self) -> Result<(), Overrun> {
        if self.is_overrun.load(Ordering::SeqCst) { Err(Overrun) } else { Ok(()) }
    }

    /// Releases the charge for names that are about to be dropped.
    pub(crate) fn release(&self, names: &Names) {
        if !names.is_empty() {
            self.account.release(names.iter().map(|name| NAME_BYTES + name.len()).sum());
        }
    }

    /// Adds a name; returns whether it is new.
    fn add(&self, names: &mut Names, key: &[u8]) -> bool {
        let is_new = !names.contains(key) && names.insert(key.into());
        if is_new {
            self.account.charge(NAME_BYTES + key.len());
        }
        is_new
    }

    pub(crate) fn save(&self, key: &[u8], cell: Option<&Cell>) {
        let bytes = RECORD_HEAD_BYTES_MAX + key.len() + cell.map_or(0, |cell| cell.value().len());
        let mut saved = lock(&self.saved);
        let with_room = saved.pop_back_if(|page| page.bytes() + bytes <= SAVED_PAGE_BYTES);
        let mut page = with_room.unwrap_or_else(|| CellPage::new(&self.account));
        put(&mut page, key, cell);
        saved.push_back(page);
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
        // It stays locked until the cell is saved, or the pass could end without the key.
        let mut state = lock(&self.shards[shard]);
        let is_owed = match &mut state.owed {
            Owed::AllBut(given) => self.add(given, key) && cell.is_some(),
            Owed::Only(owed) => {
                owed.take(key).map(|key| self.account.release(NAME_BYTES + key.len())).is_some()
            }
        };
        if is_owed {
            self.save(key, cell);
        }
    }

    pub(crate) fn record_changed(&self, shard: usize, key: &[u8]) {
        if self.kind != CaptureKind::Once && Space::of(key).0.is_database() {
            self.add(&mut lock(&self.shards[shard]).changed, key);
        }
    }
}
