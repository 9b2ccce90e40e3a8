//! Spares: segments that a snapshot has replaced, and that the commit log overwrites in the place of new files.
//!
//! A sync costs half as much if the blocks that it writes belong to the file already. In a new file that takes zeros
//! ahead of the log, so each byte is written twice.
//!
//! Invariant: no spare is ever loaded. It gets the name of a segment only when its new first block is on disk. That
//! block has a new id, by which all old blocks of the file are invalid.

use std::io;

use crate::disk::{Disk, DiskFile};
use crate::names::SPARE;

/// Makes a spare of a segment that is not needed any more.
///
/// # Errors
/// An I/O error.
pub fn keep_as_spare<D: Disk>(disk: &D, name: &str, segment: u64) -> io::Result<()> {
    disk.open(name)?.forget_cached();
    disk.rename(name, &format!("{SPARE}{segment:08}"))
}

/// The names of the spares, the oldest first.
pub(crate) fn names<D: Disk>(disk: &D) -> io::Result<Vec<String>> {
    let mut names = disk.names()?;
    names.retain(|name| name.starts_with(SPARE));
    names.sort();
    Ok(names)
}

/// Whether an error means that another thread has taken or removed a spare meanwhile.
pub(crate) fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound
}

/// Removes all spares; returns whether there were any.
///
/// # Errors
/// An I/O error.
pub fn remove_spares<D: Disk>(disk: &D) -> io::Result<bool> {
    let names = names(disk)?;
    for name in &names {
        disk.remove(name).or_else(|error| if is_gone(&error) { Ok(()) } else { Err(error) })?;
    }
    Ok(!names.is_empty())
}
