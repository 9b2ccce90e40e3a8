//! Commands about the ends of lists: pushes, pops and moves, also those that block.
//!
//! Invariant: a command about several lists opens them one by one, and none behind the first that has an element. A
//! blocking command tries once; its caller does the waiting.

use std::ops::Range;
use std::time::Duration;

use super::element;
use super::layout::{STORED, insert, length};
use crate::collections::arguments::{MultiPop, at_least, timeout};
use crate::collections::{Blocked, Call, Replies, name_of};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType::List;
use annulus_protocol::codec::resp::reply::END;
use annulus_value::collection::{Collection, Editor};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    Left,
    Right,
}

impl End {
    const ALL: [Self; 2] = [Self::Left, Self::Right];
    const NAMES: [&str; 2] = ["left", "right"];

    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        let index = Self::NAMES.iter().position(|name| word.eq_ignore_ascii_case(name.as_bytes()));
        index.map(|index| Self::ALL[index]).ok_or(CommandError::Syntax)
    }

    fn pushed(self) -> KeyEvent {
        if self == Self::Left { KeyEvent::Lpush } else { KeyEvent::Rpush }
    }

    fn popped(self) -> KeyEvent {
        if self == Self::Left { KeyEvent::Lpop } else { KeyEvent::Rpop }
    }

    /// The positions of at most `count` elements at this end.
    fn positions(self, list: Collection<'_>, count: usize) -> Range<usize> {
        let length = length(list);
        match self {
            Self::Left => 0..count.min(length),
            Self::Right => length.saturating_sub(count)..length,
        }
    }

    fn push(self, list: &mut Editor<'_>, element: &[u8]) -> Result<(), CommandError> {
        let position = self.positions(list.read(), 0).start;
        Ok(insert(list, position, element)?)
    }

    /// Replies with the element at this end of a list that has one, and returns its length.
    fn reply(self, list: Collection<'_>, out: &mut Replies<'_>) -> Result<usize, CommandError> {
        let stored = list.at(STORED, self.positions(list, 1).start)?.ok_or(CommandError::Damaged)?.value;
        let element_bytes = element::reply(&stored, out)?;
        out.check_length().map(|()| element_bytes)
    }

    fn remove(self, list: &mut Editor<'_>, count: usize) -> Result<(), CommandError> {
        let positions = self.positions(list.read(), count);
        Ok(list.remove_range(STORED, positions)?)
    }

    /// Pops from a list that has elements. The reply is one element, or with a `count` an array.
    fn pop(
        self,
        list: &mut Editor<'_>,
        count: Option<usize>,
        out: &mut Replies<'_>,
    ) -> Result<(), CommandError> {
        let Some(count) = count else {
            self.reply(list.read(), out)?;
            return self.remove(list, 1);
        };
        let positions = self.positions(list.read(), count);
        out.array(positions.len());
        let mut elements = list.read().range(STORED, positions);
        while let Some(stored) = if self == Self::Left { elements.next() } else { elements.next_back() } {
            element::reply(&stored?.value, out)?;
            out.check_length()?;
        }
        drop(elements);
        self.remove(list, count)
    }
}

pub(crate) fn lpush(call: &mut Call<'_>) -> Result<(), CommandError> {
    push(call, End::Left, true)
}

pub(crate) fn rpush(call: &mut Call<'_>) -> Result<(), CommandError> {
    push(call, End::Right, true)
}

pub(crate) fn lpushx(call: &mut Call<'_>) -> Result<(), CommandError> {
    push(call, End::Left, false)
}

pub(crate) fn rpushx(call: &mut Call<'_>) -> Result<(), CommandError> {
    push(call, End::Right, false)
}

fn push(call: &mut Call<'_>, end: End, creates: bool) -> Result<(), CommandError> {
    let meter = call.keys.meter();
    let length = call.keys.edit_as(&call.arguments[1], List, end.pushed(), |list| {
        if creates || !list.read().is_empty() {
            let mut elements = meter.forecasting(call.arguments.len() - 2, call.arguments.iter_from(2, 1));
            elements.try_for_each(|element| end.push(list, element))?;
        }
        Ok(length(list.read()))
    })?;
    call.out.count(length);
    Ok(())
}

pub(crate) fn lpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop(call, End::Left)
}

pub(crate) fn rpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop(call, End::Right)
}

fn pop(call: &mut Call<'_>, end: End) -> Result<(), CommandError> {
    let count = match call.arguments.len() {
        2 => None,
        3 => Some(at_least(&call.arguments[2], 0, "ERR value is out of range, must be positive")?),
        _ => return Err(CommandError::Arity),
    };
    call.keys.edit_as(&call.arguments[1], List, end.popped(), |list| {
        match count {
            _ if !list.read().is_empty() => end.pop(list, count, &mut call.out)?,
            Some(_) => call.out.nil_array(),
            None => call.out.nil(),
        }
        Ok(())
    })
}

