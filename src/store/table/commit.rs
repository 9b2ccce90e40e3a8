//! The changes that a thread makes under exclusive locks, from the first one until the shards are unlocked.
//!
//! Invariant: readers without locks see none of them before [`Commit::show`], and all of them afterwards. That comes
//! after the journal has them, and together with the invalidations of their keys. What they have unlinked stays
//! allocated until the commit ends, and is retired then.

use std::cell::Cell as ThreadCell;
use std::mem::ManuallyDrop;
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, Mutex};

use crate::config::KEPT_ITEMS_MAX;
use crate::lock_free::undo::{Before, SeqLock, Undo};
use crate::memory::retired::{Retired, Retiree};
use crate::memory::space_counts::SpaceCounts;
use crate::observe::changes::{Changes, PendingChanges};
use annulus_core::types::KeyHash;
use annulus_core::unpoisoned::Unpoisoned;

/// The size of a page of undo records, in words of 8 bytes. A commit of about 100 short values fits into one.
const UNDO_PAGE_WORDS: usize = 2 << 10;

/// The parts of a store through which its commits reach other threads.
pub(crate) struct Outlets {
    pub(crate) seq_locks: Box<[SeqLock<AtomicU64>]>,
    pub(crate) changes: PendingChanges,
    pub(crate) retired: Arc<Retired>,
}

impl Outlets {
    pub(crate) fn new(shards: usize) -> Self {
        let seq_locks = (0..shards).map(|_| SeqLock::default()).collect();
        Self { seq_locks, changes: PendingChanges::default(), retired: Arc::default() }
    }
}

/// The buffers of a commit. They serve the next commit of the thread, and later those of other threads.
struct Buffers {
    undo: Undo<AtomicU64>,
    /// The earlier shards whose seqlocks are open.
    opened: Vec<u32>,
    retirees: Vec<Retiree>,
    changes: Changes,
    /// Whether their thread will pass them on when it ends. The destructor of a user's thread-local value may write.
    may_stay: bool,
}

#[expect(clippy::vec_box, reason = "a commit takes them as a box")]
static SPARE: Mutex<Vec<Box<Buffers>>> = Mutex::new(Vec::new());

thread_local! {
    /// The buffers of this thread's last commit. Without a destructor, an access is a single instruction.
    static KEPT: ManuallyDrop<ThreadCell<Option<Box<Buffers>>>> = const { ManuallyDrop::new(ThreadCell::new(None)) };
    static SPARES_KEPT: SparesKept = const { SparesKept };
}

/// Leaves those buffers to other threads when its own one ends.
struct SparesKept;

impl Drop for SparesKept {
    fn drop(&mut self) {
        if let Some(buffers) = KEPT.with(|kept| kept.take()) {
            spare(buffers);
        }
    }
}

#[cold]
fn spare(buffers: Box<Buffers>) {
    SPARE.lock().unpoisoned().push(buffers);
}

#[cold]
fn spare_or_new() -> Box<Buffers> {
    let spare = SPARE.lock().unpoisoned().pop();
    // A reader who meets the records of this thread must find closed the seqlocks of the last one.
    fence(Ordering::Release);
    let mut buffers = spare.unwrap_or_else(|| {
        let (opened, retirees, changes, may_stay) = Default::default();
        Box::new(Buffers { undo: Undo::new(UNDO_PAGE_WORDS), opened, retirees, changes, may_stay })
    });
    buffers.may_stay = SPARES_KEPT.try_with(|_| ()).is_ok();
    buffers
}

/// Passes the undo records that this thread has kept from its last commit to `change`, if it has any.
#[inline(always)]
pub(super) fn with_idle_undo<R>(change: impl FnOnce(&Undo<AtomicU64>) -> R) -> Option<R> {
    // No commit begins within such a change, so nothing is left there meanwhile.
    let buffers = ManuallyDrop::new(KEPT.with(|kept| kept.take())?);
    let result = change(&buffers.undo);
    KEPT.with(|kept| std::mem::forget(kept.replace(Some(ManuallyDrop::into_inner(buffers)))));
    Some(result)
}

