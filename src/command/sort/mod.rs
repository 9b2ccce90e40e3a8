//! SORT and SORT_RO: the elements of a list, a set or a sorted set, ordered by themselves or by the values of other
//! keys.
//!
//! Invariant: a key that a pattern makes is looked up whatever the earlier ones have held, so a ring fetches all keys
//! of BY at once, and all keys of GET. Strings are compared byte by byte, as by Valkey in the locale `C`.

mod items;
mod options;
mod pattern;

use std::ops::Range;

use crate::collections::algebra::Members;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use crate::set::Set;
use crate::{list, sorted_set};
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use items::{Items, Texts};
use options::Options;
use pattern::Lookup;

pub(crate) use options::{destination_at, refuse_patterns, refuse_patterns_ro};

const TYPES: [ValueType; 3] = [ValueType::List, ValueType::Set, ValueType::SortedSet];

/// SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE destination]
pub(crate) fn sort(call: &mut Call<'_>) -> Result<(), CommandError> {
    run(call, Options::parse(&call.arguments, true)?)
}

/// SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]
pub(crate) fn sort_ro(call: &mut Call<'_>) -> Result<(), CommandError> {
    run(call, Options::parse(&call.arguments, false)?)
}

fn run(call: &mut Call<'_>, mut options: Options<'_>) -> Result<(), CommandError> {
    let (mut items, wanted) = read(call, &mut options)?;
    let meter = call.keys.meter();
    let bytes_max = call.out.bytes_max;
    let mut lookup = Lookup::new(&mut call.keys, call.bounds);
    if options.sorts {
        if !items.weigh(&options, &mut lookup, bytes_max)? {
            return Err(refusal("ERR One or more scores can't be converted into double"));
        }
        items.sort(&options, wanted.clone(), meter)?;
    }
    let count = wanted.len() * options.gets.len().max(1);
    let Some(destination) = options.destination else {
        call.out.array(count);
        return lookup.each_result(items.elements(wanted), &options.gets, |found| {
            call.out.optional(found);
            call.out.check_length()
        });
    };
    let mut texts = Texts::default();
    let mut places = Vec::new();
    lookup.each_result(items.elements(wanted), &options.gets, |found| {
        places.push(texts.push(found.unwrap_or_default()));
        texts.check_length(size_of_val(&places[..]), bytes_max)
    })?;
    call.keys.remove(destination)?;
    let elements = places.iter().map(|place| texts.get(*place));
    call.keys.edit(destination, ValueType::List, |stored| Ok(list::fill(stored, elements)?))?;
    call.keys.events().add_if_stored(destination, KeyEvent::Sortstore);
    call.out.count(count);
    Ok(())
}

/// Copies the elements that may be part of the result, and returns the positions that it has among them when sorted.
fn read(call: &mut Call<'_>, options: &mut Options<'_>) -> Result<(Items, Range<usize>), CommandError> {
    let (value_type, collection) = call.keys.read_any(&call.arguments[1], &TYPES)?;
    let set = (value_type == ValueType::Set).then(|| Set::new(collection)).transpose()?;
    // Valkey orders a set wherever its accidental order could be stored.
    if set.is_some() && !options.sorts && (options.destination.is_some() || call.is_in_script) {
        options.sorts = true;
        options.compares_strings = true;
        options.by = None;
    }
    let length = match &set {
        Some(set) => set.count(),
        None if value_type == ValueType::List => list::length(collection),
        None => sorted_set::length(collection),
    };
    let wanted = options.positions(length);
    let is_reversed = !options.sorts && options.descends && set.is_none();
    let copied = match wanted {
        _ if options.sorts => 0..length,
        Range { start, end } if is_reversed => length - end..length - start,
        Range { start, end } => start..end,
    };
    let mut items = Items::with_capacity(copied.len());
    let count = copied.len();
    let push = |element: &[u8]| items.push(element);
    match set {
        Some(set) => set.visit(copied, push)?,
        None if value_type == ValueType::List => list::visit(collection, copied, push)?,
        None => sorted_set::visit(collection, copied, push)?,
    }
    if is_reversed {
        items.reverse();
    }
    Ok((items, if options.sorts { wanted } else { 0..count }))
}
