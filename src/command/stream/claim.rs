//! XCLAIM and XAUTOCLAIM, which give pending entries to another consumer.
//!
//! Invariant: a command first decides about all entries, then writes its reply, and only then changes the stream. A
//! pending entry that it finds deleted from the stream stops being pending.

use std::collections::BTreeMap;

use super::entries::{self, Stream};
use super::errors::{no_key_or_group, unknown_option};
use super::groups::{Consumer, Group, Pending};
use super::id::Id;
use crate::collections::{Call, Replies, refusal};
use crate::error::CommandError;
use crate::events::Events;
use crate::string::parse_integer;
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, CollectionResult, Damaged, Editor};

/// Number of entries that XAUTOCLAIM claims at most, unless COUNT is given.
const COUNT_DEFAULT: usize = 100;

/// The highest COUNT that Valkey takes.
const COUNT_MAX: i64 = i64::MAX / 16;

/// XAUTOCLAIM looks at so many pending entries for each one that it may claim.
const EXAMINED_PER_CLAIM: usize = 10;

/// Which entries are claimed, and what becomes of them.
#[derive(Default)]
struct Terms {
    idle_ms_min: u64,
    /// The time of delivery that is recorded, if it is not the present.
    delivered: Option<WallTime>,
    deliveries: Option<u64>,
    /// Whether an entry that is not pending is claimed too.
    is_forced: bool,
    /// Whether the reply has only ids, which does not count as a delivery.
    has_only_ids: bool,
}

/// The decisions of one command.
struct Claim {
    terms: Terms,
    group: Group,
    /// The new owner, whose time of being seen is the present.
    consumer: Consumer,
    /// The new states of pending entries. `None` removes one.
    changes: BTreeMap<Id, Option<Pending>>,
    /// The ids of the reply. XCLAIM may name one twice.
    claimed: Vec<Id>,
}

impl Claim {
    fn new(
        stream: Collection<'_>,
        group: Group,
        name: &[u8],
        terms: Terms,
        now: WallTime,
    ) -> CollectionResult<Self> {
        let consumer = group.consumer(stream, name)?.map_or_else(|| group.new_consumer(stream, now), Ok)?;
        let consumer = Consumer { seen: now, ..consumer };
        Ok(Self { terms, group, consumer, changes: BTreeMap::new(), claimed: Vec::new() })
    }

    /// Decides about an id that has this state in the ledger.
    fn decide(&mut self, stream: Collection<'_>, id: Id, stored: Option<Pending>) -> CollectionResult<()> {
        let terms = &self.terms;
        let now = self.consumer.seen;
        if !entries::contains(stream, id)? {
            if stored.is_some() {
                self.changes.insert(id, None);
            }
            return Ok(());
        }
        let deliveries = match self.changes.get(&id).copied().unwrap_or(stored) {
            Some(pending) if pending.idle_ms(now) >= terms.idle_ms_min => pending.deliveries,
            None if terms.is_forced => 1,
            _ => return Ok(()),
        };
        let pending = Pending {
            owner: self.consumer.number,
            delivered: terms.delivered.unwrap_or(now),
            deliveries: terms.deliveries.unwrap_or(deliveries.saturating_add((!terms.has_only_ids).into())),
        };
        self.changes.insert(id, Some(pending));
        self.claimed.push(id);
        self.consumer.active = Some(now);
        Ok(())
    }

    fn reply(&self, stream: Collection<'_>, out: &mut Replies<'_>) -> Result<(), CommandError> {
        let stream = Stream::open(stream)?;
        out.array(self.claimed.len());
        for id in &self.claimed {
            if self.terms.has_only_ids {
                id.reply(out);
            } else if !stream.reply_if_present(*id, out)? {
                return Err(CommandError::Damaged);
            }
        }
        Ok(())
    }

    fn store(
        self,
        editor: &mut Editor<'_>,
        arguments: Arguments<'_>,
        events: &Events,
    ) -> CollectionResult<()> {
        let key = &arguments[1];
        let name = &arguments[3];
        if events.are_on() && self.group.consumer(editor.read(), name)?.is_none() {
            events.add(key, KeyEvent::XgroupCreateconsumer);
        }
        self.group.save_consumer(editor, name, self.consumer)?;
        self.changes.into_iter().try_for_each(|(id, change)| match change {
            Some(pending) => self.group.set_pending(editor, id, pending),
            None => self.group.remove_pending(editor, id).map(drop),
        })
    }
}

fn find_group(stream: Collection<'_>, arguments: Arguments<'_>) -> Result<Group, CommandError> {
    Group::find(stream, &arguments[2])?.ok_or_else(|| no_key_or_group(&arguments[1], &arguments[2], ""))
}

/// Parses the integer that the error calls `what`.
fn number(word: &[u8], what: &str, command: &str) -> Result<i64, CommandError> {
    parse_integer(word).ok_or_else(|| refusal(format!("ERR Invalid {what} argument for {command}")))
}

