//! Reads the files of a running node again, to find damage while memory still has the values.
//!
//! Invariant: nothing is changed. Only complete files are read, and no snapshot may replace them meanwhile.

use crate::cell_file::CellFileError::Damaged;
use crate::disk::Disk;
use crate::load::{LoadError, newest_snapshot, read_part};
use crate::names::segment_name;
use crate::segment::{Segment, open_segment};

/// Checks every block that a restart would read before the segment `open`. `rest` is called after each one; if it
/// returns `false`, the check ends.
///
/// # Errors
/// The first file that is missing, damaged or unreadable.
pub fn scrub<D: Disk>(disk: &D, open: u64, mut rest: impl FnMut() -> bool) -> Result<(), LoadError> {
    let snapshot = newest_snapshot(disk)?;
    for part in &snapshot.parts {
        let mut goes_on = true;
        let read = read_part(disk, part, |_| {
            goes_on = rest();
            goes_on.then_some(())
        });
        if !goes_on {
            return Ok(());
        }
        read?;
    }
    for segment in snapshot.segment.max(1)..open {
        let name = segment_name(segment);
        let failed = |error| LoadError::of(&name, error);
        let (mut file, mut next) = open_named(disk, &name)?.ok_or_else(|| failed(Damaged(0)))?;
        while let Some((head, _)) = file.read().map_err(|error| failed(error.into()))? {
            next = head.number + 1;
            if !rest() {
                return Ok(());
            }
        }
        // A file may have been cut off between two blocks.
        let following = open_named(disk, &segment_name(segment + 1))?;
        if following.is_some_and(|(_, first)| first != next) || !file.is_at_end()? {
            return Err(failed(Damaged(file.offset)));
        }
    }
    Ok(())
}

fn open_named<D: Disk>(disk: &D, name: &str) -> Result<Option<Segment<D::File>>, LoadError> {
    disk.open(name).and_then(open_segment).map_err(|error| LoadError::of(name, error))
}
