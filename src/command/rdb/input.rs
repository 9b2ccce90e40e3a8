//! The numbers and strings of which values in the RDB format consist.
//!
//! Invariant: memory is taken only for bytes that are there, or that they can decompress to. Above a few
//! megabytes, it is taken only for what they really decompress to.

use std::borrow::Cow;

use super::ValueError;
use super::buffer::{DOUBLED_BYTES_MAX, reserve_if_long};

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

/// Most literals and references are at most so long. A copy of a constant length needs no call, and is cut afterwards.
const SHORT_BYTES: usize = 32;

/// Decompresses `LZF`: literal bytes, and references to what was written before. `None` if the result does not have
/// this length.
pub fn decompress(mut input: &[u8], length: u64) -> Option<Vec<u8>> {
    let room = length.min(input.len() as u64 * EXPANSION_MAX) as usize + SHORT_BYTES;
    let mut output = Vec::with_capacity(room.min(DOUBLED_BYTES_MAX));
    while let Some(&control) = input.split_off_first() {
        reserve_if_long(&mut output, room);
        let control = usize::from(control);
        let start = output.len();
        let end = if control < 32 {
            match input.first_chunk::<SHORT_BYTES>() {
                Some(chunk) => output.extend_from_slice(chunk),
                None => output.extend_from_slice(input),
            }
            input = input.get(control + 1..)?;
            start + control + 1
        } else {
            let more = if control >> 5 == 7 { usize::from(*input.split_off_first()?) } else { 0 };
            let distance = (control & 31) << 8 | usize::from(*input.split_off_first()?);
            let from = start.checked_sub(distance + 1)?;
            let end = start + (control >> 5) + more + 2;
            if let Some(&chunk) = output[from..].first_chunk::<SHORT_BYTES>() {
                output.extend_from_slice(&chunk);
            }
            // The reference may reach into what it writes, which then repeats with the period of its distance.
            while output.len() < end {
                let next = from + (output.len() - start) % (distance + 1);
                output.extend_from_within(next..output.len().min(next + end - output.len()));
            }
            end
        };
        output.truncate(end);
        if end as u64 > length {
            return None;
        }
    }
    (output.len() as u64 == length).then_some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_of_any_length_at_any_distance_is_a_copy_byte_by_byte() {
        let literals: Vec<u8> = (0..96).collect();
        for (distance, length) in
            (1..=96).flat_map(|distance| (3..=264).map(move |length| (distance, length)))
        {
            let mut input: Vec<u8> = literals.chunks(32).flat_map(|chunk| [&[31], chunk].concat()).collect();
            match length - 2 {
                short @ ..7 => input.push((short << 5) as u8),
                long => input.extend([7 << 5, (long - 7) as u8]),
            }
            input.extend([distance as u8 - 1, 0, b'!']);
            let mut expected = literals.clone();
            (0..length).for_each(|_| expected.push(expected[expected.len() - distance]));
            expected.push(b'!');
            assert_eq!(decompress(&input, expected.len() as u64), Some(expected));
        }
    }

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
