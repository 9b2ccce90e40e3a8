//! XREAD and XREADGROUP: the entries behind an id in each of several streams.
//!
//! Invariant: all keys and ids are checked before anything is delivered. With BLOCK the command tries once, and its
//! caller does the waiting. A try that finds nothing writes only to create its consumer, or rarely to note that the
//! consumer is still there.

use std::time::Duration;

use super::entries::{self, Stream};
use super::errors::no_key_or_group;
use super::groups::{Consumer, Group, Pending};
use super::id::Id;
use super::progress::Extent;
use crate::argument::integer;
use crate::collections::arguments::timeout_of_ms;
use crate::collections::{Blocked, Call, Replies, name_of, refusal};
use crate::error::CommandError;
use crate::string::parse_integer;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, Editor};

/// A consumer that finds nothing with BLOCK is noted as seen at most once in this time, because that is a write.
const SEEN_INTERVAL_MS: u64 = 5000;

/// Stands for `>`, the entries that the group has not delivered yet. Valkey treats the highest id alike.
const UNDELIVERED: Id = Id::MAX;

/// The options of both commands.
#[derive(Default)]
struct Request<'a> {
    /// The names of the group and of the consumer.
    member: Option<(&'a [u8], &'a [u8])>,
    /// Maximum number of entries from each stream.
    count: usize,
    blocks: bool,
    timeout: Option<Duration>,
    is_acknowledged_at_once: bool,
    /// The index of the first key.
    keys_at: usize,
    key_count: usize,
}

