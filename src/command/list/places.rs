//! Commands that name the elements of a list by their indexes.
//!
//! Invariant: an element is found without passing the ones before it.

use super::element::{self, Room};
use super::layout::{STORED, length};
use crate::argument::integer;
use crate::collections::arguments::positions;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType::List;
use annulus_value::collection::Collection;

/// The position of an index, if the list has it. A negative index counts from the end.
fn position(list: Collection<'_>, index: &[u8]) -> Result<Option<usize>, CommandError> {
    let index = integer(index)?;
    Ok(positions(index, index, length(list)).next())
}

pub(crate) fn llen(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(length(call.keys.read(&call.arguments[1], List)?));
    Ok(())
}

pub(crate) fn lindex(call: &mut Call<'_>) -> Result<(), CommandError> {
    let list = call.keys.read(&call.arguments[1], List)?;
    // Valkey does not look at the index if the key is absent.
    let position = if list.is_empty() { None } else { position(list, &call.arguments[2])? };
    match position.map_or(Ok(None), |position| list.at(STORED, position))? {
        Some(stored) => element::reply(&stored.value, &mut call.out).map(drop)?,
        None => call.out.nil(),
    }
    Ok(())
}

pub(crate) fn lset(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.keys.edit(&call.arguments[1], List, |list| {
        if list.read().is_empty() {
            return Err(CommandError::NoSuchKey);
        }
        let position = position(list.read(), &call.arguments[2])?;
        let position = position.ok_or_else(|| refusal("ERR index out of range"))?;
        Ok(list.set_at(STORED, position, &element::encode(&call.arguments[3], &mut Room::default()))?)
    })?;
    call.keys.events().add(&call.arguments[1], KeyEvent::Lset);
    call.out.ok();
    Ok(())
}

pub(crate) fn lrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    let start = integer(&call.arguments[2])?;
    let stop = integer(&call.arguments[3])?;
    let list = call.keys.read(&call.arguments[1], List)?;
    let positions = positions(start, stop, length(list));
    call.out.array(positions.len());
    for stored in list.range(STORED, positions) {
        element::reply(&stored?.value, &mut call.out)?;
        call.out.check_length()?;
    }
    Ok(())
}

pub(crate) fn ltrim(call: &mut Call<'_>) -> Result<(), CommandError> {
    let start = integer(&call.arguments[2])?;
    let stop = integer(&call.arguments[3])?;
    let existed = call.keys.edit(&call.arguments[1], List, |list| {
        let length = length(list.read());
        let kept = positions(start, stop, length);
        list.remove_range(STORED, kept.end..length)?;
        list.remove_range(STORED, 0..kept.start)?;
        Ok(length > 0)
    })?;
    call.keys.events().add_all(&call.arguments[1], [existed.then_some(KeyEvent::Ltrim)]);
    call.out.ok();
    Ok(())
}
