//! Commands that add and trim the entries of a stream, or set its last id.
//!
//! Invariant: ids only rise, also if the clock goes back or another node evaluates the next command.

use super::entries::{self, Stream, Totals};
use super::id::Id;
use super::layout::length;
use super::trim::Trim;
use crate::argument::integer;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;

/// The id that XADD asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NewId {
    /// `*`
    Any,
    /// `ms-*`
    InMillisecond(u64),
    Exactly(Id),
}

impl NewId {
    fn parse(word: &[u8]) -> Result<Self, CommandError> {
        match word {
            b"*" => Ok(Self::Any),
            [ms @ .., b'-', b'*'] if !ms.contains(&b'-') => Ok(Self::InMillisecond(Id::parse(ms)?.ms)),
            _ => Id::parse(word).map(Self::Exactly),
        }
    }

    fn choose(self, last: Id, now: WallTime) -> Result<Id, CommandError> {
        let exhausted =
            || refusal("ERR The stream has exhausted the last possible ID, unable to add more items");
        let next = last.next().ok_or_else(exhausted)?;
        let id = match self {
            Self::Any => next.max(Id { ms: now.0, sequence: 0 }),
            Self::InMillisecond(ms) if ms == next.ms => next,
            Self::InMillisecond(ms) => Id { ms, sequence: 0 },
            Self::Exactly(id) => id,
        };
        if id < next {
            return Err(refusal(
                "ERR The ID specified in XADD is equal or smaller than the target stream top item",
            ));
        }
        Ok(id)
    }
}

/// The arguments of XADD.
struct Addition {
    trim: Trim,
    creates: bool,
    id: NewId,
    /// The index of the first field.
    fields_at: usize,
}

impl Addition {
    fn parse(arguments: Arguments<'_>) -> Result<Self, CommandError> {
        let mut trim = Trim::default();
        let mut creates = true;
        let mut at = 2;
        let id = loop {
            let Some(word) = arguments.get(at) else { break NewId::Any };
            match trim.parse_option(arguments, at)? {
                0 if word.eq_ignore_ascii_case(b"nomkstream") => (creates, at) = (false, at + 1),
                0 => break NewId::parse(word)?,
                words => at += words,
            }
        };
        trim.check(false)?;
        let words = arguments.len().saturating_sub(at + 1);
        if words == 0 || words % 2 == 1 {
            return Err(CommandError::Arity);
        }
        if id == NewId::Exactly(Id::MIN) {
            return Err(refusal("ERR The ID specified in XADD must be greater than 0-0"));
        }
        Ok(Self { trim, creates, id, fields_at: at + 1 })
    }
}

pub(crate) fn xadd(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let Addition { trim, creates, id, fields_at } = Addition::parse(arguments)?;
    let mut is_trimmed = false;
    let added = call.keys.edit(&arguments[1], ValueType::Stream, |editor| {
        if !creates && editor.read().is_empty() {
            return Ok(None);
        }
        let stream = Stream::open(editor.read())?;
        let head = stream.head;
        let id = id.choose(stream.last_id()?, call.now)?;
        let names = arguments.iter_from(fields_at, 2);
        let values = arguments.iter_from(fields_at + 1, 2);
        let fields = stream.encode((arguments.len() - fields_at) / 2, names, values)?;
        entries::append(editor, id, &fields)?;
        is_trimmed = trim.apply(editor, head)? > 0;
        Ok(Some(id))
    })?;
    call.keys
        .events()
        .add_all(&arguments[1], [added.and(Some(KeyEvent::Xadd)), is_trimmed.then_some(KeyEvent::Xtrim)]);
    call.out.optional(added.map(Id::text).as_deref());
    Ok(())
}

pub(crate) fn xtrim(call: &mut Call<'_>) -> Result<(), CommandError> {
    let mut trim = Trim::default();
    let mut at = 2;
    while at < call.arguments.len() {
        match trim.parse_option(call.arguments, at)? {
            0 => return Err(CommandError::Syntax),
            words => at += words,
        }
    }
    trim.check(true)?;
    let removed = call.keys.edit_as(&call.arguments[1], ValueType::Stream, KeyEvent::Xtrim, |editor| {
        let head = Stream::open(editor.read())?.head;
        Ok(trim.apply(editor, head)?)
    })?;
    call.out.count(removed);
    Ok(())
}

pub(crate) fn xsetid(call: &mut Call<'_>) -> Result<(), CommandError> {
    let too_small =
        |what, than| refusal(format!("ERR The {what} specified in XSETID is smaller than {than}"));
    let last_id = Id::parse(&call.arguments[2])?;
    let mut entries_added = None;
    let mut deleted_id_max = Id::MIN;
    let mut options = call.arguments.iter_from(3, 1);
    while let Some(option) = options.next() {
        let value = options.next().ok_or(CommandError::Syntax)?;
        if option.eq_ignore_ascii_case(b"entriesadded") {
            let count = u64::try_from(integer(value)?);
            entries_added = Some(count.map_err(|_| refusal("ERR entries_added must be positive"))?);
        } else if option.eq_ignore_ascii_case(b"maxdeletedid") {
            deleted_id_max = Id::parse(value)?;
            if last_id < deleted_id_max {
                return Err(too_small("ID", "the provided max_deleted_entry_id"));
            }
        } else {
            return Err(CommandError::Syntax);
        }
    }
    call.keys.edit(&call.arguments[1], ValueType::Stream, |editor| {
        let stream = editor.read();
        if stream.is_empty() {
            return Err(CommandError::NoSuchKey);
        }
        let before = Stream::open(stream)?.totals()?;
        let entries_added = entries_added.unwrap_or(before.entries_added);
        // Redis 6.2 and 7.0 lack this check.
        if last_id < before.deleted_id_max && !(call.is_imported)() {
            return Err(too_small("ID", "current max_deleted_entry_id"));
        }
        if last_id < entries::last_entry_id(stream)? {
            return Err(too_small("ID", "the target stream top item"));
        }
        if entries_added < length(stream) as u64 {
            return Err(too_small("entries_added", "the target stream length"));
        }
        let deleted_id_max =
            if deleted_id_max == Id::MIN { before.deleted_id_max.min(last_id) } else { deleted_id_max };
        Ok(entries::set_totals(editor, Totals { last_id, entries_added, deleted_id_max })?)
    })?;
    call.keys.events().add(&call.arguments[1], KeyEvent::Xsetid);
    call.out.ok();
    Ok(())
}
