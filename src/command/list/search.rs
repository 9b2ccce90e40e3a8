//! Commands that search a list for an element.
//!
//! Invariant: a command passes each element at most once, and stops at the last one that it needs.

use std::ops::Range;

use super::element::{Room, encode};
use super::layout::{STORED, insert, length};
use crate::argument::integer;
use crate::collections::arguments::at_least;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType::List;
use annulus_value::collection::{Collection, CollectionResult, Damaged};

/// The positions at which the stored form `wanted` stands, among the first or the last `compared_max` elements.
fn matches(
    list: Collection<'_>,
    wanted: &[u8],
    backwards: bool,
    compared_max: usize,
) -> impl Iterator<Item = CollectionResult<usize>> {
    let length = length(list);
    let mut elements = list.all(STORED);
    (0..length.min(compared_max)).filter_map(move |passed| {
        let (position, element) =
            if backwards { (length - 1 - passed, elements.next_back()) } else { (passed, elements.next()) };
        element
            .unwrap_or(Err(Damaged.into()))
            .map(|element| (*element.value == *wanted).then_some(position))
            .transpose()
    })
}

/// Parses a number whose sign is a direction. Returns its magnitude, and whether it is negative.
fn directed(word: &[u8]) -> Result<(usize, bool), CommandError> {
    match integer(word)? {
        i64::MIN => Err(refusal(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        )),
        number => Ok((usize::try_from(number.unsigned_abs()).unwrap_or(usize::MAX), number < 0)),
    }
}

/// The bound that a count means: 0 stands for none.
const fn bound(count: usize) -> usize {
    if count == 0 { usize::MAX } else { count }
}

pub(crate) fn linsert(call: &mut Call<'_>) -> Result<(), CommandError> {
    let is_after = call.arguments[2].eq_ignore_ascii_case(b"after");
    if !is_after && !call.arguments[2].eq_ignore_ascii_case(b"before") {
        return Err(CommandError::Syntax);
    }
    let mut room = Room::default();
    let wanted = encode(&call.arguments[3], &mut room);
    let reply = call.keys.edit_as(&call.arguments[1], List, KeyEvent::Linsert, |list| {
        let pivot = matches(list.read(), &wanted, false, usize::MAX).next().transpose()?;
        let Some(pivot) = pivot else { return Ok(if list.read().is_empty() { 0 } else { -1 }) };
        insert(list, pivot + usize::from(is_after), &call.arguments[4])?;
        Ok(length(list.read()) as i64)
    })?;
    call.out.integer(reply);
    Ok(())
}

pub(crate) fn lpos(call: &mut Call<'_>) -> Result<(), CommandError> {
    let mut rank = 1;
    let mut backwards = false;
    let mut count = None;
    let mut compared_max = 0;
    let mut options = call.arguments.iter_from(3, 1);
    while let Some(option) = options.next() {
        let value = options.next().ok_or(CommandError::Syntax)?;
        if option.eq_ignore_ascii_case(b"rank") {
            (rank, backwards) = directed(value)?;
            if rank == 0 {
                return Err(refusal(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                     negative to start from the end of the list",
                ));
            }
        } else if option.eq_ignore_ascii_case(b"count") {
            count = Some(at_least(value, 0, "ERR COUNT can't be negative")?);
        } else if option.eq_ignore_ascii_case(b"maxlen") {
            compared_max = at_least(value, 0, "ERR MAXLEN can't be negative")?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let list = call.keys.read(&call.arguments[1], List)?;
    let mut room = Room::default();
    let wanted = encode(&call.arguments[2], &mut room);
    let mut found = matches(list, &wanted, backwards, bound(compared_max));
    found.by_ref().take(rank - 1).try_for_each(|skipped| skipped.map(drop))?;
    if let Some(count) = count {
        let found: Vec<usize> = found.take(bound(count)).collect::<Result<_, _>>()?;
        call.out.array(found.len());
        found.into_iter().for_each(|position| call.out.count(position));
    } else if let Some(position) = found.next() {
        call.out.count(position?);
    } else {
        call.out.nil();
    }
    Ok(())
}

pub(crate) fn lrem(call: &mut Call<'_>) -> Result<(), CommandError> {
    let (count, backwards) = directed(&call.arguments[2])?;
    let mut room = Room::default();
    let wanted = encode(&call.arguments[3], &mut room);
    let removed = call.keys.edit_as(&call.arguments[1], List, KeyEvent::Lrem, |list| {
        // Neighbours are removed together.
        let mut runs: Vec<Range<usize>> = Vec::new();
        for position in matches(list.read(), &wanted, backwards, usize::MAX).take(bound(count)) {
            let position = position?;
            match runs.last_mut() {
                Some(run) if run.end == position => run.end += 1,
                Some(run) if run.start == position + 1 => run.start = position,
                _ => runs.push(position..position + 1),
            }
        }
        // The last run goes first, so that the positions of the others stay.
        if !backwards {
            runs.reverse();
        }
        runs.iter().try_for_each(|run| list.remove_range(STORED, run.clone()))?;
        Ok(runs.iter().map(Range::len).sum())
    })?;
    call.out.count(removed);
    Ok(())
}
