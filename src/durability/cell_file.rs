//! Files of cells, in pages: the parts of snapshots, and backups.
//!
//! Invariant: pages have consecutive numbers, and the last block counts them. A file without it is incomplete, and
//! reading it is an error.

use std::io;

use crate::block::{BlockFile, BlockHead, BlockKind};
use crate::disk::DiskFile;
use crate::format::Format;
use annulus_store::{CellPage, Records};

/// A longer page of a snapshot is written in pieces of this size.
const SNAPSHOT_PIECE_BYTES: usize = 1 << 20;

/// The number of a file that no log follows: it is complete alone, like a backup.
pub const NO_SEGMENT: u64 = 0;

/// A file that is being written.
#[derive(Debug)]
pub struct CellFileWriter<F> {
    file: BlockFile<F>,
    pages: u64,
}

impl<F: DiskFile> CellFileWriter<F> {
    /// Begins an empty file with a random id. `segment` is the first one of the log that has what is missing.
    ///
    /// # Errors
    /// An I/O error, here and below.
    pub fn begin(file: F, id: u64, segment: u64) -> io::Result<Self> {
        Ok(Self { file: BlockFile::begin(file, Format::Records, id, segment)?, pages: 0 })
    }

    /// Begins a backup, whose first page is `description`.
    ///
    /// # Errors
    /// An I/O error.
    pub fn begin_backup(file: F, id: u64, description: &[u8]) -> io::Result<Self> {
        let mut file = BlockFile::begin(file, Format::Backup, id, NO_SEGMENT)?;
        file.write(BlockHead { kind: BlockKind::Records, number: 1, saved: 0 }, &[description])?;
        Ok(Self { file, pages: 1 })
    }

    /// Writes a page.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&mut self, records: &Records) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.pages += 1;
        let mut parts = Vec::new();
        records.add_parts(&mut parts);
        self.file.write(BlockHead { kind: BlockKind::Records, number: self.pages, saved: 0 }, &parts)
    }

    /// Writes a page of a snapshot, of which only a piece is in memory at a time. The file must not be a pipe.
    pub(crate) fn write_page(&mut self, mut page: CellPage) -> io::Result<()> {
        if page.is_empty() {
            return Ok(());
        }
        self.pages += 1;
        let head = BlockHead { kind: BlockKind::Records, number: self.pages, saved: 0 };
        self.file.write_in_pieces(head, page.bytes() as u64, || page.take_piece(SNAPSHOT_PIECE_BYTES))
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
        self.file.format == Format::Backup && self.segment == NO_SEGMENT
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

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;
    use annulus_core::config::{ShardCount, StoreConfig};
    use annulus_core::encoding::record::Record;
    use annulus_core::hybrid_clock::HybridClock;
    use annulus_core::types::{Token, TokenSpan, ValueType, WallTime, WriterId};
    use annulus_store::Store;
    use annulus_store::config::VALUE_SEGMENT_BYTES;
    use annulus_value::mutation::{Mutation, NewValue};

    const KEY: &[u8] = b"long";
    const LONG_BYTES: usize = 50 * VALUE_SEGMENT_BYTES + 123;

    /// Returns the number of copied bytes.
    fn write(store: &Store, value: NewValue<'_>, expires_at: Option<WallTime>) -> usize {
        let mutation = Mutation::Store { value, value_type: ValueType::String, expires_at };
        let mut clock = HybridClock::new(WriterId::new(WriterId::STANDALONE, 0).unwrap());
        store.update(store.hash(KEY), KEY, &mut clock, |_| (mutation, ())).unwrap().copied_bytes
    }

    /// A store with one long value, and the record of that.
    fn store_with_long_value() -> (Store, Records) {
        let store =
            Store::new(&StoreConfig { shards: ShardCount::new(4).unwrap(), ..StoreConfig::default() });
        let mut value = vec![0; LONG_BYTES];
        let mut records = Records::default();
        fastrand::Rng::with_seed(1).fill(&mut value);
        write(&store, NewValue::Bytes(&value), None);
        store.replica().inspect(store.hash(KEY), KEY, |cell| {
            records.push(&Record::Stored { key: KEY, cell: cell.unwrap() });
        });
        (store, records)
    }

    /// Changes that value in several ways, each of which may copy two segments.
    fn change_a_little(store: &Store) {
        let spliced = |offset| NewValue::Spliced { offset, part: b"changed" };
        let changes = [
            (spliced(40 * VALUE_SEGMENT_BYTES - 3), None),
            (NewValue::Unchanged, Some(WallTime(u64::MAX / 2))),
            (NewValue::Appended(b"appended"), None),
            (spliced(LONG_BYTES - 2), None),
            (spliced(2 * LONG_BYTES), None),
            (spliced(0), None),
        ];
        for (value, expires_at) in changes {
            let copied_bytes = write(store, value, expires_at);
            assert!(copied_bytes < 2 * VALUE_SEGMENT_BYTES + 100, "{copied_bytes}");
        }
    }

    /// A file in memory, and what happens during each write of a piece.
    #[derive(Clone, Copy)]
    struct MemoryFile<'f>(&'f RefCell<Vec<u8>>, &'f dyn Fn());

    impl DiskFile for MemoryFile<'_> {
        fn length(&self) -> io::Result<u64> {
            Ok(self.0.borrow().len() as u64)
        }

        fn read(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn write(&mut self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
            let mut content = self.0.borrow_mut();
            let bytes = parts.concat();
            if bytes.len() >= SNAPSHOT_PIECE_BYTES {
                self.1();
            }
            let start = offset as usize;
            let end = offset as usize + bytes.len();
            let length = content.len().max(end);
            content.resize(length, 0);
            content[start..end].copy_from_slice(&bytes);
            Ok(())
        }

        fn truncate(&mut self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn share(&self) -> io::Result<Self> {
            Ok(*self)
        }

        fn sync(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "it writes 10 MB")]
    fn a_page_in_pieces_has_the_bytes_of_its_moment_while_small_writes_copy_little() {
        let (store, records) = store_with_long_value();
        let [whole, in_pieces] = [(); 2].map(|()| RefCell::default());
        let mut file = CellFileWriter::begin(MemoryFile(&whole, &|| ()), 7, 1).unwrap();
        file.write(&records).and_then(|()| file.end()).unwrap();
        let pieces = RefCell::new(0);
        let change = || {
            change_a_little(&store);
            *pieces.borrow_mut() += 1;
        };
        let mut file = CellFileWriter::begin(MemoryFile(&in_pieces, &change), 7, 1).unwrap();
        let (page, ..) =
            store.bulk().record_page(TokenSpan { first: Token(0), last: Token(u64::MAX) }, usize::MAX);
        file.write_page(page).and_then(|()| file.end()).unwrap();
        assert!(whole == in_pieces);
        assert_eq!((pieces.take(), store.captures().background_bytes()), (3, 0));
    }
}
