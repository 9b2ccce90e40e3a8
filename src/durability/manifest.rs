//! The manifest of a snapshot: the list of the files that it consists of.
//!
//! Invariant: a part is never changed, so several manifests can list it. A manifest names each part with its random id
//! and its length, so no other file can stand in for it.
//!
//! ```text
//! hash seed 8 | floor 8 | for each part:
//!     snapshot 8 | index 8 | id 8 | bytes 8 | cells 8 | first token 8 | last token 8
//! ```

use std::collections::BTreeSet;
use std::io;

use crate::block::{BlockFile, BlockHead, BlockKind};
use crate::cell_file::{CellFileError, CellFileReader};
use crate::disk::{Disk, DiskFile};
use crate::format::Format;
use crate::names::{PART, UNFINISHED, number_in, part_name, snapshot_name};
use crate::spares::{keep_as_spare, remove_spares};
use annulus_core::types::{Stamp, Token, TokenSpan};
use annulus_store::Store;

/// The whole ring.
pub(crate) const RING: TokenSpan = TokenSpan { first: Token(0), last: Token(u64::MAX) };

/// A file with the cells of a span of the ring.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// The number of the snapshot that has written it.
    pub snapshot: u64,
    /// Its place among the parts that this one has written, from 1 on. 0 is a snapshot in one file, of the first
    /// format.
    pub index: u64,
    /// The random id of the file.
    pub id: u64,
    /// The length of the file.
    pub bytes: u64,
    /// Number of its cells.
    pub cells: u64,
    /// The tokens of these.
    pub span: TokenSpan,
    /// Whether the store has changed there since. This is not saved.
    pub is_outdated: bool,
}

impl Part {
    /// A part of a snapshot, for the whole ring until it is written.
    #[must_use]
    pub const fn new(snapshot: u64, index: u64, id: u64) -> Self {
        Self { snapshot, index, id, bytes: 0, cells: 0, span: RING, is_outdated: false }
    }

    /// The name of its file.
    #[must_use]
    pub fn name(&self) -> String {
        if self.index == 0 { snapshot_name(self.snapshot) } else { part_name(self.snapshot, self.index) }
    }

    /// Begins to read it from `file`.
    ///
    /// # Errors
    /// [`CellFileError`], also if it is another file.
    pub fn open<F: DiskFile>(&self, file: F) -> Result<CellFileReader<F>, CellFileError> {
        let pages = CellFileReader::open(file)?;
        if pages.id() == self.id { Ok(pages) } else { Err(CellFileError::Damaged(0)) }
    }
}

/// A complete snapshot. The default is that of a node that has not written one.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Manifest {
    /// The first segment of the log that has what is missing, or [`NO_SEGMENT`](super::NO_SEGMENT).
    pub segment: u64,
    /// The seed from which the tokens were computed.
    pub hash_seed: Option<u64>,
    /// The highest stamp of a removed cell. New versions must be above it, although no cell shows it any more.
    pub floor: Stamp,
    /// The parts, in the order of their tokens.
    pub parts: Vec<Part>,
}

