//! How far a group has read: its count of read entries, and its lag.
//!
//! Invariant: both are unknown in the cases in which Valkey does not know them, although ranks could often tell them.

use super::entries::{self, Stream, Totals};
use super::groups::Group;
use super::id::Id;
use super::layout::length;
use annulus_value::collection::CollectionResult;

/// What the progress of a group is measured against.
pub(super) struct Extent {
    pub(super) totals: Totals,
    pub(super) length: usize,
    /// The id of the first entry, or 0-0.
    pub(super) first_id: Id,
}

impl Extent {
    pub(super) fn of(stream: &Stream<'_>) -> CollectionResult<Self> {
        let length = length(stream.collection);
        let first_id = entries::id_at(stream.collection, 0)?;
        Ok(Self { totals: stream.totals()?, length, first_id })
    }

    /// Whether XDEL has removed an entry at or above this id, so that entries cannot be counted from there.
    fn has_gap_from(&self, id: Id) -> bool {
        self.length > 0 && self.totals.deleted_id_max != Id::MIN && id <= self.totals.deleted_id_max
    }

    /// How many entries were ever added up to this id, if the ends of the stream tell it.
    fn added_up_to(&self, id: Id) -> Option<u64> {
        let Totals { last_id, entries_added, deleted_id_max } = self.totals;
        if entries_added == 0 || (self.length == 0 && id <= last_id) {
            return Some(entries_added);
        }
        if id > last_id || (id != Id::MIN && id < deleted_id_max) {
            return None;
        }
        if id == last_id {
            return Some(entries_added);
        }
        let before_first = entries_added.saturating_sub(self.length as u64);
        (deleted_id_max < self.first_id && id <= self.first_id)
            .then(|| before_first + u64::from(id == self.first_id))
    }

    /// Moves a group on to the next entry, which has this id.
    pub(super) fn advance(&self, group: &mut Group, id: Id) {
        group.entries_read = match group.entries_read {
            Some(read) if group.last_id >= self.first_id && !self.has_gap_from(group.last_id) => {
                Some(read.saturating_add(1))
            }
            _ => self.added_up_to(id),
        };
        group.last_id = id;
    }

    /// The number of entries that the group has yet to read, if it is known.
    pub(super) fn lag(&self, group: &Group) -> Option<i64> {
        let read = match group.entries_read {
            Some(read) if self.totals.entries_added > 0 && !self.has_gap_from(group.last_id) => read,
            _ => self.added_up_to(group.last_id)?,
        };
        Some(self.totals.entries_added.wrapping_sub(read) as i64)
    }
}
