//! Loads a store from its last snapshot and the commit log since then.
//!
//! Invariant: if this succeeds, the store has everything that was saved. Only the end of the last segment may be
//! incomplete: what follows its last whole group was never acknowledged, unless a later block or
//! [the noted end](Disk::noted_end) proves the contrary.

use std::io;

use crate::block::{BlockFile, BlockKind, SECTOR_BYTES};
use crate::cell_file::{CellFileError, NO_SEGMENT};
use crate::disk::{Disk, DiskFile, is_shortage, is_unreadable};
use crate::manifest::{Manifest, Part, remove_replaced};
use crate::names::{PART, number_in, segment_name, snapshot_name};
use crate::segment::{LastSegment, open_segment};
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

    /// Learns how many bytes of its file the next group has taken.
    fn record_read(&mut self, _bytes: u64) {}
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
    let newest = names.iter().filter_map(|name| number_in(name, "log-")).max().unwrap_or(0);
    let first = snapshot.segment;
    let LastSegment { number: last, unsynced, dropped } = LastSegment::find(disk, first, newest)?;
    let mut loaded = Loaded { segment: last, snapshot, ..Loaded::default() };
    // Without a snapshot the log begins with the first group.
    let mut expected = (first == NO_SEGMENT).then_some(1);
    let noted = disk.noted_end();
    // A note of an earlier segment is outdated: the next segment says where that one ends.
    let last_group_min = if noted.segment == last { noted.group } else { 0 };
    seeded_bug!(DamagedTailDropped => let last_group_min = 0);
    let mut incomplete = Vec::new();
    // A snapshot is begun after its first segment.
    for segment in first.max(1)..=last.max(first) {
        let name = segment_name(segment);
        let ending = match segment {
            _ if segment == last => Ending::After(last_group_min),
            _ if Some(segment) == unsynced => Ending::Unsynced,
            _ => Ending::Complete,
        };
        let read = load_segment(disk, segment, expected, ending, loader, &mut loaded);
        let end = read.map_err(|error| LoadError::of(&name, error))?;
        expected = Some(end.next);
        incomplete.extend(end.incomplete.map(|file| (name, file)));
    }
    loaded.group = expected.map_or(0, |next| next - 1);
    if noted.segment > last && noted.group > loaded.group {
        return Err(match (dropped, incomplete.pop()) {
            (None, _) => LoadError::Missing(segment_name(last + 1)),
            (_, Some((name, file))) if !file.is_at_end()? => LoadError::Damaged { name, offset: file.offset },
            (Some(dropped), _) => LoadError::Damaged { name: segment_name(dropped), offset: 0 },
        });
    }
    if let Some(name) = dropped.map(segment_name) {
        disk.remove(&name).map_err(|error| LoadError::of(&name, error))?;
    }
    for (name, mut file) in incomplete {
        file.restore().map_err(|error| LoadError::of(&name, error))?;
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

/// How a segment may end.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// With its last group, as it was on disk before a later group counted as synced.
    Complete,
    /// With anything behind its last group.
    Unsynced,
    /// Anywhere behind this group, because it is the last segment.
    After(u64),
}

/// The end of a segment that was loaded.
struct SegmentEnd<F> {
    /// The number of the group that follows.
    next: u64,
    /// The file, if it has yet to be [restored](BlockFile::restore).
    incomplete: Option<BlockFile<F>>,
}

/// Loads a segment; `expected` is the number of its first group, if that is known.
fn load_segment<D: Disk>(
    disk: &D,
    segment: u64,
    expected: Option<u64>,
    ending: Ending,
    loader: &mut impl Replay,
    loaded: &mut Loaded,
) -> Result<SegmentEnd<D::File>, CellFileError> {
    let damaged = CellFileError::Damaged;
    let open = |segment| disk.open(&segment_name(segment)).and_then(open_segment);
    // The last sector may hold further groups. If the next segment cannot say, its own damage is reported.
    let lacks_groups =
        |next| open(segment + 1).is_ok_and(|later| later.is_some_and(|(_, first)| first > next));
    let (mut file, mut next) = open(segment)?.ok_or(damaged(0))?;
    if expected.is_some_and(|expected| expected != next) {
        return Err(damaged(0));
    }
    let is_incomplete = loop {
        let offset = file.offset;
        match (file.read()?, ending) {
            (Some((head, content)), _) if head.kind == BlockKind::Records && head.number == next => {
                loader.record_read(file.offset - offset);
                loader.replay(content).ok_or(damaged(offset))?;
                next += 1;
            }
            (Some((head, _)), _) if head.kind == BlockKind::End && head.number + 1 == next => {
                loaded.has_ended = matches!(ending, Ending::After(_));
                break false;
            }
            (None, Ending::After(acknowledged)) if next > acknowledged && !file.knows_saved(next)? => {
                break true;
            }
            (None, Ending::Unsynced) => break true,
            (None, Ending::Complete) if file.is_at_end()? && !lacks_groups(next) => break false,
            _ => return Err(damaged(offset)),
        }
    };
    loaded.log_bytes += file.offset;
    Ok(SegmentEnd { next, incomplete: is_incomplete.then_some(file) })
}