fn parse_idle_ms_min(arguments: Arguments<'_>, command: &str) -> Result<u64, CommandError> {
    Ok(u64::try_from(number(&arguments[4], "min-idle-time", command)?).unwrap_or(0))
}

/// Parses the arguments of XCLAIM. Returns its ids, its terms and the id of LASTID.
fn parse_claim(arguments: Arguments<'_>, now: WallTime) -> Result<(Vec<Id>, Terms, Id), CommandError> {
    let mut terms = Terms { idle_ms_min: parse_idle_ms_min(arguments, "XCLAIM")?, ..Terms::default() };
    let ids: Vec<Id> = arguments.iter_from(5, 1).map_while(|word| Id::parse(word).ok()).collect();
    let mut last_id = Id::MIN;
    // A client computes times with its own clock, so one that cannot be is no error.
    let if_past = |time: i64| u64::try_from(time).ok().map(WallTime).filter(|time| *time <= now);
    let mut options = arguments.iter_from(5 + ids.len(), 1);
    while let Some(option) = options.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        let mut value = || options.next().ok_or_else(|| unknown_option("XCLAIM", option));
        if is("force") {
            terms.is_forced = true;
        } else if is("justid") {
            terms.has_only_ids = true;
        } else if is("idle") {
            terms.delivered =
                if_past((now.0 as i64).saturating_sub(number(value()?, "IDLE option", "XCLAIM")?));
        } else if is("time") {
            terms.delivered = if_past(number(value()?, "TIME option", "XCLAIM")?);
        } else if is("retrycount") {
            terms.deliveries = u64::try_from(number(value()?, "RETRYCOUNT option", "XCLAIM")?).ok();
        } else if is("lastid") {
            last_id = Id::parse(value()?)?;
        } else {
            return Err(unknown_option("XCLAIM", option));
        }
    }
    Ok((ids, terms, last_id))
}

pub(crate) fn xclaim(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let events = call.keys.events();
    call.keys.edit(&arguments[1], ValueType::Stream, |editor| {
        let stream = editor.read();
        let mut group = find_group(stream, arguments)?;
        let (ids, terms, last_id) = parse_claim(arguments, call.now)?;
        let mut claim = Claim::new(stream, group, &arguments[3], terms, call.now)?;
        ids.into_iter().try_for_each(|id| claim.decide(stream, id, group.pending(stream, id)?))?;
        claim.reply(stream, &mut call.out)?;
        if last_id > group.last_id {
            group.last_id = last_id;
            group.save(editor, &arguments[2])?;
        }
        Ok(claim.store(editor, arguments, events)?)
    })
}

pub(crate) fn xautoclaim(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let events = call.keys.events();
    let mut terms = Terms { idle_ms_min: parse_idle_ms_min(arguments, "XAUTOCLAIM")?, ..Terms::default() };
    let start = Id::parse_start(&arguments[5])?;
    let mut count = COUNT_DEFAULT;
    let mut options = arguments.iter_from(6, 1);
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"justid") {
            terms.has_only_ids = true;
            continue;
        }
        let value =
            options.next().filter(|_| option.eq_ignore_ascii_case(b"count")).ok_or(CommandError::Syntax)?;
        let given = parse_integer(value).filter(|count| (1..=COUNT_MAX).contains(count));
        count = usize::try_from(given.ok_or_else(|| refusal("ERR COUNT must be > 0"))?).unwrap_or(usize::MAX);
    }
    call.keys.edit(&arguments[1], ValueType::Stream, |editor| {
        let stream = editor.read();
        let out = &mut call.out;
        let mut claim = Claim::new(stream, find_group(stream, arguments)?, &arguments[3], terms, call.now)?;
        let cursor = decide_from(&mut claim, stream, start, count)?;
        out.array(3);
        cursor.reply(out);
        claim.reply(stream, out)?;
        out.array(claim.changes.len() - claim.claimed.len());
        claim.changes.iter().filter(|(_, change)| change.is_none()).for_each(|(id, _)| id.reply(out));
        out.check_length()?;
        Ok(claim.store(editor, arguments, events)?)
    })
}

/// Decides about the pending entries from `start` on, until `count` are claimed or found deleted. Returns the id at
/// which the next call goes on, or 0-0 at the end.
fn decide_from(claim: &mut Claim, stream: Collection<'_>, start: Id, count: usize) -> CollectionResult<Id> {
    let positions = claim.group.pending_positions(stream, None, &(start..=Id::MAX))?;
    let mut previous = None;
    for (examined, found) in claim.group.pending_at(stream, None, positions).enumerate() {
        let (id, pending) = found?;
        // With an id twice, the numbers in the reply would be wrong.
        if previous.replace(id) >= Some(id) {
            return Err(Damaged.into());
        }
        if claim.changes.len() == count || examined == count.saturating_mul(EXAMINED_PER_CLAIM) {
            return Ok(id);
        }
        claim.decide(stream, id, Some(pending))?;
    }
    Ok(Id::MIN)
}
