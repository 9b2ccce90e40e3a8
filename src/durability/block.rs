//! Blocks: the parts that files consist of.
//!
//! Invariant: no sector that was synced is ever written again. So a block ends with zeros up to a multiple of
//! [`SECTOR_BYTES`], except in a file of [`Format::Log`], whose blocks are *packed*: there only the first block after a
//! sync begins a new sector. A block's checksum depends on the file and on the position, so a block that belongs
//! elsewhere is invalid. The first block names the file's random id and the format.
//!
//! ```text
//! checksum 8 | length 8 | number 8 | saved 8 | kind 8 | content | zeros
//! ```

use std::io;

use bytes::Bytes;
use xxhash_rust::xxh3::Xxh3;

use crate::disk::{DiskFile, is_full, is_unreadable};
use crate::format::{Format, Magic};

/// So many bytes of the log are read at once where its blocks are short.
const READ_AHEAD_BYTES: usize = 64 << 10;

/// The unit in which disks write.
pub(crate) const SECTOR_BYTES: u64 = 512;

/// The unit in which file systems write. To change a part of one that is not cached, they read it first.
const PAGE_BYTES: u64 = 4096;

const HEAD_BYTES: usize = 40;

const ZEROS: [u8; SECTOR_BYTES as usize] = [0; SECTOR_BYTES as usize];

/// The kind of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum BlockKind {
    /// The first one; its number is that of the first group of a segment. A prepared segment has a second one.
    Begin = 1,
    /// Records: a group of the commit log, or a page of a snapshot.
    Records = 2,
    /// The last one of a file that is complete.
    End = 3,
}

/// The description of a block.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BlockHead {
    pub(crate) kind: BlockKind,
    /// The number of the group or page.
    pub(crate) number: u64,
    /// In a log, the last group that was on disk when the block was written.
    pub(crate) saved: u64,
}

impl BlockHead {
    fn encode(self, length: u64) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        let fields = [length, self.number, self.saved, self.kind as u64];
        for (place, field) in bytes[8..].as_chunks_mut().0.iter_mut().zip(fields) {
            *place = field.to_le_bytes();
        }
        bytes
    }

    /// Returns the checksum, the length and the head; `None` if there is no such block.
    fn decode(bytes: &[u8; HEAD_BYTES]) -> Option<(u64, u64, Self)> {
        let field =
            |index: usize| u64::from_le_bytes(*bytes[8 * index..].first_chunk().expect("it is longer"));
        let kind = match field(4) {
            1 => BlockKind::Begin,
            2 => BlockKind::Records,
            3 => BlockKind::End,
            _ => return None,
        };
        Some((field(0), field(1), Self { kind, number: field(2), saved: field(3) }))
    }
}

/// The checksum of a block before its content is added.
fn begin_checksum(id: u64, offset: u64, head: &[u8]) -> Xxh3 {
    let mut hasher = Xxh3::with_seed(id.wrapping_add(offset));
    hasher.update(&head[8..]);
    hasher
}

fn checksum(id: u64, offset: u64, head: &[u8], parts: &[&[u8]]) -> u64 {
    let mut hasher = begin_checksum(id, offset, head);
    parts.iter().for_each(|part| hasher.update(part));
    hasher.digest()
}

/// A block that was read, with its content.
pub(crate) type Block = (BlockHead, Vec<u8>);

/// Length of a block that is not packed.
const fn bytes_on_disk(content: u64) -> u64 {
    (content + HEAD_BYTES as u64).next_multiple_of(SECTOR_BYTES)
}

/// A file of blocks.
#[derive(Debug)]
pub(crate) struct BlockFile<F> {
    file: F,
    pub(crate) format: Format,
    magic: Magic,
    pub(crate) id: u64,
    /// Where the next block is read or written.
    pub(crate) offset: u64,
    /// Up to here, zeros, the old blocks of a spare or a part of a failed write may follow the blocks.
    zeros_until: u64,
    /// Up to here, the file has the old blocks of a spare, which are not cached.
    old_until: u64,
    /// The number of the group or page that follows the last block which was read.
    next_number: u64,
    /// An offset and the bytes that were there, which spare short blocks their system calls. The file may have changed
    /// since, so these prove only that a block is there.
    ahead: (u64, Vec<u8>),
}

impl<F: DiskFile> BlockFile<F> {
    const fn at(file: F, format: Format, id: u64, offset: u64) -> Self {
        Self {
            file,
            format,
            magic: format.magic(),
            id,
            offset,
            zeros_until: 0,
            old_until: 0,
            next_number: 0,
            ahead: (0, Vec::new()),
        }
    }

    /// Begins an empty file with this random id.
    pub(crate) fn begin(file: F, format: Format, id: u64, number: u64) -> io::Result<Self> {
        Self::begin_over(file, 0, format, id, number)
    }

