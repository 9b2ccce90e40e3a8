//! Reads numbers and ranges from bytes that may be wrong. All numbers have their lowest byte first.

use std::borrow::Cow;
use std::ops::{Deref, Range};

use super::Damaged;
use annulus_core::patch::{Draft, View};

/// The most bytes of a variable-length number.
pub(super) const VARIABLE_BYTES_MAX: usize = 5;

/// So many bytes of a collection. The compiler knows their number, which saves most checks of offsets.
pub(super) enum Chunk<'a, const BYTES: usize> {
    Borrowed(&'a [u8; BYTES]),
    /// An edit begins or ends in them.
    Copied(Box<[u8; BYTES]>),
}

impl<'a, const BYTES: usize> Chunk<'a, BYTES> {
    #[inline]
    pub(super) fn read(view: View<'a>, offset: usize) -> Result<Self, Damaged> {
        match view.chunk(offset) {
            Some(bytes) => Ok(Self::Borrowed(bytes)),
            None => Self::copy(view, offset).map(Self::Copied).ok_or(Damaged),
        }
    }

    #[cold]
    fn copy(view: View<'_>, offset: usize) -> Option<Box<[u8; BYTES]>> {
        view.get(offset..offset + BYTES)?.into_owned().try_into().ok()
    }

    /// A range of them, which is borrowed for as long as they are.
    #[inline]
    pub(super) fn part(&self, range: Range<usize>) -> Result<Cow<'a, [u8]>, Damaged> {
        match self {
            Self::Borrowed(bytes) => bytes.get(range).map(Cow::Borrowed),
            Self::Copied(bytes) => bytes.get(range).map(|part| Cow::Owned(part.to_vec())),
        }
        .ok_or(Damaged)
    }
}

impl<const BYTES: usize> Deref for Chunk<'_, BYTES> {
    type Target = [u8; BYTES];

    #[inline]
    fn deref(&self) -> &[u8; BYTES] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Copied(bytes) => bytes,
        }
    }
}

impl<const BYTES: usize> AsRef<[u8]> for Chunk<'_, BYTES> {
    #[inline]
    fn as_ref(&self) -> &[u8] {
        &**self
    }
}

/// So many bytes of a collection for changing.
#[inline]
pub(super) fn chunk_mut<'d, const BYTES: usize>(
    draft: &'d mut Draft<'_>,
    offset: usize,
) -> Result<&'d mut [u8; BYTES], Damaged> {
    draft.get_mut(offset..offset + BYTES).and_then(<[u8]>::first_chunk_mut).ok_or(Damaged)
}

/// Reports a collection as damaged unless a condition `holds`.
#[inline]
pub const fn require(holds: bool) -> Result<(), Damaged> {
    if holds { Ok(()) } else { Err(Damaged) }
}

#[inline]
fn array_at<const N: usize>(bytes: &[u8], offset: usize) -> Result<[u8; N], Damaged> {
    bytes.get(offset..).and_then(<[u8]>::first_chunk).copied().ok_or(Damaged)
}

#[inline]
pub(super) fn u16_at(bytes: &[u8], offset: usize) -> Result<usize, Damaged> {
    array_at(bytes, offset).map(|bytes| usize::from(u16::from_le_bytes(bytes)))
}

#[inline]
pub(super) fn u32_at(bytes: &[u8], offset: usize) -> Result<usize, Damaged> {
    array_at(bytes, offset).map(|bytes| u32::from_le_bytes(bytes) as usize)
}

#[inline]
pub(super) fn u64_at(bytes: &[u8], offset: usize) -> Result<u64, Damaged> {
    array_at(bytes, offset).map(u64::from_le_bytes)
}

#[inline]
pub(super) fn set_u16(bytes: &mut [u8], offset: usize, number: usize) {
    bytes[offset..offset + 2].copy_from_slice(&(number as u16).to_le_bytes());
}

#[inline]
pub(super) fn set_u32(bytes: &mut [u8], offset: usize, number: usize) {
    bytes[offset..offset + 4].copy_from_slice(&(number as u32).to_le_bytes());
}

/// Encodes a number below 2^32 with seven bits a byte. Returns the bytes, and how many of them count.
#[inline]
pub(super) const fn variable(mut number: usize) -> ([u8; VARIABLE_BYTES_MAX], usize) {
    let mut bytes = [0; VARIABLE_BYTES_MAX];
    let mut last = 0;
    while number >= 0x80 {
        bytes[last] = number as u8 | 0x80;
        number = number >> 7;
        last = last + 1;
    }
    bytes[last] = number as u8;
    (bytes, last + 1)
}

/// The variable-length number at `offset`, and the offset behind it.
#[inline]
pub(super) fn variable_at(bytes: &[u8], offset: usize) -> Result<(usize, usize), Damaged> {
    let mut number = 0;
    for index in 0..VARIABLE_BYTES_MAX {
        let byte = *bytes.get(offset + index).ok_or(Damaged)?;
        number |= usize::from(byte & 0x7f) << (7 * index);
        if byte < 0x80 {
            return Ok((number, offset + index + 1));
        }
    }
    Err(Damaged)
}

/// A range of `bytes`, which is borrowed for as long as they are.
#[inline]
pub(super) fn part<'a>(bytes: &Cow<'a, [u8]>, range: Range<usize>) -> Result<Cow<'a, [u8]>, Damaged> {
    match bytes {
        Cow::Borrowed(bytes) => bytes.get(range).map(Cow::Borrowed),
        Cow::Owned(bytes) => bytes.get(range).map(|part| Cow::Owned(part.to_vec())),
    }
    .ok_or(Damaged)
}

/// The first number of `range` for which `is_before` does not hold, or its end. It holds for a prefix of the range.
#[inline]
pub(super) fn partition(
    mut range: Range<usize>,
    mut is_before: impl FnMut(usize) -> Result<bool, Damaged>,
) -> Result<usize, Damaged> {
    while range.start < range.end {
        let middle = range.start.midpoint(range.end);
        range = if is_before(middle)? { middle + 1..range.end } else { range.start..middle };
    }
    Ok(range.start)
}

/// Reads one byte of each cache line. The processor then waits for all of them at once, where a binary search would
/// wait for one after the other.
#[inline]
pub(super) fn prefetch(bytes: &[u8]) {
    let lines = bytes.as_chunks::<64>().0.iter().map(|line| line[0]);
    std::hint::black_box(lines.fold(bytes.last().copied().unwrap_or(0), |all, byte| all | byte));
}
