//! The recent groups of a member, as the messages that carry them.
//!
//! Invariant: the groups have consecutive numbers, and their terms never fall. One process makes all groups of a term,
//! so two members that have the same position have the same groups up to it.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::message::topology::GroupPosition;
use crate::protocol::mirror::KeptGroups;
use crate::seeded_bug::seeded_bug;

/// The memory of a group beyond its message.
const GROUP_OVERHEAD_BYTES: u64 = 160;

/// The groups.
#[derive(Default)]
pub struct GroupBacklog {
    /// The position before the first group.
    base: GroupPosition,
    /// Each message, with the bytes of all groups up to it.
    groups: VecDeque<(Bytes, u64)>,
    /// The bytes of all groups up to the base.
    base_bytes: u64,
    /// The last position of each term from the base on, the latest last.
    ends: VecDeque<GroupPosition>,
}

impl GroupBacklog {
    /// The backlog of a store at this position.
    #[must_use]
    pub fn at(base: GroupPosition) -> Self {
        Self { base, ends: [base].into(), ..Self::default() }
    }

    /// The position of the last group.
    #[must_use]
    pub fn position(&self) -> GroupPosition {
        self.ends.back().copied().unwrap_or(self.base)
    }

    /// Whether a group at this position may be the next one.
    #[must_use]
    pub fn is_continued_by(&self, next: GroupPosition) -> bool {
        let last = self.position();
        Some(next.number) == last.number.checked_add(1) && next.term >= last.term
    }

    /// Adds the next group.
    ///
    /// # Panics
    /// If it does not continue the others.
    pub fn push(&mut self, position: GroupPosition, frame: Bytes) {
        assert!(self.is_continued_by(position), "groups have consecutive numbers");
        self.ends.pop_back_if(|end| end.term == position.term);
        self.ends.push_back(position);
        let bytes = self.bytes_up_to(position.number - 1) + frame.len() as u64 + GROUP_OVERHEAD_BYTES;
        self.groups.push_back((frame, bytes));
    }

    /// The message of a group, if it is kept.
    #[must_use]
    pub fn frame(&self, number: u64) -> Option<&Bytes> {
        let index = usize::try_from(number.checked_sub(self.base.number + 1)?).ok()?;
        self.groups.get(index).map(|(frame, _)| frame)
    }

    /// Whether all groups after this one are kept.
    #[must_use]
    pub const fn reaches_back_to(&self, number: u64) -> bool {
        number >= self.base.number
    }

    fn bytes_up_to(&self, number: u64) -> u64 {
        let count = usize::try_from(number.saturating_sub(self.base.number)).unwrap_or(usize::MAX);
        count.min(self.groups.len()).checked_sub(1).map_or(self.base_bytes, |last| self.groups[last].1)
    }

    /// The memory of the kept groups after this one.
    #[must_use]
    pub fn bytes_after(&self, number: u64) -> u64 {
        self.bytes_up_to(u64::MAX) - self.bytes_up_to(number)
    }

    /// Drops the oldest groups, at most up to `until`, while all take more than `bytes_max`.
    pub fn trim(&mut self, bytes_max: u64, until: u64) {
        while self.base.number < until
            && self.bytes_after(0) > bytes_max
            && let Some((_, bytes)) = self.groups.pop_front()
        {
            self.ends.pop_front_if(|end| end.number <= self.base.number);
            self.base = GroupPosition { term: self.ends[0].term, number: self.base.number + 1 };
            self.base_bytes = bytes;
        }
    }

    /// Drops the groups after a position that it has.
    pub fn truncate(&mut self, position: GroupPosition) {
        self.groups.truncate(usize::try_from(position.number - self.base.number).unwrap_or(usize::MAX));
        self.ends.retain(|end| end.term < position.term);
        self.ends.push_back(position);
    }

    /// Whether it has this position, and all later groups.
    #[must_use]
    pub fn has(&self, position: GroupPosition) -> bool {
        let end = self.ends.iter().find(|end| end.number >= position.number);
        self.reaches_back_to(position.number) && end.is_some_and(|end| end.term == position.term)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, number: u64) -> GroupPosition {
        GroupPosition { term, number }
    }

    /// A backlog with one group of 40 bytes for each of these terms.
    fn of(terms: &[u64]) -> GroupBacklog {
        let mut backlog = GroupBacklog::at(GroupPosition::default());
        (1..).zip(terms).for_each(|(number, term)| backlog.push(at(*term, number), vec![0; 40].into()));
        backlog
    }

    #[test]
    fn two_histories_part_after_the_last_position_that_both_have() {
        let primary = of(&[1, 1, 3, 3, 4]);
        for (terms, common) in [
            (&[1, 1, 3, 3, 4][..], Some(at(4, 5))),
            (&[1], Some(at(1, 1))),
            (&[1, 1, 1, 1], Some(at(1, 2))),
            (&[1, 2, 2], Some(at(1, 1))),
            (&[1, 1, 3, 3, 3, 3], Some(at(3, 4))),
            (&[2], None),
            (&[], None),
        ] {
            assert_eq!(primary.common(&of(terms).kept()), common, "{terms:?}");
        }
        let restarted = GroupBacklog::at(at(1, 3));
        assert_eq!(primary.common(&restarted.kept()), None, "it cannot name the keys of its third group");
    }

    #[test]
    fn old_groups_go_unless_they_are_needed() {
        let mut backlog = of(&[1, 1, 3, 3, 4]);
        backlog.trim(0, 2);
        assert_eq!((backlog.bytes_after(0), backlog.frame(2), backlog.frame(3).is_some()), (600, None, true));
        assert_eq!([&[1][..], &[1, 1]].map(|it| backlog.common(&of(it).kept())), [None, Some(at(1, 2))]);
        backlog.trim(400, 5);
        assert_eq!(backlog.kept(), KeptGroups { after: 3, ends: vec![at(4, 5), at(3, 4)] });
        backlog.truncate(at(3, 3));
        assert_eq!((backlog.position(), backlog.bytes_after(0)), (at(3, 3), 0));
        backlog.push(at(5, 4), Bytes::new());
        assert!(backlog.has(at(3, 3)) && backlog.has(at(5, 4)) && !backlog.has(at(3, 4)));
    }
}
