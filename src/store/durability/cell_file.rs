//! Files of cells, in pages: the parts of snapshots, and backups.
//!
//! Invariant: pages have consecutive numbers, and the last block counts them. A file without it is incomplete, and
//! reading it is an error. A file gets the extended format with the first page that needs it, so that an earlier
//! release reads all others.

use std::io;

use crate::durability::block::{BlockFile, BlockHead, BlockKind, Format};
use crate::durability::disk::DiskFile;
use crate::{Generation, Records};

/// The number of a file that no log follows: it is complete alone, like a backup.
pub const NO_SEGMENT: u64 = 0;

/// A file that is being written.
#[derive(Debug)]
pub struct CellFileWriter<F> {
    file: BlockFile<F>,
    segment: u64,
    pages: u64,
}

impl<F: DiskFile> CellFileWriter<F> {
    /// Begins an empty file with a random id. `segment` is the first one of the log that has what is missing.
    ///
    /// # Errors
    /// An I/O error, here and below.
    pub fn begin(file: F, id: u64, segment: u64) -> io::Result<Self> {
        Ok(Self { file: BlockFile::begin(file, Format::Records, id, segment)?, segment, pages: 0 })
    }

    /// Begins a backup, whose first page is `description`. `generation` says which records it may have,
    /// because the format of a pipe cannot be changed later.
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin_backup(file: F, id: u64, description: &[u8], generation: Generation) -> io::Result<Self> {
        let mut file = BlockFile::begin(file, Format::Backup.extended(generation), id, NO_SEGMENT)?;
        file.write(BlockHead { kind: BlockKind::Records, number: 1, saved: 0 }, &[description])?;
        Ok(Self { file, segment: NO_SEGMENT, pages: 1 })
    }

    /// Writes a page.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&mut self, records: &Records) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.file.extend_format(self.segment, records.generation())?;
        self.pages += 1;
        let mut parts = Vec::new();
        records.add_parts(&mut parts);
        self.file.write(BlockHead { kind: BlockKind::Records, number: self.pages, saved: 0 }, &parts)
    }

    /// Its length so far.
    pub const fn bytes(&self) -> u64 {
        self.file.offset
    }

    /// Completes the file, and returns its length when it is on disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn end(mut self) -> io::Result<u64> {
        self.file.write(BlockHead { kind: BlockKind::End, number: self.pages, saved: 0 }, &[])?;
        self.file.sync()?;
        Ok(self.file.offset)
    }
}

/// A file that is being read.
#[derive(Debug)]
pub struct CellFileReader<F> {
    file: BlockFile<F>,
    segment: u64,
    pages: u64,
}

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum CellFileError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// There is no valid block at this offset.
    #[error("damaged or incomplete at byte {0}")]
    Damaged(u64),
}

impl<F: DiskFile> CellFileReader<F> {
    /// Opens a file.
    ///
    /// # Errors
    /// [`CellFileError`], here and below.
    pub fn open(file: F) -> Result<Self, CellFileError> {
        let (file, segment) = BlockFile::open(file)?.ok_or(CellFileError::Damaged(0))?;
        Ok(Self { file, segment, pages: 0 })
    }

    /// The first segment of the log that has what is missing, or [`NO_SEGMENT`].
    pub const fn segment(&self) -> u64 {
        self.segment
    }

    /// Whether it is a manifest, which has no pages.
    pub fn is_manifest(&self) -> bool {
        self.file.format == Format::Manifest
    }

    /// Whether its first page is the description of a backup.
    pub fn is_described(&self) -> bool {
        self.file.format.extended(Generation::ExpiringFields) == Format::ExpiringBackup
            && self.segment == NO_SEGMENT
    }

    /// The random id of the file.
    pub const fn id(&self) -> u64 {
        self.file.id
    }

    /// The offset of the next page.
    pub const fn offset(&self) -> u64 {
        self.file.offset
    }

    /// Returns the records of the next page; `None` after the last.
    ///
    /// # Errors
    /// [`CellFileError`].
    pub fn page(&mut self) -> Result<Option<Vec<u8>>, CellFileError> {
        let offset = self.file.offset;
        match self.file.read()? {
            Some((head, content)) if head.kind == BlockKind::Records && head.number == self.pages + 1 => {
                self.pages += 1;
                Ok(Some(content))
            }
            Some((head, _))
                if head.kind == BlockKind::End && head.number == self.pages && self.file.is_at_end()? =>
            {
                Ok(None)
            }
            _ => Err(CellFileError::Damaged(offset)),
        }
    }
}
