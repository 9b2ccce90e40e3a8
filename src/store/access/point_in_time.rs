//! How writers tell the [captures](Capture) of their changes, and how a reader gets its passes.
//!
//! Invariant: a shard is locked before the state that a capture has for it, and that before its saved pages. One
//! bound applies to all that the captures, snapshots and copies of a node hold. Above it the largest capture is given
//! up. Snapshots and copies go on, because each holds one page, and the node could not do without them.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};

use crate::cell::Cell;
use crate::config::{ALLOCATED_BYTES_LEAST, HELD_SHARE};
use crate::observe::capture::{Capture, CaptureKind, Captures, Names, Overrun, Owed, ShardState, lock, put};
use crate::observe::flags::Observers;
use crate::observe::read_sets::{read, write};
use crate::table::shard::Shard;
use crate::table::{LockMode, ShardWouldBlock, Table, slept};
use crate::{CellPage, Store};
use annulus_core::config::CAPTURES_MAX;
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp};

impl Owed {
    /// Passes the owed keys of these spaces to `give`, with their cells in a locked shard.
    fn each(&self, table: &Table, shard: &Shard, spaces: Spaces, mut give: impl FnMut(&[u8], Option<&Cell>)) {
        match self {
            Self::AllBut(given) => shard
                .cells()
                .filter(|cell| spaces.contains(cell.space()) && !given.contains(cell.key()))
                .for_each(|cell| give(cell.key(), Some(&cell))),
            Self::Only(owed) => owed.iter().filter(|key| spaces.contains(Space::of(key).0)).for_each(|key| {
                give(key, shard.get(KeyHash::of(key, table.seed), key).as_deref());
            }),
        }
    }

    const fn names(&self) -> &Names {
        let (Self::AllBut(names) | Self::Only(names)) = self;
        names
    }
}

impl Captures {
    /// Gives up the largest of `all` captures if the node holds too much.
    fn keep_to_bound(&self, all: &[Arc<Capture>]) {
        let bytes_max = all.last().map_or(usize::MAX, |newest| newest.allocated_bytes_max);
        // What the allocator wastes takes the same room in a container. It may cost half of the bound.
        let excess_bytes = self.excess_bytes.load(Ordering::Relaxed).min(bytes_max / 2);
        let bytes_max = (bytes_max - excess_bytes).max(ALLOCATED_BYTES_LEAST);
        if self.of_others.total_bytes() <= bytes_max {
            return;
        }
        // Those that are overrun are about to be freed, and must not cost another one its life.
        let mut bytes = self.of_others.bytes();
        let largest = all.iter().filter(|it| it.check().is_ok()).max_by_key(|it| {
            bytes += it.account.bytes();
            it.account.bytes()
        });
        if let Some(largest) = largest.filter(|_| bytes > bytes_max) {
            largest.is_overrun.store(true, Ordering::SeqCst);
        }
    }
}

impl Table {
    #[cold]
    fn each_capture(&self, each: impl FnMut(&Arc<Capture>)) {
        let all = read(&self.captures.all);
        all.iter().filter(|it| it.check().is_ok()).for_each(each);
        self.captures.keep_to_bound(&all);
    }

    /// Notifies the captures that a key may change, while its shard is locked exclusively.
    #[cold]
    pub(crate) fn keep_for_captures(&self, index: usize, key: &[u8], cell: Option<&Cell>) {
        self.each_capture(|capture| capture.keep(index, key, cell));
    }

    /// Notifies the captures of a change, under the same lock. A cell that `is_lost` to expiry or eviction was not kept
    /// before, and in a ring its loss is no change of its key.
    #[cold]
    pub(crate) fn notify_captures_of_change(&self, cell: &Cell, is_lost: bool) {
        let index = self.shard_of(KeyHash::of(cell.key(), self.seed).token());
        self.each_capture(|capture| {
            if is_lost {
                capture.keep(index, cell.key(), Some(cell));
            }
            if !is_lost || capture.kind != CaptureKind::Names {
                capture.record_changed(index, cell.key());
            }
        });
    }

