//! XNACK, by which a consumer gives pending entries back to its group.
//!
//! Invariant: such an entry belongs to the consumer with the empty name, and counts as delivered at the time 0, so any
//! claim takes it. In Redis it has no consumer, and is listed with that name.

use super::entries;
use super::errors::{no_key_or_group, unknown_option};
use super::groups::{Group, Pending};
use super::id::Id;
use crate::argument::integer;
use crate::collections::arguments::at_least;
use crate::collections::{Call, refusal};
use crate::error::{CommandError, capitals};
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;

/// What becomes of the number of an entry's deliveries.
#[derive(Clone, Copy)]
enum Deliveries {
    LessBy(u64),
    Exactly(u64),
}

/// Returns the ids, the change of their deliveries, and whether entries that are not pending become so.
fn parse(arguments: Arguments<'_>) -> Result<(Vec<Id>, Deliveries, bool), CommandError> {
    let mut deliveries = match capitals(&arguments[3]).as_slice() {
        b"SILENT" => Deliveries::LessBy(1),
        b"FAIL" => Deliveries::LessBy(0),
        b"FATAL" => Deliveries::Exactly(Pending::DELIVERIES_MAX),
        _ => return Err(refusal("ERR mode must be SILENT, FAIL, or FATAL")),
    };
    let mut words = arguments.iter_from(4, 1);
    let mut ids = Vec::new();
    let mut is_forced = false;
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or_else(|| unknown_option("XNACK", option));
        if option.eq_ignore_ascii_case(b"ids") {
            let count = at_least(value()?, 1, "ERR numids must be a positive integer")?;
            ids = words.by_ref().take(count).collect();
            if ids.len() < count {
                return Err(refusal("ERR number of IDs doesn't match numids"));
            }
        } else if option.eq_ignore_ascii_case(b"retrycount") {
            let negative = |_| refusal("ERR Invalid RETRYCOUNT value, must be >= 0");
            deliveries = Deliveries::Exactly(u64::try_from(integer(value()?)?).map_err(negative)?);
        } else if option.eq_ignore_ascii_case(b"force") {
            is_forced = true;
        } else {
            return Err(unknown_option("XNACK", option));
        }
    }
    if ids.is_empty() {
        return Err(refusal("ERR syntax error, expected IDS keyword"));
    }
    Ok((ids.into_iter().map(Id::parse).collect::<Result<_, _>>()?, deliveries, is_forced))
}

/// XNACK key group SILENT | FAIL | FATAL IDS count id [id ...] [RETRYCOUNT count] \[FORCE\]
pub(crate) fn xnack(call: &mut Call<'_>) -> Result<(), CommandError> {
    let key = &call.arguments[1];
    let name = &call.arguments[2];
    let count = call.keys.edit(key, ValueType::Stream, |editor| {
        let group = Group::find(editor.read(), name)?.ok_or_else(|| no_key_or_group(key, name, ""))?;
        let (ids, change, is_forced) = parse(call.arguments)?;
        let mut count = 0;
        for id in ids {
            let before = match group.pending(editor.read(), id)? {
                Some(pending) => pending.deliveries,
                None if is_forced && entries::contains(editor.read(), id)? => 0,
                None => continue,
            };
            let deliveries = match change {
                Deliveries::LessBy(count) => before.saturating_sub(count),
                Deliveries::Exactly(count) => count,
            };
            let owner = group.nameless_consumer(editor)?;
            group.set_pending(editor, id, Pending { owner, delivered: WallTime(0), deliveries })?;
            count += 1;
        }
        Ok(count)
    })?;
    call.out.count(count);
    Ok(())
}
