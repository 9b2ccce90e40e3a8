//! Writes and reads the keys and values that a stream stores.
//!
//! A number takes one to nine bytes, the most significant first. Its first byte begins with a one bit for each further
//! byte, and then a zero bit unless eight bytes follow. A time in milliseconds takes six bytes until the year 2109.
//!
//! Invariant: a number is written in its shortest form, so sequences of numbers compare as their bytes do.

use std::ops::Deref;

use annulus_value::collection::Damaged;

/// Length up to which a record needs no allocation.
const SHORT_BYTES_MAX: usize = 128;

/// Bytes that are being written.
pub(super) struct Record {
    short: [u8; SHORT_BYTES_MAX],
    length: usize,
    /// All of the bytes, once they are too many for `short`.
    long: Vec<u8>,
}

impl Record {
    /// A record that begins with these numbers.
    #[inline]
    pub(super) fn of(numbers: &[u64]) -> Self {
        let mut record = Self { short: [0; SHORT_BYTES_MAX], length: 0, long: Vec::new() };
        numbers.iter().for_each(|number| record.push_number(*number));
        record
    }

    /// A record of these numbers and a name.
    pub(super) fn named(numbers: &[u64], name: &[u8]) -> Self {
        let mut record = Self::of(numbers);
        record.push(name);
        record
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        let end = self.length + bytes.len();
        if let Some(place) = self.short.get_mut(self.length..end) {
            place.copy_from_slice(bytes);
        } else {
            if self.long.is_empty() {
                self.long.reserve(end + 4 * SHORT_BYTES_MAX);
                self.long.extend_from_slice(&self.short[..self.length]);
            }
            self.long.extend_from_slice(bytes);
        }
        self.length = end;
    }

    #[inline]
    pub(super) fn push_number(&mut self, number: u64) {
        let further = (number | 1).ilog2() as usize / 7;
        if further == 0 && self.length < SHORT_BYTES_MAX {
            self.short[self.length] = number as u8;
            self.length += 1;
        } else if further < 8 {
            let marks = u64::from(!(0xFF_u8 >> further)) << (8 * further);
            self.push(&(marks | number).to_be_bytes()[7 - further..]);
        } else {
            self.push(&[0xFF]);
            self.push(&number.to_be_bytes());
        }
    }
}

impl Deref for Record {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.short.get(..self.length).unwrap_or(&self.long)
    }
}

/// The bytes that are not read yet.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn bytes(&mut self, count: u64) -> Result<&'a [u8], Damaged> {
        self.0.split_off(..usize::try_from(count).map_err(|_| Damaged)?).ok_or(Damaged)
    }

    pub(super) fn number(&mut self) -> Result<u64, Damaged> {
        let first = *self.0.split_off_first().ok_or(Damaged)?;
        let further = first.leading_ones();
        let highest = u64::from(first) & (0x7F >> further);
        Ok(self.bytes(further.into())?.iter().fold(highest, |number, byte| number << 8 | u64::from(*byte)))
    }

    pub(super) fn numbers<const COUNT: usize>(&mut self) -> Result<[u64; COUNT], Damaged> {
        let mut numbers = [0; COUNT];
        for number in &mut numbers {
            *number = self.number()?;
        }
        Ok(numbers)
    }

    /// Bytes behind their length.
    pub(super) fn counted(&mut self) -> Result<&'a [u8], Damaged> {
        let count = self.number()?;
        self.bytes(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_order_and_are_damaged_if_cut() {
        let mut numbers: Vec<u64> = (0..64).flat_map(|bits| [(1 << bits) - 1, 1 << bits]).collect();
        numbers.push(u64::MAX);
        numbers.dedup();
        assert!(
            numbers.windows(2).all(|pair| *Record::of(&[pair[0], u64::MAX]) < *Record::of(&[pair[1], 0]))
        );
        let all = Record::of(&numbers);
        let mut reader = Reader(&all);
        for number in numbers {
            assert_eq!(reader.number(), Ok(number));
            let one = Record::of(&[number]);
            assert_eq!(Reader(&one[..one.len() - 1]).number(), Err(Damaged));
        }
        assert!(reader.0.is_empty());
    }
}
