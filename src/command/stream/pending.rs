//! Commands that acknowledge and list the pending entries of a group.
//!
//! Invariant: neither looks at the entries of the stream, which may be gone.

use std::ops::RangeInclusive;

use super::errors::no_key_or_group;
use super::groups::Group;
use super::id::Id;
use crate::argument::integer;
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::Collection;

pub(crate) fn xack(call: &mut Call<'_>) -> Result<(), CommandError> {
    let acknowledged = call.keys.edit(&call.arguments[1], ValueType::Stream, |editor| {
        let Some(group) = Group::find(editor.read(), &call.arguments[2])? else { return Ok(0) };
        let mut acknowledged = 0;
        for id in Id::parse_all(call.arguments, 3)? {
            acknowledged += usize::from(group.remove_pending(editor, id)?);
        }
        Ok(acknowledged)
    })?;
    call.out.count(acknowledged);
    Ok(())
}

/// Which pending entries XPENDING lists: `[IDLE ms] start end count [consumer]`.
struct Selection<'a> {
    idle_ms_min: u64,
    ids: RangeInclusive<Id>,
    count: usize,
    consumer: Option<&'a [u8]>,
}

impl<'a> Selection<'a> {
    fn parse(arguments: Arguments<'a>) -> Result<Self, CommandError> {
        if !(6..=9).contains(&arguments.len()) {
            return Err(CommandError::Syntax);
        }
        let (idle_ms_min, at) =
            if arguments[3].eq_ignore_ascii_case(b"idle") { (integer(&arguments[4])?, 5) } else { (0, 3) };
        let count = integer(arguments.get(at + 2).ok_or(CommandError::Syntax)?)?;
        Ok(Self {
            idle_ms_min: u64::try_from(idle_ms_min).unwrap_or(0),
            ids: Id::parse_interval(&arguments[at], &arguments[at + 1])?,
            count: usize::try_from(count).unwrap_or(0),
            consumer: arguments.get(at + 3),
        })
    }

    fn reply(
        &self,
        stream: Collection<'_>,
        group: Group,
        now: WallTime,
        out: &mut Replies<'_>,
    ) -> Result<(), CommandError> {
        let owner = match self.consumer.map(|name| group.consumer(stream, name)).transpose()? {
            None => None,
            Some(Some(consumer)) => Some(consumer.number),
            Some(None) => {
                out.array(0);
                return Ok(());
            }
        };
        let selected = group
            .pending_at(stream, owner, group.pending_positions(stream, owner, &self.ids)?)
            .filter(|found| !matches!(found, Ok((_, pending)) if pending.idle_ms(now) < self.idle_ms_min));
        let selected: Vec<_> = selected.take(self.count).collect::<Result<_, _>>()?;
        out.array(selected.len());
        for (id, pending) in selected {
            out.array(4);
            id.reply(out);
            out.text(group.consumer_name(stream, pending.owner)?);
            out.integer(pending.idle_ms(now) as i64);
            out.integer(pending.deliveries as i64);
            out.check_length()?;
        }
        Ok(())
    }
}

pub(crate) fn xpending(call: &mut Call<'_>) -> Result<(), CommandError> {
    let selection = (call.arguments.len() > 3).then(|| Selection::parse(call.arguments)).transpose()?;
    let key = &call.arguments[1];
    let name = &call.arguments[2];
    let stream = call.keys.read(key, ValueType::Stream)?;
    let group = Group::find(stream, name)?.ok_or_else(|| no_key_or_group(key, name, ""))?;
    match selection {
        Some(selection) => selection.reply(stream, group, call.now, &mut call.out),
        None => reply_summary(stream, group, &mut call.out),
    }
}

/// Replies with the number of pending entries, the first and the last id, and the number for each consumer.
fn reply_summary(stream: Collection<'_>, group: Group, out: &mut Replies<'_>) -> Result<(), CommandError> {
    let positions = group.pending_positions(stream, None, &Id::ALL)?;
    out.array(4);
    out.count(positions.len());
    let mut all = group.pending_at(stream, None, positions);
    let Some((first, _)) = all.next().transpose()? else {
        out.nil();
        out.nil();
        out.nil_array();
        return Ok(());
    };
    first.reply(out);
    all.next_back().transpose()?.map_or(first, |(last, _)| last).reply(out);
    let mut owners = Vec::new();
    for (name, consumer) in group.listed_consumers(stream)? {
        let count = group.pending_positions(stream, Some(consumer.number), &Id::ALL)?.len();
        if count > 0 {
            owners.push((name, count));
        }
    }
    out.array(owners.len());
    for (name, count) in owners {
        out.array(2);
        out.text(name);
        out.text(itoa::Buffer::new().format(count));
    }
    Ok(())
}
