//! Reads the files of a running node again, to find damage while memory still has the values.
//!
//! Invariant: nothing is changed. Only complete files are read, and no snapshot may replace them meanwhile.

use crate::durability::block::{BlockFile, BlockKind};
use crate::durability::{Disk, LoadError, number_in, segment_name, snapshot_name};

/// Checks every block that a restart would read before the segment `open`. `rest` is called after each one; if it
/// returns `false`, the check ends.
///
/// # Errors
/// The first file that is missing, damaged or unreadable.
pub fn scrub<D: Disk>(disk: &D, open: u64, mut rest: impl FnMut() -> bool) -> Result<(), LoadError> {
    let names = disk.names()?;
    let snapshot = names.iter().filter_map(|name| number_in(name, "snapshot-")).max();
    for name in snapshot.map(snapshot_name).into_iter().chain((snapshot.unwrap_or(1)..open).map(segment_name))
    {
        if !names.contains(&name) {
            return Err(LoadError::Missing(name));
        }
        let Some((mut file, first)) = BlockFile::open(disk.open(&name)?)? else {
            return Err(LoadError::Damaged { name, offset: 0 });
        };
        let mut last = None;
        while let Some((head, _)) = file.read()? {
            last = Some(head);
            if !rest() {
                return Ok(());
            }
        }
        // A file may have been cut off between two blocks.
        let is_complete = match number_in(&name, "log-") {
            Some(segment) => {
                let next = BlockFile::open(disk.open(&segment_name(segment + 1))?)?;
                next.is_none_or(|(_, next)| next == last.map_or(first, |last| last.number + 1))
            }
            None => last.is_some_and(|last| last.kind == BlockKind::End),
        };
        if !is_complete || !file.is_at_end()? {
            return Err(LoadError::Damaged { name, offset: file.offset });
        }
    }
    Ok(())
}
