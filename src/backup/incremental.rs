//! Incremental backups: directories that share their unchanged files by hard links.
//!
//! Invariant: each directory is complete by itself, so any of them can be removed or copied. Its list is written last.
//! The files of an earlier backup are shared only after they were read and found intact.
//!
//! ```text
//! Monday/    list  part 1 (all keys)
//! Tuesday/   list  part 1 (link)      part 2 (changes, removals)
//! Wednesday/ list  part 1 (link)      part 2 (link)               part 3 (changes, removals)
//! ```

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::copy::{BackupError, Copied, copy_keys};
use super::file::{Found, KeyFile, KeyFileError};
use super::layers::{Layers, Unmet};
use crate::client::ClusterClient;
use crate::config::durability::PAGE_BYTES;
use crate::durability::{CellFileError, CellFileWriter, Manifest, NO_SEGMENT, Part};
use crate::protocol::record::Record;
use crate::store::Records;
use crate::types::Stamp;

/// The name of the manifest.
const LIST: &str = "list";

/// A backup has at most this number of parts.
const PARTS_MAX: usize = 32;

/// Whether a path is the directory of an incremental backup.
#[must_use]
pub fn is_incremental(path: &Path) -> bool {
    path.join(LIST).is_file()
}

/// Creates a file that only its owner can read. It never overwrites a file or follows a link.
///
/// # Errors
/// An I/O error.
pub fn create_new(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(path)
}

fn open_in<R>(
    directory: &Path,
    name: &str,
    read: impl FnOnce(File) -> Result<R, CellFileError>,
) -> Result<R, KeyFileError> {
    let path = directory.join(name);
    // Opening a pipe would wait.
    let file = if path.is_file() { File::open(path) } else { Err(io::Error::other("it is missing")) };
    file.map_err(CellFileError::Io)
        .and_then(read)
        .map_err(|source| KeyFileError::Part { name: name.into(), source })
}

fn parts_of(directory: &Path) -> Result<Vec<Part>, KeyFileError> {
    let list = open_in(directory, LIST, Manifest::read)?;
    let is_backup = list.segment == NO_SEGMENT && (1..=PARTS_MAX).contains(&list.parts.len());
    if is_backup { Ok(list.parts) } else { Err(KeyFileError::Other) }
}

/// Opens an incremental backup.
///
/// # Errors
/// [`KeyFileError`].
pub fn open_incremental(directory: &Path) -> Result<KeyFile<File>, KeyFileError> {
    let parts = parts_of(directory)?;
    let files = parts.iter().map(|part| open_in(directory, &part.name(), |file| part.open(file)));
    let layers = Layers::new(files.collect::<Result<_, _>>()?);
    Ok(KeyFile::backup(layers, parts.iter().map(Part::name).collect()))
}

/// The backup that the next one continues; by default there is no such one.
#[derive(Default, Debug)]
pub struct Earlier {
    directory: PathBuf,
    parts: Vec<Part>,
    keys: Unmet,
}

impl Earlier {
    /// Reads and checks a backup. It is not continued if its changes have become many, or longer than its first part.
    ///
    /// # Errors
    /// [`KeyFileError`].
    pub fn read(directory: &Path) -> Result<Self, KeyFileError> {
        let parts = parts_of(directory)?;
        if parts.len() == PARTS_MAX || parts[1..].iter().map(|part| part.bytes).sum::<u64>() > parts[0].bytes
        {
            return Ok(Self::default());
        }
        let mut keys = Unmet::default();
        for found in open_incremental(directory)? {
            if let Found::Key(key) = found? {
                keys.add(&key);
            }
        }
        Ok(Self { directory: directory.into(), parts, keys })
    }

    /// Writes a removal of each key that was not met, and returns their number.
    fn write_removals(&mut self, file: &mut CellFileWriter<File>) -> Result<u64, BackupError> {
        if self.keys.is_empty() {
            return Ok(0);
        }
        let (mut records, mut count) = (Records::default(), 0);
        for found in open_incremental(&self.directory)? {
            if let Found::Key(saved) = found?
                && self.keys.meet(&saved.key)
            {
                records.push(&Record::Dropped { key: &saved.key, until: Stamp(0), number: 0 });
                count += 1;
            }
            if records.bytes() >= PAGE_BYTES {
                file.write(&std::mem::take(&mut records))?;
            }
        }
        file.write(&records)?;
        Ok(count)
    }

    fn share_with(&self, directory: &Path) -> io::Result<()> {
        for name in self.parts.iter().map(Part::name) {
            let (from, to) = (self.directory.join(&name), directory.join(&name));
            if fs::hard_link(&from, &to).is_err() {
                // Some file systems have no links.
                fs::copy(&from, &to)?;
                File::open(&to)?.sync_all()?;
            }
        }
        Ok(())
    }
}

/// Copies all keys to an empty directory, sharing what `earlier` has of them.
///
/// # Errors
/// [`BackupError`]. The directory is incomplete, and cannot be restored.
pub fn back_up_changes(
    client: &mut ClusterClient,
    mut earlier: Earlier,
    directory: &Path,
) -> Result<Copied, BackupError> {
    earlier.share_with(directory)?;
    let part = Part::new(earlier.parts.len() as u64 + 1, 1, fastrand::u64(..));
    let path = directory.join(part.name());
    let mut file = CellFileWriter::begin(create_new(&path)?, part.id, part.snapshot)?;
    let (keys, written) = copy_keys(client, &mut earlier.keys, &mut file)?;
    let cells = written + earlier.write_removals(&mut file)?;
    let mut written_bytes = file.end()?;
    let mut list = Manifest { parts: earlier.parts, ..Manifest::default() };
    if cells > 0 || list.parts.is_empty() {
        list.parts.push(Part { bytes: written_bytes, cells, ..part });
    } else {
        fs::remove_file(path)?;
        written_bytes = 0;
    }
    list.write(create_new(&directory.join(LIST))?, fastrand::u64(..))?;
    File::open(directory)?.sync_all()?;
    Ok(Copied { keys, bytes: list.bytes(), written_bytes })
}
