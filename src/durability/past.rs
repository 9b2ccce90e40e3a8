//! Reads the past from old snapshots and the commit log: the flushes, the changes of a key, and the state of a time.
//!
//! Invariant: a state is a snapshot and the groups up to a *cut*, and no snapshot is used that may have read a later
//! change. A cut lies between two groups, or in one group at a flush, so it tears no transaction without a flush.
//! Nothing is changed, and the last segment may be growing.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::{ControlFlow, RangeInclusive};

use crate::block::BlockKind;
use crate::cell_file::CellFileError;
use crate::disk::Disk;
use crate::load::{LoadError, check_patched, read_part};
use crate::manifest::{Manifest, Part};
use crate::names::{PART, number_in, segment_name, snapshot_name};
use crate::rewinds::{Rewinds, steps};
use crate::segment::{LastSegment, open_segment};
use annulus_core::encoding::record::Record;
use annulus_core::space::Spaces;
use annulus_core::types::{Stamp, WallTime};
use annulus_store::{KeyFilter, Loader, Store};

/// The records of groups that follow each other have stamps that are at most this far out of order, in milliseconds.
const DISORDER_MS: u64 = 1000;

/// A flush in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoggedFlush {
    /// Its time.
    pub time: WallTime,
    /// What it has emptied.
    pub spaces: Spaces,
    group: u64,
    /// Its number among the removals.
    number: u64,
}

/// Where the replay of the log ends.
#[derive(Clone, Copy, Debug)]
pub enum LogCut {
    /// Before the first group with a later change.
    At(WallTime),
    /// Just before this flush.
    Before(LoggedFlush),
}

/// The stamp of the change in a record. That of an expiry or an eviction is the one of the removed cell.
#[must_use]
pub const fn stamp_of(record: &Record<'_>) -> Option<Stamp> {
    match *record {
        Record::Stored { cell, .. } => Some(cell.version.stamp),
        Record::Patched { version, .. } => Some(version.stamp),
        Record::Dropped { until, .. } | Record::Cleared { until, .. } => Some(until),
        Record::Position { .. } | Record::Removals(_) => None,
    }
}

/// The stamps of the changes in some records.
fn stamps(records: &[u8]) -> impl Iterator<Item = Stamp> {
    Record::all(records).filter_map(|record| stamp_of(&record?))
}

impl LogCut {
    /// Its time.
    #[must_use]
    pub const fn time(self) -> WallTime {
        let (Self::At(time) | Self::Before(LoggedFlush { time, .. })) = self;
        time
    }

    /// The records of a group before and after the cut; `None` if the group lies before it.
    fn split(self, group: u64, records: &[u8]) -> Option<[Cow<'_, [u8]>; 2]> {
        let flush = match self {
            Self::At(time) => {
                return stamps(records).any(|it| it.wall() > time).then(|| [Cow::default(), records.into()]);
            }
            Self::Before(flush) => Some(flush).filter(|flush| flush.group == group)?,
        };
        // The block of a mirror's follower has several groups.
        Record::all(records)
            .find(|it| matches!(it, Some(Record::Cleared { number, .. }) if *number == flush.number))?;
        let mut sides = [Vec::new(), Vec::new()];
        let mut rest = records;
        let mut removals = 0;
        while let Some((record, others)) = Record::decode(rest) {
            if let Record::Removals(number) = record {
                removals = number;
            }
            sides[usize::from(removals >= flush.number)]
                .extend_from_slice(&rest[..rest.len() - others.len()]);
            rest = others;
        }
        Some(sides.map(Cow::Owned))
    }
}

/// The snapshots and segments of a directory from which a state can be put together.
pub struct KeptLog<D> {
    disk: D,
    /// The snapshots, the oldest first. Before the first segment of all, the store was empty.
    bases: Vec<Manifest>,
    segments: RangeInclusive<u64>,
    /// The segment before the last one, if anything may follow its groups.
    unsynced: Option<u64>,
    rewinds: Rewinds,
}

