//! The ids of a stream's entries, and their forms in commands and replies.
//!
//! Invariant: a word is an id if Valkey takes it for one.

use std::ops::RangeInclusive;

use super::record::{Reader, Record};
use crate::collections::{Replies, refusal};
use crate::error::{CommandError, quoted};
use crate::string::parse_integer;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::CollectionResult;

/// Maximum length of an id in a command.
const TEXT_BYTES_MAX: usize = 127;

/// The id of an entry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub(crate) struct Id {
    pub ms: u64,
    pub sequence: u64,
}

impl Id {
    pub(super) const MIN: Self = Self { ms: 0, sequence: 0 };
    pub(super) const MAX: Self = Self { ms: u64::MAX, sequence: u64::MAX };
    pub(super) const ALL: RangeInclusive<Self> = Self::MIN..=Self::MAX;

    pub(super) fn next(self) -> Option<Self> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self { ms: self.ms.checked_add(1)?, sequence: 0 }),
        }
    }

    pub(super) fn previous(self) -> Option<Self> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(Self { sequence, ..self }),
            None => Some(Self { ms: self.ms.checked_sub(1)?, sequence: u64::MAX }),
        }
    }

    /// The ids above this one.
    pub(super) fn above(self) -> RangeInclusive<Self> {
        self.next().map_or(Self::MAX..=Self::MIN, |next| next..=Self::MAX)
    }

    pub(super) fn key(self) -> Record {
        Record::of(&[self.ms, self.sequence])
    }

    pub(super) fn read(reader: &mut Reader<'_>) -> CollectionResult<Self> {
        Ok(reader.numbers().map(|[ms, sequence]| Self { ms, sequence })?)
    }

    pub(super) fn text(self) -> Record {
        let mut digits = itoa::Buffer::new();
        let mut text = Record::named(&[], digits.format(self.ms).as_bytes());
        text.push(b"-");
        text.push(digits.format(self.sequence).as_bytes());
        text
    }

    pub(super) fn reply(self, out: &mut Replies<'_>) {
        out.text(&*self.text());
    }

    /// Parses `ms-sequence`, or `ms` for the first id of that millisecond.
    pub(super) fn parse(word: &[u8]) -> Result<Self, CommandError> {
        Self::parse_or_complete(word, 0)
    }

    /// Parses all arguments from the index `first` on.
    pub(super) fn parse_all(arguments: Arguments<'_>, first: usize) -> Result<Vec<Self>, CommandError> {
        arguments.iter_from(first, 1).map(Self::parse).collect()
    }

    fn parse_or_complete(word: &[u8], missing_sequence: u64) -> Result<Self, CommandError> {
        // As in C, the text ends at a zero byte.
        let mut parts = quoted(word, TEXT_BYTES_MAX).splitn(2, |byte| *byte == b'-').map(number);
        match (parts.next().flatten(), parts.next().unwrap_or(Some(missing_sequence))) {
            (Some(ms), Some(sequence)) if word.len() <= TEXT_BYTES_MAX => Ok(Self { ms, sequence }),
            _ => Err(refusal("ERR Invalid stream ID specified as stream command argument")),
        }
    }

    /// Parses an id, or `-` or `+` for the lowest and the highest one.
    pub(super) fn parse_or_extreme(word: &[u8], missing_sequence: u64) -> Result<Self, CommandError> {
        match word {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_or_complete(word, missing_sequence),
        }
    }

    /// Parses the start of an interval, which `(` excludes. Returns the first id within it.
    pub(super) fn parse_start(word: &[u8]) -> Result<Self, CommandError> {
        let Some(excluded) = word.strip_prefix(b"(") else { return Self::parse_or_extreme(word, 0) };
        Self::parse(excluded)?.next().ok_or_else(|| refusal("ERR invalid start ID for the interval"))
    }

    /// Parses the ends of an interval.
    pub(super) fn parse_interval(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Self>, CommandError> {
        let first = Self::parse_start(start)?;
        let last = match end.strip_prefix(b"(") {
            None => Self::parse_or_extreme(end, u64::MAX)?,
            Some(excluded) => (Self::parse_or_complete(excluded, u64::MAX)?.previous())
                .ok_or_else(|| refusal("ERR invalid end ID for the interval"))?,
        };
        Ok(first..=last)
    }
}

/// Parses a part of an id. Besides plain integers that are not negative, Valkey takes what C's `strtoull` takes.
fn number(text: &[u8]) -> Option<u64> {
    if let Some(number) = parse_integer(text) {
        return u64::try_from(number).ok();
    }
    match std::str::from_utf8(text.trim_ascii_start()).ok()? {
        text if text.starts_with("-+") => None,
        text if text.starts_with('-') => text[1..].parse().ok().map(u64::wrapping_neg),
        text => text.parse().ok(),
    }
}
