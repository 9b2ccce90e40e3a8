//! The commands that change a hash.
//!
//! Invariant: as in Valkey, setting a field counts as a change even if it had that value. Setting it removes
//! its expiry time, and adding to it keeps that.

use rustc_apfloat::Float;

use super::live::{self, Named};
use super::options;
use crate::argument::integer;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use crate::string::{float, parse_integer};
use annulus_core::notification::KeyEvent;
use annulus_value::hash::FIELDS;

/// The fields behind the key, each followed by a value or an increment.
const PAIRS: Named = Named { first: 2, step: 2 };

/// HSET key field value [field value ...]
pub(crate) fn hset(call: &mut Call<'_>) -> Result<(), CommandError> {
    let added = set_fields(call)?;
    call.out.count(added);
    Ok(())
}

/// HMSET key field value [field value ...]
pub(crate) fn hmset(call: &mut Call<'_>) -> Result<(), CommandError> {
    set_fields(call)?;
    call.out.ok();
    Ok(())
}

/// Returns the number of new fields.
fn set_fields(call: &mut Call<'_>) -> Result<usize, CommandError> {
    let arguments = call.arguments;
    if !arguments.len().is_multiple_of(2) {
        return Err(CommandError::Arity);
    }
    let meter = call.keys.meter();
    live::edit(&mut call.keys, &arguments, PAIRS, call.now, |hash| {
        let mut added = 0;
        let pairs = 1..arguments.len() / 2;
        for pair in meter.forecasting(pairs.len(), pairs) {
            added += usize::from(live::put(hash, &arguments[2 * pair], &arguments[2 * pair + 1])?);
        }
        Ok(added)
    })
    .inspect(|_| add_event(call, true, KeyEvent::Hset))
}

/// Adds the event of a command, if its hash `is_changed` by more than the removal of expired fields.
#[inline]
pub(super) fn add_event(call: &Call<'_>, is_changed: bool, event: KeyEvent) {
    if call.keys.events().are_on() {
        call.keys.events().add_all(&call.arguments[1], [is_changed.then_some(event)]);
    }
}

/// HSETNX key field value
pub(crate) fn hsetnx(call: &mut Call<'_>) -> Result<(), CommandError> {
    let field = &call.arguments[2];
    let value = &call.arguments[3];
    let is_new = live::edit(&mut call.keys, &call.arguments, PAIRS, call.now, |hash| {
        Ok(hash.read().get(FIELDS, field)?.is_none() && hash.put(FIELDS, field, value)?)
    })?;
    add_event(call, is_new, KeyEvent::Hset);
    call.out.integer(is_new.into());
    Ok(())
}

/// HDEL key field [field ...]
pub(crate) fn hdel(call: &mut Call<'_>) -> Result<(), CommandError> {
    let named = Named { first: 2, step: 1 };
    live::edit(&mut call.keys, &call.arguments, named, call.now, |hash| {
        let mut removed = 0;
        for field in named.among(&call.arguments) {
            removed += usize::from(live::remove(hash, field)?);
        }
        call.out.count(removed);
        Ok(removed > 0)
    })
    .map(|is_changed| add_event(call, is_changed, KeyEvent::Hdel))
}

/// HGETDEL key FIELDS count field [field ...]
///
/// Valkey accepts any word in the place of FIELDS.
pub(crate) fn hgetdel(call: &mut Call<'_>) -> Result<(), CommandError> {
    let named = options::fields(&call.arguments, 2, 1)?;
    live::edit(&mut call.keys, &call.arguments, named, call.now, |hash| {
        call.out.array(call.arguments.len() - named.first);
        let mut is_changed = false;
        for field in named.among(&call.arguments) {
            call.out.optional(hash.read().get(FIELDS, field)?);
            is_changed |= live::remove(hash, field)?;
        }
        Ok(is_changed)
    })
    .map(|is_changed| add_event(call, is_changed, KeyEvent::Hdel))
}

/// HINCRBY key field increment
pub(crate) fn hincrby(call: &mut Call<'_>) -> Result<(), CommandError> {
    let field = &call.arguments[2];
    let increment = integer(&call.arguments[3])?;
    live::edit(&mut call.keys, &call.arguments, PAIRS, call.now, |hash| {
        let before = hash.read().get(FIELDS, field)?.map_or(Some(0), |value| parse_integer(&value));
        let before = before.ok_or_else(|| refusal("ERR hash value is not an integer"))?;
        let sum = before.checked_add(increment).ok_or(CommandError::Overflow)?;
        hash.put(FIELDS, field, itoa::Buffer::new().format(sum).as_bytes())?;
        call.out.integer(sum);
        Ok(())
    })
    .map(|()| add_event(call, true, KeyEvent::Hincrby))
}

/// HINCRBYFLOAT key field increment
pub(crate) fn hincrbyfloat(call: &mut Call<'_>) -> Result<(), CommandError> {
    let field = &call.arguments[2];
    let increment = float::parse(&call.arguments[3]).ok_or(CommandError::NotAFloat)?;
    if !increment.is_finite() {
        return Err(refusal("ERR value is NaN or Infinity"));
    }
    live::edit(&mut call.keys, &call.arguments, PAIRS, call.now, |hash| {
        let before = hash.read().get(FIELDS, field)?.map_or(Some(Float::ZERO), |value| float::parse(&value));
        let sum = (before.ok_or_else(|| refusal("ERR hash value is not a float"))? + increment).value;
        if !sum.is_finite() {
            return Err(CommandError::NotFinite);
        }
        let mut text = String::with_capacity(float::USUAL_BYTES);
        float::write(sum, &mut text);
        hash.put(FIELDS, field, text.as_bytes())?;
        call.out.text(text);
        Ok(())
    })
    .map(|()| add_event(call, true, KeyEvent::Hincrbyfloat))
}
