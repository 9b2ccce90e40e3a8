//! Reads the commit log while it is written, including the segments that are kept as a mirror's backlog.
//!
//! Invariant: it gives blocks with consecutive numbers, or an error. Its caller asks only for blocks that are written.

use std::io::{self, ErrorKind};

use crate::block::{BlockFile, BlockKind};
use crate::disk::Disk;
use crate::names::{backlog_name, segment_name};
use crate::segment::open_segment;

/// A place in the log.
pub struct LogReader<'d, D: Disk> {
    disk: &'d D,
    segment: u64,
    file: BlockFile<D::File>,
    next_block: u64,
}

fn damaged(segment: u64) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("{} is damaged", segment_name(segment)))
}

impl<'d, D: Disk> LogReader<'d, D> {
    /// Begins with the first block of a segment.
    ///
    /// # Errors
    /// An I/O error, also if the segment is gone or damaged.
    pub fn open(disk: &'d D, segment: u64) -> io::Result<Self> {
        let file = disk.open(&segment_name(segment)).or_else(|_| disk.open(&backlog_name(segment)))?;
        let (file, next_block) = open_segment(file)?.ok_or_else(|| damaged(segment))?;
        Ok(Self { disk, segment, file, next_block })
    }

    /// The number of the block that is read next.
    pub const fn next_block(&self) -> u64 {
        self.next_block
    }

    /// Reads that block.
    ///
    /// # Errors
    /// An I/O error, also if the block is gone or damaged.
    pub fn read(&mut self) -> io::Result<Vec<u8>> {
        loop {
            if let Some((head, records)) = self.file.read()?
                && (head.kind, head.number) == (BlockKind::Records, self.next_block)
            {
                self.next_block += 1;
                return Ok(records);
            }
            let later = Self::open(self.disk, self.segment + 1)?;
            if later.next_block != self.next_block {
                return Err(damaged(self.segment));
            }
            *self = later;
        }
    }
}
