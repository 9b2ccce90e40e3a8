//! The commands that read single members of a sorted set, random ones, or all in pages.

use super::layout::{Direction, SortedSet, write_score};
use crate::collections::algebra::Members;
use crate::collections::random::Sample;
use crate::collections::scan::{self, Page};
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use annulus_core::types::ValueType;

/// ZCARD key
pub(crate) fn zcard(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(SortedSet::read(&mut call.keys, &call.arguments[1])?.count());
    Ok(())
}

/// ZSCORE key member
pub(crate) fn zscore(call: &mut Call<'_>) -> Result<(), CommandError> {
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    write_score(set.score(&call.arguments[2])?, &mut call.out);
    Ok(())
}

/// ZMSCORE key member [member ...]
pub(crate) fn zmscore(call: &mut Call<'_>) -> Result<(), CommandError> {
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    call.out.array(call.arguments.len() - 2);
    for member in call.arguments.iter_from(2, 1) {
        write_score(set.score(member)?, &mut call.out);
    }
    Ok(())
}

/// ZRANK key member [WITHSCORE]
pub(crate) fn zrank(call: &mut Call<'_>) -> Result<(), CommandError> {
    rank(call, Direction::Ascending)
}

/// ZREVRANK key member [WITHSCORE]
pub(crate) fn zrevrank(call: &mut Call<'_>) -> Result<(), CommandError> {
    rank(call, Direction::Descending)
}

fn rank(call: &mut Call<'_>, direction: Direction) -> Result<(), CommandError> {
    let with_score = match call.arguments.len() {
        3 => false,
        4 if call.arguments[3].eq_ignore_ascii_case(b"WITHSCORE") => true,
        4 => return Err(CommandError::Syntax),
        _ => return Err(CommandError::Arity),
    };
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    let member = &call.arguments[2];
    match set.score(member)? {
        None if with_score => call.out.nil_array(),
        None => call.out.nil(),
        Some(score) => {
            let before = set.count_before(score, member)?;
            let after = set.count().checked_sub(before + 1).ok_or(CommandError::Damaged)?;
            if with_score {
                call.out.array(2);
            }
            call.out.count(if direction == Direction::Ascending { before } else { after });
            if with_score {
                write_score(Some(score), &mut call.out);
            }
        }
    }
    Ok(())
}

/// ZRANDMEMBER key [count [WITHSCORES]]
pub(crate) fn zrandmember(call: &mut Call<'_>) -> Result<(), CommandError> {
    let sample = Sample::parse(&call.arguments, Some("WITHSCORES"))?;
    let meter = call.keys.meter();
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    // If the count covers the whole set, Valkey begins with the highest score.
    let members = |ranks, shape, out: &mut Replies<'_>| set.write(ranks, Direction::Descending, shape, out);
    sample.write(set.count(), &members, call.random, meter, &mut call.out)
}

/// ZSCAN key cursor [MATCH pattern] [COUNT count] [NOSCORES]
pub(crate) fn zscan(call: &mut Call<'_>) -> Result<(), CommandError> {
    let cursor = scan::cursor(&call.arguments)?;
    let set = SortedSet::read(&mut call.keys, &call.arguments[1])?;
    let mut page = Page::parse(&call.arguments, ValueType::SortedSet, set.count() > 0)?;
    let next = set.scan(cursor, &mut page)?;
    page.write(next, &mut call.out);
    Ok(())
}
