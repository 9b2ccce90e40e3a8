//! Reads and changes of a string.
//!
//! Invariant: a function sees one key and the given time `now`, so a store, a proposer and a repeated evaluation
//! compute the same.

use std::ops::Range;

use bytes::Bytes;

use crate::keyspace::{expiry, holds, store_unless_expired};
use crate::mutation::{Current, Mutation, NewValue, Rejection, spliced};
use annulus_core::condition::{Condition, ExpiryChange};
use annulus_core::types::WallTime;

/// Stores `value` if `condition` holds.
///
/// # Errors
/// [`Rejection::ConditionFailed`].
#[inline(always)]
pub fn put<'v>(
    current: Option<Current<'_>>,
    value: &'v [u8],
    condition: Condition,
    change: ExpiryChange,
    now: WallTime,
) -> Result<Mutation<'v>, Rejection> {
    if !holds(condition, current) {
        return Err(Rejection::ConditionFailed);
    }
    let expires_at = expiry(change, current.and_then(|current| current.expires_at), now);
    Ok(store_unless_expired(NewValue::Bytes(value), expires_at, now))
}

/// Adds `delta` to the number at the key; a missing key counts as 0. The expiry time stays.
///
/// # Errors
/// [`Rejection::NotAnInteger`], [`Rejection::Overflow`].
#[inline(always)]
pub fn increment(current: Option<Current<'_>>, delta: i64) -> Result<(Mutation<'static>, i64), Rejection> {
    let before = match current {
        None => 0,
        Some(current) => parse_integer(current.value).ok_or(Rejection::NotAnInteger)?,
    };
    let after = before.checked_add(delta).ok_or(Rejection::Overflow)?;
    let expires_at = current.and_then(|current| current.expires_at);
    Ok((Mutation::string(NewValue::Integer(after), expires_at), after))
}

/// Appends `suffix`; a missing key counts as empty. The expiry time stays. Returns the new length.
///
/// # Errors
/// [`Rejection::ValueTooLarge`] if the value would exceed `value_bytes_max`.
pub fn append<'v>(
    current: Option<Current<'_>>,
    suffix: &'v [u8],
    value_bytes_max: usize,
) -> Result<(Mutation<'v>, usize), Rejection> {
    let before = current.map_or(0, |current| current.value.len());
    let after = before.checked_add(suffix.len()).ok_or(Rejection::ValueTooLarge)?;
    if after > value_bytes_max {
        return Err(Rejection::ValueTooLarge);
    }
    let mutation = match current {
        Some(_) if suffix.is_empty() => Mutation::Keep,
        Some(current) => Mutation::string(NewValue::Appended(suffix), current.expires_at),
        None => Mutation::string(NewValue::Bytes(suffix), None),
    };
    Ok((mutation, after))
}

/// Writes `part` at `offset`, and extends the value with zeros if it is shorter; a missing key counts as empty. The
/// expiry time stays. Returns the new length. `made` is a buffer for the value of a missing key.
///
/// # Errors
/// [`Rejection::ValueTooLarge`] if the value would exceed `value_bytes_max`.
pub fn set_range<'v>(
    current: Option<Current<'_>>,
    offset: usize,
    part: &'v [u8],
    value_bytes_max: usize,
    made: &'v mut Bytes,
) -> Result<(Mutation<'v>, usize), Rejection> {
    let before = current.map_or(0, |current| current.value.len());
    if part.is_empty() {
        return Ok((Mutation::Keep, before));
    }
    let end = offset.checked_add(part.len()).filter(|&end| end <= value_bytes_max);
    let end = end.ok_or(Rejection::ValueTooLarge)?;
    let (value, expires_at) = match current {
        Some(current) => (NewValue::Spliced { offset, part }, current.expires_at),
        None => {
            *made = Bytes::from(spliced(&[], offset, part));
            (NewValue::Shared(made), None)
        }
    };
    Ok((Mutation::string(value, expires_at), before.max(end)))
}

/// The part of `value` from `start` to `end`, both inclusive; negative numbers count from the end.
#[must_use]
pub fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    &value[offsets(value.len(), start, end)]
}

/// The offsets of that part in a value of so many `bytes`.
#[must_use]
#[inline]
pub fn offsets(bytes: usize, start: i64, end: i64) -> Range<usize> {
    let length = i64::try_from(bytes).unwrap_or(i64::MAX);
    let from_end = |index: i64| if index < 0 { index.saturating_add(length).max(0) } else { index };
    // Without this, reversed positions before the start would both become 0, and select the first byte.
    let backwards = start < 0 && end < 0 && start > end;
    let first = from_end(start);
    let last = from_end(end).min(length - 1);
    if backwards || first > last {
        return 0..0;
    }
    // Both are within 0..length, so they fit an index.
    first as usize..last as usize + 1
}

