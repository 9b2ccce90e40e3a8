//! Operations on the bits of a value. The first bit of a byte is the most significant one.
//!
//! Invariant: bits beyond the end of a value are 0, and reading never extends a value.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;

use crate::string::set_range;
use annulus_core::patch::View;
use annulus_value::mutation::{Current, Mutation, Rejection};

/// A range is read in pieces of this length, so that an edit in it causes no copy of more than a piece.
const PIECE_BYTES: usize = if cfg!(test) { 24 } else { 4 << 10 };

/// The unit of a range.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Unit {
    /// Bytes.
    Byte,
    /// Bits.
    Bit,
}

/// The byte at `index`, or 0 beyond the end.
#[inline]
pub(crate) fn byte(value: View<'_>, index: usize) -> u8 {
    value.get(index..index.saturating_add(1)).and_then(|byte| byte.first().copied()).unwrap_or(0)
}

/// The bit at `offset`.
#[must_use]
pub fn bit(value: View<'_>, offset: u64) -> bool {
    usize::try_from(offset / 8).is_ok_and(|index| byte(value, index) & mask(offset) != 0)
}

/// What setting the bit at `offset` makes of the `byte` that has it, and the previous bit.
pub(crate) const fn with_bit(byte: u8, offset: u64, on: bool) -> (u8, bool) {
    (if on { byte | mask(offset) } else { byte & !mask(offset) }, byte & mask(offset) != 0)
}

/// Sets the bit at `offset` and extends the value with zeros if needed; returns the previous bit. The expiry time
/// stays.
///
/// `changed` is a buffer for the new value.
///
/// # Errors
/// [`Rejection::ValueTooLarge`] if the value would exceed `value_bytes_max`.
pub fn set_bit<'v>(
    current: Option<Current<'_>>,
    offset: u64,
    on: bool,
    value_bytes_max: usize,
    changed: &'v mut [u8; 1],
    made: &'v mut Bytes,
) -> Result<(Mutation<'v>, bool), Rejection> {
    let index = usize::try_from(offset / 8).map_err(|_| Rejection::ValueTooLarge)?;
    if index >= value_bytes_max {
        return Err(Rejection::ValueTooLarge);
    }
    let before = current.and_then(|current| current.value.get(index).copied());
    let (byte, was) = with_bit(before.unwrap_or(0), offset, on);
    if before == Some(byte) {
        return Ok((Mutation::Keep, was));
    }
    *changed = [byte];
    let (mutation, _) = set_range(current, index, changed, value_bytes_max, made)?;
    Ok((mutation, was))
}

/// Counts the 1 bits from `start` to `end`, both inclusive; negative numbers count from the end. If both are negative
/// and `start` is greater, the result is 0, as in Redis.
#[must_use]
pub fn count(value: View<'_>, start: i64, end: i64, unit: Unit) -> u64 {
    if start < 0 && end < 0 && start > end {
        return 0;
    }
    let Some((first, last)) = bit_range(value, start, end, unit) else { return 0 };
    let head = (first / 8) as usize;
    let tail = (last / 8) as usize;
    let whole = pieces(value, head..tail + 1).map(|(_, piece)| count_ones(&piece)).sum::<u64>();
    let before = byte(value, head) & !(0xFF >> (first % 8));
    let behind = byte(value, tail) & (0x7F_u8 >> (last % 8));
    whole - u64::from(before.count_ones()) - u64::from(behind.count_ones())
}

/// The pieces of a range within the value, each with its offset.
fn pieces(value: View<'_>, range: Range<usize>) -> impl Iterator<Item = (usize, Cow<'_, [u8]>)> {
    let end = range.end;
    let bytes = if value.parts().1.is_some() { PIECE_BYTES } else { usize::MAX };
    range.step_by(bytes).filter_map(move |at| Some((at, value.get(at..end.min(at.saturating_add(bytes)))?)))
}

