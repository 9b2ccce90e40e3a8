//! The position of a group of changes in the history of a mirror.

use serde::Deserialize;

use serde::Serialize;

/// The last group of changes that a member has. Positions are compared by term first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug, Serialize, Deserialize)]
pub struct GroupPosition {
    /// The term whose primary has made the group; 0 if the store continues no group.
    pub term: u64,
    /// Its number. Numbers are consecutive, also from one term to the next.
    pub number: u64,
}

impl GroupPosition {
    /// Whether a group at the `next` position may follow the one at this.
    #[must_use]
    pub fn is_continued_by(self, next: Self) -> bool {
        Some(next.number) == self.number.checked_add(1) && next.term >= self.term
    }
}
