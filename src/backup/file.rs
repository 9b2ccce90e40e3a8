//! A file with keys: a backup, or a snapshot of Redis or Valkey.
//!
//! Invariant: the first bytes decide which of them it is. Every part is checked before its keys are returned.

use std::fs::File;
use std::io::Read;

use thiserror::Error;

use super::description::BackupDescription;
use super::layers::Layers;
use super::libraries::SavedLibrary;
use super::rdb::{RdbError, RdbReader};
use super::saved_key::SavedKey;
use annulus_core::space::Space;
use annulus_durability::{CellFileError, CellFileReader, DiskFile, NO_SEGMENT};

/// An entry of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    /// A key.
    Key(SavedKey),
    /// A key that is not returned, and why.
    LeftOut(LeftOut),
}

/// An entry of a file, with the names of what is not returned.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FileEntry {
    /// A key.
    Key(SavedKey),
    /// A key that is not returned.
    LeftOut {
        /// The reason.
        why: LeftOut,
        /// Its database in the file.
        database: u64,
        /// Its name.
        name: Vec<u8>,
    },
    /// A library of functions in an RDB file. A backup has its libraries in its description.
    Library(SavedLibrary),
    /// Something other than a key that Annulus lacks, and its name or that of its key.
    PassedOver(PassedOver, Vec<u8>),
}

impl FileEntry {
    /// The same without names; `None` if it is no key.
    pub(crate) fn found(self) -> Option<Found> {
        match self {
            Self::Key(saved) => Some(Found::Key(saved)),
            Self::LeftOut { why, .. } => Some(Found::LeftOut(why)),
            Self::Library(_) | Self::PassedOver(..) => None,
        }
    }
}

/// What an RDB file can have besides keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum PassedOver {
    /// A library of FUNCTION LOAD, if only one database is restored.
    #[error("library of functions")]
    Functions,
    /// A script of SCRIPT LOAD, which Redis 4 to 6 save for their replicas.
    #[error("loaded script")]
    Script,
    /// What a module has saved for itself, or has attached to a key.
    #[error("data of a module")]
    Module,
    /// What a stream remembers for XADD with IDMP.
    #[error("ids that a stream remembers of its producers")]
    Producers,
}

/// Why a key of a file is left out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum LeftOut {
    /// Its type, which Annulus lacks.
    #[error("{0}")]
    Type(&'static str),
    /// Its database.
    #[error("database {0}")]
    Database(u64),
    /// Its name, which would make it a key of another database.
    #[error("reserved name")]
    Reserved,
    /// It is a collection that no node can store.
    #[error("collection above 512 MiB")]
    TooLarge,
}

impl SavedKey {
    /// Turns a key of the database `from` of a file, which has only its name, into an entry of `database`.
    pub fn moved(self, from: u64, database: Space) -> FileEntry {
        if database != Space::DEFAULT {
            FileEntry::Key(Self { key: database.key(&self.key), ..self })
        } else if Space::of(&self.key).0 == database {
            FileEntry::Key(self)
        } else {
            FileEntry::LeftOut { why: LeftOut::Reserved, database: from, name: self.key }
        }
    }
}

/// Why a file cannot be read.
#[derive(Debug, Error)]
pub enum KeyFileError {
    /// The backup is damaged.
    #[error(transparent)]
    Backup(#[from] CellFileError),
    /// A file of an incremental backup is missing or damaged.
    #[error("{name}: {source}")]
    Part {
        /// The file.
        name: String,
        /// The error.
        source: CellFileError,
    },
    /// The RDB file is damaged.
    #[error(transparent)]
    Rdb(#[from] RdbError),
    /// It is a part of a node's values, or of an incremental backup.
    #[error(
        "it is one of several files: name the --data-dir of the node, or the directory of the backup, instead"
    )]
    OfNode,
    /// It is compressed.
    #[error("it is compressed: unpack it, or pipe it through its decompressor and name the file `-`")]
    Compressed,
    /// It is another file.
    #[error("it is neither a backup of `annulus backup` nor an RDB file")]
    Other,
}

/// Number of bytes at the beginning of a file that tell its kind.
pub const BEGINNING_BYTES: usize = 64;

/// How gzip, zstd, xz and bzip2 begin.
const COMPRESSED: [&[u8]; 4] = [b"\x1F\x8B", b"\x28\xB5\x2F\xFD", b"\xFD7zXZ", b"BZh"];

/// How the commands of an append-only file begin, its annotations, and the manifest of one with several parts.
const APPEND_ONLY: [&[u8]; 4] = [b"*1\r\n$", b"*2\r\n$", b"#TS:", b"file "];

