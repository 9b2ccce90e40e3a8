//! Parses the options of SORT and SORT_RO.
//!
//! Invariant: the errors, and the order in which they are found, are those of Valkey. The destination is the argument
//! that [`destination_at`] names, so it is a key that the command has declared.

use std::ops::Range;

use super::pattern::Pattern;
use crate::argument::{integer, word};
use crate::collections::refusal;
use crate::error::CommandError;
use annulus_protocol::codec::resp::request::Arguments;

/// The index of the first option.
const FIRST: usize = 2;

pub(super) struct Options<'a> {
    /// False if BY has had a pattern without a star.
    pub(super) sorts: bool,
    pub(super) by: Option<Pattern<'a>>,
    pub(super) descends: bool,
    pub(super) compares_strings: bool,
    /// The offset and the count of LIMIT.
    limit: (i64, i64),
    pub(super) gets: Vec<Pattern<'a>>,
    pub(super) destination: Option<&'a [u8]>,
}

/// The index of the key behind the last STORE.
pub(crate) fn destination_at(arguments: &Arguments<'_>) -> Option<usize> {
    let mut at = FIRST;
    let mut destination = None;
    while at + 1 < arguments.len() {
        let is = |name: &[u8]| arguments[at].eq_ignore_ascii_case(name);
        destination = is(b"store").then_some(at + 1).or(destination);
        at += match () {
            () if is(b"limit") => 3,
            () if is(b"by") || is(b"get") || is(b"store") => 2,
            () => 1,
        };
    }
    destination
}

/// Refuses a SORT that reads other keys, for a user who may not read all keys.
pub(crate) fn refuse_patterns(arguments: &Arguments<'_>) -> Result<(), CommandError> {
    Options::parse_for(arguments, true, false).map(drop)
}

/// The same for SORT_RO.
pub(crate) fn refuse_patterns_ro(arguments: &Arguments<'_>) -> Result<(), CommandError> {
    Options::parse_for(arguments, false, false).map(drop)
}

impl<'a> Options<'a> {
    pub(super) fn parse(arguments: &Arguments<'a>, may_store: bool) -> Result<Self, CommandError> {
        Self::parse_for(arguments, may_store, true)
    }

    fn parse_for(arguments: &Arguments<'a>, may_store: bool, may_read: bool) -> Result<Self, CommandError> {
        let mut options = Self {
            sorts: true,
            by: None,
            descends: false,
            compares_strings: false,
            limit: (0, -1),
            gets: Vec::new(),
            destination: None,
        };
        let denied = |option| {
            refusal(format!("ERR {option} option of SORT denied due to insufficient ACL permissions."))
        };
        let mut at = FIRST;
        while let Some(option) = arguments.get(at) {
            let left = arguments.len() - at - 1;
            let is = |name: &[u8], words: usize| left >= words && option.eq_ignore_ascii_case(name);
            let mut next = || {
                at += 1;
                word(arguments, at)
            };
            match option {
                _ if is(b"asc", 0) => options.descends = false,
                _ if is(b"desc", 0) => options.descends = true,
                _ if is(b"alpha", 0) => options.compares_strings = true,
                _ if is(b"limit", 2) => options.limit = (integer(next())?, integer(next())?),
                _ if is(b"store", 1) && may_store => options.destination = Some(next()),
                _ if is(b"by", 1) => match Pattern::parse(next()) {
                    Pattern::Element | Pattern::Nothing => options.sorts = false,
                    pattern if may_read => options.by = Some(pattern),
                    _ => return Err(denied("BY")),
                },
                _ if is(b"get", 1) && may_read => options.gets.push(Pattern::parse(next())),
                _ if is(b"get", 1) => return Err(denied("GET")),
                _ => return Err(CommandError::Syntax),
            }
            at += 1;
        }
        Ok(options)
    }

    /// The positions that LIMIT leaves of so many elements. A negative count stands for all.
    pub(super) fn positions(&self, length: usize) -> Range<usize> {
        let start = usize::try_from(self.limit.0).map_or(0, |offset| offset.min(length));
        start..usize::try_from(self.limit.1).map_or(length, |count| start + count.min(length - start))
    }
}
