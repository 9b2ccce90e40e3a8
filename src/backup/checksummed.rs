//! Reads a file through a buffer, and keeps its checksum and, on request, a copy of what was read.
//!
//! Invariant: the checksum and the copy are extended once for each buffer, so a short read costs a few instructions.

use std::borrow::Cow;
use std::io::{self, Read};
use std::{fmt, mem};

use annulus_command::rdb::{crc64, reserve_if_long};

const BUFFER_BYTES: usize = 64 << 10;

/// A reader with the checksum of everything that was read.
pub(crate) struct Checksummed<R> {
    input: R,
    buffer: Box<[u8]>,
    /// The bytes of the buffer from `start` to `end` were not read yet.
    start: usize,
    end: usize,
    /// The checksum and the number of all bytes before the buffer.
    checksum_before: u64,
    bytes_before: u64,
    copy: Option<Copying>,
}

/// A copy that is being made.
struct Copying {
    /// What it has of earlier buffers, and where it goes on in the present one.
    earlier: Vec<u8>,
    start: usize,
    /// The length above which it is given up.
    bytes_max: usize,
}

impl Copying {
    /// `None` if it is given up.
    fn extended(mut self, buffer: &[u8]) -> Option<Self> {
        let more = &buffer[mem::take(&mut self.start)..];
        (self.earlier.len() + more.len() <= self.bytes_max).then(|| {
            reserve_if_long(&mut self.earlier, self.bytes_max);
            self.earlier.extend_from_slice(more);
            self
        })
    }
}

impl<R> fmt::Debug for Checksummed<R> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Checksummed").field("offset", &self.offset()).finish_non_exhaustive()
    }
}

impl<R> Checksummed<R> {
    pub(crate) fn new(input: R) -> Self {
        let buffer = vec![0; BUFFER_BYTES].into();
        Self { input, buffer, start: 0, end: 0, checksum_before: 0, bytes_before: 0, copy: None }
    }

    /// Number of bytes that were read.
    pub(crate) const fn offset(&self) -> u64 {
        self.bytes_before + self.start as u64
    }

    pub(crate) fn checksum(&self) -> u64 {
        crc64(self.checksum_before, &self.buffer[..self.start])
    }

    /// Begins a copy, which is given up above a length that is longer than the buffer.
    pub(crate) fn begin_copy(&mut self, bytes_max: usize) {
        self.copy = Some(Copying { earlier: Vec::new(), start: self.start, bytes_max });
    }

    /// What was read since the copy began, unless it was given up.
    pub(crate) fn end_copy(&mut self) -> Option<Cow<'_, [u8]>> {
        let copy = self.copy.take()?;
        let read = &self.buffer[..self.start];
        Some(if copy.earlier.is_empty() {
            read[copy.start..].into()
        } else {
            copy.extended(read)?.earlier.into()
        })
    }
}

impl<R: Read> Checksummed<R> {
    /// Reads up to so many bytes; none only at the end of the file.
    #[inline]
    pub(crate) fn some(&mut self, bytes_max: u64) -> io::Result<&[u8]> {
        if self.start == self.end {
            self.refill()?;
        }
        let start = self.start;
        self.start += bytes_max.min((self.end - start) as u64) as usize;
        Ok(&self.buffer[start..self.start])
    }

    #[cold]
    fn refill(&mut self) -> io::Result<()> {
        self.checksum_before = self.checksum();
        self.bytes_before = self.offset();
        self.copy = self.copy.take().and_then(|copy| copy.extended(&self.buffer[..self.end]));
        self.start = 0;
        self.end = 0;
        loop {
            match self.input.read(&mut self.buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => return read.map(|bytes| self.end = bytes),
            }
        }
    }
}
