//! Commands that read the entries of one stream between two ids, or count them.
//!
//! Invariant: only the entries of the reply are read.

use super::entries::{self, Stream};
use super::id::Id;
use super::layout::length;
use crate::argument::integer;
use crate::collections::Call;
use crate::error::CommandError;
use annulus_core::types::ValueType;

pub(crate) fn xlen(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(length(call.keys.read(&call.arguments[1], ValueType::Stream)?));
    Ok(())
}

pub(crate) fn xrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    range(call, false)
}

pub(crate) fn xrevrange(call: &mut Call<'_>) -> Result<(), CommandError> {
    range(call, true)
}

fn range(call: &mut Call<'_>, backwards: bool) -> Result<(), CommandError> {
    let (start_at, end_at) = if backwards { (3, 2) } else { (2, 3) };
    let ids = Id::parse_interval(&call.arguments[start_at], &call.arguments[end_at])?;
    let mut count = usize::MAX;
    let mut options = call.arguments.iter_from(4, 1);
    while let Some(option) = options.next() {
        let value = options.next().filter(|_| option.eq_ignore_ascii_case(b"count"));
        count = usize::try_from(integer(value.ok_or(CommandError::Syntax)?)?).unwrap_or(0);
    }
    let stream = call.keys.read(&call.arguments[1], ValueType::Stream)?;
    if count == 0 && !stream.is_empty() {
        call.out.nil_array();
        return Ok(());
    }
    let all = entries::positions(stream, &ids)?;
    let positions =
        if backwards { all.end - all.len().min(count)..all.end } else { entries::first(all, count) };
    Stream::open(stream)?.reply_range(positions, backwards, &mut call.out, &mut drop)
}
