//! Reads a file, and keeps its checksum and, on request, a copy of what was read.

use std::io::{self, Read};

use annulus_command::rdb::{crc64, reserve_if_long};

/// A reader with the checksum of everything that was read.
#[derive(Debug)]
pub(crate) struct Checksummed<R> {
    input: R,
    pub(crate) checksum: u64,
    /// Number of bytes that were read.
    pub(crate) offset: u64,
    /// The copy, and the length above which it is given up.
    pub(crate) copy: Option<(Vec<u8>, usize)>,
}

impl<R> Checksummed<R> {
    pub(crate) const fn new(input: R) -> Self {
        Self { input, checksum: 0, offset: 0, copy: None }
    }
}

impl<R: Read> Read for Checksummed<R> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(bytes)?;
        self.offset += length as u64;
        self.checksum = crc64(self.checksum, &bytes[..length]);
        self.copy.take_if(|(copy, bytes_max)| copy.len() + length > *bytes_max);
        if let Some((copy, bytes_max)) = &mut self.copy {
            reserve_if_long(copy, *bytes_max);
            copy.extend_from_slice(&bytes[..length]);
        }
        Ok(length)
    }
}
