//! Captures: the keys of the databases as they were at one moment, read page by page while writers go on.
//!
//! Invariant: a *pass* begins while all shards are locked, and gives each key that it owes exactly once. A writer that
//! is about to change such a key first saves its cell for the pass, under the lock of its shard. The first pass owes
//! all keys, and each later one those that have changed since the one before it began.
//!
//! A replica of a ring has no moment of its own, so its capture gives only the names of the keys that have changed.

use std::collections::HashSet;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use crate::config::capture::{CAPTURES_MAX, HELD_BYTES_LEAST, HELD_SHARE, NAME_BYTES};
use crate::protocol::record::Record;
use crate::space::{Space, Spaces};
use crate::store::cell::Cell;
use crate::store::claims::{read, write};
use crate::store::peer_cell::describe;
use crate::store::table::{Shard, Table, cells_of};
use crate::store::{Records, Store};
use crate::types::{KeyHash, Stamp};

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

type Names = HashSet<Box<[u8]>>;

/// The keys of a shard that the present pass has not given yet.
enum Owed {
    AllBut(Names),
    Only(Names),
}

impl Default for Owed {
    fn default() -> Self {
        Self::Only(Names::new())
    }
}

#[derive(Default)]
struct ShardState {
    owed: Owed,
    changed: Names,
}

/// A capture. It ends soon after its reader has dropped it.
pub struct Capture {
    kind: CaptureKind,
    shards: Box<[Mutex<ShardState>]>,
    /// The first shard that the pass has not read.
    next_shard: AtomicUsize,
    /// The bits of the databases that were flushed since the pass began. It owes none of their keys any more.
    flushed: AtomicU32,
    /// What writers have saved for the pass.
    saved: Mutex<Records>,
    /// The memory of names and of saved records, without long values, which are shared.
    held_bytes: AtomicUsize,
    held_bytes_max: usize,
    is_overrun: AtomicBool,
}

