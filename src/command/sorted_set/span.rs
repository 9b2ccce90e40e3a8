//! Ranges of a sorted set as commands give them: by ranks, by scores or by members.
//!
//! Invariant: a span becomes a range of ranks in logarithmic time, without reading the members between its ends.

use std::ops::Range;

use super::layout::{Direction, SortedSet};
use super::score;
use crate::argument::integer;
use crate::collections::algebra::Members;
use crate::collections::arguments::positions;
use crate::collections::refusal;
use crate::error::CommandError;
use annulus_value::collection::CollectionResult;

/// What the ends of a span are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum By {
    Rank,
    Score,
    Member,
}

/// A range of a sorted set.
#[derive(Clone, Copy, Debug)]
pub(super) enum Span<'a> {
    /// The first and the last position in a direction. A negative one counts from the end.
    Positions(i64, i64, Direction),
    /// The members between a lower and an upper cut.
    Between(Cut<'a>, Cut<'a>),
}

/// A place between the members.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cut<'a> {
    Start,
    End,
    BeforeScore(f64),
    BeforeMember(&'a [u8]),
    AfterMember(&'a [u8]),
}

impl<'a> Span<'a> {
    /// Parses the two ends, which are given in `direction`.
    pub(super) fn parse(
        by: By,
        from: &'a [u8],
        to: &'a [u8],
        direction: Direction,
    ) -> Result<Self, CommandError> {
        let (lower, upper) = if direction == Direction::Ascending { (from, to) } else { (to, from) };
        let (cuts, error) = match by {
            By::Rank => return Ok(Self::Positions(integer(from)?, integer(to)?, direction)),
            By::Score => {
                (Cut::at_score(lower, false).zip(Cut::at_score(upper, true)), "ERR min or max is not a float")
            }
            By::Member => (
                Cut::at_member(lower, false).zip(Cut::at_member(upper, true)),
                "ERR min or max not valid string range item",
            ),
        };
        cuts.map(|(lower, upper)| Self::Between(lower, upper)).ok_or_else(|| refusal(error))
    }

    /// The ranks of its members.
    pub(super) fn ranks(self, set: SortedSet<'_>) -> CollectionResult<Range<usize>> {
        let length = set.count();
        match self {
            _ if length == 0 => Ok(0..0),
            Self::Positions(first, last, direction) => {
                Ok(direction.ranks(positions(first, last, length), length))
            }
            Self::Between(lower, upper) => {
                let end = upper.rank(set)?.min(length);
                Ok(lower.rank(set)?.min(end)..end)
            }
        }
    }
}

impl<'a> Cut<'a> {
    /// Parses `score`, which is included, or `(score`.
    fn at_score(word: &[u8], is_upper: bool) -> Option<Self> {
        let excluded = word.strip_prefix(b"(");
        let score = score::parse_bound(excluded.unwrap_or(word))?;
        let is_after = is_upper != excluded.is_some();
        Some(match score {
            f64::NEG_INFINITY if !is_after => Self::Start,
            f64::INFINITY if is_after => Self::End,
            _ => Self::BeforeScore(if is_after { score.next_up() } else { score }),
        })
    }

    /// Parses `-`, `+`, `[member`, which is included, or `(member`.
    fn at_member(word: &'a [u8], is_upper: bool) -> Option<Self> {
        match (word, is_upper) {
            ([b'-'] | [b'-', 0, ..], _) => Some(Self::Start),
            ([b'+'] | [b'+', 0, ..], _) => Some(Self::End),
            ([b'[', member @ ..], false) | ([b'(', member @ ..], true) => Some(Self::BeforeMember(member)),
            ([b'[' | b'(', member @ ..], _) => Some(Self::AfterMember(member)),
            _ => None,
        }
    }

    /// Number of members before it, in a sorted set that is not empty.
    fn rank(self, set: SortedSet<'_>) -> CollectionResult<usize> {
        match self {
            Self::Start => Ok(0),
            Self::End => Ok(set.count()),
            Self::BeforeScore(score) => set.count_before(score, &[]),
            Self::BeforeMember(member) => count_below(set, member),
            Self::AfterMember(member) => count_below(set, &[member, &[0]].concat()),
        }
    }
}

/// Number of members whose bytes are below `member`.
///
/// Redis specifies ranges of members only for equal scores. With different scores, the result is still that of Valkey
/// if the members ascend with their scores.
fn count_below(set: SortedSet<'_>, member: &[u8]) -> CollectionResult<usize> {
    let mut start = 0;
    let mut end = set.count();
    let lowest = set.at(0)?.1;
    if lowest == set.at(end - 1)?.1 {
        return set.count_before(lowest, member);
    }
    while start < end {
        let middle = start.midpoint(end);
        if *set.at(middle)?.0 < *member {
            start = middle + 1;
        } else {
            end = middle;
        }
    }
    Ok(start)
}
