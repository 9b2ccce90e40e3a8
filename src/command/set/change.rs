//! The commands that add members to a set, or remove them.

use std::iter::once;

use super::layout::{self, Set};
use crate::collections::algebra::Members;
use crate::collections::arguments::at_least;
use crate::collections::{Call, random};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;

/// SADD key member [member ...]
pub(crate) fn sadd(call: &mut Call<'_>) -> Result<(), CommandError> {
    let meter = call.keys.meter();
    call.keys.edit_as(&call.arguments[1], ValueType::Set, KeyEvent::Sadd, |set| {
        let members = meter.forecasting(call.arguments.len() - 2, call.arguments.iter_from(2, 1));
        call.out.count(layout::add(set, members)?);
        Ok(())
    })
}

/// SREM key member [member ...]
pub(crate) fn srem(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.keys.edit_as(&call.arguments[1], ValueType::Set, KeyEvent::Srem, |set| {
        call.out.count(layout::remove(set, call.arguments.iter_from(2, 1))?);
        Ok(())
    })
}

/// SMOVE source destination member
pub(crate) fn smove(call: &mut Call<'_>) -> Result<(), CommandError> {
    let source = &call.arguments[1];
    let destination = &call.arguments[2];
    let member = &call.arguments[3];
    let types = [call.keys.type_of(source), call.keys.type_of(destination)];
    // Without a source, the type of the destination does not matter.
    if types[0].is_some() && types.iter().flatten().any(|found| *found != ValueType::Set) {
        return Err(CommandError::WrongType);
    }
    let is_member = Set::new(call.keys.read(source, ValueType::Set)?)?.contains(member)?;
    if is_member && source != destination {
        call.keys
            .edit_as(source, ValueType::Set, KeyEvent::Srem, |set| Ok(layout::remove(set, once(member))?))?;
        call.keys
            .edit_as(destination, ValueType::Set, KeyEvent::Sadd, |set| Ok(layout::insert(set, member)?))?;
    }
    call.out.integer(is_member.into());
    Ok(())
}

/// SPOP key [count]
pub(crate) fn spop(call: &mut Call<'_>) -> Result<(), CommandError> {
    if call.arguments.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count =
        call.arguments.get(2).map(|count| at_least(count, 0, "ERR value is out of range, must be positive"));
    let count = count.transpose()?;
    let meter = call.keys.meter();
    call.keys.edit_as(&call.arguments[1], ValueType::Set, KeyEvent::Spop, |editor| {
        let set = Set::new(editor.read())?;
        match count {
            Some(count) => call.out.set(count.min(set.count())),
            None if set.count() == 0 => call.out.nil(),
            None => {}
        }
        let runs = random::distinct(count.unwrap_or(1), set.count(), call.random, meter)?;
        runs.iter().try_for_each(|run| set.write(run.clone(), &mut call.out))?;
        Ok(layout::remove_runs(editor, &runs)?)
    })
}