/// Counts the 1 bits of `bytes` by whole words, which the compiler vectorizes.
fn count_ones(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let words = words.iter().map(|word| u64::from(u64::from_ne_bytes(*word).count_ones()));
    words.sum::<u64>() + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

/// The number of bytes from `start` to `end`.
pub(crate) fn range_bytes(value: View<'_>, start: i64, end: i64, unit: Unit) -> usize {
    bit_range(value, start, end, unit).map_or(0, |(first, last)| ((last - first) / 8 + 1) as usize)
}

/// Whether [`position`] finds its bit within so many bytes.
pub(crate) fn is_found_within(value: View<'_>, on: bool, start: i64, unit: Unit, bytes: usize) -> bool {
    let Some((first, _)) = bit_range(value, start, -1, unit) else { return false };
    position(value, on, first as i64, first as i64 + 8 * bytes as i64, Unit::Bit).is_some()
}

/// Whether `start` is at or beyond the end of `value`.
#[must_use]
pub fn is_empty_from(value: View<'_>, start: i64, unit: Unit) -> bool {
    bit_range(value, start, -1, unit).is_none()
}

/// The position of the first bit with the value `on` from `start` to `end`, both inclusive; negative numbers count from
/// the end.
#[must_use]
pub fn position(value: View<'_>, on: bool, start: i64, end: i64, unit: Unit) -> Option<u64> {
    let (first, last) = bit_range(value, start, end, unit)?;
    let head = (first / 8) as usize;
    let tail = (last / 8) as usize;
    // Inverts the byte if a 0 is searched, so that the search is always for a 1.
    let turned = |byte: u8| if on { byte } else { !byte };
    let found = |index: usize, byte: u8| {
        let at = 8 * index as u64 + u64::from(byte.leading_zeros());
        (byte != 0 && at <= last).then_some(at)
    };
    let in_head = turned(byte(value, head)) & (0xFF >> (first % 8));
    if in_head != 0 {
        return found(head, in_head);
    }
    let uninteresting = if on { 0 } else { u64::MAX };
    let (index, byte) = pieces(value, head + 1..tail + 1).find_map(|(offset, piece)| {
        let (words, _) = piece.as_chunks::<8>();
        let boring = words.iter().take_while(|word| u64::from_ne_bytes(**word) == uninteresting).count();
        let index = (8 * boring..piece.len()).find(|&index| turned(piece[index]) != 0)?;
        Some((offset + index, turned(piece[index])))
    })?;
    found(index, byte)
}

/// The bitwise combinations.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Combination {
    /// 1 where all values have a 1.
    And,
    /// 1 where any value has a 1.
    Or,
    /// 1 where an odd number of values has a 1.
    ExclusiveOr,
}

/// The operators of BITOP.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operator {
    OfAll(Combination),
    Not,
    /// DIFF: 1 where the first value has a 1, and no other.
    OnlyFirst,
    /// DIFF1: 1 where another value has a 1, and not the first.
    OnlyOthers,
    /// ANDOR: 1 where the first value and another have a 1.
    FirstAndOthers,
    /// ONE: 1 where exactly one value has a 1.
    One,
}

/// Combines `combined` with another value. That is not longer, and counts as followed by zeros.
pub fn combine(combination: Combination, combined: &mut [u8], value: &[u8]) {
    let pairs = combined.iter_mut().zip(value);
    match combination {
        Combination::And => {
            pairs.for_each(|(byte, other)| *byte &= other);
            combined[value.len()..].fill(0);
        }
        Combination::Or => pairs.for_each(|(byte, other)| *byte |= other),
        Combination::ExclusiveOr => pairs.for_each(|(byte, other)| *byte ^= other),
    }
}

/// The first and last bit of a range; `None` if it is empty.
fn bit_range(value: View<'_>, start: i64, end: i64, unit: Unit) -> Option<(u64, u64)> {
    let per_unit = if unit == Unit::Bit { 1 } else { 8 };
    let total = i64::try_from(value.len()).ok()?.checked_mul(8 / per_unit)?;
    let from_end = |index: i64| if index < 0 { index.saturating_add(total).max(0) } else { index };
    let first = from_end(start);
    let last = from_end(end).min(total - 1);
    let in_bits = |index: i64| u64::try_from(index).ok().map(|index| index * per_unit as u64);
    if first > last { None } else { Some((in_bits(first)?, in_bits(last)? + per_unit as u64 - 1)) }
}