/// Parses a 64-bit signed decimal number in canonical form: no spaces, no `+`, no leading zeros.
#[inline]
#[must_use]
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        digits => (false, digits),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut magnitude: u64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // At most 19 digits, so the number is below 10^19 and fits.
        magnitude = magnitude * 10 + u64::from(digit - b'0');
    }
    if negative { 0i64.checked_sub_unsigned(magnitude) } else { i64::try_from(magnitude).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyspace::expire;
    use annulus_core::types::Version;

    fn current(value: &[u8]) -> Option<Current<'_>> {
        Some(Current::string(Version::default(), Some(WallTime(9)), value))
    }

    #[test]
    fn integers_have_one_form() {
        for number in [0, 1, -1, 42, i64::MAX, i64::MIN, -900] {
            assert_eq!(parse_integer(number.to_string().as_bytes()), Some(number));
        }
        for text in [
            "",
            "-",
            "-0",
            "00",
            "01",
            "+1",
            " 1",
            "1 ",
            "1a",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999",
        ] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text:?}");
        }
    }

    #[test]
    fn increment_counts_from_zero_and_refuses_what_does_not_fit() {
        let store = |value| Mutation::string(NewValue::Integer(value), None);
        assert_eq!(increment(None, -3), Ok((store(-3), -3)));
        assert_eq!(increment(current(b"9223372036854775807"), 1), Err(Rejection::Overflow));
        assert_eq!(increment(current(b"ten"), 1), Err(Rejection::NotAnInteger));
        let kept = Mutation::string(NewValue::Integer(8), Some(WallTime(9)));
        assert_eq!(increment(current(b"7"), 1), Ok((kept, 8)));
    }

    #[test]
    fn ranges_count_from_either_end() {
        let value = b"This is a string";
        assert_eq!(range(value, 0, 3), b"This");
        assert_eq!(range(value, -3, -1), b"ing");
        assert_eq!(range(value, 0, -1), value);
        assert_eq!(range(value, 10, 100), b"string");
        assert_eq!(range(value, 5, 3), b"");
        assert_eq!(range(value, -1, -3), b"");
        assert_eq!(range(value, i64::MIN, i64::MAX), value);
        assert_eq!(range(b"", 0, -1), b"");
        assert_eq!(range(b"", i64::MIN, i64::MIN), b"");
    }

    #[test]
    fn conditions_are_judged_by_what_is_there() {
        let other = Version { stamp: annulus_core::types::Stamp(1), ..Version::default() };
        assert!(holds(Condition::VersionIs(Version::default()), current(b"")));
        assert!(!holds(Condition::VersionIs(other), current(b"")));
        assert!(!holds(Condition::VersionIs(other), None));
        assert!(holds(Condition::Absent, None) && !holds(Condition::Absent, current(b"")));
        assert!(holds(Condition::Present, current(b"")) && !holds(Condition::Present, None));
    }

    #[test]
    fn what_expires_at_once_is_removed() {
        let now = WallTime(100);
        assert_eq!(put(None, b"x", Condition::Always, ExpiryChange::At(now), now), Ok(Mutation::Remove));
        assert_eq!(expire(current(b"x"), ExpiryChange::AfterMs(0), now), Mutation::Remove);
        let later = Mutation::string(NewValue::Unchanged, Some(WallTime(150)));
        assert_eq!(expire(current(b"x"), ExpiryChange::AfterMs(50), now), later);
        assert_eq!(expire(None, ExpiryChange::Clear, now), Mutation::Keep);
        assert_eq!(expire(current(b"x"), ExpiryChange::Keep, now), Mutation::Keep);
    }

    #[test]
    fn append_is_bounded_and_keeps_the_expiry() {
        assert_eq!(append(current(b"ab"), b"c", 2), Err(Rejection::ValueTooLarge));
        let appended = Mutation::string(NewValue::Appended(b"c"), Some(WallTime(9)));
        assert_eq!(append(current(b"ab"), b"c", 3), Ok((appended, 3)));
        assert_eq!(append(current(b"ab"), b"", 3), Ok((Mutation::Keep, 2)));
    }

    #[test]
    fn set_range_overwrites_a_part_and_fills_a_gap_with_zeros() {
        let mut changed = Bytes::new();
        type Case = (&'static [u8], usize, &'static [u8], &'static [u8]);
        let cases: [Case; 5] = [
            (b"Hello World", 6, b"Redis", b"Hello Redis"),
            (b"abc", 0, b"x", b"xbc"),
            (b"abc", 2, b"xy", b"abxy"),
            (b"abc", 5, b"x", b"abc\0\0x"),
            (b"", 0, b"x", b"x"),
        ];
        for (before, offset, part, after) in cases {
            let value = NewValue::Spliced { offset, part };
            let stored = Mutation::string(value, Some(WallTime(9)));
            let done = set_range(current(before), offset, part, 11, &mut changed);
            assert_eq!(done, Ok((stored, after.len())), "{part:?} at {offset} of {before:?}");
            assert_eq!(spliced(before, offset, part), after);
        }
        let after = Bytes::from_static(b"\0x");
        let created = Mutation::string(NewValue::Shared(&after), None);
        assert_eq!(set_range(None, 1, b"x", 2, &mut changed), Ok((created, 2)));
        // An empty part creates no key and exceeds no limit, at any offset.
        assert_eq!(set_range(None, usize::MAX, b"", 2, &mut changed), Ok((Mutation::Keep, 0)));
        assert_eq!(set_range(current(b"abc"), 9, b"", 2, &mut changed), Ok((Mutation::Keep, 3)));
    }

    #[test]
    fn a_part_beyond_the_limit_is_refused_before_anything_is_allocated() {
        let mut changed = Bytes::new();
        for offset in [2, 1 << 40, usize::MAX] {
            assert_eq!(set_range(None, offset, b"x", 2, &mut changed), Err(Rejection::ValueTooLarge));
        }
        assert!(changed.is_empty());
    }
}
