//! Reads the files of a running node again, to find damage while memory still has the values.
//!
//! Invariant: nothing is changed. Only complete files are read, and no snapshot may replace them meanwhile.

use crate::durability::block::BlockFile;
use crate::durability::disk::Disk;
use crate::durability::load::{LoadError, newest_snapshot, read_part};
use crate::durability::names::segment_name;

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
    let names = disk.names()?;
    for segment in snapshot.segment.max(1)..open {
        let name = segment_name(segment);
        if !names.contains(&name) {
            return Err(LoadError::Missing(name));
        }
        let Some((mut file, mut next)) = BlockFile::open(disk.open(&name)?)? else {
            return Err(LoadError::Damaged { name, offset: 0 });
        };
        while let Some((head, _)) = file.read()? {
            next = head.number + 1;
            if !rest() {
                return Ok(());
            }
        }
        // A file may have been cut off between two blocks.
        let following = BlockFile::open(disk.open(&segment_name(segment + 1))?)?;
        if following.is_some_and(|(_, first)| first != next) || !file.is_at_end()? {
            return Err(LoadError::Damaged { name, offset: file.offset });
        }
    }
    Ok(())
}
