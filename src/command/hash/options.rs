//! Parses the arguments of the commands about the expiry times of fields.
//!
//! Invariant: the errors, and the order in which they are found, are those of Valkey. No key is accessed here.

use std::ops::Range;

use super::live::Named;
use crate::argument::integer;
use crate::collections::refusal;
use crate::error::CommandError;
use annulus_core::types::WallTime;
use annulus_protocol::codec::resp::request::Arguments;

const MISCOUNTED: &str = "ERR numfields should be greater than 0 and match the provided number of fields";

/// How a number stands for a time.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Scale {
    pub(super) unit_ms: u32,
    /// Whether it counts from now, and not from 1970.
    pub(super) is_relative: bool,
}

impl Scale {
    pub(super) const SECONDS: Self = Self { unit_ms: 1000, is_relative: true };
    pub(super) const MILLISECONDS: Self = Self { unit_ms: 1, is_relative: true };
    pub(super) const AT_SECONDS: Self = Self { unit_ms: 1000, is_relative: false };
    pub(super) const AT_MILLISECONDS: Self = Self { unit_ms: 1, is_relative: false };

    const fn base_ms(self, now: WallTime) -> u64 {
        if self.is_relative { now.0 } else { 0 }
    }

    /// Parses a time, which is below 2^63 milliseconds.
    pub(super) fn parse(self, word: &[u8], now: WallTime) -> Result<WallTime, CommandError> {
        let amount_ms =
            Some(integer(word)?).filter(|it| *it >= 0).and_then(|it| it.checked_mul(self.unit_ms.into()));
        let at_ms = amount_ms.and_then(|amount_ms| amount_ms.checked_add_unsigned(self.base_ms(now)));
        at_ms.map(|at_ms| WallTime(at_ms.cast_unsigned())).ok_or(CommandError::ExpireTime)
    }

    /// The number for a time, rounded to the nearest unit.
    pub(super) fn number(self, at: WallTime, now: WallTime) -> i64 {
        let unit_ms = u64::from(self.unit_ms);
        ((at.0.saturating_sub(self.base_ms(now)) + unit_ms / 2) / unit_ms).cast_signed()
    }
}

/// The indexes of the options from `first` on, which end with the word FIELDS and a count.
pub(super) fn before_fields(arguments: &Arguments<'_>, first: usize) -> Result<Range<usize>, CommandError> {
    let end = (first..arguments.len() - 1).find(|at| arguments[*at].eq_ignore_ascii_case(b"fields"));
    Ok(first..end.ok_or_else(|| refusal(MISCOUNTED))?)
}

/// The fields behind the word FIELDS at this index and their count, with `step` words each; `None` if the count is
/// wrong.
pub(super) fn counted(
    arguments: &Arguments<'_>,
    at: usize,
    step: usize,
) -> Result<Option<Named>, CommandError> {
    let first = at + 2;
    let count = usize::try_from(integer(&arguments[at + 1])?).unwrap_or(0);
    Ok((count > 0 && count.checked_mul(step) == Some(arguments.len() - first))
        .then_some(Named { first, step }))
}

/// The same, where a wrong count has its usual error.
pub(super) fn fields(arguments: &Arguments<'_>, at: usize, step: usize) -> Result<Named, CommandError> {
    counted(arguments, at, step)?.ok_or_else(|| refusal(MISCOUNTED))
}

/// What an option does to the expiry times of the fields.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifetime {
    /// KEEPTTL.
    Keep,
    /// PERSIST.
    Clear,
    Until(Scale),
}

/// The options of HGETEX and HSETEX. Each may be repeated, but no other of its kind given.
#[derive(Default)]
pub(super) struct Options {
    /// Whether the key must exist or must not, and the same for all fields.
    pub(super) key_exists: Option<bool>,
    pub(super) fields_exist: Option<bool>,
    pub(super) lifetime: Option<Lifetime>,
    /// The index of the number for [`Lifetime::Until`].
    time_at: usize,
}

impl Options {
    /// Parses the options and the fields of HSETEX if the command `sets`, and otherwise of HGETEX.
    pub(super) fn parse(arguments: &Arguments<'_>, sets: bool) -> Result<(Self, Named), CommandError> {
        let mut options = Self::default();
        let mut places = before_fields(arguments, 2)?;
        while let Some(at) = places.next() {
            let is = |name: &[u8]| arguments[at].eq_ignore_ascii_case(name);
            let scales = [
                (&b"ex"[..], Scale::SECONDS),
                (b"px", Scale::MILLISECONDS),
                (b"exat", Scale::AT_SECONDS),
                (b"pxat", Scale::AT_MILLISECONDS),
            ];
            match scales.into_iter().find(|(name, _)| is(name)) {
                Some((_, scale)) => {
                    options.time_at = places.next().ok_or(CommandError::Syntax)?;
                    choose(&mut options.lifetime, Lifetime::Until(scale))?;
                }
                None if sets && (is(b"nx") || is(b"xx")) => choose(&mut options.key_exists, is(b"xx"))?,
                None if sets && (is(b"fnx") || is(b"fxx")) => choose(&mut options.fields_exist, is(b"fxx"))?,
                None if sets && is(b"keepttl") => choose(&mut options.lifetime, Lifetime::Keep)?,
                None if !sets && is(b"persist") => choose(&mut options.lifetime, Lifetime::Clear)?,
                None => return Err(CommandError::Syntax),
            }
        }
        Ok((options, fields(arguments, places.end, if sets { 2 } else { 1 })?))
    }

    /// The new expiry time, if an option gives one.
    pub(super) fn time(
        &self,
        arguments: &Arguments<'_>,
        now: WallTime,
    ) -> Result<Option<WallTime>, CommandError> {
        let Some(Lifetime::Until(scale)) = self.lifetime else { return Ok(None) };
        scale.parse(&arguments[self.time_at], now).map(Some)
    }
}

fn choose<T: Copy + PartialEq>(chosen: &mut Option<T>, given: T) -> Result<(), CommandError> {
    if *chosen.get_or_insert(given) == given { Ok(()) } else { Err(CommandError::Syntax) }
}
