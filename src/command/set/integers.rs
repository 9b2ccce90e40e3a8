//! The members of a small set of integers, as an array.
//!
//! ```text
//! width 1 | number | number | …
//! ```
//! Each number takes `width` bytes, from 1 to 8, in two's complement with the highest byte first. The numbers ascend.
//! The width grows when a number needs it, and never shrinks.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::Range;

use annulus_value::collection::Damaged;

/// An array whose length fits its width. It is copied when it is first changed.
#[derive(Clone, Debug)]
pub(super) struct Integers<'a>(Cow<'a, [u8]>);

impl<'a> Integers<'a> {
    pub(super) const EMPTY: Self = Self(Cow::Borrowed(&[1]));

    pub(super) fn new(bytes: Cow<'a, [u8]>) -> Result<Self, Damaged> {
        match bytes.split_first() {
            Some((&width @ 1..=8, numbers)) if numbers.len().is_multiple_of(width.into()) => Ok(Self(bytes)),
            _ => Err(Damaged),
        }
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_owned()
    }

    fn width(&self) -> usize {
        self.0[0].into()
    }

    fn offset(&self, position: usize) -> usize {
        1 + position * self.width()
    }

    pub(super) fn len(&self) -> usize {
        (self.0.len() - 1) / self.width()
    }

    /// The number at a position below the length.
    pub(super) fn at(&self, position: usize) -> i64 {
        let bytes = &self.0[self.offset(position)..self.offset(position + 1)];
        bytes[1..].iter().fold(i64::from(bytes[0] as i8), |number, byte| number << 8 | i64::from(*byte))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = i64> {
        (0..self.len()).map(|position| self.at(position))
    }

    /// The position of a number, or else the position at which it belongs.
    pub(super) fn search(&self, number: i64) -> Result<usize, usize> {
        let mut start = 0;
        let mut end = self.len();
        while start < end {
            let middle = start.midpoint(end);
            match self.at(middle).cmp(&number) {
                Ordering::Less => start = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => end = middle,
            }
        }
        Err(start)
    }

    /// Inserts a number at the position at which it belongs.
    pub(super) fn insert(&mut self, position: usize, number: i64) {
        let bits_with_sign = 65 - (number ^ number >> 63).leading_zeros() as usize;
        let width = bits_with_sign.div_ceil(8).max(self.width());
        if width > self.width() {
            let numbers = self.iter().flat_map(|number| number.to_be_bytes().into_iter().skip(8 - width));
            self.0 = Cow::Owned(std::iter::once(width as u8).chain(numbers).collect());
        }
        let (before, after) = self.0.split_at(self.offset(position));
        self.0 = Cow::Owned([before, &number.to_be_bytes()[8 - width..], after].concat());
    }

    /// Removes the numbers at positions below the length.
    pub(super) fn remove(&mut self, positions: Range<usize>) {
        let bytes = self.offset(positions.start)..self.offset(positions.end);
        self.0.to_mut().drain(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn array_of(numbers: &[i64]) -> Integers<'static> {
        let mut array = Integers::EMPTY;
        numbers.iter().for_each(|&number| array.insert(array.search(number).unwrap_err(), number));
        array
    }

    #[test]
    fn the_stored_bytes_are_as_narrow_as_the_numbers_allow() {
        assert_eq!(array_of(&[127, -128, 0]).into_bytes(), [1, 0x80, 0, 0x7F]);
        assert_eq!(array_of(&[-2, 128]).into_bytes(), [2, 0xFF, 0xFE, 0, 0x80]);
        assert_eq!(array_of(&[1, -32769]).into_bytes(), [3, 0xFF, 0x7F, 0xFF, 0, 0, 1]);
        let widest = array_of(&[5, i64::MAX, -1, i64::MIN]);
        assert_eq!(widest.iter().collect::<Vec<_>>(), [i64::MIN, -1, 5, i64::MAX]);
    }

    #[test]
    fn a_wrong_width_is_damage() {
        for bytes in [&[][..], &[0], &[9], &[2, 0, 0, 0]] {
            assert!(Integers::new(bytes.into()).is_err(), "{bytes:?}");
        }
    }
}
