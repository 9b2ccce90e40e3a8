//! A file with keys: a backup, or a snapshot of Redis or Valkey.
//!
//! Invariant: the first bytes decide which of them it is. Every part is checked before its keys are returned.

use std::io::{BufReader, Read};

use thiserror::Error;

use super::layers::Layers;
use super::rdb::{RdbError, RdbReader};
use super::saved_key::SavedKey;
use crate::durability::{CellFileError, CellFileReader, DiskFile, NO_SEGMENT};

/// An entry of a file.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Found {
    /// A key.
    Key(SavedKey),
    /// A key that is not returned, and why.
    LeftOut(LeftOut),
}

/// Why a key of an RDB file is left out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Error)]
pub enum LeftOut {
    /// Its type, which is not that of a string.
    #[error("{0}")]
    Type(&'static str),
    /// Its database.
    #[error("database {0}")]
    Database(u64),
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
    /// It is another file.
    #[error("it is neither a backup of `annulus backup` nor an RDB file")]
    Other,
}

/// A file that is being read.
#[derive(Debug)]
pub enum KeyFile<F> {
    /// A backup.
    Backup {
        /// Its files.
        layers: Layers<F>,
        /// Their names, if they are in a directory.
        names: Vec<String>,
        /// The keys of the present page.
        keys: std::vec::IntoIter<SavedKey>,
    },
    /// An RDB file.
    Rdb(RdbReader<BufReader<F>>),
    /// Its end, or an error, was found.
    Ended,
}

impl<F: DiskFile + Read> KeyFile<F> {
    /// Opens a file from its beginning. Of an RDB file, the keys of one database are returned.
    ///
    /// # Errors
    /// [`KeyFileError`], here and below.
    pub fn open(file: F, database: u64) -> Result<Self, KeyFileError> {
        let mut begin = [0; 5];
        if file.length().map_err(CellFileError::Io)? < begin.len() as u64 {
            return Err(KeyFileError::Other);
        }
        DiskFile::read(&file, 0, &mut begin).map_err(CellFileError::Io)?;
        if [b"REDIS", b"VALKE"].contains(&&begin) {
            return Ok(Self::Rdb(RdbReader::open(BufReader::new(file), database)?));
        }
        match CellFileReader::open(file) {
            Ok(file) if file.segment() == NO_SEGMENT && !file.is_manifest() => {
                Ok(Self::backup(Layers::new(vec![file]), Vec::new()))
            }
            Ok(_) => Err(KeyFileError::OfNode),
            Err(CellFileError::Damaged(_)) => Err(KeyFileError::Other),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) fn backup(layers: Layers<F>, names: Vec<String>) -> Self {
        Self::Backup { layers, names, keys: Vec::new().into_iter() }
    }

    fn read_next(&mut self) -> Result<Option<Found>, KeyFileError> {
        match self {
            Self::Ended => Ok(None),
            Self::Rdb(file) => Ok(file.read_next()?),
            Self::Backup { layers, names, keys } => loop {
                if let Some(key) = keys.next() {
                    return Ok(Some(Found::Key(key)));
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
        let next = self.read_next().transpose();
        if !matches!(next, Some(Ok(_))) {
            *self = Self::Ended;
        }
        next
    }
}
