//! The commands that read a hash.

use std::ops::Range;

use super::FIELDS;
use crate::collection::{Collection, CollectionResult};
use crate::command::collections::random::Sample;
use crate::command::collections::scan::{self, Page};
use crate::command::collections::shape::Shape;
use crate::command::collections::{Call, Replies};
use crate::command::error::CommandError;
use crate::types::ValueType::Hash;

/// HGET key field
pub(crate) fn hget(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.optional(hash.get(FIELDS, &call.arguments[2])?);
    Ok(())
}

/// HMGET key field [field ...]
pub(crate) fn hmget(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.array(call.arguments.len() - 2);
    for field in call.arguments.iter_from(2, 1) {
        call.out.optional(hash.get(FIELDS, field)?);
        call.out.check_length()?;
    }
    Ok(())
}

/// HEXISTS key field
pub(crate) fn hexists(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.integer(hash.get(FIELDS, &call.arguments[2])?.is_some().into());
    Ok(())
}

/// HSTRLEN key field
pub(crate) fn hstrlen(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.count(hash.get(FIELDS, &call.arguments[2])?.map_or(0, |value| value.len()));
    Ok(())
}

/// HLEN key
pub(crate) fn hlen(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(call.keys.read(&call.arguments[1], Hash)?.len(FIELDS));
    Ok(())
}

/// HGETALL key
pub(crate) fn hgetall(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let length = hash.len(FIELDS);
    call.out.map(length);
    Ok(write_fields(hash, 0..length, Shape::Flat, &mut call.out)?)
}

/// HKEYS key
pub(crate) fn hkeys(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let length = hash.len(FIELDS);
    call.out.array(length);
    Ok(write_fields(hash, 0..length, Shape::Names, &mut call.out)?)
}

/// HVALS key
pub(crate) fn hvals(call: &mut Call<'_>) -> Result<(), CommandError> {
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    call.out.array(hash.len(FIELDS));
    for entry in hash.all(FIELDS) {
        call.out.text(entry?.value);
    }
    Ok(())
}

/// HRANDFIELD key [count [WITHVALUES]]
pub(crate) fn hrandfield(call: &mut Call<'_>) -> Result<(), CommandError> {
    let sample = Sample::parse(&call.arguments, Some("WITHVALUES"))?;
    let meter = call.keys.meter();
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let fields = |positions, shape, out: &mut Replies<'_>| write_fields(hash, positions, shape, out);
    sample.write(hash.len(FIELDS), &fields, call.random, meter, &mut call.out)
}

/// HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]
pub(crate) fn hscan(call: &mut Call<'_>) -> Result<(), CommandError> {
    let cursor = scan::cursor(&call.arguments)?;
    let hash = call.keys.read(&call.arguments[1], Hash)?;
    let mut page = Page::parse(&call.arguments, Hash, !hash.is_empty())?;
    let (positions, next) = hash.scan(FIELDS, cursor, page.count)?;
    for entry in hash.range(FIELDS, positions) {
        let entry = entry?;
        page.offer(&entry.key, &entry.value);
    }
    page.write(next, &mut call.out);
    Ok(())
}

fn write_fields(
    hash: Collection<'_>,
    positions: Range<usize>,
    shape: Shape,
    out: &mut Replies<'_>,
) -> CollectionResult<()> {
    for entry in hash.range(FIELDS, positions) {
        let entry = entry?;
        if shape.write_name(&entry.key, out) {
            out.text(entry.value);
        }
    }
    Ok(())
}
