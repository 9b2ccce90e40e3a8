//! Tells the [observers](Observers) of the changes of the table, under the lock of the key's shard.
//!
//! Whoever changes a cell records it in the journal, because the record depends on how the change was made.

use std::cell::Cell as ThreadCell;
use std::sync::atomic::Ordering;

use crate::Store;
use crate::cell::peer_cell::describe;
use crate::cell::{Cell, DeadCellKind};
use crate::observe::announcements::Announcements;
use crate::observe::changes::Changes;
use crate::observe::flags::{Fate, Observers};
use crate::table::Table;
use crate::table::commit::Commit;
use crate::table::shard::{Found, Shard};
use annulus_core::notification::EventClasses;
use annulus_core::space::Spaces;
use annulus_core::types::KeyHash;
use annulus_core::unpoisoned::Unpoisoned;

thread_local! {
    /// The client whose command this thread runs, if that client wants to recognize its own changes.
    static AUTHOR: ThreadCell<Option<u64>> = const { ThreadCell::new(None) };
}

/// An expiry mark has the version of its value, and so is no new state of the key.
#[inline]
fn is_expiry_mark(cell: &Cell, fate: Fate) -> bool {
    fate == Fate::Stored && cell.dead_kind().is_some_and(|kind| kind != DeadCellKind::Tombstone)
}

impl Table {
    /// Whether any of these observers is on.
    #[inline]
    pub(crate) fn has(&self, observers: Observers) -> bool {
        self.journal.observers.any(observers, Ordering::Relaxed)
    }

    /// Counts a hash whose fields expire: `by` is 1 for a cell as it is stored, and -1 as it was.
    #[inline]
    pub(crate) fn count_if_timed(&self, cell: &Cell, by: i32) {
        if self.has(Observers::TIMED_HASHES) {
            self.notes.timed.count(cell, by);
        }
    }

    #[inline]
    pub(crate) fn notify_observers(&self, commit: &mut Commit, cell: &Cell, fate: Fate) {
        self.notify_readers(cell, fate);
        if self.has(Observers::TRACKING) {
            let version = (fate == Fate::Stored && !is_expiry_mark(cell, fate)).then(|| cell.version());
            commit.changes().add(cell.key(), version, AUTHOR.get().filter(|_| fate != Fate::Lost));
        }
        if fate != Fate::Stored {
            self.count_if_timed(cell, -1);
        }
    }

    /// Notifies the read sets and the captures.
    #[inline]
    fn notify_readers(&self, cell: &Cell, fate: Fate) {
        if self.has(Observers::READ_SETS) {
            self.notify_read_sets_of_change(cell.key());
        }
        if self.has(Observers::CAPTURES) && !is_expiry_mark(cell, fate) {
            self.notify_captures_of_change(cell, fate == Fate::Lost);
        }
    }

    /// Tells all but the clients that cache of a short value that was overwritten in this shard. None of them may
    /// begin a commit, which would reuse the undo record of the overwrite.
    #[inline(never)]
    pub(super) fn notify_of_overwrite(&self, index: usize, hash: KeyHash, found: Found<'_>) {
        if self.has(Observers::USES) {
            self.uses.count(hash, found);
        }
        self.notify_readers(&found.cell, Fate::Stored);
        if self.journal.is_on() {
            self.record_stored(index, hash, &found.cell);
        }
    }

    /// Records a whole cell of this shard in the journal.
    #[inline(always)]
    pub(super) fn record_stored(&self, index: usize, hash: KeyHash, cell: &Cell) {
        self.notes.record_changed(index);
        self.journal.record_stored(hash, cell.key(), describe(cell), cell.shareable());
    }

    /// Tells of a key that a program removes, and may have created too. That is a change for those who watch or cache
    /// its absence.
    pub(crate) fn notify_of_fleeting_key(
        &self,
        commit: &mut Commit,
        hash: KeyHash,
        key: &[u8],
        has_cell: bool,
    ) {
        self.absences.count_creation(hash);
        if !has_cell && self.has(Observers::TRACKING) {
            commit.changes().add(key, None, AUTHOR.get());
        }
    }

