//! The commands that read a hash.

use std::ops::Range;

use super::live::{self, Positions};
use crate::collections::random::Sample;
use crate::collections::scan::{self, Page};
use crate::collections::shape::Shape;
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use annulus_core::types::ValueType::Hash;
use annulus_value::collection::{Collection, CollectionResult, Damaged};
use annulus_value::hash::FIELDS;

/// HGET key field
pub(crate) fn hget(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.optional(live::value(hash, &call.arguments[2], call.now)?);
    Ok(())
}

/// HMGET key field [field ...]
pub(crate) fn hmget(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.array(call.arguments.len() - 2);
    for field in call.arguments.iter_from(2, 1) {
        call.out.optional(live::value(hash, field, call.now)?);
        call.out.check_length()?;
    }
    Ok(())
}

/// HEXISTS key field
pub(crate) fn hexists(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.integer(live::value(hash, &call.arguments[2], call.now)?.is_some().into());
    Ok(())
}

/// HSTRLEN key field
pub(crate) fn hstrlen(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.count(live::value(hash, &call.arguments[2], call.now)?.map_or(0, |value| value.len()));
    Ok(())
}

/// HLEN key
pub(crate) fn hlen(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(live::length(call.keys.read(&call.arguments[1], Hash)?, call.now)?);
    Ok(())
}

/// HGETALL key
pub(crate) fn hgetall(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let live = Positions::of(hash, call.now)?;
    call.out.map(live.count);
    Ok(write_fields(hash, &live, 0..live.count, Shape::Flat, &mut call.out)?)
}

/// HKEYS key
pub(crate) fn hkeys(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let live = Positions::of(hash, call.now)?;
    call.out.array(live.count);
    Ok(write_fields(hash, &live, 0..live.count, Shape::Names, &mut call.out)?)
}

/// HVALS key
pub(crate) fn hvals(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let live = Positions::of(hash, call.now)?;
    call.out.array(live.count);
    for run in live.runs(0..live.count) {
        for entry in hash.range(FIELDS, run) {
            call.out.text(entry?.value);
        }
    }
    Ok(())
}

/// HRANDFIELD key [count [WITHVALUES]]
pub(crate) fn hrandfield(call: &mut Call<'_>) -> Result<(), CommandError> {
    let sample = Sample::parse(&call.arguments, Some("WITHVALUES"))?;
    let meter = call.keys.meter();
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let now = call.now;
    let expired = live::count_expired(hash, call.now)?;
    let is_live =
        |position| Ok(!live::has_expired(hash, &hash.at(FIELDS, position)?.ok_or(Damaged)?.key, now)?);
    let length = hash.len(FIELDS);
    let searches = Positions::searches(hash, expired);
    if let Some(drawn) = sample.draw(length, length - expired, searches, is_live, call.random)? {
        let all = Positions::all(hash);
        let fields =
            |positions, shape, out: &mut Replies<'_>| write_fields(hash, &all, positions, shape, out);
        return sample.write_drawn(&drawn, &fields, &mut call.out);
    }
    let live = Positions::of(hash, now)?;
    let fields = |positions, shape, out: &mut Replies<'_>| write_fields(hash, &live, positions, shape, out);
    sample.write(live.count, &fields, call.random, meter, &mut call.out)
}

/// HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]
pub(crate) fn hscan(call: &mut Call<'_>) -> Result<(), CommandError> {
    let cursor = scan::cursor(&call.arguments)?;
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let mut page = Page::parse(&call.arguments, Hash, !hash.is_empty())?;
    let (positions, next) = hash.scan(FIELDS, cursor, page.count)?;
    for entry in hash.range(FIELDS, positions) {
        let entry = entry?;
        if !live::has_expired(hash, &entry.key, call.now)? {
            page.offer(&entry.key, &entry.value);
        }
    }
    page.write(next, &mut call.out);
    Ok(())
}

/// Writes the fields at these positions among the `live` ones.
fn write_fields(
    hash: Collection<'_>,
    live: &Positions,
    positions: Range<usize>,
    shape: Shape,
    out: &mut Replies<'_>,
) -> CollectionResult<()> {
    for run in live.runs(positions) {
        for entry in hash.range(FIELDS, run) {
            let entry = entry?;
            if shape.write_name(&entry.key, out) {
                out.text(entry.value);
            }
        }
    }
    Ok(())
}