impl Manifest {
    /// The length of all parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|part| part.bytes).sum()
    }

    /// Whether each token is in exactly one part, and the parts are in order.
    pub(crate) fn covers_the_ring(&self) -> bool {
        let mut next = Some(RING.first.0);
        let follows = |Part { span, .. }: &Part| {
            std::mem::replace(&mut next, span.last.0.checked_add(1)) == Some(span.first.0)
                && span.first <= span.last
        };
        self.parts.iter().all(follows) && next.is_none()
    }

    /// Takes from the store where it has changed, and returns the length of all parts that are outdated. This must not
    /// be called while the next snapshot is written, which would not learn of these changes.
    pub fn record_changes(&mut self, store: &Store) -> u64 {
        if self.hash_seed != Some(store.seed()) {
            self.outdate();
        }
        store.bulk().take_changed(|changed| {
            let first = self.parts.partition_point(|part| part.span.last < changed.first);
            let parts = self.parts[first..].iter_mut().take_while(|part| part.span.first <= changed.last);
            parts.for_each(|part| part.is_outdated = true);
        });
        self.parts.iter().filter(|part| part.is_outdated).map(|part| part.bytes).sum()
    }

    /// Has the next snapshot write all parts again.
    pub fn outdate(&mut self) {
        self.parts.iter_mut().for_each(|part| part.is_outdated = true);
    }

    /// Writes it to an empty file with a random id, and waits until that is on disk.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write<F: DiskFile>(&self, file: F, id: u64) -> io::Result<()> {
        let parts = self.parts.iter().flat_map(|Part { snapshot, index, id, bytes, cells, span, .. }| {
            [*snapshot, *index, *id, *bytes, *cells, span.first.0, span.last.0]
        });
        let numbers = [self.hash_seed.unwrap_or(0), self.floor.0].into_iter().chain(parts);
        let content: Vec<u8> = numbers.flat_map(u64::to_le_bytes).collect();
        let mut file = BlockFile::begin(file, Format::Manifest, id, self.segment)?;
        file.write(BlockHead { kind: BlockKind::End, number: 0, saved: 0 }, &[&content])?;
        file.sync()
    }

    /// Reads one.
    ///
    /// # Errors
    /// [`CellFileError`].
    pub fn read<F: DiskFile>(file: F) -> Result<Self, CellFileError> {
        let bytes = file.length()?;
        let (mut file, segment) = BlockFile::open(file)?.ok_or(CellFileError::Damaged(0))?;
        if file.format == Format::Records {
            let parts = vec![Part { bytes, ..Part::new(segment, 0, file.id) }];
            return Ok(Self { segment, parts, ..Self::default() });
        }
        let damaged = CellFileError::Damaged(file.offset);
        match file.read()? {
            Some((head, content)) if head.kind == BlockKind::End && file.is_at_end()? => {
                Self::decode(segment, &content).ok_or(damaged)
            }
            _ => Err(damaged),
        }
    }

    fn decode(segment: u64, content: &[u8]) -> Option<Self> {
        let (numbers, []) = content.as_chunks() else { return None };
        let numbers: Vec<u64> = numbers.iter().copied().map(u64::from_le_bytes).collect();
        let (&[hash_seed, floor], parts) = numbers.split_first_chunk()?;
        let (parts, []) = parts.as_chunks() else { return None };
        let part = |&[snapshot, index, id, bytes, cells, first, last]: &[u64; 7]| {
            let span = TokenSpan { first: Token(first), last: Token(last) };
            Part { bytes, cells, span, ..Part::new(snapshot, index, id) }
        };
        let parts: Vec<Part> = parts.iter().map(part).collect();
        parts.iter().try_fold(0, |sum: u64, part| sum.checked_add(part.bytes))?;
        Some(Self { segment, hash_seed: Some(hash_seed), floor: Stamp(floor), parts })
    }
}

/// Removes everything that a complete snapshot has replaced, and what incomplete ones have left. If it `keeps_spares`,
/// the segments become spares, in the place of the earlier ones.
pub(crate) fn remove_replaced<D: Disk>(disk: &D, snapshot: &Manifest, keeps_spares: bool) -> io::Result<()> {
    remove_spares(disk)?;
    let listed: BTreeSet<String> = snapshot.parts.iter().map(Part::name).collect();
    for name in disk.names()? {
        let old = number_in(&name, "log-").or_else(|| number_in(&name, "snapshot-"));
        let is_unlisted = name.starts_with(PART) && !listed.contains(&name);
        let is_old = old.is_some_and(|old| old < snapshot.segment);
        if let Some(segment) = number_in(&name, "log-").filter(|_| is_old && keeps_spares) {
            keep_as_spare(disk, &name, segment)?;
        } else if is_old || is_unlisted || name == UNFINISHED {
            disk.remove(&name)?;
        }
    }
    Ok(())
}
