//! Primitives: little-endian numbers, versions, and bytes with a length prefix.
//!
//! Invariant: a [`Reader`] neither copies nor allocates, and its errors name the invalid field. It does not know
//! message types.

use crate::encoding::error::{Fault, Field};
use crate::types::{Stamp, VERSION_BYTES, Version, WallTime, WriterId};

/// An error in a message, before its id and severity are known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Malformed {
    pub field: Field,
    pub fault: Fault,
}

impl Malformed {
    pub const fn new(field: Field, fault: Fault) -> Self {
        Self { field, fault }
    }
}

/// Decodes fields from the front of a slice.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    #[inline]
    fn array<const BYTES: usize>(&mut self, field: Field) -> Result<[u8; BYTES], Malformed> {
        let (array, rest) =
            self.rest.split_first_chunk::<BYTES>().ok_or(Malformed::new(field, Fault::Truncated))?;
        self.rest = rest;
        Ok(*array)
    }

    #[inline]
    /// Whether all bytes were read.
    pub const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    #[inline]
    pub fn u8(&mut self, field: Field) -> Result<u8, Malformed> {
        self.array::<1>(field).map(|[byte]| byte)
    }

    #[inline]
    pub fn u16(&mut self, field: Field) -> Result<u16, Malformed> {
        self.array(field).map(u16::from_le_bytes)
    }

    #[inline]
    pub fn u32(&mut self, field: Field) -> Result<u32, Malformed> {
        self.array(field).map(u32::from_le_bytes)
    }

    #[inline]
    pub fn u64(&mut self, field: Field) -> Result<u64, Malformed> {
        self.array(field).map(u64::from_le_bytes)
    }

    #[inline]
    pub fn i64(&mut self, field: Field) -> Result<i64, Malformed> {
        self.array(field).map(i64::from_le_bytes)
    }

    #[inline]
    pub fn version(&mut self, field: Field) -> Result<Version, Malformed> {
        let stamp = Stamp(self.u64(field)?);
        let writer = WriterId(self.u32(field)?);
        Ok(Version { stamp, writer })
    }

    #[inline]
    pub fn wall_time(&mut self, field: Field) -> Result<WallTime, Malformed> {
        self.u64(field).map(WallTime)
    }

    #[inline]
    pub fn bytes(&mut self, count: u32, field: Field) -> Result<&'a [u8], Malformed> {
        let (bytes, rest) =
            self.rest.split_at_checked(count as usize).ok_or(Malformed::new(field, Fault::Truncated))?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Bytes with a length prefix.
    #[inline]
    pub fn counted(&mut self, field: Field) -> Result<&'a [u8], Malformed> {
        let count = self.u32(field)?;
        self.bytes(count, field)
    }

    /// Text with a length prefix.
    pub fn counted_text(&mut self, field: Field) -> Result<&'a str, Malformed> {
        text(self.counted(field)?, field)
    }

    #[inline]
    pub const fn rest(self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub const fn end(self) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed::new(Field::End, Fault::Misplaced)) }
    }
}

pub fn text(bytes: &[u8], field: Field) -> Result<&str, Malformed> {
    std::str::from_utf8(bytes).map_err(|_| Malformed::new(field, Fault::NotText))
}

/// A length in its wire format.
///
/// # Panics
///
/// If the length reaches 4 GiB, which no `FrameLimits` allow.
#[inline]
pub fn wire_length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("limits are below 4 GiB")
}

pub fn put_counted(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&wire_length(bytes.len()).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// A version in its wire format.
#[inline]
pub const fn version_bytes(version: Version) -> [u8; VERSION_BYTES] {
    let [a, b, c, d, e, f, g, h] = version.stamp.0.to_le_bytes();
    let [i, j, k, l] = version.writer.0.to_le_bytes();
    [a, b, c, d, e, f, g, h, i, j, k, l]
}