/// Pops from a list if it exists, with its name in the reply. Returns whether it existed.
fn pop_named(call: &mut Call<'_>, key: &[u8], end: End, count: Option<usize>) -> Result<bool, CommandError> {
    call.keys.edit_as(key, List, end.popped(), |list| {
        if list.read().is_empty() {
            return Ok(false);
        }
        call.out.array(2);
        call.out.text(name_of(key));
        end.pop(list, count, &mut call.out).map(|()| true)
    })
}

/// Pops from the first of the lists that exists. Returns whether there was one.
fn pop_first(call: &mut Call<'_>, asked: &MultiPop<'_>) -> Result<bool, CommandError> {
    for key in &asked.keys {
        if pop_named(call, key, End::ALL[asked.end], Some(asked.count))? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn lmpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    let asked = MultiPop::parse(call.arguments, 1, End::NAMES)?;
    if !pop_first(call, &asked)? {
        call.out.nil_array();
    }
    Ok(())
}

pub(crate) fn blmpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    let asked = MultiPop::parse(call.arguments, 2, End::NAMES)?;
    let timeout = timeout(&call.arguments[1], call.now)?;
    if !pop_first(call, &asked)? {
        block(call, timeout);
    }
    Ok(())
}

pub(crate) fn blpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_or_block(call, End::Left)
}

pub(crate) fn brpop(call: &mut Call<'_>) -> Result<(), CommandError> {
    pop_or_block(call, End::Right)
}

fn pop_or_block(call: &mut Call<'_>, end: End) -> Result<(), CommandError> {
    let timeout_at = call.arguments.len() - 1;
    let timeout = timeout(&call.arguments[timeout_at], call.now)?;
    for key in call.arguments.iter_from(1, 1).take(timeout_at - 1) {
        if pop_named(call, key, end, None)? {
            return Ok(());
        }
    }
    block(call, timeout);
    Ok(())
}

fn block(call: &mut Call<'_>, timeout: Option<Duration>) {
    call.out.nil_array();
    call.blocked = Some(Blocked { timeout, replaced: Vec::new() });
}

/// Moves an element from the first key of the command to the second. Returns whether there was one.
fn move_element(call: &mut Call<'_>, from: End, to: End) -> Result<bool, CommandError> {
    let source = call.keys.read(&call.arguments[1], List)?;
    if source.is_empty() {
        return Ok(false);
    }
    // The reply ends with the only copy of the element that is needed.
    let element_bytes = from.reply(source, &mut call.out)?;
    let element_end = call.out.bytes.len() - END.len();
    let element = &call.out.bytes[element_end - element_bytes..element_end];
    // The push comes first: it fails if the destination is no list, and a list of one element that is its own
    // destination must not lose its expiry time by becoming empty.
    call.keys.edit_as(&call.arguments[2], List, to.pushed(), |destination| to.push(destination, element))?;
    call.keys.edit_as(&call.arguments[1], List, from.popped(), |source| from.remove(source, 1))?;
    Ok(true)
}

fn move_or_nil(call: &mut Call<'_>, from: End, to: End) -> Result<(), CommandError> {
    if !move_element(call, from, to)? {
        call.out.nil();
    }
    Ok(())
}

fn move_or_block(call: &mut Call<'_>, from: End, to: End) -> Result<(), CommandError> {
    let timeout = timeout(&call.arguments[call.arguments.len() - 1], call.now)?;
    if !move_element(call, from, to)? {
        // This is Valkey's reply in a transaction. After a timeout it has the nil array of the other commands.
        call.out.nil();
        call.blocked = Some(Blocked { timeout, replaced: Vec::new() });
    }
    Ok(())
}

pub(crate) fn lmove(call: &mut Call<'_>) -> Result<(), CommandError> {
    let from = End::parse(&call.arguments[3])?;
    let to = End::parse(&call.arguments[4])?;
    move_or_nil(call, from, to)
}

pub(crate) fn rpoplpush(call: &mut Call<'_>) -> Result<(), CommandError> {
    move_or_nil(call, End::Right, End::Left)
}

pub(crate) fn blmove(call: &mut Call<'_>) -> Result<(), CommandError> {
    let from = End::parse(&call.arguments[3])?;
    let to = End::parse(&call.arguments[4])?;
    move_or_block(call, from, to)
}

pub(crate) fn brpoplpush(call: &mut Call<'_>) -> Result<(), CommandError> {
    move_or_block(call, End::Right, End::Left)
}
