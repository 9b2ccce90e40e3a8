//! XDEL, XDELEX and XACKDEL, which remove entries by their ids.
//!
//! Invariant: all ids are parsed before anything changes, and only if the stream and the group exist.

use std::ops::Range;

use super::entries::{self, Head, Stream};
use super::groups::Group;
use super::id::Id;
use super::references::References;
use crate::collections::arguments::at_least;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{CollectionResult, Editor};

/// The replies for an id.
const ABSENT: i64 = -1;
const REMOVED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// Returns whether the stream had the entry. The caller must then save the `head`.
fn delete(editor: &mut Editor<'_>, head: &mut Head, id: Id) -> CollectionResult<bool> {
    let positions = entries::positions(editor.read(), &(id..=id))?;
    if positions.is_empty() {
        return Ok(false);
    }
    head.deleted_id_max = head.deleted_id_max.max(id);
    entries::remove(editor, head, positions).map(|()| true)
}

pub(crate) fn xdel(call: &mut Call<'_>) -> Result<(), CommandError> {
    let removed = call.keys.edit_as(&call.arguments[1], ValueType::Stream, KeyEvent::Xdel, |editor| {
        if editor.read().is_empty() {
            return Ok(0);
        }
        let mut head = Stream::open(editor.read())?.head;
        let mut removed = 0;
        for id in Id::parse_all(call.arguments, 2)? {
            removed += usize::from(delete(editor, &mut head, id)?);
        }
        if removed > 0 {
            head.save(editor)?;
        }
        Ok(removed)
    })?;
    call.out.count(removed);
    Ok(())
}

/// XDELEX key [KEEPREF | DELREF | ACKED] IDS count id [id ...]
pub(crate) fn xdelex(call: &mut Call<'_>) -> Result<(), CommandError> {
    delete_each(call, false)
}

/// XACKDEL key group [KEEPREF | DELREF | ACKED] IDS count id [id ...]
pub(crate) fn xackdel(call: &mut Call<'_>) -> Result<(), CommandError> {
    delete_each(call, true)
}

/// Parses the options from the index `at` on, and returns the indexes of the ids too.
fn parse(arguments: Arguments<'_>, mut at: usize) -> Result<(References, Range<usize>), CommandError> {
    let mut references = None;
    let mut places = None;
    while let Some(option) = arguments.get(at) {
        if let Some(count) = arguments.get(at + 1).filter(|_| option.eq_ignore_ascii_case(b"ids")) {
            let count = at_least(count, 1, "ERR Number of IDs must be a positive integer")?;
            if count > arguments.len() - (at + 2) {
                return Err(refusal("ERR The `numids` parameter must match the number of arguments"));
            }
            at += 2 + count;
            places = Some(at - count..at);
        } else {
            let first = References::parse(option).filter(|_| references.is_none());
            references = Some(first.ok_or(CommandError::Syntax)?);
            at += 1;
        }
    }
    Ok((references.unwrap_or_default(), places.ok_or(CommandError::Syntax)?))
}

fn delete_each(call: &mut Call<'_>, acknowledges: bool) -> Result<(), CommandError> {
    let Call { arguments, keys, out, .. } = call;
    let has_removed = keys.edit(&arguments[1], ValueType::Stream, |editor| {
        let (references, places) = parse(*arguments, 2 + usize::from(acknowledges))?;
        let group = if acknowledges { Group::find(editor.read(), &arguments[2])? } else { None };
        out.array(places.len());
        if editor.read().is_empty() || acknowledges && group.is_none() {
            places.for_each(|_| out.integer(ABSENT));
            return Ok(false);
        }
        let ids: Vec<Id> = places.map(|at| Id::parse(&arguments[at])).collect::<Result<_, _>>()?;
        let readers = references.among_groups(editor.read())?;
        let mut head = Stream::open(editor.read())?.head;
        let mut has_removed = false;
        for id in ids {
            out.integer(if !group.map_or(Ok(true), |group| group.remove_pending(editor, id))? {
                ABSENT
            } else if readers.release(editor, id)? {
                let was_there = delete(editor, &mut head, id)?;
                has_removed |= was_there;
                if was_there || acknowledges { REMOVED } else { ABSENT }
            } else {
                STILL_NEEDED
            });
        }
        if has_removed {
            head.save(editor)?;
        }
        Ok(has_removed)
    })?;
    keys.events().add_all(&arguments[1], [has_removed.then_some(KeyEvent::Xdel)]);
    Ok(())
}
