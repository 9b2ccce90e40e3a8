//! Finds out whether the log in a directory, or in a copy of it, reaches as far as its node has written it.
//!
//! Invariant: a log that ends before its note says always has a shortfall. It passes for the copy of a running
//! node only if it ends between two blocks and is no newer than the note. An interrupted transfer leaves the opposite:
//! the file that it has cut is the last one that it has written.

use std::fs::{self, File};
use std::path::Path;

use crate::ValuesError;
use crate::files::Directory;
use crate::inspect::ReadOnly;
use annulus_durability::layout::{ACKNOWLEDGED, LOCK};
use annulus_durability::{LogEnding, LogTail, Note, segment_name};
use annulus_machine::files::VALUES;

/// Why a log lacks its last writes, or may.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Shortfall {
    /// The segment with this name is damaged.
    #[error("{0} is cut off or missing, so the last writes are gone")]
    Cut(String),
    /// The note is ahead by so many groups.
    #[error("the log lacks {0} groups of writes: it was copied while its node was writing, or is cut off")]
    Behind(u64),
    /// Nothing says how far it should reach.
    #[error(
        "the log may be cut off: its end is not marked, and the file `acknowledged` is missing or damaged"
    )]
    Unknown,
}

impl Shortfall {
    /// That of a `--data-dir`, whose node may run.
    pub fn of(data_dir: &Path) -> Result<Option<Self>, ValuesError> {
        let path = data_dir.join(VALUES);
        // A node writes the note after the log, so it must be read first.
        let valid = Note::read(&path, File::open(path.join(LOCK)).ok().as_ref());
        let noted = valid.or_else(|| Note::read_copied(&path)).map(Note::synced);
        let LogTail { end, ending } = LogTail::find(&ReadOnly::at(path.clone()))
            .map_err(|source| ValuesError::Directory { path: path.clone(), source })?;
        let name = segment_name(end.segment.max(1));
        let written = |name: &str| fs::metadata(path.join(name)).and_then(|file| file.modified()).ok();
        Ok(match (noted, ending) {
            (Some(noted), _) if noted.segment < end.segment || noted.group <= end.group => None,
            (Some(noted), _) if noted.segment > end.segment => Some(Self::Cut(segment_name(noted.segment))),
            (Some(noted), LogEnding::Open) if valid.is_none() && written(&name) <= written(ACKNOWLEDGED) => {
                Some(Self::Behind(noted.group - end.group))
            }
            (_, LogEnding::Marked) => None,
            (None, LogEnding::Open) => Some(Self::Unknown),
            (Some(_), _) | (None, LogEnding::Torn) => Some(Self::Cut(name)),
        })
    }

    /// The same, but a cut is an error.
    pub fn unless_cut(data_dir: &Path) -> Result<Option<Self>, ValuesError> {
        match Self::of(data_dir)? {
            Some(cut @ Self::Cut(_)) => Err(ValuesError::NotKept(format!(
                "{}: {cut}: copy the directory again, or use --accept-loss to go on with what can be read",
                data_dir.display()
            ))),
            other => Ok(other),
        }
    }
}

/// Refuses a copied `--data-dir` whose own note says that its log lacks writes. A standalone node has no other source
/// of them.
///
/// # Errors
/// [`ValuesError::NotKept`]. All other errors are left to the loading.
pub fn check_copy(data_dir: &Path) -> Result<(), ValuesError> {
    let path = data_dir.join(VALUES);
    let is_copy = Note::read(&path, File::open(path.join(LOCK)).ok().as_ref()).is_none()
        && Note::read_copied(&path).is_some();
    if is_copy && let Ok(Some(shortfall)) = Shortfall::of(data_dir) {
        return Err(ValuesError::NotKept(format!(
            "{}: {shortfall}: stop the node and copy its directory again, or start once with --accept-loss",
            path.display()
        )));
    }
    Ok(())
}

/// Logs the shortfall of a copy on which a node starts. Without a valid note that is no proof of damage.
pub(super) fn warn_of_copy(data_dir: &Path, disk: &Directory) {
    if Note::read(disk.path(), Some(disk.lock())).is_none()
        && let Ok(Some(shortfall)) = Shortfall::of(data_dir)
    {
        tracing::warn!("{}: {shortfall}", disk.path().display());
    }
}