impl<D: Disk> KeptLog<D> {
    /// Looks which files there are.
    ///
    /// # Errors
    /// [`LoadError`], here and below.
    pub fn open(disk: D) -> Result<Self, LoadError> {
        let names: BTreeSet<String> = disk.names()?.into_iter().collect();
        let numbers = |prefix| names.iter().filter_map(move |name| number_in(name, prefix));
        let last = numbers("log-").max().unwrap_or(1);
        let first =
            (1..=last).rev().take_while(|it| names.contains(&segment_name(*it))).last().unwrap_or(last + 1);
        let mut bases = Vec::from_iter((first == 1).then(Manifest::default));
        for name in numbers("snapshot-").filter(|number| *number >= first).map(snapshot_name) {
            let file = disk.open(&name).map_err(|error| LoadError::of(&name, error))?;
            let snapshot = Manifest::read(file).map_err(|error| LoadError::of(&name, error))?;
            bases.extend(snapshot.parts.iter().all(|part| names.contains(&part.name())).then_some(snapshot));
        }
        let oldest = bases.first().ok_or_else(|| LoadError::Missing(segment_name(first - 1)))?;
        let needed = bases.last().map_or(0, |newest| newest.segment).max(1);
        let LastSegment { number: last, unsynced, .. } = LastSegment::find(&disk, needed, last)?;
        let log = Self {
            segments: oldest.segment.max(1)..=last,
            unsynced,
            disk,
            bases,
            rewinds: Rewinds::default(),
        };
        Ok(Self { rewinds: log.find_rewinds()?, ..log })
    }

    fn find_rewinds(&self) -> Result<Rewinds, LoadError> {
        let mut rewinds = Rewinds::default();
        for segment in self.segments.clone() {
            let name = segment_name(segment);
            // One process writes a segment, so its first block tells whether the others can have a rewind.
            let each = |number, block: &[u8]| match rewinds.add(number, block) {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            };
            let _ = self.replay_segment(segment, None, each).map_err(|error| LoadError::of(&name, error))?;
        }
        Ok(rewinds.finish())
    }

    /// The times around a cut of which a mirror's member has no state, because it has had changes of its own.
    pub fn gap_at(&self, cut: LogCut) -> Option<RangeInclusive<WallTime>> {
        let rewind = self.rewinds.found.iter().find(|rewind| match cut {
            LogCut::At(time) => rewind.gap.contains(&time),
            LogCut::Before(flush) => flush.group == rewind.block,
        });
        rewind.map(|rewind| rewind.gap.clone())
    }

    /// The time of the last group of a mirror's member.
    pub const fn latest(&self) -> WallTime {
        self.rewinds.latest
    }

