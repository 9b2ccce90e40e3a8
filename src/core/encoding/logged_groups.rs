//! Finds the groups of a mirror in a block of a member's commit log.
//!
//! Invariant: the last position in a block is that of the store after it, and each earlier one begins a group. A group
//! that was applied during a rewind has the term 0, because the store has recorded only some of its changes.
//!
//! ```text
//! groups           position 8 | changes | position 9 | changes | position 9
//! a rewind to 7    replaced cells | 8 of term 0 | changes | 9 of term 0 | changes | position 9
//! up to 0.6.4      position 9 | changes of any number of groups
//! ```

use crate::encoding::record::Record;
use crate::position::GroupPosition;
use crate::types::WallTime;

/// One group of a block.
#[derive(Clone, Copy, Debug)]
pub struct LoggedGroup<'a> {
    /// Its position.
    pub position: GroupPosition,
    /// The time of the primary's store.
    pub time: WallTime,
    /// Its records, of which the position is the first.
    pub records: &'a [u8],
}

/// A block. The default stands for one without a position.
#[derive(Default, Debug)]
pub struct LoggedGroups<'a> {
    /// The position of the store after the block.
    pub position: GroupPosition,
    /// The groups whose boundaries it has.
    pub groups: Vec<LoggedGroup<'a>>,
    /// Whether it has changes outside of these groups.
    pub has_other_changes: bool,
}

impl<'a> LoggedGroups<'a> {
    /// Divides a block. One that is malformed has no position.
    #[must_use]
    pub fn of(block: &'a [u8]) -> Self {
        let mut found = Self::default();
        let mut rest = block;
        let mut has_changes = false;
        let mut open: Option<LoggedGroup<'a>> = None;
        while !rest.is_empty() {
            let Some((record, others)) = Record::decode(rest) else { return Self::default() };
            match record {
                Record::Position { position, time } => {
                    match open.replace(LoggedGroup { position, time, records: rest }) {
                        Some(group) => {
                            let records = &group.records[..group.records.len() - rest.len()];
                            found.groups.push(LoggedGroup { records, ..group });
                        }
                        None => found.has_other_changes = has_changes,
                    }
                    found.position = position;
                    has_changes = false;
                }
                Record::Removals(_) => {}
                _ => has_changes = true,
            }
            rest = others;
        }
        found.has_other_changes |= has_changes;
        found
    }

    /// If the block is a rewind, the first group after the position to which the store has returned.
    #[must_use]
    pub fn rewind(&self) -> Option<&LoggedGroup<'a>> {
        self.groups.iter().find(|group| group.position.term == 0)
    }

    /// Whether its groups, and nothing else, lead from the position `before` to its own.
    #[must_use]
    pub fn continues(&self, before: GroupPosition) -> bool {
        let step = |last: GroupPosition, group: &LoggedGroup<'_>| {
            Some(group.position)
                .filter(|it| Some(it.number) == last.number.checked_add(1) && it.term >= last.term)
        };
        before.term > 0
            && !self.has_other_changes
            && self.groups.iter().try_fold(before, step) == Some(self.position)
    }
}

#[test]
fn a_block_continues_a_position_only_if_each_change_is_in_a_group_that_does() {
    let at = |term, number| GroupPosition { term, number };
    let mark = |term, number| Record::Position { position: at(term, number), time: WallTime(5) };
    let change = Record::Dropped { key: b"key", until: crate::types::Stamp(1), number: 1 };
    for (what, records, groups) in [
        ("two groups", &[Record::Removals(0), mark(1, 8), change, mark(2, 9), mark(2, 9)][..], Some(2)),
        ("no group", &[Record::Removals(0), mark(1, 7)], Some(0)),
        ("no boundaries", &[mark(1, 8), change], None),
        ("no boundaries and no change", &[mark(1, 8)], None),
        ("a change without a group", &[mark(1, 7), change], None),
        ("a change before the group", &[change, mark(1, 8), mark(1, 8)], None),
        ("a gap", &[mark(1, 9), change, mark(1, 9)], None),
        ("a group again", &[mark(1, 7), change, mark(1, 7)], None),
        ("a rewind", &[mark(0, 8), change, mark(2, 8)], None),
        ("no mirror", &[change], None),
    ] {
        let mut bytes = Vec::new();
        records.iter().for_each(|record| _ = record.encode(&mut bytes));
        let block = LoggedGroups::of(&bytes);
        assert_eq!(block.continues(at(1, 7)).then_some(block.groups.len()), groups, "{what}");
        assert!(
            !block.continues(at(0, 7)) && !LoggedGroups::of(&bytes[..bytes.len() - 1]).continues(at(1, 7))
        );
    }
}
