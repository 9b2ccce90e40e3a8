//! Loads a store from its last snapshot and the commit log since then.
//!
//! Invariant: if this succeeds, the store has everything that was saved. Only the end of the last segment may be
//! incomplete: what follows its last whole group was never acknowledged, unless a later block proves the contrary.

use std::io;

use crate::durability::block::{BlockFile, BlockKind, SECTOR_BYTES};
use crate::durability::snapshot::{SnapshotError, SnapshotReader};
use crate::durability::{Disk, DiskFile, UNFINISHED, number_in, remove_before, segment_name, snapshot_name};
use crate::store::Loader;

/// Where the commit log continues.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Loaded {
    /// The number of the last segment, or 0.
    pub segment: u64,
    /// The number of the last group.
    pub group: u64,
    /// Length of the log since the last snapshot.
    pub log_bytes: u64,
    /// Length of that snapshot.
    pub snapshot_bytes: u64,
    /// Whether the last process has ended its log.
    pub has_ended: bool,
}

/// Why the values of a node cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// A file cannot be read or written.
    #[error("cannot read the values of this node: {0}")]
    Io(#[from] io::Error),
    /// A file is missing.
    #[error(
        "{0} is missing: put it back, or restore the directory from a backup; without that file acknowledged writes \
         are lost"
    )]
    Missing(String),
    /// A file is damaged where it was on disk.
    #[error(
        "{name} is damaged at byte {offset}, where acknowledged writes were: restore the directory from a backup, or \
         remove it to start without values"
    )]
    Damaged {
        /// The file.
        name: String,
        /// Where the damage begins.
        offset: u64,
    },
}

/// The receiver of the saved groups of records, in their order.
pub trait Replay {
    /// Applies a group; `None` if it is malformed.
    fn replay(&mut self, group: Vec<u8>) -> Option<()>;
}

impl Replay for Loader<'_> {
    fn replay(&mut self, group: Vec<u8>) -> Option<()> {
        self.apply(&group)
    }
}

/// Loads a store, and repairs the end of the log.
///
/// # Errors
/// [`LoadError`]. The files are as they were.
pub fn load<D: Disk>(disk: &D, loader: &mut impl Replay) -> Result<Loaded, LoadError> {
    let names = disk.names()?;
    let last = |prefix| names.iter().filter_map(|name| number_in(name, prefix)).max();
    let snapshot = last("snapshot-");
    let mut loaded = Loaded { segment: last("log-").unwrap_or(0), ..Loaded::default() };
    let first = snapshot.unwrap_or(1);
    if let Some(number) = snapshot {
        loaded.snapshot_bytes = load_snapshot(disk, number, loader)?;
    }
    // Without a snapshot the log begins with the first group.
    let mut expected = snapshot.is_none().then_some(1);
    // A snapshot is begun after its first segment.
    for segment in first..=loaded.segment.max(snapshot.unwrap_or(0)) {
        let name = segment_name(segment);
        if !names.contains(&name) {
            return Err(LoadError::Missing(name));
        }
        let is_last = segment == loaded.segment;
        expected = Some(load_segment(disk, &name, expected, is_last, loader, &mut loaded)?);
    }
    loaded.group = expected.map_or(0, |next| next - 1);
    // A process may have ended between the end of a snapshot and the removal of what it replaced.
    remove_before(disk, first)?;
    if names.iter().any(|name| name == UNFINISHED) {
        disk.remove(UNFINISHED)?;
    }
    Ok(loaded)
}

/// Returns the length of the snapshot.
fn load_snapshot<D: Disk>(disk: &D, number: u64, loader: &mut impl Replay) -> Result<u64, LoadError> {
    let name = &snapshot_name(number);
    let damaged = |offset| LoadError::Damaged { name: name.to_owned(), offset };
    let failed = |error| match error {
        SnapshotError::Io(error) => LoadError::Io(error),
        SnapshotError::Damaged(offset) => damaged(offset),
    };
    let mut snapshot = SnapshotReader::open(disk.open(name)?).map_err(failed)?;
    if snapshot.segment() != number {
        return Err(damaged(0));
    }
    loop {
        let offset = snapshot.offset();
        let Some(page) = snapshot.page().map_err(failed)? else { return Ok(snapshot.offset()) };
        loader.replay(page).ok_or_else(|| damaged(offset))?;
    }
}

/// Loads a segment; `expected` is the number of its first group, if that is known. Returns the number of the next one.
fn load_segment<D: Disk>(
    disk: &D,
    name: &str,
    expected: Option<u64>,
    is_last: bool,
    loader: &mut impl Replay,
    loaded: &mut Loaded,
) -> Result<u64, LoadError> {
    let damaged = |offset| LoadError::Damaged { name: name.to_owned(), offset };
    let Some((mut file, first)) = BlockFile::open(disk.open(name)?)? else {
        // The process ended before the segment had begun: nothing follows its first block until that is on disk.
        let is_unused = is_last && disk.open(name)?.length()? <= SECTOR_BYTES;
        let Some(next) = expected.filter(|_| is_unused) else { return Err(damaged(0)) };
        disk.remove(name)?;
        loaded.segment -= 1;
        return Ok(next);
    };
    if expected.is_some_and(|expected| expected != first) {
        return Err(damaged(0));
    }
    let mut next = first;
    loop {
        let offset = file.offset;
        match file.read()? {
            Some((head, content)) if head.kind == BlockKind::Records && head.number == next => {
                loader.replay(content).ok_or_else(|| damaged(offset))?;
                next += 1;
            }
            Some((head, _)) if head.kind == BlockKind::End && head.number + 1 == next => {
                loaded.has_ended = is_last;
                break;
            }
            Some(_) => return Err(damaged(offset)),
            None if is_last && !file.knows_saved(next)? => {
                file.restore()?;
                break;
            }
            // Segments before the last one were on disk when the next one began; they end with their last group.
            None if !is_last && file.is_at_end()? => break,
            None => return Err(damaged(offset)),
        }
    }
    loaded.log_bytes += file.offset;
    Ok(next)
}
