//! Finds the rewinds in the log of a mirror's member: which groups they have undone, and which times the log lacks.
//!
//! Invariant: a *gap* begins no later than the first undone change and the first group that the member has missed. It
//! ends when the store has a position of the primary again. Outside gaps, replaying all blocks gives the right state.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use crate::past::stamp_of;
use annulus_core::encoding::logged_groups::LoggedGroups;
use annulus_core::encoding::record::Record;
use annulus_core::types::{Stamp, WallTime};

/// So many groups are remembered. The gap of a rewind that undoes more begins with the log.
const RECENT_GROUPS_MAX: usize = 1 << 20;

pub(crate) struct Rewind {
    /// The block that has replaced the cells.
    pub(crate) block: u64,
    /// The number of the first group that was undone.
    first: u64,
    pub(crate) gap: RangeInclusive<WallTime>,
}

#[derive(Default)]
pub(crate) struct Rewinds {
    pub(crate) found: Vec<Rewind>,
    /// The latest time of a change or of a group.
    pub(crate) latest: WallTime,
    /// The number of each recent group, with the time of its first change.
    recent: VecDeque<(u64, Option<WallTime>)>,
}

/// The parts of a block between which the store has had a state of the primary.
pub(crate) fn steps(block: &[u8]) -> Vec<&[u8]> {
    let logged = LoggedGroups::of(block);
    if logged.groups.is_empty() || logged.has_other_changes || logged.rewind().is_some() {
        return vec![block];
    }
    logged.groups.iter().map(|group| group.records).collect()
}

impl Rewinds {
    /// Takes the next block of the log; returns whether a mirror has written it.
    pub(crate) fn add(&mut self, number: u64, block: &[u8]) -> bool {
        let logged = LoggedGroups::of(block);
        let rewind = logged
            .rewind()
            .map(|next| (next.position.number, self.undo_from(next.position.number, next.time)));
        steps(block).into_iter().for_each(|step| self.add_step(step));
        self.latest = logged.groups.iter().map(|group| group.time).fold(self.latest, Ord::max);
        self.found.extend(rewind.map(|(first, from)| Rewind {
            block: number,
            first,
            gap: from..=self.latest,
        }));
        Record::all(block).any(|record| matches!(record, Some(Record::Position { .. })))
    }

    /// Frees what only further blocks would need.
    pub(crate) fn finish(self) -> Self {
        Self { recent: VecDeque::new(), ..self }
    }

    fn add_step(&mut self, records: &[u8]) {
        let before = self.latest;
        let mut first = None::<WallTime>;
        for record in Record::all(records).flatten() {
            let Some(time) = stamp_of(&record).map(Stamp::wall) else { continue };
            // An expiry has the stamp of the removed cell.
            let time = if matches!(record, Record::Dropped { .. }) { time.max(before) } else { time };
            first = Some(first.map_or(time, |first| first.min(time)));
            self.latest = self.latest.max(time);
        }
        if self.recent.len() == RECENT_GROUPS_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((LoggedGroups::of(records).position.number, first));
    }

    /// Forgets the groups from `first` on, of which the true one was made `at` this time; returns when the gap begins.
    fn undo_from(&mut self, first: u64, at: WallTime) -> WallTime {
        let undone = std::iter::from_fn(|| self.recent.pop_back_if(|(number, _)| *number >= first));
        let from = undone.filter_map(|(_, time)| time).fold(at, Ord::min);
        if self.recent.is_empty() { WallTime(0) } else { from }
    }

    /// The records of a step in this block that belong to the mirror's history.
    pub(crate) fn lasting<'r>(&self, block: u64, step: &'r [u8]) -> Vec<&'r [u8]> {
        if self.found.is_empty() {
            return vec![step];
        }
        let logged = LoggedGroups::of(step);
        let lasts = |number| !self.found.iter().any(|rewind| block < rewind.block && number >= rewind.first);
        match logged.rewind() {
            Some(_) => {
                logged.groups.iter().filter(|it| lasts(it.position.number)).map(|it| it.records).collect()
            }
            None => Vec::from_iter(lasts(logged.position.number).then_some(step)),
        }
    }
}
