//! The commands that combine sets, and return or store the result.
//!
//! Invariant: a destination is replaced whatever its type is, loses its expiry time, and may be among the sources.

use super::layout::{self, INTEGERS_MAX, Set};
use crate::collections::algebra::{self, Aggregate, Operand, Operation, Scored};
use crate::collections::arguments::at_least;
use crate::collections::{Call, Keys, refusal};
use crate::error::CommandError;
use crate::string::parse_integer;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;

/// SUNION key [key ...]
pub(crate) fn sunion(call: &mut Call<'_>) -> Result<(), CommandError> {
    write(call, Operation::Union)
}

/// SINTER key [key ...]
pub(crate) fn sinter(call: &mut Call<'_>) -> Result<(), CommandError> {
    write(call, Operation::Intersection)
}

/// SDIFF key [key ...]
pub(crate) fn sdiff(call: &mut Call<'_>) -> Result<(), CommandError> {
    write(call, Operation::Difference)
}

/// SUNIONSTORE destination key [key ...]
pub(crate) fn sunionstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Union, KeyEvent::Sunionstore)
}

/// SINTERSTORE destination key [key ...]
pub(crate) fn sinterstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Intersection, KeyEvent::Sinterstore)
}

/// SDIFFSTORE destination key [key ...]
pub(crate) fn sdiffstore(call: &mut Call<'_>) -> Result<(), CommandError> {
    store(call, Operation::Difference, KeyEvent::Sdiffstore)
}

/// SINTERCARD count key [key ...] [LIMIT limit]
pub(crate) fn sintercard(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let count = at_least(&arguments[1], 1, "ERR numkeys should be greater than 0")?;
    if count > arguments.len() - 2 {
        return Err(refusal("ERR Number of keys can't be greater than number of args"));
    }
    let mut limit = usize::MAX;
    for at in (2 + count..arguments.len()).step_by(2) {
        let value = arguments.get(at + 1).filter(|_| arguments[at].eq_ignore_ascii_case(b"LIMIT"));
        limit = algebra::limit(value.ok_or(CommandError::Syntax)?)?;
    }
    let operands = operands(&mut call.keys, &arguments.iter_from(2, 1).take(count).collect::<Vec<_>>())?;
    call.out.count(algebra::count_common(&operands, limit)?);
    Ok(())
}

fn operands<'k>(keys: &'k mut Keys<'_>, sources: &[&[u8]]) -> Result<Vec<Operand<'k>>, CommandError> {
    let sets = keys.read_all(sources, &[ValueType::Set])?.into_iter();
    sets.map(|(_, set)| Ok(Operand { members: Box::new(Set::new(set)?), weight: 1.0 })).collect()
}

fn write(call: &mut Call<'_>, operation: Operation) -> Result<(), CommandError> {
    let operands = operands(&mut call.keys, &call.arguments.iter_from(1, 1).collect::<Vec<_>>())?;
    let mut result = operation.apply(&operands, Aggregate::Sum)?;
    // A union of small sets of integers ascends like each of them.
    if operation == Operation::Union
        && result.len() <= INTEGERS_MAX
        && result.iter().all(|(member, _)| parse_integer(member).is_some())
    {
        result.sort_by_cached_key(|(member, _)| parse_integer(member));
    }
    call.out.set(result.len());
    result.iter().for_each(|(member, _)| call.out.text(member));
    Ok(())
}

fn store(call: &mut Call<'_>, operation: Operation, event: KeyEvent) -> Result<(), CommandError> {
    let destination = &call.arguments[1];
    let exists = call.keys.type_of(destination).is_some();
    // The members are copied, because the destination may be a source.
    let (bytes, places) = {
        let operands = operands(&mut call.keys, &call.arguments.iter_from(2, 1).collect::<Vec<_>>())?;
        let result = operation.apply(&operands, Aggregate::Sum)?;
        let mut bytes = Vec::with_capacity(result.iter().map(|(member, _)| member.len()).sum());
        let copy = |(member, _): &Scored<'_>| {
            bytes.extend_from_slice(member);
            bytes.len() - member.len()..bytes.len()
        };
        let places: Vec<_> = result.iter().map(copy).collect();
        (bytes, places)
    };
    let members = places.iter().map(|place| &bytes[place.clone()]);
    if exists {
        call.keys.remove(destination)?;
    }
    call.keys.edit(destination, ValueType::Set, |set| Ok(layout::fill(set, members)?))?;
    call.keys.events().add_if_stored(destination, event);
    call.out.count(places.len());
    Ok(())
}