    /// Passes each group from a segment on to `each`, with its segment and number, until that breaks.
    fn replay(
        &self,
        first: u64,
        mut each: impl FnMut(u64, u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<(), LoadError> {
        let mut expected = None;
        for segment in first.max(*self.segments.start())..=*self.segments.end() {
            let name = segment_name(segment);
            let each = |group, block: &[u8]| {
                steps(block).into_iter().try_for_each(|step| each(segment, group, step))
            };
            match self.replay_segment(segment, expected, each) {
                Ok(ControlFlow::Continue(next)) => expected = Some(next),
                Ok(ControlFlow::Break(())) => break,
                Err(error) => return Err(LoadError::of(&name, error)),
            }
        }
        Ok(())
    }

    /// Returns the number of the next group.
    fn replay_segment(
        &self,
        segment: u64,
        expected: Option<u64>,
        mut each: impl FnMut(u64, &[u8]) -> ControlFlow<()>,
    ) -> Result<ControlFlow<(), u64>, CellFileError> {
        let is_last = segment == *self.segments.end();
        let (mut file, mut next) = match open_segment(self.disk.open(&segment_name(segment))?)? {
            Some((file, first)) if expected.is_none_or(|expected| expected == first) => (file, first),
            None if is_last => return Ok(ControlFlow::Break(())),
            _ => return Err(CellFileError::Damaged(0)),
        };
        loop {
            let offset = file.offset;
            let block = match file.read()? {
                None if Some(segment) == self.unsynced || !is_last && file.is_at_end()? => {
                    return Ok(ControlFlow::Continue(next));
                }
                None if is_last && !file.knows_saved(next)? => return Ok(ControlFlow::Break(())),
                // The node may have written it meanwhile.
                None => file.read()?,
                block => block,
            };
            match block {
                Some((head, _)) if head.kind == BlockKind::End => return Ok(ControlFlow::Continue(next)),
                Some((head, records))
                    if head.number == next && Record::all(&records).all(|it| it.is_some()) =>
                {
                    if each(next, &records).is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                    next += 1;
                }
                _ => return Err(CellFileError::Damaged(offset)),
            }
        }
    }

    /// Passes the records of each group that no rewind has undone to `each`, and returns the flushes.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn read(&self, mut each: impl FnMut(&[u8])) -> Result<Vec<LoggedFlush>, LoadError> {
        let mut flushes = Vec::new();
        self.replay(0, |_, group, step| {
            let first = flushes.len();
            let lasting = self.rewinds.lasting(group, step);
            for record in lasting.iter().flat_map(|records| Record::all(records)) {
                if let Some(Record::Cleared { spaces, until, number }) = record {
                    flushes.push(LoggedFlush { time: until.wall(), spaces, group, number });
                }
            }
            flushes[first..].sort_by_key(|flush| flush.number);
            lasting.into_iter().for_each(&mut each);
            ControlFlow::Continue(())
        })?;
        Ok(flushes)
    }

    /// The time of the earliest state; `None` if nothing was ever changed.
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn earliest(&self) -> Result<Option<WallTime>, LoadError> {
        let mut latest = Some(self.bases[0].floor).filter(|floor| *floor > Stamp(0));
        for part in &self.bases[0].parts {
            read_part(&self.disk, part, |page| {
                latest = latest.max(stamps(page).max());
                Some(())
            })?;
        }
        if latest.is_none() {
            self.replay(0, |_, _, records| {
                latest = stamps(records).min();
                latest.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            })?;
        }
        Ok(latest.map(Stamp::wall))
    }

    /// The segment of a cut, and the lowest stamp after it.
    fn locate(&self, cut: LogCut) -> Result<(u64, Stamp), LoadError> {
        let mut segment_of_cut = None;
        let mut lowest = Stamp(u64::MAX);
        let time = cut.time().0;
        self.replay(0, |segment, group, records| {
            let later = match segment_of_cut {
                Some(_) => records.into(),
                None => match cut.split(group, records) {
                    Some([_, later]) => later,
                    None => return ControlFlow::Continue(()),
                },
            };
            segment_of_cut.get_or_insert(segment);
            // Older stamps are those of cells that have expired or were repaired.
            lowest = stamps(&later).filter(|it| it.wall().0 + DISORDER_MS >= time).fold(lowest, Stamp::min);
            let is_far = stamps(&later).any(|it| it.wall().0 > time + DISORDER_MS);
            if is_far { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((segment_of_cut.unwrap_or(*self.segments.end()), lowest))
    }

    /// Fills a store that `empty` makes with the state at a cut; `None` if no snapshot is that old. The cut
    /// must not be [in a gap](Self::gap_at).
    ///
    /// # Errors
    /// [`LoadError`].
    pub fn load(
        &self,
        cut: LogCut,
        filter: KeyFilter<'_>,
        empty: impl Fn() -> Store,
    ) -> Result<Option<Store>, LoadError> {
        let (segment, lowest_later) = self.locate(cut)?;
        for base in
            self.bases.iter().rev().filter(|base| base.segment <= segment && base.floor < lowest_later)
        {
            let store = empty();
            let mut loader = Loader::selecting(&store, filter);
            base.parts
                .iter()
                .try_for_each(|part| read_part(&self.disk, part, |page| loader.apply_page(page)))?;
            loader.end_snapshot(base.floor);
            if loader.latest() >= lowest_later || matches!(cut, LogCut::At(time) if base.floor.wall() > time)
            {
                continue;
            }
            self.replay(base.segment, |_, group, records| {
                let split = cut.split(group, records);
                loader.apply(split.as_ref().map_or(records, |[earlier, _]| earlier));
                split.map_or(ControlFlow::Continue(()), |_| ControlFlow::Break(()))
            })?;
            check_patched(std::slice::from_ref(&loader))?;
            loader.finish();
            return Ok(Some(store));
        }
        Ok(None)
    }
}

/// The segment with which the snapshot in a file of this name begins, if it is a manifest.
#[must_use]
pub fn snapshot_in(name: &str) -> Option<u64> {
    number_in(name, "snapshot-")
}

/// Whether a file of this name belongs to the snapshots or the log before `segment`.
#[must_use]
pub fn precedes(name: &str, segment: u64) -> bool {
    let of_part = || name.strip_prefix(PART)?.split_once('-')?.0.parse().ok();
    snapshot_in(name).or_else(|| number_in(name, "log-")).or_else(of_part).is_some_and(|it| it < segment)
}

impl Manifest {
    /// The files among `names` that neither this snapshot nor a later one needs.
    pub fn outdates<'n>(&self, names: impl Iterator<Item = &'n String>) -> impl Iterator<Item = &'n String> {
        let (listed, segment): (BTreeSet<_>, _) = (self.parts.iter().map(Part::name).collect(), self.segment);
        names.filter(move |name| precedes(name, segment) && !listed.contains(*name))
    }
}