    /// The same for a file of `length` bytes, which are to be overwritten.
    pub(crate) fn begin_over(file: F, length: u64, format: Format, id: u64, number: u64) -> io::Result<Self> {
        let mut file = Self { zeros_until: length, old_until: length, ..Self::at(file, format, 0, 0) };
        let head = BlockHead { kind: BlockKind::Begin, number, saved: number.saturating_sub(1) };
        file.write(head, &[&format.magic(), &id.to_le_bytes()])?;
        file.id = id;
        Ok(file)
    }

    /// Opens a file; returns it with the number that it began with. `None` if its first block is invalid.
    pub(crate) fn open(file: F) -> io::Result<Option<(Self, u64)>> {
        let mut file = Self::at(file, Format::Records, 0, 0);
        let Some((BlockHead { kind: BlockKind::Begin, number, .. }, content)) = file.read()? else {
            return Ok(None);
        };
        let known = content
            .split_first_chunk()
            .and_then(|(magic, rest)| Some((magic, Format::of(magic)?, rest.first_chunk()?)));
        let Some((magic, format, id)) = known else {
            let found = content[..content.len().min(size_of::<Magic>())].escape_ascii();
            let why = format!(
                "a file has the format {found}, which this release does not read: use the release that wrote it"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        };
        file.format = format;
        file.magic = *magic;
        file.id = u64::from_le_bytes(*id);
        Ok(Some((file, number)))
    }

    /// Refuses a file that has another format than its place requires.
    pub(crate) fn require(&self, format: Format) -> io::Result<()> {
        if self.format == format {
            return Ok(());
        }
        let found = self.magic.escape_ascii();
        let why =
            format!("a file has the format {found}, which does not belong here: put the right file back");
        Err(io::Error::new(io::ErrorKind::Unsupported, why))
    }

    /// Opens a file of any format whose first block may be invalid. Unless its id is known, the one in that block is
    /// tried.
    pub(crate) fn open_damaged(file: F, id: Option<u64>) -> Self {
        let format = Format::Log;
        let mut found = [0; 8];
        // With a wrong id no block is valid.
        let _ = file.read((HEAD_BYTES + format.magic().len()) as u64, &mut found);
        Self::at(file, format, id.unwrap_or(u64::from_le_bytes(found)), SECTOR_BYTES)
    }

    /// Where the next block begins if a sync comes before it.
    const fn next_sector(&self) -> u64 {
        self.offset.next_multiple_of(SECTOR_BYTES)
    }

    /// Has the next block begin a new sector, because the present one is about to be synced.
    pub(crate) const fn leave_sector(&mut self) {
        self.offset = self.next_sector();
    }

    /// Appends a block.
    pub(crate) fn write(&mut self, head: BlockHead, parts: &[&[u8]]) -> io::Result<()> {
        let length = parts.iter().map(|part| part.len() as u64).sum();
        let mut bytes = head.encode(length);
        let checksum = checksum(self.id, self.offset, &bytes, parts);
        bytes[..8].copy_from_slice(&checksum.to_le_bytes());
        let content_end = self.offset + HEAD_BYTES as u64 + length;
        let is_packed = self.format == Format::Log && self.offset > 0 && head.kind != BlockKind::End;
        let end = if is_packed { content_end } else { content_end.next_multiple_of(SECTOR_BYTES) };
        self.clear_last_page(end)?;
        let mut all = Vec::with_capacity(parts.len() + 2);
        all.push(&bytes[..]);
        all.extend_from_slice(parts);
        all.extend((!is_packed).then_some(&ZEROS[..(end - content_end) as usize]));
        if let Err(error) = self.file.write(self.offset, &all) {
            // A part of the block may be there, which `trim` must cut off if the block goes to another file.
            self.zeros_until = self.zeros_until.max(end);
            return Err(error);
        }
        self.offset = end;
        Ok(())
    }

    /// Appends a block of `length` bytes, which `next_piece` gives. If there are several pieces, the head is written
    /// last, because it has the checksum. That is safe only while the file does not count yet.
    pub(crate) fn write_in_pieces(
        &mut self,
        head: BlockHead,
        length: u64,
        mut next_piece: impl FnMut() -> Vec<Bytes>,
    ) -> io::Result<()> {
        let mut bytes = head.encode(length);
        let mut hasher = begin_checksum(self.id, self.offset, &bytes);
        let mut written = 0;
        let content_offset = self.offset + HEAD_BYTES as u64;
        while written < length {
            let piece = next_piece();
            let parts: Vec<&[u8]> = piece.iter().map(|part| &part[..]).collect();
            let piece_bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
            assert!((1..=length - written).contains(&piece_bytes), "the pieces add up to the block");
            if piece_bytes == length {
                return self.write(head, &parts);
            }
            parts.iter().for_each(|part| hasher.update(part));
            self.file.write(content_offset + written, &parts)?;
            written += piece_bytes;
        }
        let padding = bytes_on_disk(length) - length - HEAD_BYTES as u64;
        self.file.write(content_offset + length, &[&ZEROS[..padding as usize]])?;
        bytes[..8].copy_from_slice(&hasher.digest().to_le_bytes());
        self.file.write(self.offset, &[&bytes])?;
        self.offset += bytes_on_disk(length);
        Ok(())
    }

    /// Fills the page of a spare with zeros in which a block is about to `end`, so that the system need not read it. A
    /// write of its own also keeps it out of a large page of the cache, all of which the next block would dirty again.
    fn clear_last_page(&mut self, end: u64) -> io::Result<()> {
        let page = end - end % PAGE_BYTES;
        if (self.offset..end).contains(&page) && page + PAGE_BYTES <= self.old_until {
            self.file.write(page, &[&[0; PAGE_BYTES as usize]])?;
        }
        Ok(())
    }

    /// Appends so many zeros, unless the last ones have not been overwritten yet.
    pub(crate) fn preallocate(&mut self, bytes: u64) -> io::Result<()> {
        if self.offset < self.zeros_until {
            return Ok(());
        }
        self.zeros_until = self.offset + bytes;
        self.file.write_zeros(self.offset, bytes as usize)
    }

    /// Cuts off the zeros or the old blocks behind the last block.
    pub(crate) fn trim(&mut self) -> io::Result<()> {
        self.old_until = 0;
        self.leave_sector();
        if std::mem::take(&mut self.zeros_until) > self.offset {
            self.file.truncate(self.offset)?;
        }
        Ok(())
    }

    /// Reads the next block, and moves behind it. `None` if there is no valid one.
    pub(crate) fn read(&mut self) -> io::Result<Option<Block>> {
        let found = match self.find_next(|offset| Ok(self.read_ahead_at(offset)))? {
            None => self.find_next(|offset| self.read_at(offset))?,
            found => found,
        };
        let Some((offset, (head, content))) = found else { return Ok(None) };
        self.offset = offset + (HEAD_BYTES + content.len()) as u64;
        self.next_number = head.number.wrapping_add(u64::from(head.kind != BlockKind::Begin));
        if self.format != Format::Log {
            self.leave_sector();
        } else if content.len() < READ_AHEAD_BYTES / 8
            && self.offset > self.ahead.0 + self.ahead.1.len() as u64
        {
            self.read_ahead();
        }
        Ok(Some((head, content)))
    }

    /// The next block and its offset. One that begins the next sector must continue the numbers, because it may also
    /// follow a block that was lost.
    fn find_next(
        &self,
        read_at: impl Fn(u64) -> io::Result<Option<Block>>,
    ) -> io::Result<Option<(u64, Block)>> {
        let block = read_at(self.offset)?;
        if block.is_some() || self.offset == self.next_sector() {
            return Ok(block.map(|block| (self.offset, block)));
        }
        let continues = |(head, _): &Block| {
            head.number.wrapping_add(u64::from(head.kind == BlockKind::End)) == self.next_number
        };
        Ok(read_at(self.next_sector())?.filter(continues).map(|block| (self.next_sector(), block)))
    }

    /// Reads the bytes that follow. An error is left to the read of the block that it concerns.
    fn read_ahead(&mut self) {
        let left = self.file.length().unwrap_or(0).saturating_sub(self.offset);
        self.ahead.0 = self.offset;
        self.ahead.1.resize(left.min(READ_AHEAD_BYTES as u64) as usize, 0);
        if self.file.read(self.offset, &mut self.ahead.1).is_err() {
            self.ahead.1.fill(0);
        }
    }

    fn read_ahead_at(&self, offset: u64) -> Option<Block> {
        let skipped = usize::try_from(offset.checked_sub(self.ahead.0)?).ok()?;
        let (head, rest) = self.ahead.1.get(skipped..)?.split_first_chunk()?;
        let (expected, length, found) = BlockHead::decode(head)?;
        let content = rest.get(..usize::try_from(length).ok()?)?;
        (checksum(self.id, offset, head, &[content]) == expected).then(|| (found, content.to_vec()))
    }

    /// The same as [`read`](Self::read), but skips what is invalid or unreadable. `None` at the end of the file.
    pub(crate) fn read_next_valid(&mut self) -> io::Result<Option<Block>> {
        loop {
            match self.read() {
                Ok(None) => {}
                Err(error) if is_unreadable(&error) => {}
                block => return block,
            }
            let is_readable = |found: &io::Result<_>| !found.as_ref().is_err_and(is_unreadable);
            let Some(found) = self.heads_from(self.offset + 1)?.find(is_readable) else { return Ok(None) };
            self.offset = found?.0;
        }
    }

    /// Whatever looks like the head of a block from an offset on, each with its offset.
    fn heads_from(&self, from: u64) -> io::Result<impl Iterator<Item = io::Result<(u64, BlockHead)>>> {
        let length = self.file.length()?;
        let heads_in = move |sector: u64| {
            let mut bytes = vec![0; (length - sector).min(SECTOR_BYTES + HEAD_BYTES as u64 - 1) as usize];
            let read = self.file.read(sector, &mut bytes).or_else(|_| {
                // The next sector may be the one that cannot be read.
                bytes.truncate(SECTOR_BYTES as usize);
                self.file.read(sector, &mut bytes)
            });
            if let Err(error) = read {
                return vec![Err(error)];
            }
            let heads = bytes.array_windows().zip(sector..).filter_map(|(bytes, offset)| {
                let (_, _, head) = BlockHead::decode(bytes)?;
                (offset >= from && head.saved <= head.number).then_some(Ok((offset, head)))
            });
            heads.collect()
        };
        Ok((from - from % SECTOR_BYTES..length).step_by(SECTOR_BYTES as usize).flat_map(heads_in))
    }

    fn read_at(&self, offset: u64) -> io::Result<Option<Block>> {
        let left = self.file.length()?.saturating_sub(offset);
        let mut head = [0; HEAD_BYTES];
        if left < if self.format == Format::Log { HEAD_BYTES as u64 } else { SECTOR_BYTES } {
            return Ok(None);
        }
        self.file.read(offset, &mut head)?;
        let Some((expected, length, found)) = BlockHead::decode(&head) else { return Ok(None) };
        if length > left - HEAD_BYTES as u64 {
            return Ok(None);
        }
        let mut content = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        self.file.read(offset + HEAD_BYTES as u64, &mut content)?;
        let valid = checksum(self.id, offset, &head, &[&content]) == expected;
        Ok(valid.then_some((found, content)))
    }

    /// Whether nothing follows the sector of the last block that was read.
    pub(crate) fn is_at_end(&self) -> io::Result<bool> {
        Ok((self.offset..=self.next_sector()).contains(&self.file.length()?))
    }

    /// Whether the file ends within the next block, which has this number, or within a sector that it should fill.
    pub(crate) fn ends_within(&self, number: u64) -> io::Result<bool> {
        let length = self.file.length()?;
        if length < self.offset || self.format != Format::Log && !length.is_multiple_of(SECTOR_BYTES) {
            return Ok(true);
        }
        for offset in [self.offset, self.next_sector()].into_iter().filter(|offset| *offset < length) {
            let Some(left) = (length - offset).checked_sub(HEAD_BYTES as u64) else {
                return Ok(length != self.next_sector());
            };
            let mut head = [0; HEAD_BYTES];
            self.file.read(offset, &mut head)?;
            if BlockHead::decode(&head).is_some_and(|(_, bytes, head)| head.number == number && bytes > left)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a later block says that this group was on disk.
    pub(crate) fn knows_saved(&self, group: u64) -> io::Result<bool> {
        for found in self.heads_from(self.offset)? {
            let (offset, head) = found?;
            // A spare has up to a whole segment of old values, which may look like heads. Only a block whose number
            // fits its place is worth reading.
            let number_max =
                group.max(self.next_number).saturating_add((offset - self.offset) / HEAD_BYTES as u64);
            if (group..=number_max).contains(&head.saved) && self.read_at(offset)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Cuts off what follows the last block that was read, and writes the rest again: a failed sync may have left it in
    /// the cache of the operating system only. Writing the same bytes cannot damage them.
    pub(crate) fn restore(&mut self) -> io::Result<()> {
        // Without its code the error is not taken for an unreadable sector, for which the files would be given up.
        let unsaved =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot save it again: {error}"));
        self.file.truncate(self.offset).map_err(unsaved)?;
        let mut bytes = vec![0; 1 << 20];
        let mut offset = 0;
        while offset < self.offset {
            let length = (self.offset - offset).min(bytes.len() as u64) as usize;
            self.file.read(offset, &mut bytes[..length])?;
            match self.file.write(offset, &[&bytes[..length]]) {
                // Only a file system that copies on write needs space for this, and it caches nothing that has failed.
                Err(error) if is_full(&error) => break,
                written => written.map_err(unsaved)?,
            }
            offset += length as u64;
        }
        self.file.sync().map_err(unsaved)
    }

    /// Waits until all blocks are on disk.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.leave_sector();
        self.file.sync()
    }
}
