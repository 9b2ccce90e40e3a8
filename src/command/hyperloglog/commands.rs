//! PFADD, PFCOUNT and PFMERGE.
//!
//! Invariant: a command that fails has changed nothing. PFADD changes a dense sketch by a patch of a few bytes, and
//! PFCOUNT changes nothing.

use super::dense;
use super::estimate::Histogram;
use super::observation::Observation;
use super::registers::{self, REGISTERS, Registers};
use super::sketch::{HEAD_BYTES, OUTDATED, OUTDATED_AT, Sketch, SketchError, is_dense};
use crate::argument::word;
use crate::collections::{Call, refusal, string};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::patch::{Draft, View};
use annulus_core::types::ValueType;

/// Cost of reading all registers of a sketch, in steps.
const STEPS_PER_SKETCH: usize = REGISTERS / 2;

/// With more elements than this, PFADD changes a copy of a dense sketch, which is faster than so many edits.
const EDITED_ELEMENTS_MAX: usize = 64;

impl From<SketchError> for CommandError {
    #[cold]
    fn from(error: SketchError) -> Self {
        refusal(error.to_string())
    }
}

/// PFADD key [element ...]
pub(crate) fn pfadd(call: &mut Call<'_>) -> Result<(), CommandError> {
    let key = word(&call.arguments, 1);
    let meter = call.keys.meter();
    let elements = call.arguments.iter_from(2, 1);
    meter.charge_copy(0, elements.clone().map(<[u8]>::len).sum())?;
    let is_changed = match call.keys.string(key)? {
        Some(value) if is_dense(value)? && call.arguments.len() - 2 <= EDITED_ELEMENTS_MAX => {
            let mut others = elements.map(Observation::of);
            let first = others.find(|seen| raised(value, *seen).is_some());
            if let Some(first) = first {
                let mut all = std::iter::once(first).chain(others);
                call.keys.edit_string(key, |draft| raise_dense(draft, &mut all))?;
            }
            first.is_some()
        }
        found => {
            let mut sketch = sketch_or_empty(found)?;
            let mut is_changed = found.is_none();
            for element in elements {
                meter.charge(steps_of_raise(&sketch))?;
                is_changed |= sketch.add(element)?;
            }
            if is_changed {
                let bytes = sketch.into_bytes();
                store(call, &bytes)?;
            }
            is_changed
        }
    };
    call.keys.events().add_all(key, [is_changed.then_some(KeyEvent::Pfadd)]);
    call.out.integer(is_changed.into());
    Ok(())
}

/// PFCOUNT key [key ...]
pub(crate) fn pfcount(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.keys.meter().charge(STEPS_PER_SKETCH)?;
    let estimate = match call.arguments.len() {
        2 => call.keys.estimated(&call.arguments[1], estimate_of)?,
        _ => estimate_of_union(call)?,
    };
    call.out.integer(estimate);
    Ok(())
}

/// PFMERGE destination [source ...]
pub(crate) fn pfmerge(call: &mut Call<'_>) -> Result<(), CommandError> {
    let mut highest = [0; REGISTERS];
    let meter = call.keys.meter();
    let has_dense = merge_keys(call, &mut highest)?;
    let mut sketch = sketch_or_empty(call.keys.string(&call.arguments[1])?)?;
    sketch.change();
    if has_dense {
        sketch.set_dense(&highest);
    } else {
        for (index, value) in registers::above_zero(&highest) {
            meter.charge(steps_of_raise(&sketch))?;
            sketch.raise(Observation { index, value })?;
        }
    }
    let bytes = sketch.into_bytes();
    store(call, &bytes)?;
    call.keys.events().add_all(&call.arguments[1], [Some(KeyEvent::Pfadd)]);
    call.out.ok();
    Ok(())
}

fn sketch_or_empty(found: Option<View<'_>>) -> Result<Sketch<'_>, SketchError> {
    found.map_or_else(|| Ok(Sketch::empty()), Sketch::of)
}

/// A sparse sketch is searched from its beginning.
fn steps_of_raise(sketch: &Sketch<'_>) -> usize {
    if sketch.is_dense() { 0 } else { sketch.bytes().len() }
}

/// The offset and the new bytes of a group in a dense sketch, if the observation raises its register.
fn raised(value: View<'_>, seen: Observation) -> Option<(usize, [u8; 3])> {
    let group = dense::group_of(HEAD_BYTES, seen.index);
    Some((group.start, dense::raised(&value.get(group)?, seen)?))
}

fn raise_dense(draft: &mut Draft<'_>, observations: impl Iterator<Item = Observation>) {
    for seen in observations {
        if let Some((offset, group)) = raised(draft.view(), seen) {
            draft.write(offset, &group);
        }
    }
    draft.get_mut(OUTDATED_AT..HEAD_BYTES).into_iter().flatten().for_each(|byte| *byte |= OUTDATED);
}

/// Gives the first key these bytes. It keeps its expiry time.
fn store(call: &mut Call<'_>, bytes: &[u8]) -> Result<(), CommandError> {
    if bytes.len() > call.bounds.value_bytes_max {
        return Err(CommandError::ValueTooLarge);
    }
    call.keys.edit_string(&call.arguments[1], |draft| draft.replace().extend_from_slice(bytes))
}

fn estimate_of(found: Option<(ValueType, View<'_>)>) -> Result<i64, CommandError> {
    Ok(string(found)?.map_or(Ok(0), |value| Sketch::of(value)?.estimate())?)
}

/// It is not inlined, so that a PFCOUNT of one key does not reserve the stack for all registers.
#[inline(never)]
fn estimate_of_union(call: &mut Call<'_>) -> Result<i64, CommandError> {
    let mut highest = [0; REGISTERS];
    merge_keys(call, &mut highest)?;
    Ok(Histogram::of(highest.as_chunks().0.iter().copied()).estimate())
}

/// Raises the `highest` to the registers of all keys. Returns whether any of these has a dense sketch.
fn merge_keys(call: &mut Call<'_>, highest: &mut Registers) -> Result<bool, CommandError> {
    let mut has_dense = false;
    let meter = call.keys.meter();
    for key in call.arguments.iter_from(1, 1) {
        let Some(value) = call.keys.string(key)? else { continue };
        meter.charge(STEPS_PER_SKETCH)?;
        let sketch = Sketch::of(value)?;
        has_dense |= sketch.is_dense();
        sketch.merge_into(highest)?;
    }
    Ok(has_dense)
}
