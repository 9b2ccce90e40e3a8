//! The commands that list, store, count or remove a [span](super::span) of a sorted set.

use std::ops::Range;

use super::layout::Direction::{Ascending, Descending};
use super::layout::{self, Direction, SortedSet};
use super::span::{By, Span};
use crate::argument::{integer, word};
use crate::collections::shape::Shape;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::CollectionResult;

/// ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]
pub(crate) fn zrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, None, None)
}

/// ZREVRANGE key start stop [WITHSCORES]
pub(crate) fn zrevrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Some(By::Rank), Some(Descending))
}

/// ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]
pub(crate) fn zrangebyscore(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Some(By::Score), Some(Ascending))
}

/// ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]
pub(crate) fn zrevrangebyscore(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Some(By::Score), Some(Descending))
}

/// ZRANGEBYLEX key min max [LIMIT offset count]
pub(crate) fn zrangebylex(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Some(By::Member), Some(Ascending))
}

/// ZREVRANGEBYLEX key max min [LIMIT offset count]
pub(crate) fn zrevrangebylex(call: &mut Call<'_>) -> Result<(), CommandError> {
    list(call, Some(By::Member), Some(Descending))
}

/// ZRANGESTORE destination source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]
pub(crate) fn zrangestore(call: &mut Call<'_>) -> Result<(), CommandError> {
    let query = Query::parse(&call.arguments.behind(1), None, None, false)?;
    // A cluster then fetches both keys at once.
    call.keys.type_of(&call.arguments[1]);
    let set = SortedSet::read(&mut call.keys, &call.arguments[2])?;
    let members = layout::copies(set.range(query.ranks(set)?))?;
    call.out.count(members.len());
    layout::replace(&mut call.keys, &call.arguments[1], &members, KeyEvent::Zrangestore)
}

/// ZCOUNT key min max
pub(crate) fn zcount(call: &mut Call<'_>) -> Result<(), CommandError> {
    count(call, By::Score)
}

/// ZLEXCOUNT key min max
pub(crate) fn zlexcount(call: &mut Call<'_>) -> Result<(), CommandError> {
    count(call, By::Member)
}

/// ZREMRANGEBYRANK key start stop
pub(crate) fn zremrangebyrank(call: &mut Call<'_>) -> Result<(), CommandError> {
    remove(call, By::Rank, KeyEvent::Zremrangebyrank)
}

/// ZREMRANGEBYSCORE key min max
pub(crate) fn zremrangebyscore(call: &mut Call<'_>) -> Result<(), CommandError> {
    remove(call, By::Score, KeyEvent::Zremrangebyscore)
}

/// ZREMRANGEBYLEX key min max
pub(crate) fn zremrangebylex(call: &mut Call<'_>) -> Result<(), CommandError> {
    remove(call, By::Member, KeyEvent::Zremrangebylex)
}

fn list(call: &mut Call<'_>, by: Option<By>, direction: Option<Direction>) -> Result<(), CommandError> {
    let query = Query::parse(&call.arguments, by, direction, true)?;
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    let ranks = query.ranks(set)?;
    let shape = Shape::chosen(query.with_scores, &call.out);
    shape.begin_list(ranks.len(), &mut call.out);
    Ok(set.write(ranks, query.direction, shape, &mut call.out)?)
}

fn count(call: &mut Call<'_>, by: By) -> Result<(), CommandError> {
    let span = Span::parse(by, &call.arguments[2], &call.arguments[3], Ascending)?;
    call.out.count(span.ranks(SortedSet::read(&mut call.keys, &call.arguments[1])?)?.len());
    Ok(())
}

fn remove(call: &mut Call<'_>, by: By, event: KeyEvent) -> Result<(), CommandError> {
    let span = Span::parse(by, &call.arguments[2], &call.arguments[3], Ascending)?;
    call.keys.edit_as(&call.arguments[1], ValueType::SortedSet, event, |set| {
        let ranks = span.ranks(SortedSet(set.read()))?;
        call.out.count(ranks.len());
        Ok(layout::remove_ranks(set, ranks)?)
    })
}

/// What ZRANGE and its relatives ask for.
struct Query<'a> {
    span: Span<'a>,
    direction: Direction,
    /// So many members of the span are skipped, and then at most `count` are taken.
    offset: usize,
    count: usize,
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// Parses `key start stop [option ...]`. What the command's name says of `by` and `direction` is no option.
    fn parse(
        arguments: &Arguments<'a>,
        mut by: Option<By>,
        mut direction: Option<Direction>,
        may_list_scores: bool,
    ) -> Result<Self, CommandError> {
        let mut offset = 0;
        let mut count = -1;
        let mut with_scores = false;
        let mut next = 4;
        while let Some(option) = arguments.get(next) {
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            if may_list_scores && is("WITHSCORES") {
                with_scores = true;
            } else if next + 2 < arguments.len() && is("LIMIT") {
                (offset, count) = (integer(&arguments[next + 1])?, integer(&arguments[next + 2])?);
                next += 2;
            } else if direction.is_none() && is("REV") {
                direction = Some(Descending);
            } else if by.is_none() && is("BYSCORE") {
                by = Some(By::Score);
            } else if by.is_none() && is("BYLEX") {
                by = Some(By::Member);
            } else {
                return Err(CommandError::Syntax);
            }
            next += 1;
        }
        let by = by.unwrap_or(By::Rank);
        let direction = direction.unwrap_or(Ascending);
        match by {
            By::Rank if count != -1 => {
                let text =
                    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
                return Err(refusal(text));
            }
            By::Rank => offset = 0,
            By::Member if with_scores => {
                return Err(refusal("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
            }
            By::Member | By::Score => {}
        }
        let span = Span::parse(by, word(arguments, 2), word(arguments, 3), direction)?;
        // A negative offset skips all members, and a negative count takes all.
        let [offset, count] = [offset, count].map(|number| usize::try_from(number).unwrap_or(usize::MAX));
        Ok(Self { span, direction, offset, count, with_scores })
    }

    fn ranks(&self, set: SortedSet<'_>) -> CollectionResult<Range<usize>> {
        let span = self.span.ranks(set)?;
        let taken = self.offset.min(span.len())..self.offset.saturating_add(self.count).min(span.len());
        let within = self.direction.ranks(taken, span.len());
        Ok(span.start + within.start..span.start + within.end)
    }
}
