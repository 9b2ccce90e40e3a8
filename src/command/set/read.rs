//! The commands that read one set.

use super::layout::Set;
use crate::collections::algebra::Members;
use crate::collections::random::Sample;
use crate::collections::scan::{self, Page};
use crate::collections::{Call, Keys, Replies};
use crate::error::CommandError;
use annulus_core::types::ValueType;

fn read<'k>(keys: &'k mut Keys<'_>, key: &[u8]) -> Result<Set<'k>, CommandError> {
    Ok(Set::new(keys.read(key, ValueType::Set)?)?)
}

/// SCARD key
pub(crate) fn scard(call: &mut Call<'_>) -> Result<(), CommandError> {
    call.out.count(read(&mut call.keys, &call.arguments[1])?.count());
    Ok(())
}

/// SISMEMBER key member
pub(crate) fn sismember(call: &mut Call<'_>) -> Result<(), CommandError> {
    let set = read(&mut call.keys, &call.arguments[1])?;
    call.out.integer(set.contains(&call.arguments[2])?.into());
    Ok(())
}

/// SMISMEMBER key member [member ...]
pub(crate) fn smismember(call: &mut Call<'_>) -> Result<(), CommandError> {
    let set = read(&mut call.keys, &call.arguments[1])?;
    call.out.array(call.arguments.len() - 2);
    for member in call.arguments.iter_from(2, 1) {
        call.out.integer(set.contains(member)?.into());
    }
    Ok(())
}

/// SMEMBERS key
pub(crate) fn smembers(call: &mut Call<'_>) -> Result<(), CommandError> {
    let set = read(&mut call.keys, &call.arguments[1])?;
    call.out.set(set.count());
    Ok(set.write(0..set.count(), &mut call.out)?)
}

/// SRANDMEMBER key [count]
pub(crate) fn srandmember(call: &mut Call<'_>) -> Result<(), CommandError> {
    let sample = Sample::parse(&call.arguments, None)?;
    let meter = call.keys.meter();
    let set = read(&mut call.keys, &call.arguments[1])?;
    let members = |positions, _, out: &mut Replies<'_>| set.write(positions, out);
    sample.write(set.count(), &members, call.random, meter, &mut call.out)
}

/// SSCAN key cursor [MATCH pattern] [COUNT count]
pub(crate) fn sscan(call: &mut Call<'_>) -> Result<(), CommandError> {
    let cursor = scan::cursor(&call.arguments)?;
    let set = read(&mut call.keys, &call.arguments[1])?;
    let mut page = Page::parse(&call.arguments, ValueType::Set, set.count() > 0)?;
    let (positions, next) = set.scan(cursor, page.count)?;
    set.visit(positions, |member| page.offer(member, &[]))?;
    page.write(next, &mut call.out);
    Ok(())
}