/// A commit. Its owner calls [`finish`](Self::finish) before it unlocks, and [`end`](Self::end) afterwards.
#[derive(Default)]
pub(crate) struct Commit {
    buffers: Option<Box<Buffers>>,
    /// The last shard whose seqlock was opened, which is mostly the only one.
    opened: Option<u32>,
    /// The domain in which it is counted among those that change the numbers of keys.
    counted_in: Option<usize>,
}

impl Commit {
    #[inline(always)]
    fn buffers(&mut self) -> &mut Buffers {
        let take = || KEPT.with(|kept| kept.take()).unwrap_or_else(spare_or_new);
        self.buffers.get_or_insert_with(take)
    }

    /// Keeps a former state for readers, before the caller changes it.
    #[inline(always)]
    pub(crate) fn save(
        &mut self,
        outlets: &Outlets,
        shard: usize,
        hash: KeyHash,
        before: &Before<'_, AtomicU64>,
    ) {
        if self.buffers().undo.save(&outlets.seq_locks[shard], hash.0, before) {
            self.record_opened(shard);
        }
    }

    #[inline(always)]
    fn record_opened(&mut self, shard: usize) {
        if let Some(earlier) = self.opened.replace(shard as u32) {
            self.buffers().opened.push(earlier);
        }
    }

    /// Has the readers of a shard take its lock.
    pub(crate) fn bar_readers(&mut self, outlets: &Outlets, shard: usize) {
        if outlets.seq_locks[shard].bar() {
            self.buffers();
            self.record_opened(shard);
        }
    }

    #[inline]
    pub(crate) fn retire(&mut self, retiree: Retiree) {
        self.buffers().retirees.push(retiree);
    }

    /// Its changes for the clients that cache.
    pub(crate) fn changes(&mut self) -> &mut Changes {
        &mut self.buffers().changes
    }

    /// Keeps DBSIZE from counting without locks, before the numbers of keys change.
    #[inline]
    pub(crate) fn begin_counting(&mut self, counts: &SpaceCounts) {
        self.counted_in.get_or_insert_with(|| counts.begin_commit());
    }

    /// Has the changes so far take effect.
    #[inline(always)]
    pub(crate) fn show(&mut self, outlets: &Outlets) {
        let Some(Buffers { undo, opened, retirees, changes, .. }) = self.buffers.as_deref_mut() else {
            return;
        };
        if changes.is_empty() {
            undo.show();
        } else {
            show_with_changes(undo, changes, outlets);
        }
        while let Some(shard) = self.opened {
            outlets.seq_locks[shard as usize].close();
            self.opened = opened.pop();
        }
        undo.reset(|page| retirees.push(Retiree::other(size_of_val(&page[..]), page)));
    }

    /// Has the changes so far take effect before the thread looks who listens to them.
    pub(crate) fn show_before_messages(&mut self, outlets: &Outlets) {
        self.show(outlets);
        fence(Ordering::SeqCst);
    }

    #[inline(always)]
    pub(crate) fn finish(&mut self, outlets: &Outlets, counts: &SpaceCounts) {
        self.show(outlets);
        if let Some(domain) = self.counted_in.take() {
            counts.end_commit(domain);
        }
    }

    #[inline(always)]
    pub(crate) fn end(&mut self, outlets: &Outlets) {
        let Some(mut buffers) = self.buffers.take() else { return };
        if !buffers.retirees.is_empty() {
            assert!(self.opened.is_none(), "a cell is retired only when no undo record leads to it");
            outlets.retired.add(&mut buffers.retirees);
        }
        // An eviction is a commit within another one, and has left its own buffers there.
        let left =
            if buffers.may_stay { KEPT.with(|kept| kept.replace(Some(buffers))) } else { Some(buffers) };
        if let Some(buffers) = left {
            spare(buffers);
        }
    }
}

/// Whoever takes the changes from the feed finds them shown, and whoever has seen them finds them in the feed.
#[inline(never)]
fn show_with_changes(undo: &Undo<AtomicU64>, changes: &mut Changes, outlets: &Outlets) {
    outlets.changes.fill(|feed| {
        feed.append(changes);
        undo.show();
    });
    changes.clear(KEPT_ITEMS_MAX);
}
