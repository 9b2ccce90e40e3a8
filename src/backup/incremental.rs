//! Incremental backups: directories that share their unchanged files by hard links.
//!
//! Invariant: each directory is complete by itself, so any of them can be removed or copied. It gets its name last.
//! The files of an earlier backup are shared only after they were read and found intact.
//!
//! ```text
//! Monday/    description  list  part 1 (all keys)
//! Tuesday/   description  list  part 1 (link)      part 2 (changes, removals)
//! Wednesday/ description  list  part 1 (link)      part 2 (link)               part 3 (changes, removals)
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use super::change::{BackupError, KeysDone};
use super::copy::{Copied, copy_keys};
use super::description::BackupDescription;
use super::draft::{FileDraft, create_new, directory_of};
use super::file::{Found, KeyFile, KeyFileError};
use super::layers::{Layers, Unmet};
use super::source::AllKeys;
use annulus_client::ClusterClient;
use annulus_core::encoding::record::Record;
use annulus_core::types::Stamp;
use annulus_durability::{CellFileError, CellFileReader, CellFileWriter, Manifest, NO_SEGMENT, Part};
use annulus_protocol::config::PAGE_BYTES;
use annulus_store::Records;

/// The name of the manifest.
const LIST: &str = "list";

/// The name of the file with the description. Backups of release 0.3 lack it.
const DESCRIPTION: &str = "description";

/// A backup has at most this number of parts.
const PARTS_MAX: usize = 32;

/// Whether a path is the directory of an incremental backup.
#[must_use]
pub fn is_incremental(path: &Path) -> bool {
    path.join(LIST).is_file()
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
    let describe = |file| BackupDescription::read(&mut CellFileReader::open(file)?);
    let description =
        if directory.join(DESCRIPTION).exists() { open_in(directory, DESCRIPTION, describe)? } else { None };
    Ok(KeyFile::backup(layers, parts.iter().map(Part::name).collect(), description))
}

/// The backup that the next one continues; by default there is no such one.
#[derive(Default, Debug)]
pub struct Earlier {
    directory: PathBuf,
    parts: Vec<Part>,
    /// Its keys that the next backup has not met yet.
    pub keys: Unmet,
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
    fn write_removals(&self, file: &mut CellFileWriter<File>) -> Result<u64, BackupError> {
        if self.keys.is_empty() {
            return Ok(0);
        }
        let mut records = Records::default();
        let mut count = 0;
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
            let from = self.directory.join(&name);
            let to = directory.join(&name);
            if fs::hard_link(&from, &to).is_err() {
                // Some file systems have no links.
                fs::copy(&from, &to)?;
                File::open(&to)?.sync_all()?;
            }
        }
        Ok(())
    }
}

/// Copies all keys to a new directory at `path`, sharing what `earlier` has of them. After an error nothing is left.
pub fn back_up_changes(
    keys: (AllKeys, &mut ClusterClient),
    earlier: Earlier,
    path: &Path,
    description: &BackupDescription,
    done: KeysDone<'_>,
) -> Result<Copied, BackupError> {
    let part = Part::new(earlier.parts.len() as u64 + 1, 1, fastrand::u64(..));
    let changes = FileDraft::create(directory_of(path))?;
    let mut file = CellFileWriter::begin(changes.file()?, part.id, part.snapshot)?;
    let (keys, written) = copy_keys(keys, &earlier.keys, &mut file, done)?;
    let cells = written + earlier.write_removals(&mut file)?;
    let mut written_bytes = file.end()?;
    // A directory cannot be without a name, so it is made when the long work is done.
    let (draft, directory) = FileDraft::create_directory(directory_of(path))?;
    earlier.share_with(&directory)?;
    let mut list = Manifest { parts: earlier.parts, ..Manifest::default() };
    if cells > 0 || list.parts.is_empty() {
        changes.publish(&directory.join(part.name()))?;
        list.parts.push(Part { bytes: written_bytes, cells, ..part });
    } else {
        written_bytes = 0;
    }
    description.begin(create_new(&directory.join(DESCRIPTION))?)?.end()?;
    list.write(create_new(&directory.join(LIST))?, fastrand::u64(..))?;
    draft.publish(path)?;
    Ok(Copied { keys, bytes: list.bytes(), written_bytes })
}
