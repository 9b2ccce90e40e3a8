//! Loads what can still be read of damaged files.
//!
//! Invariant: nothing is changed, and only blocks with a valid checksum are used. A key has a value that it once had,
//! but it may be an old one, and a removed key may be back.

use std::io;

use crate::block::{BlockFile, BlockKind};
use crate::disk::{Disk, DiskFile};
use crate::load::{LoadError, Loaded, newest_snapshot};
use crate::names::{PART, number_in, segment_name};
use annulus_store::Loader;

/// Loads every valid block of the snapshot and of the log.
///
/// # Errors
/// An I/O error.
pub fn salvage<D: Disk>(disk: &D, loader: &mut Loader<'_>) -> io::Result<Loaded> {
    let mut names = disk.names()?;
    names.sort();
    let snapshot = match newest_snapshot(disk) {
        Err(LoadError::Io(source) | LoadError::Unusable { source, .. }) => return Err(source),
        snapshot => snapshot.unwrap_or_default(),
    };
    let mut parts: Vec<_> = snapshot.parts.iter().map(|part| (part.name(), Some(part.id))).collect();
    if parts.is_empty() {
        parts.extend(names.iter().filter(|name| name.starts_with(PART)).map(|name| (name.clone(), None)));
    }
    for (name, id) in parts.iter().filter(|(name, _)| names.contains(name)) {
        each_block(disk.open(name)?, *id, |_, page| _ = loader.apply_page(page))?;
    }
    loader.end_snapshot(snapshot.floor);
    let mut loaded = Loaded::default();
    for segment in names.iter().filter_map(|name| number_in(name, "log-")) {
        if segment >= snapshot.segment {
            each_block(disk.open(&segment_name(segment))?, None, |number, group| {
                loaded.group = loaded.group.max(number);
                let _ = loader.apply(group);
            })?;
        }
    }
    Loader::reload_unpatched(std::slice::from_mut(loader), |again| salvage(disk, again))?;
    // The next snapshot must get the highest number.
    let numbers =
        names.iter().filter_map(|name| number_in(name, "log-").or_else(|| number_in(name, "snapshot-")));
    loaded.segment = numbers.max().unwrap_or(0);
    Ok(loaded)
}

/// Passes the number and the records of each valid block to `apply`.
fn each_block(file: impl DiskFile, id: Option<u64>, mut apply: impl FnMut(u64, &[u8])) -> io::Result<()> {
    // What a newer release has written must not be taken for damage.
    if let Err(error) = BlockFile::open(file.share()?)
        && error.kind() == io::ErrorKind::Unsupported
    {
        return Err(error);
    }
    let mut file = BlockFile::open_damaged(file, id);
    while let Some((head, records)) = file.read_next_valid()? {
        if head.kind == BlockKind::Records {
            apply(head.number, &records);
        }
    }
    Ok(())
}
