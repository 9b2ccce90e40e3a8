//! The commands that remove and return the members with the lowest or the highest scores.
//!
//! Invariant: a blocking command tries each of its keys once, in order, and leaves the waiting to its caller.

use super::layout::Direction::{Ascending, Descending};
use super::layout::{self, Direction, SortedSet};
use crate::collections::algebra::Members;
use crate::collections::arguments::{MultiPop, at_least, timeout};
use crate::collections::shape::Shape;
use crate::collections::{Blocked, Call, Replies, name_of};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;

/// ZPOPMIN key [count]
pub(crate) fn zpopmin(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_one_key(call, Ascending)
}

/// ZPOPMAX key [count]
pub(crate) fn zpopmax(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_one_key(call, Descending)
}

/// BZPOPMIN key [key ...] timeout
pub(crate) fn bzpopmin(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_or_block(call, Ascending)
}

/// BZPOPMAX key [key ...] timeout
pub(crate) fn bzpopmax(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_or_block(call, Descending)
}

/// ZMPOP count key [key ...] MIN | MAX [COUNT count]
pub(crate) fn zmpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    let wanted = MultiPop::parse(call.arguments, 1, ["MIN", "MAX"])?;
    // A cluster then fetches all keys at once.
    for key in &wanted.keys {
        call.keys.type_of(key);
    }
    pop_first_key(call, &wanted).map(drop)
}

/// BZMPOP timeout count key [key ...] MIN | MAX [COUNT count]
pub(crate) fn bzmpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    let wanted = MultiPop::parse(call.arguments, 2, ["MIN", "MAX"])?;
    let timeout = timeout(&call.arguments[1], call.now)?;
    if !pop_first_key(call, &wanted)? {
        call.blocked = Some(Blocked { timeout, replaced: Vec::new() });
    }
    Ok(())
}

fn pop_one_key(call: &mut Call<'_>, direction: Direction) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let (count, shape) = match arguments.len() {
        2 => (1, Shape::Flat),
        3 => {
            let count = at_least(&arguments[2], 0, "ERR value is out of range, must be positive")?;
            (count, Shape::chosen(true, &call.out))
        }
        _ => return Err(CommandError::Syntax),
    };
    if !pop(call, &arguments[1], direction, count, shape, &|count, out| shape.begin_list(count, out))? {
        call.out.array(0);
    }
    Ok(())
}

fn pop_or_block(call: &mut Call<'_>, direction: Direction) -> Result<(), CommandError> {
    let last = call.arguments.len() - 1;
    let timeout = timeout(&call.arguments[last], call.now)?;
    for key in call.arguments.iter_from(1, 1).take(last - 1) {
        let begin = |_, out: &mut Replies<'_>| {
            out.array(3);
            out.text(name_of(key));
        };
        if pop(call, key, direction, 1, Shape::Flat, &begin)? {
            return Ok(());
        }
    }
    call.out.nil_array();
    call.blocked = Some(Blocked { timeout, replaced: Vec::new() });
    Ok(())
}

/// Pops from the first key that exists, or writes nil. Returns whether a key existed.
fn pop_first_key(call: &mut Call<'_>, wanted: &MultiPop<'_>) -> Result<bool, CommandError> {
    for key in &wanted.keys {
        let begin = |count, out: &mut Replies<'_>| {
            out.array(2);
            out.text(name_of(key));
            out.array(count);
        };
        if pop(call, key, [Ascending, Descending][wanted.end], wanted.count, Shape::Nested, &begin)? {
            return Ok(true);
        }
    }
    call.out.nil_array();
    Ok(false)
}

/// Pops at most `count` members, and returns whether there were any. If so, `begin` gets their number and writes the
/// part of the reply that precedes them.
fn pop(
    call: &mut Call<'_>,
    key: &[u8],
    direction: Direction,
    count: usize,
    shape: Shape,
    begin: &dyn Fn(usize, &mut Replies<'_>),
) -> Result<bool, CommandError> {
    let event = if matches!(direction, Ascending) { KeyEvent::Zpopmin } else { KeyEvent::Zpopmax };
    call.keys.edit_as(key, ValueType::SortedSet, event, |editor| {
        let set = SortedSet(editor.read());
        let ranks = direction.ranks(0..count.min(set.count()), set.count());
        if ranks.is_empty() {
            return Ok(false);
        }
        begin(ranks.len(), &mut call.out);
        set.write(ranks.clone(), direction, shape, &mut call.out)?;
        layout::remove_ranks(editor, ranks)?;
        Ok(true)
    })
}