fn is_rdb(beginning: &[u8]) -> bool {
    beginning.starts_with(b"REDIS") || beginning.starts_with(b"VALKEY")
}

/// Whether a file begins as an RDB file does.
pub fn is_rdb_file(file: &File) -> bool {
    let mut beginning = [0; b"VALKEY".len()];
    DiskFile::read(file, 0, &mut beginning).is_ok() && is_rdb(&beginning)
}

/// Checks that a file with these first bytes may be a backup or an RDB file.
///
/// # Errors
/// What it is instead.
pub fn check_beginning(beginning: &[u8]) -> Result<(), KeyFileError> {
    let begins = |kinds: &[&[u8]]| kinds.iter().any(|kind| beginning.starts_with(kind));
    // A backup begins with a checksum, which may look like anything.
    if is_rdb(beginning) || beginning.windows(7).any(|bytes| bytes == b"ANNULUS") {
        Ok(())
    } else if begins(&COMPRESSED) {
        Err(KeyFileError::Compressed)
    } else if begins(&APPEND_ONLY) {
        Err(RdbError::AppendOnly.into())
    } else {
        Err(KeyFileError::Other)
    }
}

/// A file that is being read.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a command reads one file at a time")]
pub enum KeyFile<F> {
    /// A backup.
    Backup {
        /// Its files.
        layers: Layers<F>,
        /// Their names, if they are in a directory.
        names: Vec<String>,
        /// What it says about itself, unless its format is older than that.
        description: Option<Box<BackupDescription>>,
        /// The keys of the present page.
        keys: std::vec::IntoIter<SavedKey>,
    },
    /// An RDB file.
    Rdb(RdbReader<F>),
    /// Its end, or an error, was found.
    Ended,
}

impl<F: DiskFile + Read> KeyFile<F> {
    /// Opens a file from its beginning. Of an RDB file, only the keys of `database` are returned, if there is one; see
    /// [`RdbReader::open`].
    ///
    /// # Errors
    /// [`KeyFileError`], here and below.
    pub fn open(file: F, database: Option<u64>) -> Result<Self, KeyFileError> {
        let mut beginning =
            vec![0; file.length().map_err(CellFileError::Io)?.min(BEGINNING_BYTES as u64) as usize];
        DiskFile::read(&file, 0, &mut beginning).map_err(CellFileError::Io)?;
        check_beginning(&beginning)?;
        if is_rdb(&beginning) {
            return Ok(Self::Rdb(RdbReader::open(file, database)?));
        }
        let mut file = CellFileReader::open(file)?;
        if file.segment() != NO_SEGMENT || file.is_manifest() {
            return Err(KeyFileError::OfNode);
        }
        let description = BackupDescription::read(&mut file)?;
        Ok(Self::backup(Layers::new(vec![file]), Vec::new(), description))
    }

    /// Reads the parts of a backup as one file.
    pub fn backup(layers: Layers<F>, names: Vec<String>, description: Option<BackupDescription>) -> Self {
        Self::Backup { layers, names, description: description.map(Box::new), keys: Vec::new().into_iter() }
    }

    /// What a backup that was just opened says about itself.
    pub fn description(&self) -> Option<&BackupDescription> {
        if let Self::Backup { description, .. } = self { description.as_deref() } else { None }
    }

    /// The next entry, until the end of the file or an error.
    pub fn next_entry(&mut self) -> Option<Result<FileEntry, KeyFileError>> {
        let next = self.read_next().transpose();
        if !matches!(next, Some(Ok(_))) {
            *self = Self::Ended;
        }
        next
    }

    fn read_next(&mut self) -> Result<Option<FileEntry>, KeyFileError> {
        match self {
            Self::Ended => Ok(None),
            Self::Rdb(file) => Ok(file.read_entry()?),
            Self::Backup { layers, names, keys, .. } => loop {
                if let Some(key) = keys.next() {
                    return Ok(Some(FileEntry::Key(key)));
                }
                let page = layers.page().map_err(|source| match names.get(layers.files_left() - 1) {
                    Some(name) => KeyFileError::Part { name: name.clone(), source },
                    None => source.into(),
                });
                let Some(page) = page? else { return Ok(None) };
                *keys = page.into_iter();
            },
        }
    }
}

/// The keys, until the end of the file or an error.
impl<F: DiskFile + Read> Iterator for KeyFile<F> {
    type Item = Result<Found, KeyFileError>;

    fn next(&mut self) -> Option<Self::Item> {
        std::iter::from_fn(|| self.next_entry()).find_map(|entry| entry.map(FileEntry::found).transpose())
    }
}
