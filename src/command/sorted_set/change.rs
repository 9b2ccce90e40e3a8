//! The commands that add, change or remove the named members of a sorted set.
//!
//! Invariant: all scores are parsed before the first member changes. Giving a member the score that it has is no
//! change.

use super::layout::{self, write_score};
use super::score;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_protocol::codec::resp::request::Arguments;

/// ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]
pub(crate) fn zadd(call: &mut Call<'_>) -> Result<(), CommandError> {
    add(call, Options::default())
}

/// ZINCRBY key increment member
pub(crate) fn zincrby(call: &mut Call<'_>) -> Result<(), CommandError> {
    add(call, Options { increments: true, ..Options::default() })
}

/// ZREM key member [member ...]
pub(crate) fn zrem(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.keys.edit_as(&call.arguments[1], ValueType::SortedSet, KeyEvent::Zrem, |set| {
        let mut removed = 0;
        for member in call.arguments.iter_from(2, 1) {
            removed += usize::from(layout::remove(set, member)?);
        }
        call.out.count(removed);
        Ok(())
    })
}

/// The options of ZADD.
#[derive(Clone, Copy, Default, Debug)]
struct Options {
    only_new: bool,
    only_present: bool,
    only_greater: bool,
    only_less: bool,
    counts_changed: bool,
    increments: bool,
}

impl Options {
    /// Adds the options behind the key. Returns the index of the first score.
    fn parse(&mut self, arguments: &Arguments<'_>) -> Result<usize, CommandError> {
        let mut first = 2;
        while let Some(word) =
            arguments.get(first).filter(|word| word.first().is_some_and(u8::is_ascii_alphabetic))
        {
            let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
            match word {
                _ if is("NX") => self.only_new = true,
                _ if is("XX") => self.only_present = true,
                _ if is("GT") => self.only_greater = true,
                _ if is("LT") => self.only_less = true,
                _ if is("CH") => self.counts_changed = true,
                _ if is("INCR") => self.increments = true,
                _ => break,
            }
            first += 1;
        }
        let words = arguments.len() - first;
        if words == 0 || !words.is_multiple_of(2) {
            Err(CommandError::Syntax)
        } else if self.only_new && self.only_present {
            Err(refusal("ERR XX and NX options at the same time are not compatible"))
        } else if u8::from(self.only_new) + u8::from(self.only_greater) + u8::from(self.only_less) > 1 {
            Err(refusal("ERR GT, LT, and/or NX options at the same time are not compatible"))
        } else if self.increments && words > 2 {
            Err(refusal("ERR INCR option supports a single increment-element pair"))
        } else {
            Ok(first)
        }
    }

    /// The score that a member gets; `None` if an option leaves the member alone.
    fn new_score(self, before: Option<f64>, given: f64) -> Result<Option<f64>, CommandError> {
        let Some(before) = before else { return Ok((!self.only_present).then_some(given)) };
        match if self.increments { before + given } else { given } {
            _ if self.only_new => Ok(None),
            score if score.is_nan() => Err(refusal("ERR resulting score is not a number (NaN)")),
            score if (self.only_greater && score <= before) || (self.only_less && score >= before) => {
                Ok(None)
            }
            score => Ok(Some(score)),
        }
    }
}

fn add(call: &mut Call<'_>, mut options: Options) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let first = options.parse(&arguments)?;
    // The first score stands apart, so that a command with one member allocates nothing.
    let parse = |word| score::parse(word).ok_or(CommandError::NotAFloat);
    let first_score = parse(&arguments[first])?;
    let other_scores = arguments.iter_from(first + 2, 2).map(parse).collect::<Result<Vec<_>, _>>()?;
    let wants_index = layout::need_index(arguments.iter_from(first + 1, 2));
    let event = if options.increments { KeyEvent::Zincr } else { KeyEvent::Zadd };
    let meter = call.keys.meter();
    call.keys.edit_as(&arguments[1], ValueType::SortedSet, event, |set| {
        let mut count = 0;
        let mut last_score = None;
        let pairs = std::iter::once(first_score).chain(other_scores).zip(arguments.iter_from(first + 1, 2));
        for (given, member) in meter.forecasting((arguments.len() - first) / 2, pairs) {
            let mut chosen = Ok(None);
            layout::update(set, member, wants_index, |before| {
                chosen = options.new_score(before, given);
                let score = (*chosen.as_ref().ok()?).filter(|score| before != Some(*score))?;
                count += usize::from(before.is_none() || options.counts_changed);
                Some(score)
            })?;
            last_score = chosen?;
        }
        if options.increments {
            write_score(last_score, &mut call.out);
        } else {
            call.out.count(count);
        }
        Ok(())
    })
}
