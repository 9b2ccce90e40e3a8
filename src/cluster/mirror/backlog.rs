//! The recent groups of a member, as the messages that carry them.
//!
//! Invariant: it has one message for each position of its run.

use std::collections::VecDeque;

use crate::config::PIECE_BYTES;
use crate::mirror::run::GroupRun;
use annulus_core::encoding::logged_groups::LoggedGroups;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::codec::mirror::{KeptGroups, StreamedParts, encode_logged};
use annulus_protocol::config::UNCOMMITTED_BYTES_MAX;
use annulus_protocol::message::topology::GroupPosition;

/// The memory of a group beyond its message.
const GROUP_OVERHEAD_BYTES: u64 = 160;

/// The bounds of a backlog in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BacklogSizes {
    /// What every member keeps.
    pub kept_bytes: u64,
    /// What a primary keeps for a follower that is connected and behind, beside one long group.
    pub behind_bytes: u64,
}

impl BacklogSizes {
    /// These sizes within a quarter of the memory limit, which a ring takes for its dead cells.
    #[must_use]
    pub fn within(self, memory_bytes_max: Option<u64>) -> Self {
        let memory_bytes = memory_bytes_max.unwrap_or(u64::MAX);
        let room = (memory_bytes / 4).max(UNCOMMITTED_BYTES_MAX as u64);
        let kept_bytes = self.kept_bytes.min(memory_bytes / 8);
        Self { kept_bytes, behind_bytes: self.behind_bytes.clamp(kept_bytes, room) }
    }
}

/// The groups.
#[derive(Default)]
pub struct GroupBacklog {
    run: GroupRun,
    /// Each message, with the bytes of all groups up to it.
    groups: VecDeque<(StreamedParts, u64)>,
    /// The bytes of all groups up to the base.
    base_bytes: u64,
    /// The number and the length of each long group.
    long: VecDeque<(u64, u64)>,
}

impl GroupBacklog {
    /// The backlog of a store at this position.
    #[must_use]
    pub fn at(base: GroupPosition) -> Self {
        Self { run: GroupRun::at(base), ..Self::default() }
    }

    /// The position of the last group.
    #[must_use]
    pub fn position(&self) -> GroupPosition {
        self.run.position()
    }

    /// The positions of the groups.
    #[must_use]
    pub const fn run(&self) -> &GroupRun {
        &self.run
    }

    /// Adds the next group.
    ///
    /// # Panics
    /// If it does not continue the others.
    pub fn push(&mut self, position: GroupPosition, frame: StreamedParts) {
        self.run.push(position);
        let bytes = self.bytes_up_to(position.number - 1) + frame.bytes() as u64 + GROUP_OVERHEAD_BYTES;
        if frame.bytes() > PIECE_BYTES {
            self.long.push_back((position.number, frame.bytes() as u64));
        }
        self.groups.push_back((frame, bytes));
    }

    /// Adds the groups in the next block of a log, or begins anew after that block. Keeps at most `bytes_max`.
    pub fn push_logged(&mut self, block: &LoggedGroups<'_>, bytes_max: u64) {
        let fits = block.groups.iter().all(|group| group.records.len() as u64 <= bytes_max);
        if fits && block.continues(self.position()) {
            block.groups.iter().for_each(|group| self.push(group.position, encode_logged(group)));
            self.trim(bytes_max, u64::MAX);
        } else {
            *self = Self::at(block.position);
        }
    }

    /// The message of a group, if it is kept.
    #[must_use]
    pub fn frame(&self, number: u64) -> Option<&StreamedParts> {
        let index = usize::try_from(number.checked_sub(self.run.base().number + 1)?).ok()?;
        self.groups.get(index).map(|(frame, _)| frame)
    }

    fn bytes_up_to(&self, number: u64) -> u64 {
        let count = usize::try_from(number.saturating_sub(self.run.base().number)).unwrap_or(usize::MAX);
        count.min(self.groups.len()).checked_sub(1).map_or(self.base_bytes, |last| self.groups[last].1)
    }

    /// The memory of the kept groups after this one.
    #[must_use]
    pub fn bytes_after(&self, number: u64) -> u64 {
        self.bytes_up_to(u64::MAX) - self.bytes_up_to(number)
    }