impl<'a> Request<'a> {
    fn parse(arguments: Arguments<'a>, is_of_group: bool, now: WallTime) -> Result<Self, CommandError> {
        let only_for_groups = |option: &str| {
            let text = "option is only supported by XREADGROUP. You called XREAD instead.";
            if is_of_group { Ok(()) } else { Err(refusal(format!("ERR The {option} {text}"))) }
        };
        let mut request = Self { count: usize::MAX, ..Self::default() };
        let mut at = 1;
        loop {
            let option = arguments.get(at).ok_or(CommandError::Syntax)?;
            let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
            at += match (arguments.get(at + 1), arguments.get(at + 2)) {
                (Some(_), _) if is("streams") => break,
                (Some(value), _) if is("block") => {
                    let milliseconds = parse_integer(value).ok_or(CommandError::Timeout)?;
                    (request.blocks, request.timeout) = (true, timeout_of_ms(milliseconds.into(), now)?);
                    2
                }
                (Some(value), _) if is("count") => {
                    let count = usize::try_from(integer(value)?).ok().filter(|count| *count > 0);
                    request.count = count.unwrap_or(usize::MAX);
                    2
                }
                (Some(group), Some(consumer)) if is("group") => {
                    only_for_groups("GROUP")?;
                    request.member = Some((group, consumer));
                    3
                }
                _ if is("noack") => {
                    only_for_groups("NOACK")?;
                    request.is_acknowledged_at_once = true;
                    1
                }
                _ => return Err(CommandError::Syntax),
            };
        }
        let words = arguments.len() - at - 1;
        if words % 2 == 1 {
            let (name, id) = if is_of_group { ("xreadgroup", '>') } else { ("xread", '$') };
            return Err(refusal(format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{id}' must be specified."
            )));
        }
        if is_of_group && request.member.is_none() {
            return Err(refusal("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(Self { keys_at: at + 1, key_count: words / 2, ..request })
    }

    /// Checks a stream, and returns the id behind which it is read.
    fn resolve(&self, key: &[u8], stream: Collection<'_>, word: &[u8]) -> Result<Id, CommandError> {
        if let Some((group, _)) = self.member
            && Group::find(stream, group)?.is_none()
        {
            return Err(no_key_or_group(key, group, " in XREADGROUP with GROUP option"));
        }
        match (word, self.member) {
            (b"$", None) => Ok(Stream::open(stream)?.last_id()?),
            (b"+", None) => Ok(Stream::open(stream)?.last_id()?.previous().unwrap_or(Id::MIN)),
            (b">", Some(_)) => Ok(UNDELIVERED),
            ([sign @ (b'$' | b'+')], Some(_)) => Err(refusal(format!(
                "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                 consumer by specifying a proper ID, or use the > ID to get new messages. The {0} ID would just \
                 return an empty result set.",
                char::from(*sign)
            ))),
            (b">", None) => Err(refusal(
                "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
            )),
            _ => Id::parse(word),
        }
    }

    /// Whether a consumer that has found nothing is noted as seen.
    fn notes_as_seen(&self, consumer: Consumer, now: WallTime) -> bool {
        !self.blocks || now.0.saturating_sub(consumer.seen.0) >= SEEN_INTERVAL_MS
    }
}

pub(crate) fn xread(call: &mut Call<'_>) -> Result<(), CommandError> {
    read(call, false)
}

pub(crate) fn xreadgroup(call: &mut Call<'_>) -> Result<(), CommandError> {
    read(call, true)
}

fn read(call: &mut Call<'_>, is_of_group: bool) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let request = Request::parse(arguments, is_of_group, call.now)?;
    let ids_at = request.keys_at + request.key_count;
    let mut streams = Vec::with_capacity(request.key_count);
    for (key, word) in arguments.iter_from(request.keys_at, 1).zip(arguments.iter_from(ids_at, 1)) {
        streams.push((key, request.resolve(key, call.keys.read(key, ValueType::Stream)?, word)?));
    }
    let start = call.out.bytes.len();
    let mut served = 0;
    for (key, after) in &streams {
        served += usize::from(read_one(call, &request, key, *after)?);
    }
    if served > 0 {
        // The number of streams stands before them.
        let end = call.out.bytes.len();
        if call.out.is_resp3() {
            call.out.map(served);
        } else {
            call.out.array(served);
        }
        let head_bytes = call.out.bytes.len() - end;
        call.out.bytes[start..].rotate_right(head_bytes);
        return Ok(());
    }
    call.out.nil_array();
    if request.blocks {
        let relative = (ids_at..).zip(streams).filter(|(at, _)| &arguments[*at] == b"$");
        let replaced = relative.map(|(at, (_, after))| (at, after.text().to_vec())).collect();
        call.blocked = Some(Blocked { timeout: request.timeout, replaced });
    }
    Ok(())
}

/// Reads one stream. Returns whether it has a part in the reply.
fn read_one(call: &mut Call<'_>, request: &Request<'_>, key: &[u8], after: Id) -> Result<bool, CommandError> {
    let out = &mut call.out;
    let now = call.now;
    let Some((group_name, name)) = request.member else {
        let stream = call.keys.read(key, ValueType::Stream)?;
        let positions = entries::first(entries::positions(stream, &after.above())?, request.count);
        if positions.is_empty() {
            return Ok(false);
        }
        reply_name(key, out);
        return Stream::open(stream)?.reply_range(positions, false, out, &mut drop).map(|()| true);
    };
    let events = call.keys.events();
    call.keys.edit(key, ValueType::Stream, |editor| {
        let group = Group::find(editor.read(), group_name)?.ok_or(CommandError::Damaged)?;
        let known = group.consumer(editor.read(), name)?;
        let consumer = known.map_or_else(|| group.new_consumer(editor.read(), now), Ok)?;
        let mut delivery =
            Delivery { request, key, group, consumer: Consumer { seen: now, ..consumer }, out };
        let has_replied = if after == UNDELIVERED {
            delivery.deliver_new(editor, group_name)?
        } else {
            delivery.deliver_again(editor, after).map(|()| true)?
        };
        let is_noted = has_replied || known.is_none() || request.notes_as_seen(consumer, now);
        if is_noted && known != Some(delivery.consumer) {
            group.save_consumer(editor, name, delivery.consumer)?;
        }
        if known.is_none() {
            events.add(key, KeyEvent::XgroupCreateconsumer);
        }
        Ok(has_replied)
    })
}

/// Begins the part of a stream in the reply.
fn reply_name(key: &[u8], out: &mut Replies<'_>) {
    if !out.is_resp3() {
        out.array(2);
    }
    out.text(name_of(key));
}

/// The delivery of entries of one stream to a consumer, whose time of being seen is the present.
struct Delivery<'d, 'o> {
    request: &'d Request<'d>,
    key: &'d [u8],
    group: Group,
    consumer: Consumer,
    out: &'d mut Replies<'o>,
}

impl Delivery<'_, '_> {
    /// Delivers entries that the group has not delivered yet. Returns whether there are any.
    fn deliver_new(&mut self, editor: &mut Editor<'_>, group_name: &[u8]) -> Result<bool, CommandError> {
        let positions = entries::positions(editor.read(), &self.group.last_id.above())?;
        if positions.is_empty() {
            return Ok(false);
        }
        let stream = Stream::open(editor.read())?;
        let mut ids = Vec::new();
        reply_name(self.key, self.out);
        stream.reply_range(entries::first(positions, self.request.count), false, self.out, &mut |id| {
            ids.push(id);
        })?;
        let extent = Extent::of(&stream)?;
        ids.iter().for_each(|id| extent.advance(&mut self.group, *id));
        self.group.save(editor, group_name)?;
        if !self.request.is_acknowledged_at_once {
            let pending =
                Pending { owner: self.consumer.number, delivered: self.consumer.seen, deliveries: 1 };
            ids.iter().try_for_each(|id| self.group.set_pending(editor, *id, pending))?;
            self.consumer.active = Some(self.consumer.seen);
        }
        Ok(true)
    }

    /// Delivers the pending entries of the consumer once more. One that was deleted has nil for its fields.
    fn deliver_again(&mut self, editor: &mut Editor<'_>, after: Id) -> Result<(), CommandError> {
        let stream = Stream::open(editor.read())?;
        let owner = Some(self.consumer.number);
        let positions = self.group.pending_positions(stream.collection, owner, &after.above())?;
        let positions = entries::first(positions, self.request.count);
        reply_name(self.key, self.out);
        self.out.array(positions.len());
        let mut present = Vec::new();
        for found in self.group.pending_at(stream.collection, owner, positions) {
            let (id, pending) = found?;
            if stream.reply_if_present(id, self.out)? {
                let deliveries = pending.deliveries.saturating_add(1);
                present.push((id, Pending { delivered: self.consumer.seen, deliveries, ..pending }));
            } else {
                self.out.array(2);
                id.reply(self.out);
                self.out.nil_array();
                self.out.check_length()?;
            }
        }
        Ok(present.into_iter().try_for_each(|(id, pending)| self.group.set_pending(editor, id, pending))?)
    }
}
