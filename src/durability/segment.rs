//! Prepares and opens the segments of the commit log, and finds the one in which it ends.
//!
//! A running log *prepares* its next segment while groups still go to the present one, so the first block of that file
//! cannot name its first group. A second block does so when the segment *begins*.
//!
//! Invariant: the sync that covers a group of a prepared segment has completed the segment before it, and no further
//! segment is prepared until then. So a loss of power can cut the log in either of the two newest files, and in no
//! earlier one.

use std::io;

use crate::block::{BlockFile, BlockHead, BlockKind, SECTOR_BYTES};
use crate::disk::{Disk, DiskFile};
use crate::format::Format;
use crate::load::LoadError;
use crate::names::segment_name;
use crate::spares;

/// Stands for the first group in the first block of a prepared segment.
const PREPARED: u64 = 0;

/// The order to prepare a segment, which any thread can carry out while groups are written.
#[must_use]
pub struct NextSegment<D> {
    pub(crate) disk: D,
    pub(crate) number: u64,
    pub(crate) id: u64,
}

/// A segment whose name and first block are on disk.
#[must_use]
pub struct PreparedSegment<F> {
    pub(crate) number: u64,
    pub(crate) file: BlockFile<F>,
    /// A second handle of the file, for syncs.
    pub(crate) handle: F,
}

impl<D: Disk> NextSegment<D> {
    /// Creates the file, or takes a spare for it. That waits for two syncs.
    ///
    /// # Errors
    /// An I/O error. If it [is passing](crate::is_passing), the log can go on in its present segment.
    pub fn prepare(self) -> io::Result<PreparedSegment<D::File>> {
        let name = segment_name(self.number);
        let in_spare = |spare: Option<String>| {
            let spare = spare.ok_or(io::ErrorKind::NotFound)?;
            let prepared = self.prepare_in(self.disk.open(&spare)?, PREPARED)?;
            self.disk.rename(&spare, &name).map(|()| prepared)
        };
        match in_spare(spares::names(&self.disk)?.into_iter().next()) {
            Err(error) if spares::is_gone(&error) => self.prepare_in(self.disk.create(&name)?, PREPARED),
            prepared => prepared,
        }
    }

    /// Writes the first block, which names the `first` group.
    pub(crate) fn prepare_in(&self, file: D::File, first: u64) -> io::Result<PreparedSegment<D::File>> {
        let (length, handle) = (file.length()?, file.share()?);
        let mut file = BlockFile::begin_over(file, length, Format::Log, self.id, first)?;
        // Under the name of a segment, the old first block of a spare would be damage.
        file.sync().map(|()| PreparedSegment { number: self.number, file, handle })
    }
}

/// A segment that is open behind its beginning, and the number of its first group.
pub(crate) type Segment<F> = (BlockFile<F>, u64);

/// Opens a segment; `None` if its beginning is invalid or missing.
pub(crate) fn open_segment<F: DiskFile>(file: F) -> io::Result<Option<Segment<F>>> {
    let Some((mut file, first)) = BlockFile::open(file)? else { return Ok(None) };
    if file.format != Format::Log {
        file.require(Format::Records)?;
    }
    let first = if is_prepared(&file, first) { read_beginning(&mut file)? } else { Some(first) };
    Ok(first.map(|first| (file, first)))
}

fn is_prepared<F>(file: &BlockFile<F>, first: u64) -> bool {
    file.format == Format::Log && first == PREPARED
}

/// Reads the second block of a prepared segment, and returns the first group.
fn read_beginning<F: DiskFile>(file: &mut BlockFile<F>) -> io::Result<Option<u64>> {
    Ok(match file.read()? {
        Some((BlockHead { kind: BlockKind::Begin, number, .. }, _)) => Some(number),
        _ => None,
    })
}

/// The segment in which the log ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LastSegment {
    pub(crate) number: u64,
    /// The segment before it, if that has all its groups but may not have been completed and synced.
    pub(crate) unsynced: Option<u64>,
    /// A newer file that does not continue the log, and shows no sign that anything in it was saved.
    pub(crate) dropped: Option<u64>,
}

impl LastSegment {
    /// Examines the `newest` file of a log that needs its segments from `first` on. Damage is left to whoever reads the
    /// segments.
    pub(crate) fn find<D: Disk>(disk: &D, first: u64, newest: u64) -> Result<Self, LoadError> {
        let is_last = Self { number: newest, unsynced: None, dropped: None };
        if newest <= first {
            return Ok(is_last);
        }
        let is_dropped = Self { number: newest - 1, unsynced: None, dropped: Some(newest) };
        let name = segment_name(newest);
        let failed = |error| LoadError::of(&name, error);
        let file = disk.open(&name).map_err(failed)?;
        let length = file.length().map_err(failed)?;
        let mut file = match BlockFile::open(file).map_err(failed)? {
            // Nothing follows the first block until that is on disk.
            None if length <= SECTOR_BYTES => return Ok(is_dropped),
            Some((file, first)) if is_prepared(&file, first) => file,
            _ => return Ok(is_last),
        };
        let begins_with = read_beginning(&mut file).map_err(failed)?;
        if begins_with.map_or(Ok(false), |group| file.knows_saved(group)).map_err(failed)? {
            return Ok(is_last);
        }
        let Some(next) = group_after(disk, newest - 1)? else { return Ok(is_last) };
        file.offset = SECTOR_BYTES;
        Ok(match begins_with {
            Some(group) if group == next => Self { unsynced: Some(newest - 1), ..is_last },
            Some(group) if group < next => is_last,
            _ if file.knows_saved(next).map_err(failed)? => is_last,
            _ => is_dropped,
        })
    }
}

/// The number that follows the valid groups of a segment; `None` if its beginning is invalid.
fn group_after<D: Disk>(disk: &D, segment: u64) -> Result<Option<u64>, LoadError> {
    let name = segment_name(segment);
    let read = || {
        let Some((mut file, mut next)) = open_segment(disk.open(&name)?)? else { return Ok(None) };
        while let Some((BlockHead { kind: BlockKind::Records, number, .. }, _)) = file.read()? {
            next = number.saturating_add(1);
        }
        io::Result::Ok(Some(next))
    };
    read().map_err(|error| LoadError::of(&name, error))
}
