//! The options and the replies of HSCAN, SSCAN and ZSCAN.
//!
//! Invariant: the pattern is applied to the elements of a page after they were chosen, so a page may be empty before
//! the scan ends. Cursors and their guarantee belong to
//! [`Collection::scan`](annulus_value::collection::Collection::scan).

use super::{Replies, refusal};
use crate::argument::{integer, word};
use crate::config::{PATTERN_BYTES_MAX, SCAN_KEYS};
use crate::error::CommandError;
use annulus_core::types::ValueType;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::glob::Pattern;

/// Parses the cursor of `key cursor [option ...]`.
pub(crate) fn cursor(arguments: &Arguments<'_>) -> Result<u64, CommandError> {
    let text = std::str::from_utf8(arguments[2].trim_ascii_start()).ok();
    text.and_then(|text| text.parse().ok()).ok_or(CommandError::Cursor)
}

/// The reply of a scan, while it is collected.
#[derive(Debug)]
pub struct Page {
    /// About so many elements are to be offered.
    pub count: usize,
    pattern: Option<Pattern>,
    with_values: bool,
    /// The strings that were found, in RESP, and their number.
    found: Vec<u8>,
    strings: usize,
}

impl Page {
    /// Parses `[MATCH pattern] [COUNT count] [NOVALUES | NOSCORES]`. Like Valkey, it ignores the options if the key
    /// does not exist.
    pub fn parse(
        arguments: &Arguments<'_>,
        value_type: ValueType,
        exists: bool,
    ) -> Result<Self, CommandError> {
        let mut count = SCAN_KEYS;
        let mut pattern = None;
        let mut with_values = value_type != ValueType::Set;
        let mut next = 3;
        while exists && next < arguments.len() {
            let is = |name: &str| word(arguments, next).eq_ignore_ascii_case(name.as_bytes());
            next += match arguments.get(next + 1) {
                Some(value) if is("COUNT") => {
                    let wanted = usize::try_from(integer(value)?).ok().filter(|&wanted| wanted > 0);
                    count = wanted.ok_or(CommandError::Syntax)?;
                    2
                }
                Some(value) if is("MATCH") => {
                    pattern = Some(value);
                    2
                }
                _ if is("NOVALUES") && value_type != ValueType::Hash => {
                    return Err(refusal("ERR NOVALUES option can only be used in HSCAN"));
                }
                _ if is("NOSCORES") && value_type != ValueType::SortedSet => {
                    return Err(refusal("ERR NOSCORES option can only be used in ZSCAN"));
                }
                _ if is("NOVALUES") || is("NOSCORES") => {
                    with_values = false;
                    1
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        if pattern.is_some_and(|pattern| pattern.len() > PATTERN_BYTES_MAX) {
            return Err(CommandError::PatternTooLong(PATTERN_BYTES_MAX));
        }
        let pattern = pattern.filter(|pattern| *pattern != b"*").map(|it| Pattern::new(it, usize::MAX));
        Ok(Self { count, pattern, with_values, found: Vec::new(), strings: 0 })
    }

    /// Adds an element if its name matches.
    pub fn offer(&mut self, name: &[u8], value: &[u8]) {
        if self.pattern.as_ref().is_none_or(|pattern| pattern.matches(name)) {
            self.push(name);
            if self.with_values {
                self.push(value);
            }
        }
    }

    fn push(&mut self, text: &[u8]) {
        reply::bulk(&mut self.found, text);
        self.strings += 1;
    }

    /// Writes the reply, with the cursor of the next page.
    pub fn write(self, next: u64, out: &mut Replies<'_>) {
        out.array(2);
        out.text(itoa::Buffer::new().format(next));
        out.array(self.strings);
        out.bytes.extend_from_slice(&self.found);
    }
}
