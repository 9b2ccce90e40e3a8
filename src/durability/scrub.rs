//! Reads the files of a running node again, to find damage while memory still has the values.
//!
//! Invariant: nothing is changed. Only complete files are read, and no snapshot may replace them meanwhile.

use crate::durability::block::BlockFile;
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
        let Some((mut file, _)) = BlockFile::open(disk.open(&name)?)? else {
            return Err(LoadError::Damaged { name, offset: 0 });
        };
        while !file.is_at_end()? {
            if file.read()?.is_none() {
                return Err(LoadError::Damaged { name, offset: file.offset });
            }
            if !rest() {
                return Ok(());
            }
        }
    }
    Ok(())
}
