//! How writers tell the [captures](Capture) of their changes, and how a reader gets its passes.
//!
//! Invariant: a shard is locked before the state that a capture has for it.

use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use crate::capture::{Capture, CaptureKind, Names, Overrun, Owed, ShardState, lock, put};
use crate::cell::Cell;
use crate::claims::{read, write};
use crate::observers::Observers;
use crate::table::{Patience, Shard, Table, cells_of};
use crate::{Records, Store};
use annulus_core::config::capture::{CAPTURES_MAX, HELD_BYTES_LEAST, HELD_SHARE, NAME_BYTES};
use annulus_core::protocol::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp};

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
    pub(crate) fn keep_for_captures(&self, index: usize, key: &[u8], cell: Option<&Cell>) {
        self.each_capture(|capture| capture.keep(index, key, cell));
    }

    /// Tells the captures of a change, under the same lock. A cell that `is_lost` to expiry or eviction was not kept
    /// before, and in a ring its loss is no change of its key.
    #[cold]
    pub(crate) fn tell_captures_of_change(&self, cell: &Cell, is_lost: bool) {
        let index = self.shard_of(KeyHash::of(cell.key(), self.seed).token());
        self.each_capture(|capture| {
            if is_lost {
                capture.keep(index, cell.key(), Some(cell));
            }
            if !is_lost || capture.kind != CaptureKind::Names {
                capture.note_changed(index, cell.key());
            }
        });
    }

    /// Tells them that these spaces are about to be emptied, while all shards are locked.
    pub(crate) fn keep_flushed<'s>(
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
            self.journal().observers.set(Observers::CAPTURES, true);
            capture
        })
    }

    /// Ends the captures that their readers have dropped, and those that are overrun.
    pub fn end_dropped_captures(&self) {
        let has_ended =
            |it: &Arc<Capture>| Arc::strong_count(it) == 1 || it.is_overrun.load(Ordering::SeqCst);
        if !self.table.has(Observers::CAPTURES) || !read(&self.table.captures).iter().any(has_ended) {
            return;
        }
        let mut all = write(&self.table.captures);
        let ended: Vec<_> = all.extract_if(.., |it| has_ended(it)).collect();
        self.journal().observers.set(Observers::CAPTURES, !all.is_empty());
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
        let _locked = self.read_all_shards(Patience::Sleeps);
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
