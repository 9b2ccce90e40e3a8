//! Commands that name the elements of a list by their indexes.
//!
//! Invariant: an element is found without passing the ones before it.

use super::{ELEMENTS, length};
use crate::collection::Collection;
use crate::command::CommandError;
use crate::command::collections::arguments::positions;
use crate::command::collections::{Call, refusal};
use crate::command::parse::integer;
use crate::types::ValueType::List;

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
    let element = position.map_or(Ok(None), |position| list.at(ELEMENTS, position))?;
    call.out.optional(element.map(|element| element.value));
    Ok(())
}

pub(crate) fn lset(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.keys.edit(&call.arguments[1], List, |list| {
        if list.read().is_empty() {
            return Err(CommandError::NoSuchKey);
        }
        let position = position(list.read(), &call.arguments[2])?;
        let position = position.ok_or_else(|| refusal("ERR index out of range"))?;
        Ok(list.set_at(ELEMENTS, position, &call.arguments[3])?)
    })?;
    call.out.ok();
    Ok(())
}

pub(crate) fn lrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    let (start, stop) = (integer(&call.arguments[2])?, integer(&call.arguments[3])?);
    let list = call.keys.read(&call.arguments[1], List)?;
    let positions = positions(start, stop, length(list));
    call.out.array(positions.len());
    for element in list.range(ELEMENTS, positions) {
        call.out.text(element?.value);
        call.out.check_length()?;
    }
    Ok(())
}

pub(crate) fn ltrim(call: &mut Call<'_>) -> Result<(), CommandError> {
    let (start, stop) = (integer(&call.arguments[2])?, integer(&call.arguments[3])?);
    call.keys.edit(&call.arguments[1], List, |list| {
        let length = length(list.read());
        let kept = positions(start, stop, length);
        list.remove_range(ELEMENTS, kept.end..length)?;
        Ok(list.remove_range(ELEMENTS, 0..kept.start)?)
    })?;
    call.out.ok();
    Ok(())
}
