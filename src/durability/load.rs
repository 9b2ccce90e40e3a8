//! Loads a store from its last snapshot and the commit log since then.
//!
//! Invariant: if this succeeds, the store has everything that was saved. Only the end of the last segment may be
//! incomplete: what follows its last whole group was never acknowledged, unless a later block or
//! [the noted end](Disk::noted_end) proves the contrary.

use std::io;

use crate::block::{BlockFile, BlockKind, SECTOR_BYTES};
use crate::cell_file::{CellFileError, NO_SEGMENT};
use crate::disk::{Disk, DiskFile, is_shortage, is_unreadable};
use crate::format::Format;
use crate::manifest::{Manifest, Part, remove_replaced};
use crate::names::{PART, number_in, segment_name, snapshot_name};
use annulus_core::seeded_bug::seeded_bug;
use annulus_store::Loader;

/// Where the commit log continues.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Loaded {
    /// The number of the last segment, or 0.
    pub segment: u64,
    /// The number of the last group.
    pub group: u64,
    /// Length of the log since the last snapshot.
    pub log_bytes: u64,
    /// That snapshot.
    pub snapshot: Manifest,
    /// Whether the last process has ended its log.
    pub has_ended: bool,
}

/// Why the values of a node cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The directory cannot be listed or changed.
    #[error("cannot read the values of this node: {0}")]
    Io(#[from] io::Error),
    /// A file cannot be read or written.
    #[error("cannot use {name}: {source}")]
    Unusable {
        /// The file.
        name: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The disk cannot read a sector of a file.
    #[error(
        "the disk cannot read {0}: copy the directory to another disk, restore it from a backup, or use --accept-loss \
         to go on with what can be read"
    )]
    Unreadable(String),
    /// A file is missing.
    #[error(
        "{0} is missing: put it back, restore the directory from a backup, or use --accept-loss to go on without the \
         acknowledged writes in that file"
    )]
    Missing(String),
    /// A file is damaged where it was on disk.
    #[error(
        "{name} is damaged at byte {offset}, where acknowledged writes were: restore the directory from a backup, or \
         use --accept-loss to go on with what can be read"
    )]
    Damaged {
        /// The file.
        name: String,
        /// Where the damage begins.
        offset: u64,
    },
    /// The log has patches of so many keys whose values no file has.
    #[error(
        "the log changes {0} values that the snapshot lacks: restore the directory from a backup, or use \
         --accept-loss to go on with earlier values of these keys"
    )]
    Unpatched(usize),
}

impl LoadError {
    /// What was found, without advice.
    #[must_use]
    pub fn finding(&self) -> String {
        match self {
            Self::Damaged { name, offset } => format!("{name} is damaged at byte {offset}"),
            Self::Missing(name) => format!("{name} is missing"),
            Self::Unreadable(name) => format!("the disk cannot read {name}"),
            Self::Unpatched(keys) => format!("the log changes {keys} values that the snapshot lacks"),
            Self::Io(_) | Self::Unusable { .. } => self.to_string(),
        }
    }

    /// Whether the system has lacked descriptors, threads or memory, which says nothing about the files.
    #[must_use]
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Io(source) | Self::Unusable { source, .. } if is_shortage(source))
    }

    /// The error in the file with this name.
    pub(crate) fn of(name: &str, error: impl Into<CellFileError>) -> Self {
        let name = name.to_owned();
        match error.into() {
            CellFileError::Io(error) if error.kind() == io::ErrorKind::NotFound => Self::Missing(name),
            CellFileError::Io(error) if is_unreadable(&error) => Self::Unreadable(name),
            CellFileError::Io(source) => Self::Unusable { name, source },
            CellFileError::Damaged(offset) => Self::Damaged { name, offset },
        }
    }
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
/// [`LoadError`], here and below. The files are as they were.
pub fn load<D: Disk>(disk: &D, loader: &mut Loader<'_>) -> Result<Loaded, LoadError> {
    let snapshot = newest_snapshot(disk)?;
    for part in &snapshot.parts {
        read_part(disk, part, |page| loader.apply_page(page))?;
    }
    loader.end_snapshot(snapshot.floor);
    let loaded = load_log(disk, snapshot, loader)?;
    Loader::reload_unpatched(std::slice::from_mut(loader), |again| load(disk, again))?;
    check_patched(std::slice::from_ref(loader)).map(|()| loaded)
}

