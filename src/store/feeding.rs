//! Adds the changes of the table to the feed while that is followed, and hands the feed to the workers. The
//! [claims](super::claims) and [captures](super::capture) learn of each change at the same place, and so does the
//! count of timed hashes.

use std::cell::Cell as ThreadCell;

use crate::Store;
use crate::cell::{Cell, DeadCellKind};
use crate::changes::Changes;
use crate::table::Table;
use annulus_core::space::Spaces;

thread_local! {
    /// The client whose command this thread runs, if that client wants to recognize its own changes.
    static AUTHOR: ThreadCell<Option<u64>> = const { ThreadCell::new(None) };
}

impl Table {
    /// Counts a hash whose fields expire: `by` is 1 for a cell as it is stored, and -1 as it was.
    #[inline]
    pub(crate) fn count_if_timed(&self, cell: &Cell, by: i32) {
        if self.journal.had_expiring_fields() {
            self.notes.timed.count(cell, by);
        }
    }

    /// Feeds a cell that is stored. An expiry mark has the version of its value, so it is fed without one.
    #[inline]
    pub(crate) fn feed_stored(&self, cell: &Cell) {
        self.tell_claims_of_change(cell.key());
        let has_expired = || cell.dead_kind().is_some_and(|kind| kind != DeadCellKind::Tombstone);
        if self.journal.has_captures() && !has_expired() {
            self.tell_captures_of_change(cell.key());
        }
        if self.journal.is_followed() {
            self.feed.add(cell.key(), (!has_expired()).then(|| cell.version()), AUTHOR.get());
        }
    }

    /// Feeds a cell that is removed.
    #[inline]
    pub(crate) fn feed_removed(&self, cell: &Cell) {
        self.tell_claims_of_change(cell.key());
        if self.journal.has_captures() {
            self.tell_captures_of_change(cell.key());
        }
        if self.journal.is_followed() {
            self.feed.add(cell.key(), None, AUTHOR.get());
        }
    }

    /// Feeds a key that one program has created and removed, so that it never had a cell.
    pub(crate) fn feed_fleeting(&self, key: &[u8]) {
        if self.journal.is_followed() {
            self.feed.add(key, None, AUTHOR.get());
        }
    }

    /// Feeds a cell that has expired or is evicted, which no client has asked for.
    #[inline]
    pub(crate) fn feed_lost(&self, cell: &Cell) {
        self.tell_claims_of_change(cell.key());
        if self.journal.has_captures() {
            self.tell_captures_of_loss(cell);
        }
        if self.journal.is_followed() {
            self.feed.add(cell.key(), None, None);
        }
    }

    /// Feeds a flush of these spaces.
    pub(crate) fn feed_flush(&self, spaces: Spaces) {
        self.tell_claims_of_flush();
        if self.journal.is_followed() && !spaces.intersection(Spaces::DATABASES).is_empty() {
            self.feed.fill(Changes::push_everything);
        }
    }
}

impl Store {
    /// Switches the feed of changes on or off.
    pub fn set_followed(&self, is_followed: bool) {
        self.table.journal.set_followed(is_followed);
    }

    /// Whether the feed of changes is on.
    #[must_use]
    pub fn is_followed(&self) -> bool {
        self.table.journal.is_followed()
    }

    /// Attributes the next changes of this thread to a client, or to none.
    pub fn set_author(author: Option<u64>) {
        AUTHOR.set(author);
    }

    /// A number that differs from the one before a call of [`take_changes`](Self::take_changes) if any change was added
    /// that this call has missed.
    #[must_use]
    pub fn changes_mark(&self) -> u64 {
        self.table.feed.mark()
    }

    /// Empties the feed, and passes its lists to `take`.
    pub fn take_changes(&self, take: impl FnMut(&Changes)) {
        self.table.feed.take(take);
    }
}
