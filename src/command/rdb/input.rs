//! The numbers and strings of which values in the RDB format consist.
//!
//! Invariant: memory is taken only for bytes that are there, or that they really decompress to.

use std::borrow::Cow;

use super::ValueError;
use super::buffer::reserve_if_long;

/// The length of a string, or how it is encoded.
pub enum Length {
    Plain(u64),
    /// The string is the text of a number with so many bytes.
    Integer(usize),
    Compressed,
}

impl Length {
    /// Decodes it from the bytes that `next` returns one by one; `None` if they are no length.
    pub fn read<E>(mut next: impl FnMut() -> Result<u8, E>) -> Result<Option<Self>, E> {
        let first = next()?;
        let (high, further_bytes) = match (first >> 6, first & 0x3F) {
            (further_bytes @ (0 | 1), high) => (high, further_bytes),
            (2, 0) => (0, 4),
            (2, 1) => (0, 8),
            (3, power @ 0..=2) => return Ok(Some(Self::Integer(1 << power))),
            (3, 3) => return Ok(Some(Self::Compressed)),
            _ => return Ok(None),
        };
        let number = (0..further_bytes).try_fold(u64::from(high), |sum, _| Ok(sum << 8 | u64::from(next()?)));
        number.map(|number| Some(Self::Plain(number)))
    }
}

/// The number in one to eight bytes, the least significant first.
pub fn signed(bytes: &[u8]) -> i64 {
    let mut number = [if bytes.last().is_some_and(|last| *last >= 0x80) { 0xFF } else { 0 }; 8];
    number[..bytes.len()].copy_from_slice(bytes);
    i64::from_le_bytes(number)
}

/// Bytes that are being read.
pub(super) struct Input<'a> {
    pub(super) rest: &'a [u8],
    /// Number of bytes that compressed strings may still stand for.
    pub(super) decompressed_bytes_left: u64,
}

impl<'a> Input<'a> {
    /// For bytes without compressed strings.
    pub(super) const fn plain(rest: &'a [u8]) -> Self {
        Self { rest, decompressed_bytes_left: 0 }
    }

    pub(super) fn take(&mut self, count: u64) -> Result<&'a [u8], ValueError> {
        let count = usize::try_from(count).ok();
        count.and_then(|count| self.rest.split_off(..count)).ok_or(ValueError::Damaged)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], ValueError> {
        self.take(N as u64)?.first_chunk().copied().ok_or(ValueError::Damaged)
    }

    pub(super) fn byte(&mut self) -> Result<u8, ValueError> {
        self.rest.split_off_first().copied().ok_or(ValueError::Damaged)
    }

    /// A time in milliseconds, which is negative if there is none.
    pub(super) fn time(&mut self) -> Result<i64, ValueError> {
        self.array().map(i64::from_le_bytes)
    }

    pub(super) fn number(&mut self) -> Result<u64, ValueError> {
        match Length::read(|| self.byte())? {
            Some(Length::Plain(number)) => Ok(number),
            _ => Err(ValueError::Damaged),
        }
    }

    pub(super) fn string(&mut self) -> Result<Cow<'a, [u8]>, ValueError> {
        match Length::read(|| self.byte())?.ok_or(ValueError::Damaged)? {
            Length::Plain(length) => self.take(length).map(Cow::Borrowed),
            Length::Integer(bytes) => Ok(signed(self.take(bytes as u64)?).to_string().into_bytes().into()),
            Length::Compressed => {
                let compressed = self.number()?;
                let length = self.number()?;
                let bytes = self.take(compressed)?;
                if length > compressed * EXPANSION_MAX {
                    return Err(ValueError::Damaged);
                }
                self.decompressed_bytes_left =
                    self.decompressed_bytes_left.checked_sub(length).ok_or(ValueError::TooLarge)?;
                decompress(bytes, length).map(Cow::Owned).ok_or(ValueError::Damaged)
            }
        }
    }
}

/// Three compressed bytes stand for 264 at most.
const EXPANSION_MAX: u64 = 88;

/// Decompresses `LZF`: literal bytes, and references to what was written before. `None` if the result does not have
/// this length.
pub fn decompress(mut input: &[u8], length: u64) -> Option<Vec<u8>> {
    let mut output: Vec<u8> = Vec::new();
    let mut take = |count: usize| {
        let (taken, rest) = input.split_at_checked(count)?;
        input = rest;
        Some(taken)
    };
    while let Some(&[control]) = take(1) {
        reserve_if_long(&mut output, length as usize);
        let control = usize::from(control);
        if control < 32 {
            output.extend_from_slice(take(control + 1)?);
        } else {
            let more = if control >> 5 == 7 { usize::from(take(1)?[0]) } else { 0 };
            let distance = (control & 31) << 8 | usize::from(take(1)?[0]);
            let from = output.len().checked_sub(distance + 1)?;
            // The reference may reach into what it writes.
            (from..from + (control >> 5) + more + 2).for_each(|index| output.push(output[index]));
        }
        if output.len() as u64 > length {
            return None;
        }
    }
    (output.len() as u64 == length).then_some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_repeat_what_was_written_and_must_fit() {
        // Two letters, and eight more that begin at the first.
        let input = [1, b'a', b'b', 6 << 5, 1];
        assert_eq!(decompress(&input, 10).as_deref(), Some(&b"ababababab"[..]));
        assert_eq!(decompress(&input, 9), None);
        assert_eq!(decompress(&input, 11), None);
        assert_eq!(decompress(&[1, b'a', b'b', 6 << 5, 2], 10), None);
    }
}