/// Checks, after the last group, that all patches have found their bases.
///
/// # Errors
/// [`LoadError::Unpatched`].
pub fn check_patched(loaders: &[Loader<'_>]) -> Result<(), LoadError> {
    match loaders.iter().map(Loader::unpatched_keys).sum() {
        0 => Ok(()),
        keys => Err(LoadError::Unpatched(keys)),
    }
}

/// The first step of that: reads the manifest.
///
/// # Errors
/// [`LoadError`].
pub fn newest_snapshot<D: Disk>(disk: &D) -> Result<Manifest, LoadError> {
    let names = disk.names()?;
    let numbers = |prefix| names.iter().filter_map(move |name| number_in(name, prefix));
    let Some(number) = numbers("snapshot-").max() else {
        // The parts of a first snapshot that is not complete come with the whole log.
        let first = numbers("log-").min().unwrap_or(0);
        let is_missing = first != 1 && names.iter().any(|name| name.starts_with(PART));
        return if is_missing {
            Err(LoadError::Missing(snapshot_name(first)))
        } else {
            Ok(Manifest::default())
        };
    };
    let name = snapshot_name(number);
    let file = disk.open(&name).map_err(|error| LoadError::of(&name, error))?;
    let snapshot = Manifest::read(file).map_err(|error| LoadError::of(&name, error))?;
    let is_valid = snapshot.segment == number && snapshot.covers_the_ring();
    if is_valid { Ok(snapshot) } else { Err(LoadError::Damaged { name, offset: 0 }) }
}

/// The second step: passes each page of a part to `apply`, which returns `None` if it is malformed.
///
/// # Errors
/// [`LoadError`].
pub fn read_part<D: Disk>(
    disk: &D,
    part: &Part,
    mut apply: impl FnMut(&[u8]) -> Option<()>,
) -> Result<(), LoadError> {
    let name = part.name();
    let file = disk.open(&name).map_err(|error| LoadError::of(&name, error))?;
    let failed = |error| LoadError::of(&name, error);
    let mut pages = part.open(file).map_err(failed)?;
    loop {
        let offset = pages.offset();
        let Some(page) = pages.page().map_err(failed)? else { return Ok(()) };
        apply(&page).ok_or_else(|| failed(CellFileError::Damaged(offset)))?;
    }
}

/// The last step: replays the log that follows the snapshot.
///
/// # Errors
/// [`LoadError`].
pub fn load_log<D: Disk>(
    disk: &D,
    snapshot: Manifest,
    loader: &mut impl Replay,
) -> Result<Loaded, LoadError> {
    let names = disk.names()?;
    let last = names.iter().filter_map(|name| number_in(name, "log-")).max().unwrap_or(0);
    let first = snapshot.segment;
    let mut loaded = Loaded { segment: last, snapshot, ..Loaded::default() };
    // Without a snapshot the log begins with the first group.
    let mut expected = (first == NO_SEGMENT).then_some(1);
    let noted = disk.noted_end();
    // A note of an earlier segment is outdated: the next segment says where that one ends.
    let last_group_min = if noted.segment == last { noted.group } else { 0 };
    seeded_bug!(DamagedTailDropped => let last_group_min = 0);
    // A snapshot is begun after its first segment.
    for segment in first.max(1)..=last.max(first) {
        let name = segment_name(segment);
        let ends_from = (segment == last).then_some(last_group_min);
        let next = load_segment(disk, &name, expected, ends_from, loader, &mut loaded);
        expected = Some(next.map_err(|error| LoadError::of(&name, error))?);
    }
    loaded.group = expected.map_or(0, |next| next - 1);
    if noted.segment > last && noted.group > loaded.group {
        return Err(LoadError::Missing(segment_name(last + 1)));
    }
    // A process may have ended between the end of a snapshot and the removal of what it replaced.
    remove_replaced(disk, &loaded.snapshot, false)?;
    Ok(loaded)
}

/// Whether the last process has ended its log, without reading that.
///
/// # Errors
/// An I/O error.
pub fn has_ended<D: Disk>(disk: &D) -> io::Result<bool> {
    let last = disk.names()?.iter().filter_map(|name| number_in(name, "log-")).max().unwrap_or(0);
    let segment = disk.open(&segment_name(last))?;
    let length = segment.length()?;
    let Some((mut file, _)) = BlockFile::open(segment)? else { return Ok(false) };
    file.offset = length - SECTOR_BYTES;
    Ok(file.read()?.is_some_and(|(head, _)| head.kind == BlockKind::End))
}

/// Loads a segment; `expected` is the number of its first group, if that is known. Returns the number of the next one.
///
/// Only the last segment has `ends_from`: it may be cut off anywhere behind that group.
fn load_segment<D: Disk>(
    disk: &D,
    name: &str,
    expected: Option<u64>,
    ends_from: Option<u64>,
    loader: &mut impl Replay,
    loaded: &mut Loaded,
) -> Result<u64, CellFileError> {
    let damaged = CellFileError::Damaged;
    let is_last = ends_from.is_some();
    let may_lack = |group: u64| ends_from.is_some_and(|acknowledged| group > acknowledged);
    let Some((mut file, first)) = BlockFile::open(disk.open(name)?)? else {
        // The process ended before the segment had begun: nothing follows its first block until that is on disk.
        let is_unused = is_last && disk.open(name)?.length()? <= SECTOR_BYTES;
        let Some(next) = expected.filter(|next| is_unused && may_lack(*next)) else { return Err(damaged(0)) };
        disk.remove(name)?;
        loaded.segment -= 1;
        return Ok(next);
    };
    file.require(Format::Records)?;
    if expected.is_some_and(|expected| expected != first) {
        return Err(damaged(0));
    }
    let mut next = first;
    loop {
        let offset = file.offset;
        match file.read()? {
            Some((head, content)) if head.kind == BlockKind::Records && head.number == next => {
                loader.replay(content).ok_or(damaged(offset))?;
                next += 1;
            }
            Some((head, _)) if head.kind == BlockKind::End && head.number + 1 == next => {
                loaded.has_ended = is_last;
                break;
            }
            Some(_) => return Err(damaged(offset)),
            None if may_lack(next) && !file.knows_saved(next)? => {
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
