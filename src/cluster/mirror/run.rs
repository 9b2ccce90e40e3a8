//! An unbroken run of groups, known only by their positions, and where two such runs part.
//!
//! Invariant: the groups have consecutive numbers, and their terms never fall. One process makes all groups of a term,
//! so two members that have the same position have the same groups up to it.

use std::collections::VecDeque;

use annulus_core::encoding::logged_groups::LoggedGroups;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::codec::mirror::KeptGroups;
use annulus_protocol::message::topology::GroupPosition;

/// The positions of the groups.
#[derive(Default)]
pub struct GroupRun {
    /// The position before the first group.
    base: GroupPosition,
    /// The last position of each term from the base on, the latest last.
    ends: VecDeque<GroupPosition>,
}

impl GroupRun {
    /// A run that begins after this position.
    #[must_use]
    pub fn at(base: GroupPosition) -> Self {
        Self { base, ends: [base].into() }
    }

    /// The position before the first group.
    #[must_use]
    pub const fn base(&self) -> GroupPosition {
        self.base
    }

    /// The position of the last group.
    #[must_use]
    pub fn position(&self) -> GroupPosition {
        self.ends.back().copied().unwrap_or(self.base)
    }

    /// Whether a group at this position may be the next one.
    #[must_use]
    pub fn is_continued_by(&self, next: GroupPosition) -> bool {
        self.position().is_continued_by(next)
    }

    /// Adds the next group.
    ///
    /// # Panics
    /// If it does not continue the others.
    pub fn push(&mut self, position: GroupPosition) {
        assert!(self.is_continued_by(position), "groups have consecutive numbers");
        self.ends.pop_back_if(|end| end.term == position.term);
        self.ends.push_back(position);
    }

    /// Whether it has all groups after this one.
    #[must_use]
    pub const fn reaches_back_to(&self, number: u64) -> bool {
        number >= self.base.number
    }

    /// Adds the groups in the next block of a log, and returns `true`. Otherwise the run begins anew after the block.
    pub fn push_logged(&mut self, block: &LoggedGroups<'_>) -> bool {
        if block.continues(self.position()) {
            block.groups.iter().for_each(|group| self.push(group.position));
            return true;
        }
        seeded_bug!(BrokenRunUsed => if self.base.term > 0 { self.ends.push_back(block.position); return true });
        *self = Self::at(block.position);
        false
    }

    /// The position of a group of the run, or of its base.
    #[must_use]
    pub fn position_of(&self, number: u64) -> Option<GroupPosition> {
        let end = self.ends.iter().find(|end| end.number >= number)?;
        self.reaches_back_to(number).then_some(GroupPosition { term: end.term, number })
    }

    pub(super) fn drop_first(&mut self) {
        self.ends.pop_front_if(|end| end.number <= self.base.number);
        self.base = GroupPosition { term: self.ends[0].term, number: self.base.number + 1 };
    }

    pub(super) fn truncate(&mut self, position: GroupPosition) {
        self.ends.retain(|end| end.term < position.term);
        self.ends.push_back(position);
    }

    /// Whether it has this position, and all later groups.
    #[must_use]
    pub fn has(&self, position: GroupPosition) -> bool {
        self.position_of(position.number) == Some(position)
    }

    /// What a follower tells its primary. Stores without a position may differ, so none continues another.
    #[must_use]
    pub fn kept(&self) -> KeptGroups {
        let ends = self.ends.iter().rev().filter(|end| end.term > 0);
        KeptGroups { after: self.base.number, ends: ends.copied().collect() }
    }

    /// The last position that another member has too, if both keep all their groups after it.
    #[must_use]
    pub fn common(&self, theirs: &KeptGroups) -> Option<GroupPosition> {
        seeded_bug!(TermOfPositionIgnored => if let Some(last) = theirs.ends.first()
            && self.reaches_back_to(last.number) && last.number <= self.position().number { return Some(*last) });
        let shared = |other: &GroupPosition| {
            self.ends.iter().find(|own| own.term == other.term).map(|own| *own.min(other))
        };
        let common = theirs.ends.iter().filter(|end| end.term > 0).find_map(shared)?;
        (self.has(common) && common.number >= theirs.after).then_some(common)
    }
}