    /// Tells of a flush of these spaces, while all `shards` are locked and still have their cells.
    pub(crate) fn notify_of_flush<'s>(
        &self,
        commit: &mut Commit,
        shards: &(impl Iterator<Item = &'s Shard> + Clone),
        spaces: Spaces,
    ) {
        self.notify_read_sets_of_flush();
        if self.has(Observers::TRACKING) && !spaces.intersection(Spaces::DATABASES).is_empty() {
            commit.changes().push_everything();
        }
        self.keep_flushed(shards, spaces);
        self.notes.timed.forget(spaces);
    }
}

impl Store {
    /// Attributes the next changes of this thread to a client, or to none.
    pub fn set_author(author: Option<u64>) {
        AUTHOR.set(author);
    }

    /// The client to which this thread attributes its changes.
    #[must_use]
    pub fn author() -> Option<u64> {
        AUTHOR.get()
    }
}

/// The feed of changed keys of a store, and its keyspace notifications.
#[derive(Clone, Copy)]
pub struct Listeners<'s> {
    pub(crate) store: &'s Store,
}

impl Store {
    /// The feed of changed keys of this store, and its keyspace notifications.
    #[inline(always)]
    #[must_use]
    pub const fn listeners(&self) -> Listeners<'_> {
        Listeners { store: self }
    }
}

impl<'s> Listeners<'s> {
    /// Switches the feed of changes on or off.
    pub fn set_followed(self, is_followed: bool) {
        let is_new = is_followed && !self.is_followed();
        self.switch_listener(is_new, || {
            self.store.table.journal.observers.set(Observers::TRACKING, is_followed);
        });
    }

    /// Sets which keyspace notifications are published.
    pub fn set_announced(self, classes: EventClasses) {
        self.switch_listener(!classes.is_empty(), || self.store.table.announcements.set(classes));
    }

    /// A commit that is under way tells a new listener nothing, and a read without a lock would not show it either. So
    /// reads take locks until each shard has been found unlocked.
    fn switch_listener(self, is_new: bool, switch: impl FnOnce()) {
        let mut unpassed = self.store.table.unpassed.lock().unpoisoned();
        if is_new {
            *unpassed = 0..self.store.table.shards();
            self.store.table.journal.observers.set(Observers::NEW_LISTENER, true);
        }
        switch();
        drop(unpassed);
        self.pass_shards();
    }

    /// Passes through the locks of the shards for a new listener, up to the first one that is taken.
    pub(crate) fn pass_shards(self) {
        if !self.store.table.has(Observers::NEW_LISTENER) {
            return;
        }
        let mut unpassed = self.store.table.unpassed.lock().unpoisoned();
        let taken = unpassed.clone().find(|shard| self.store.table.try_reading(*shard).is_none());
        unpassed.start = taken.unwrap_or(unpassed.end);
        self.store.table.journal.observers.set(Observers::NEW_LISTENER, taken.is_some());
    }

    /// Whether the feed of changes is on.
    #[must_use]
    #[inline]
    pub fn is_followed(self) -> bool {
        self.store.table.has(Observers::TRACKING)
    }

    /// A number that differs from the one before a call of [`take_changes`](Self::take_changes) if any change was added
    /// that this call has missed.
    #[must_use]
    pub fn changes_sequence(self) -> u64 {
        self.store.table.outlets.changes.mark()
    }

    /// Empties the feed, and passes its lists to `take`.
    pub fn take_changes(self, take: impl FnMut(&Changes)) {
        self.store.table.outlets.changes.take(take);
    }

    /// The setting of keyspace notifications, and the events that wait.
    #[inline]
    pub fn announcements(self) -> &'s Announcements {
        &self.store.table.announcements
    }
}