    /// Notifies them that these spaces are about to be emptied, while all shards are locked.
    pub(crate) fn keep_flushed<'s>(
        &self,
        shards: &(impl Iterator<Item = &'s Shard> + Clone),
        spaces: Spaces,
    ) {
        let all = read(&self.captures.all);
        for capture in all.iter().filter(|it| it.check().is_ok()) {
            let owed = capture.unflushed().intersection(spaces);
            capture.flushed.fetch_or(owed.bits(), Ordering::SeqCst);
            for (index, shard) in shards.clone().enumerate().filter(|_| capture.kind != CaptureKind::Names) {
                let state = lock(&capture.shards[index]);
                let has_any =
                    matches!(state.owed, Owed::Only(_)) || self.counts_in(index, shard, owed).cells > 0;
                if has_any && capture.check().is_ok() {
                    state.owed.each(self, shard, owed, |key, cell| capture.save(key, cell));
                    self.captures.keep_to_bound(&all);
                }
            }
        }
    }
}

/// The captures of a store, which read it as it was at one moment.
#[derive(Clone, Copy)]
pub struct CaptureAccess<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The captures of this store, which read it as it was at one moment.
    #[inline(always)]
    #[must_use]
    pub const fn captures(&self) -> CaptureAccess<'_> {
        CaptureAccess { store: self }
    }
}

impl<'s> CaptureAccess<'s> {
    /// Adds a capture that has not begun a pass; `None` if there are too many.
    #[must_use]
    pub fn add(self, kind: CaptureKind) -> Option<Arc<Capture>> {
        self.end_dropped();
        let share = |bytes_max| (bytes_max as usize / HELD_SHARE).max(ALLOCATED_BYTES_LEAST);
        let capture = Arc::new(Capture {
            kind,
            shards: (0..self.store.table.shards()).map(|_| Mutex::default()).collect(),
            next_shard: self.store.table.shards().into(),
            flushed: AtomicU32::new(0),
            saved: Mutex::default(),
            unsent: Mutex::default(),
            account: self.store.table.captures.of_others.sibling(),
            allocated_bytes_max: self.store.memory().bytes_max().map_or(usize::MAX, share),
            is_overrun: AtomicBool::new(false),
        });
        let mut all = write(&self.store.table.captures.all);
        (all.len() < CAPTURES_MAX).then(|| {
            all.push(Arc::clone(&capture));
            self.store.journal().observers.set(Observers::CAPTURES, true);
            capture
        })
    }

    /// Ends the captures that their readers have dropped, and those that are overrun.
    pub fn end_dropped(self) {
        let has_ended =
            |it: &Arc<Capture>| Arc::strong_count(it) == 1 || it.is_overrun.load(Ordering::SeqCst);
        let has_any_ended = || {
            let all = read(&self.store.table.captures.all);
            // A value may have been freed outside a write, as those of a flush are.
            self.store.table.captures.keep_to_bound(&all);
            all.iter().any(has_ended)
        };
        if !self.store.table.has(Observers::CAPTURES) || !has_any_ended() {
            return;
        }
        let mut all = write(&self.store.table.captures.all);
        let ended: Vec<_> = all.extract_if(.., |it| has_ended(it)).collect();
        self.store.journal().observers.set(Observers::CAPTURES, !all.is_empty());
        drop(all);
        for capture in ended {
            for state in &capture.shards {
                let ShardState { owed, changed } = mem::take(&mut *lock(state));
                [owed.names(), &changed].into_iter().for_each(|names| capture.release(names));
            }
            lock(&capture.saved).clear();
            *lock(&capture.unsent) = None;
        }
    }

    /// Bytes that captures, snapshots and copies hold beside the store: names, pages, old segments of long values, and
    /// long values that the store has replaced or removed.
    #[must_use]
    pub fn background_bytes(self) -> u64 {
        self.store.table.captures.of_others.total_bytes() as u64
    }

    /// How many more they held lately, which the allocator may not have returned yet. Call it once for each measurement
    /// of the resident memory.
    #[must_use]
    pub fn measure_freed_background_bytes(self) -> u64 {
        self.store.table.captures.of_others.measure_freed_bytes() as u64
    }

