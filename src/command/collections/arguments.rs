//! Parses the arguments that the commands of several types of collections have in common.
//!
//! Invariant: the errors, and the order in which they are found, are those of Valkey. No key is accessed here.

use std::ops::Range;
use std::time::Duration;

use rustc_apfloat::ieee::X87DoubleExtended;
use rustc_apfloat::{Float, Round};

use crate::collections::refusal;
use crate::error::CommandError;
use crate::string::{float, parse_integer};
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;

/// Parses the timeout of a blocking command, in seconds with a fraction. `None` means that it waits for ever.
pub(crate) fn timeout(word: &[u8], now: WallTime) -> Result<Option<Duration>, CommandError> {
    // Most clients send whole seconds, which need no arithmetic in extended precision.
    if let Some(seconds) = parse_integer(word) {
        return timeout_of_ms(i128::from(seconds) * 1000, now);
    }
    let seconds = float::parse(word).ok_or_else(|| refusal("ERR timeout is not a float or out of range"))?;
    let milliseconds = (seconds * X87DoubleExtended::from_u128(1000).value).value;
    // The conversion saturates.
    timeout_of_ms(milliseconds.to_i128_r(128, Round::TowardPositive, &mut false).value, now)
}

/// Checks a timeout in milliseconds. `None` means that the command waits for ever.
pub(crate) fn timeout_of_ms(milliseconds: i128, now: WallTime) -> Result<Option<Duration>, CommandError> {
    match milliseconds {
        ..0 => Err(CommandError::NegativeTimeout),
        0 => Ok(None),
        _ if milliseconds > i128::from(i64::MAX) - i128::from(now.0) => {
            Err(refusal("ERR timeout is out of range"))
        }
        _ => Ok(Some(Duration::from_millis(milliseconds as u64))),
    }
}

/// The positions from `start` to `stop`, both included, among `length` elements. A negative index counts from the end.
/// If no element lies between them, the result is `0..0`.
pub(crate) fn positions(start: i64, stop: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let absolute = |index: i64| if index < 0 { index + length } else { index };
    let first = absolute(start).max(0);
    let last = absolute(stop).min(length - 1);
    if first > last { 0..0 } else { first as usize..last as usize + 1 }
}

/// Parses an integer of at least `least`, which is not negative. Any other word gets the error `text`.
pub(crate) fn at_least(word: &[u8], least: i64, text: &'static str) -> Result<usize, CommandError> {
    let number = parse_integer(word).filter(|number| *number >= least).ok_or_else(|| refusal(text))?;
    Ok(usize::try_from(number).unwrap_or(usize::MAX))
}

/// The arguments of LMPOP, ZMPOP and their blocking forms: `numkeys key [key ...] end [COUNT count]`.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct MultiPop<'a> {
    pub(crate) keys: Vec<&'a [u8]>,
    /// The index of the chosen end among the two names.
    pub(crate) end: usize,
    /// The number of elements to pop at most, which is at least 1.
    pub(crate) count: usize,
}

impl<'a> MultiPop<'a> {
    /// Parses the arguments from the number of keys on, which has the index `count_at`. Valkey checks them before the
    /// timeout of a blocking form.
    pub(crate) fn parse(
        arguments: Arguments<'a>,
        count_at: usize,
        ends: [&str; 2],
    ) -> Result<Self, CommandError> {
        let key_count = at_least(&arguments[count_at], 1, "ERR numkeys should be greater than 0")?;
        let end_at = key_count.saturating_add(count_at + 1);
        let named = arguments.get(end_at).ok_or(CommandError::Syntax)?;
        let end = ends.iter().position(|end| named.eq_ignore_ascii_case(end.as_bytes()));
        let end = end.ok_or(CommandError::Syntax)?;
        let count = match (arguments.get(end_at + 1), arguments.get(end_at + 2)) {
            (None, _) => 1,
            (Some(option), Some(count)) if option.eq_ignore_ascii_case(b"count") => {
                at_least(count, 1, "ERR count should be greater than 0")?
            }
            _ => return Err(CommandError::Syntax),
        };
        if arguments.len() > end_at + 3 {
            return Err(CommandError::Syntax);
        }
        Ok(Self { keys: arguments.iter_from(count_at + 1, 1).take(key_count).collect(), end, count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negative_indexes_count_from_the_end_and_ranges_are_cut_to_the_length() {
        for (start, stop, expected) in [
            (0, -1, 0..5),
            (-2, 100, 3..5),
            (i64::MIN, i64::MAX, 0..5),
            (2, 2, 2..3),
            (3, 2, 0..0),
            (5, 9, 0..0),
            (0, -6, 0..0),
        ] {
            assert_eq!(positions(start, stop, 5), expected, "{start} {stop}");
        }
        assert_eq!(positions(0, -1, 0), 0..0);
    }
}