const fn mask(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::patch::{Draft, Edits};
    use annulus_value::mutation::NewValue;

    /// The bits of a range.
    fn listed(value: &[u8], start: i64, end: i64, unit: Unit) -> Vec<(u64, bool)> {
        let total = value.len() as i64 * if unit == Unit::Bit { 8 } else { 1 };
        let index = |index: i64| if index < 0 { (index + total).max(0) } else { index };
        let units = index(start)..=index(end).min(total - 1);
        let width = if unit == Unit::Bit { 1 } else { 8 };
        let bits = units.flat_map(|unit| unit * width..(unit + 1) * width);
        bits.map(|at| (at as u64, bit(value.into(), at as u64))).collect()
    }

    #[test]
    fn counts_and_positions_are_those_of_the_listed_bits() {
        for value in [&b""[..], b"\x00", b"\xff\xf0\x00", b"\x01\x80\x7f"] {
            for (start, end) in (-30..30).flat_map(|start| (-30..30).map(move |end| (start, end))) {
                for unit in [Unit::Byte, Unit::Bit] {
                    let bits = listed(value, start, end, unit);
                    let reversed = start < 0 && end < 0 && start > end;
                    let set = bits.iter().filter(|(_, on)| *on).count() as u64;
                    let set = if reversed { 0 } else { set };
                    assert_eq!(
                        count(value.into(), start, end, unit),
                        set,
                        "{value:?} {start} {end} {unit:?}"
                    );
                    for on in [false, true] {
                        let first = bits.iter().find(|(_, bit)| *bit == on).map(|(at, _)| *at);
                        assert_eq!(
                            position(value.into(), on, start, end, unit),
                            first,
                            "{value:?} {start} {end} {unit:?}"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn long_values_are_counted_and_searched_by_words_as_by_bits() {
        let mut random = fastrand::Rng::with_seed(3);
        for _ in 0..2_000 {
            let filler = [0x00, 0xFF, 0xA5][random.usize(..3)];
            let mut value = vec![filler; random.usize(..70)];
            let base = value.clone();
            let mut edits = Edits::default();
            edits.reset(base.len());
            for _ in 0..random.usize(..3) {
                let at = random.usize(..=value.len());
                if let Some(byte) = value.get_mut(at) {
                    *byte ^= 1 << random.u8(..8);
                    Draft::new(&base, &mut edits).write(at, &[*byte]);
                }
            }
            let view = if random.bool() { View::new(&base, Some(&edits)) } else { value[..].into() };
            let unit = if random.bool() { Unit::Bit } else { Unit::Byte };
            let start = random.i64(-600..600);
            let end = random.i64(-600..600);
            let bits = listed(&value, start, end, unit);
            if start >= 0 || end >= 0 || start <= end {
                let set = bits.iter().filter(|(_, on)| *on).count() as u64;
                assert_eq!(count(view, start, end, unit), set, "{value:?} {start} {end} {unit:?}");
            }
            for on in [false, true] {
                let first = bits.iter().find(|(_, bit)| *bit == on).map(|(at, _)| *at);
                assert_eq!(position(view, on, start, end, unit), first, "{value:?} {start} {end} {unit:?}");
            }
            let from = listed(&value, start, -1, unit);
            assert_eq!(is_empty_from(view, start, unit), from.is_empty(), "{value:?} {start} {unit:?}");
        }
    }

    #[test]
    fn what_is_combined_counts_as_followed_by_zeros() {
        let combined = |combination, values: &[&[u8]]| {
            let mut combined = vec![0; values.iter().map(|value| value.len()).max().unwrap()];
            combine(Combination::Or, &mut combined, values[0]);
            values[1..].iter().for_each(|value| combine(combination, &mut combined, value));
            combined
        };
        let values: [&[u8]; 3] = [b"\xF0\x0F", b"\xFF\xFF\xFF", b"\x3C"];
        for turned in 0..3 {
            let values = [values[turned], values[(turned + 1) % 3], values[(turned + 2) % 3]];
            assert_eq!(combined(Combination::And, &values), b"\x30\x00\x00");
            assert_eq!(combined(Combination::Or, &values), b"\xFF\xFF\xFF");
            assert_eq!(combined(Combination::ExclusiveOr, &values), b"\x33\xF0\xFF");
        }
        assert_eq!(combined(Combination::And, &[b"", b"\xFF"]), b"\x00");
    }

    #[test]
    fn a_bit_beyond_the_limit_is_refused_before_anything_is_allocated() {
        let mut byte = [0];
        let mut made = Bytes::new();
        for (offset, bytes_max) in [(u64::MAX, 1 << 20), (8, 1)] {
            let done = set_bit(None, offset, true, bytes_max, &mut byte, &mut made);
            assert_eq!(done, Err(Rejection::ValueTooLarge));
        }
        assert_eq!(made.len(), 0);
        let (mutation, was) = set_bit(None, 7, true, 1, &mut byte, &mut made).unwrap();
        let value = NewValue::Shared(&Bytes::from_static(b"\x01"));
        assert_eq!((mutation, was), (Mutation::string(value, None), false));
    }
}