/// The captures of a store.
pub(super) type Captures = RwLock<Vec<Arc<Capture>>>;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn put(records: &mut Records, key: &[u8], cell: Option<&Cell>) {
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

    fn charge(&self, bytes: usize) {
        if self.held_bytes.fetch_add(bytes, Ordering::Relaxed) > self.held_bytes_max {
            self.is_overrun.store(true, Ordering::SeqCst);
        }
    }

    fn release(&self, bytes: usize) {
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

    fn save(&self, key: &[u8], cell: Option<&Cell>) {
        let mut saved = lock(&self.saved);
        let before = saved.copied_bytes();
        put(&mut saved, key, cell);
        self.charge(saved.copied_bytes() - before);
    }

    /// The databases of which the pass may still owe keys.
    fn unflushed(&self) -> Spaces {
        Spaces::from_bits(Spaces::DATABASES.bits() & !self.flushed.load(Ordering::Relaxed))
    }

    /// Saves the cell of a key that is about to change, if the pass owes it.
    fn keep(&self, shard: usize, key: &[u8], cell: Option<&Cell>) {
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

    fn note_changed(&self, shard: usize, key: &[u8]) {
        if self.kind != CaptureKind::Once && Space::of(key).0.is_database() {
            self.add(&mut lock(&self.shards[shard]).changed, key);
        }
    }
}

impl Owed {
    /// Passes the owed keys of these spaces to `give`, with their cells in a locked shard.
    fn each(&self, table: &Table, shard: &Shard, spaces: Spaces, mut give: impl FnMut(&[u8], Option<&Cell>)) {
        match self {
            Self::AllBut(given) => cells_of(shard)
                .filter(|cell| spaces.contains(cell.space()) && !given.contains(cell.key()))
                .for_each(|cell| give(cell.key(), Some(cell))),
            Self::Only(owed) => owed.iter().filter(|key| spaces.contains(Space::of(key).0)).for_each(|key| {
                let found = shard.get(KeyHash::of(key, table.seed).0, |(cell, _)| cell.has_key(key));
                give(key, found.map(|(cell, _)| cell));
            }),
        }
    }

    const fn names(&self) -> &Names {
        let (Self::AllBut(names) | Self::Only(names)) = self;
        names
    }
}

impl Table {
    #[cold]
    fn each_capture(&self, each: impl FnMut(&Arc<Capture>)) {
        read(&self.captures).iter().filter(|it| !it.is_overrun.load(Ordering::Relaxed)).for_each(each);
    }

    /// Tells the captures that a key may change, while its shard is locked exclusively.
    #[cold]
    pub(super) fn keep_for_captures(&self, index: usize, key: &[u8], cell: Option<&Cell>) {
        self.each_capture(|capture| capture.keep(index, key, cell));
    }

    /// Tells them that it has changed, under the same lock.
    #[cold]
    pub(super) fn tell_captures_of_change(&self, key: &[u8]) {
        let index = self.shard_of(KeyHash::of(key, self.seed).token());
        self.each_capture(|capture| capture.note_changed(index, key));
    }

    /// Both for a cell that has expired or is evicted. In a ring that is no change of its key.
    #[cold]
    pub(super) fn tell_captures_of_loss(&self, cell: &Cell) {
        let index = self.shard_of(KeyHash::of(cell.key(), self.seed).token());
        self.each_capture(|capture| {
            if capture.kind != CaptureKind::Names {
                capture.keep(index, cell.key(), Some(cell));
                capture.note_changed(index, cell.key());
            }
        });
    }

    /// Tells them that these spaces are about to be emptied, while all shards are locked.
    pub(super) fn keep_flushed<'s>(
        &self,
        shards: &(impl Iterator<Item = &'s Shard> + Clone),
        spaces: Spaces,
    ) {
        self.each_capture(|capture| {
            let owed = capture.unflushed().intersection(spaces);
            capture.flushed.fetch_or(owed.bits(), Ordering::SeqCst);
            for (index, shard) in shards.clone().enumerate().filter(|_| capture.kind != CaptureKind::Names) {
                let state = lock(&capture.shards[index]);
                let has_any =
                    matches!(state.owed, Owed::Only(_)) || self.counts_in(index, shard, owed).cells > 0;
                if has_any && !capture.is_overrun.load(Ordering::Relaxed) {
                    state.owed.each(self, shard, owed, |key, cell| capture.save(key, cell));
                }
            }
        });
    }
}

impl Store {
    /// Adds a capture that has not begun a pass; `None` if there are too many.
    #[must_use]
    pub fn capture(&self, kind: CaptureKind) -> Option<Arc<Capture>> {
        self.end_dropped_captures();
        let share = |bytes_max| (bytes_max as usize / HELD_SHARE).max(HELD_BYTES_LEAST);
        let capture = Arc::new(Capture {
            kind,
            shards: (0..self.table.shards()).map(|_| Mutex::default()).collect(),
            next_shard: self.table.shards().into(),
            flushed: AtomicU32::new(0),
            saved: Mutex::default(),
            held_bytes: AtomicUsize::new(0),
            held_bytes_max: self.memory_bytes_max().map_or(usize::MAX, share),
            is_overrun: AtomicBool::new(false),
        });
        let mut all = write(&self.table.captures);
        (all.len() < CAPTURES_MAX).then(|| {
            all.push(Arc::clone(&capture));
            self.journal().set_has_captures(true);
            capture
        })
    }

    /// Ends the captures that their readers have dropped, and those that are overrun.
    pub fn end_dropped_captures(&self) {
        let has_ended =
            |it: &Arc<Capture>| Arc::strong_count(it) == 1 || it.is_overrun.load(Ordering::SeqCst);
        if !self.journal().has_captures() || !read(&self.table.captures).iter().any(has_ended) {
            return;
        }
        let mut all = write(&self.table.captures);
        let ended: Vec<_> = all.extract_if(.., |it| has_ended(it)).collect();
        self.journal().set_has_captures(!all.is_empty());
        drop(all);
        for capture in ended {
            capture.shards.iter().for_each(|state| *lock(state) = ShardState::default());
            *lock(&capture.saved) = Records::default();
        }
    }

    /// Begins a pass, after the last one has ended. `at_moment` runs while no key can change.
    ///
    /// A pass that is not the first begins with a record for the databases that were flushed, if there are any.
    pub fn begin_pass<R>(&self, capture: &Capture, is_first: bool, at_moment: impl FnOnce() -> R) -> R {
        let _locked = self.table.read_all(self.table.every_shard());
        let spaces = Spaces::from_bits(capture.flushed.swap(0, Ordering::SeqCst));
        if !is_first && !spaces.is_empty() {
            let mut saved = lock(&capture.saved);
            saved.push(&Record::Cleared { spaces, until: Stamp(0), number: 0 });
            capture.charge(saved.copied_bytes());
        }
        for state in &capture.shards {
            let mut state = lock(state);
            let changed = mem::take(&mut state.changed);
            state.owed = if is_first && capture.kind != CaptureKind::Names {
                capture.release(bytes_of(&changed));
                Owed::AllBut(Names::new())
            } else {
                Owed::Only(changed)
            };
        }
        capture.next_shard.store(0, Ordering::Relaxed);
        if capture.kind != CaptureKind::Names {
            self.journal().note_all_seen();
        }
        at_moment()
    }

    /// The next records of the pass, about `bytes_max` bytes or what writers have saved, and whether they are its last.
    ///
    /// # Errors
    /// [`Overrun`].
    pub fn captured_page(&self, capture: &Capture, bytes_max: usize) -> Result<(Records, bool), Overrun> {
        let take_saved = || {
            let saved = mem::take(&mut *lock(&capture.saved));
            capture.release(saved.copied_bytes());
            saved
        };
        let (mut page, mut index) = (take_saved(), capture.next_shard.load(Ordering::Relaxed));
        // Saved cells must not keep the pass from advancing.
        let (bytes_max, mut walked) = (page.bytes() + bytes_max, 0);
        while index < capture.shards.len() && page.bytes() + walked < bytes_max {
            if !matches!(&lock(&capture.shards[index]).owed, Owed::Only(owed) if owed.is_empty()) {
                walked += self.table.with_shard(index, None, |shard| {
                    let owed = mem::take(&mut lock(&capture.shards[index]).owed);
                    capture.release(bytes_of(owed.names()));
                    match capture.kind {
                        CaptureKind::Names => owed.names().iter().for_each(|key| put(&mut page, key, None)),
                        _ => owed.each(&self.table, shard, capture.unflushed(), |key, cell| {
                            put(&mut page, key, cell);
                        }),
                    }
                    if let Owed::AllBut(_) = owed { shard.len() } else { 0 }
                });
            }
            index += 1;
        }
        capture.next_shard.store(index, Ordering::Relaxed);
        let is_last = index == capture.shards.len();
        if is_last {
            page = page.joined(&[take_saved()]);
        }
        if capture.is_overrun.load(Ordering::SeqCst) { Err(Overrun) } else { Ok((page, is_last)) }
    }
}

fn bytes_of(names: &Names) -> usize {
    names.iter().map(|name| NAME_BYTES + name.len()).sum()
}