    /// Lowers their bound by what the store's `resident_bytes` exceed the memory limit.
    pub fn adapt_background_bound(self, resident_bytes: u64) {
        let excess_bytes =
            self.store.memory().bytes_max().map_or(0, |max| resident_bytes.saturating_sub(max));
        self.store.table.captures.excess_bytes.store(excess_bytes as usize, Ordering::Relaxed);
    }

    /// An empty page of a snapshot or a copy.
    pub(crate) fn empty_page(self) -> CellPage {
        CellPage::new(&self.store.table.captures.of_others)
    }

    /// Begins a pass, after the last one has ended. `at_moment` runs while no key can change.
    ///
    /// A pass that is not the first begins with a record for the databases that were flushed, if there are any.
    pub fn begin_pass<R>(self, capture: &Capture, is_first: bool, at_moment: impl FnOnce() -> R) -> R {
        slept(self.try_begin_pass(capture, is_first, LockMode::Sleeps, at_moment))
    }

    /// Like [`begin_pass`](Self::begin_pass), with this lock mode for the shards.
    ///
    /// # Errors
    /// [`ShardWouldBlock`].
    pub fn try_begin_pass<R>(
        self,
        capture: &Capture,
        is_first: bool,
        lock_mode: LockMode,
        at_moment: impl FnOnce() -> R,
    ) -> Result<R, ShardWouldBlock> {
        let _locked = self.store.read_all_shards(lock_mode)?;
        let spaces = Spaces::from_bits(capture.flushed.swap(0, Ordering::SeqCst));
        if !is_first && !spaces.is_empty() {
            let mut page = CellPage::new(&capture.account);
            page.push(&Record::Cleared { spaces, until: Stamp(0), number: 0 });
            lock(&capture.saved).push_back(page);
        }
        for state in &capture.shards {
            let mut state = lock(state);
            let changed = mem::take(&mut state.changed);
            capture.release(state.owed.names());
            state.owed = if is_first && capture.kind != CaptureKind::Names {
                capture.release(&changed);
                Owed::AllBut(Names::new())
            } else {
                Owed::Only(changed)
            };
        }
        capture.next_shard.store(0, Ordering::Relaxed);
        if capture.kind != CaptureKind::Names {
            self.store.journal().record_all_seen();
        }
        Ok(at_moment())
    }

    /// The next records of the pass, and whether they are its last: a page that writers have saved, and about
    /// `bytes_max` bytes of the store. It ends early at a shard that is locked, and may then be empty.
    ///
    /// # Errors
    /// [`Overrun`].
    pub fn next_page(self, capture: &Capture, bytes_max: usize) -> Result<(CellPage, bool), Overrun> {
        let mut page = lock(&capture.saved).pop_front().unwrap_or_else(|| CellPage::new(&capture.account));
        page.seal();
        let mut index = capture.next_shard.load(Ordering::Relaxed);
        // Saved cells must not keep the pass from advancing.
        let bytes_max = page.bytes() + bytes_max;
        let mut walked = 0;
        while index < capture.shards.len() && page.bytes() + walked < bytes_max {
            if !matches!(&lock(&capture.shards[index]).owed, Owed::Only(owed) if owed.is_empty()) {
                let cells = self.store.table.try_with_shard(index, |shard| {
                    let owed = mem::take(&mut lock(&capture.shards[index]).owed);
                    capture.release(owed.names());
                    match capture.kind {
                        CaptureKind::Names => owed.names().iter().for_each(|key| put(&mut page, key, None)),
                        _ => owed.each(&self.store.table, shard, capture.unflushed(), |key, cell| {
                            put(&mut page, key, cell);
                        }),
                    }
                    if let Owed::AllBut(_) = owed { shard.len() } else { 0 }
                });
                let Some(cells) = cells else { break };
                walked += cells;
            }
            index += 1;
        }
        capture.next_shard.store(index, Ordering::Relaxed);
        let is_last = index == capture.shards.len() && lock(&capture.saved).is_empty();
        capture.check().map(|()| (page, is_last))
    }
}