    /// Drops the oldest groups, at most up to `until`, while all take more than `bytes_max`.
    pub fn trim(&mut self, bytes_max: u64, until: u64) {
        while self.run.base().number < until
            && self.bytes_after(0) > bytes_max
            && let Some((_, bytes)) = self.groups.pop_front()
        {
            self.run.drop_first();
            self.long.pop_front_if(|(number, _)| *number <= self.run.base().number);
            self.base_bytes = bytes;
        }
    }

    /// As a primary, drops committed groups. `sent` has the last group that each connected follower was sent.
    pub fn trim_for(&mut self, sizes: BacklogSizes, committed: u64, sent: impl Iterator<Item = u64>) {
        let slowest = sent.filter(|sent| self.run.reaches_back_to(*sent)).min().unwrap_or(u64::MAX);
        self.trim(sizes.kept_bytes, committed.min(slowest));
        let unsent = self.long.iter().rev().take_while(|(number, _)| *number > slowest);
        let longest = unsent.map(|(_, bytes)| *bytes).max().unwrap_or(0);
        seeded_bug!(LongGroupCounted => let longest = 0);
        self.trim(sizes.behind_bytes.saturating_add(longest), committed);
    }

    /// Drops the groups after a position that it has.
    pub fn truncate(&mut self, position: GroupPosition) {
        self.groups.truncate(usize::try_from(position.number - self.run.base().number).unwrap_or(usize::MAX));
        self.run.truncate(position);
        self.long.retain(|(number, _)| *number <= position.number);
    }

    /// What a follower tells its primary.
    #[must_use]
    pub fn kept(&self) -> KeptGroups {
        self.run.kept()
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
            assert_eq!(primary.run().common(&of(terms).kept()), common, "{terms:?}");
        }
        let restarted = GroupBacklog::at(at(1, 3));
        assert_eq!(
            primary.run().common(&restarted.kept()),
            None,
            "it cannot name the keys of its third group"
        );
    }

    #[test]
    fn one_group_may_exceed_the_bound_for_a_follower_that_needs_it() {
        let mut backlog = of(&[1, 1]);
        let sizes = BacklogSizes { kept_bytes: 0, behind_bytes: 1_000 };
        let mut base_after = |number, bytes| {
            backlog.push(at(1, number), vec![0; bytes].into());
            backlog.trim_for(sizes, number, [1, number].into_iter());
            backlog.run().base().number
        };
        assert_eq!([base_after(3, 2 * PIECE_BYTES), base_after(4, 40)], [1, 1]);
        assert_eq!([base_after(5, 2 * PIECE_BYTES), base_after(6, 40)], [3, 6], "a second one does count");
    }

    #[test]
    fn the_backlog_takes_no_more_than_a_quarter_of_the_memory_limit() {
        let mib =
            |kept: u64, behind: u64| BacklogSizes { kept_bytes: kept << 20, behind_bytes: behind << 20 };
        let within = |memory: u64| mib(32, 256).within(Some(memory << 20));
        assert_eq!([32, 400, 4_000].map(within), [mib(4, 16), mib(32, 100), mib(32, 256)]);
        assert_eq!(mib(500, 256).within(None), mib(500, 500));
    }

    #[test]
    fn old_groups_go_unless_they_are_needed() {
        let mut backlog = of(&[1, 1, 3, 3, 4]);
        backlog.trim(0, 2);
        assert_eq!((backlog.bytes_after(0), backlog.frame(2), backlog.frame(3).is_some()), (600, None, true));
        assert_eq!(
            [&[1][..], &[1, 1]].map(|it| backlog.run().common(&of(it).kept())),
            [None, Some(at(1, 2))]
        );
        backlog.trim(400, 5);
        assert_eq!(backlog.kept(), KeptGroups { after: 3, ends: vec![at(4, 5), at(3, 4)] });
        backlog.truncate(at(3, 3));
        assert_eq!((backlog.position(), backlog.bytes_after(0)), (at(3, 3), 0));
        backlog.push(at(5, 4), StreamedParts::default());
        assert!(backlog.run().has(at(3, 3)) && backlog.run().has(at(5, 4)) && !backlog.run().has(at(3, 4)));
    }
}
