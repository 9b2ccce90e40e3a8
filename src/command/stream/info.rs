//! XINFO: describes a stream, its groups and their consumers.
//!
//! Invariant: the replies have Valkey's fields in its order. There is no radix tree here, so the two figures about it
//! are estimates from the number of entries.

use super::entries::{self, Stream};
use super::errors::{no_group, subcommand_syntax};
use super::groups::Group;
use super::id::Id;
use super::progress::Extent;
use super::trim::STEP_ENTRIES_MAX;
use crate::argument::integer;
use crate::collections::{Call, Replies};
use crate::error::CommandError;
use crate::subcommand::{Arities, Subcommands};
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::Collection;

/// Number of entries, and of pending entries in each list, that FULL shows unless COUNT is given.
const COUNT_DEFAULT: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Subcommand {
    Stream,
    Groups,
    Consumers,
    Help,
}

const SUBCOMMANDS: Subcommands<Subcommand> = Subcommands::new(
    "xinfo",
    &[
        ("stream", 3..=usize::MAX, Subcommand::Stream),
        ("groups", 3..=3, Subcommand::Groups),
        ("consumers", 4..=4, Subcommand::Consumers),
        ("help", 2..=2, Subcommand::Help),
    ],
);

pub(crate) const XINFO_ARITIES: &dyn Arities = &SUBCOMMANDS;

/// Checks the subcommand of an XINFO, and the number of its arguments.
pub(crate) fn check_xinfo(arguments: &Arguments<'_>) -> Result<(), CommandError> {
    SUBCOMMANDS.choose(arguments).map(drop)
}

const HELP: &[&str] = &[
    "XINFO <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CONSUMERS <key> <group>",
    "    List the consumers of the group.",
    "GROUPS <key>",
    "    List the groups of the stream.",
    "STREAM <key> [FULL [COUNT <count>]]",
    "    Describe the stream. FULL adds entries, groups, consumers and pending entries.",
    "HELP",
    "    Print this help.",
];

pub(crate) fn xinfo(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let out = &mut call.out;
    let asked = SUBCOMMANDS.choose(&arguments)?;
    if asked == Subcommand::Help {
        reply::lines(out.bytes, HELP);
        return Ok(());
    }
    let collection = call.keys.read(&arguments[2], ValueType::Stream)?;
    if collection.is_empty() {
        return Err(CommandError::NoSuchKey);
    }
    let stream = Stream::open(collection)?;
    let is = |at: usize, name: &str| arguments[at].eq_ignore_ascii_case(name.as_bytes());
    match (asked, arguments.len()) {
        (Subcommand::Groups, _) => reply_groups(&stream, out),
        (Subcommand::Consumers, _) => {
            let group = Group::find(collection, &arguments[3])?;
            reply_consumers(
                collection,
                group.ok_or_else(|| no_group(&arguments[2], &arguments[3]))?,
                call.now,
                out,
            )
        }
        (_, 3) => reply_stream(&stream, out),
        (_, 4) if is(3, "full") => reply_in_full(&stream, COUNT_DEFAULT, out),
        (_, 6) if is(3, "full") && is(4, "count") => match usize::try_from(integer(&arguments[5])?) {
            Ok(0) => reply_in_full(&stream, usize::MAX, out),
            count => reply_in_full(&stream, count.unwrap_or(COUNT_DEFAULT), out),
        },
        _ => Err(subcommand_syntax("XINFO", &arguments[1])),
    }
}

fn number_field(out: &mut Replies<'_>, name: &str, number: Option<i64>) {
    out.text(name);
    match number {
        Some(number) => out.integer(number),
        None => out.nil(),
    }
}

fn count_field(out: &mut Replies<'_>, name: &str, count: usize) {
    out.text(name);
    out.count(count);
}

fn id_field(out: &mut Replies<'_>, name: &str, id: Id) {
    out.text(name);
    id.reply(out);
}

/// Begins the map of a group or a consumer.
fn begin_named(out: &mut Replies<'_>, pairs: usize, name: &[u8]) {
    out.map(pairs);
    out.text("name");
    out.text(name);
}

/// Writes the seven fields with which both forms of STREAM begin.
fn extent_fields(extent: &Extent, out: &mut Replies<'_>) {
    let nodes = extent.length.div_ceil(STEP_ENTRIES_MAX);
    count_field(out, "length", extent.length);
    count_field(out, "radix-tree-keys", nodes);
    count_field(out, "radix-tree-nodes", nodes + 1);
    id_field(out, "last-generated-id", extent.totals.last_id);
    id_field(out, "max-deleted-entry-id", extent.totals.deleted_id_max);
    number_field(out, "entries-added", Some(extent.totals.entries_added as i64));
    id_field(out, "recorded-first-entry-id", extent.first_id);
}

/// Writes the three fields about the progress of a group.
fn progress_fields(extent: &Extent, group: &Group, out: &mut Replies<'_>) {
    id_field(out, "last-delivered-id", group.last_id);
    number_field(out, "entries-read", group.entries_read.map(|read| read as i64));
    number_field(out, "lag", extent.lag(group));
}

fn reply_stream(stream: &Stream<'_>, out: &mut Replies<'_>) -> Result<(), CommandError> {
    let extent = Extent::of(stream)?;
    out.map(10);
    extent_fields(&extent, out);
    count_field(out, "groups", Group::count(stream.collection)?);
    for (name, id) in
        [("first-entry", extent.first_id), ("last-entry", entries::last_entry_id(stream.collection)?)]
    {
        out.text(name);
        if !stream.reply_if_present(id, out)? {
            out.nil();
        }
    }
    Ok(())
}

fn reply_groups(stream: &Stream<'_>, out: &mut Replies<'_>) -> Result<(), CommandError> {
    let extent = Extent::of(stream)?;
    let groups = Group::all(stream.collection)?;
    out.array(groups.len());
    for (name, group) in groups {
        begin_named(out, 6, &name);
        count_field(out, "consumers", group.consumer_count(stream.collection)?);
        count_field(out, "pending", group.pending_positions(stream.collection, None, &Id::ALL)?.len());
        progress_fields(&extent, &group, out);
        out.check_length()?;
    }
    Ok(())
}

fn reply_consumers(
    stream: Collection<'_>,
    group: Group,
    now: WallTime,
    out: &mut Replies<'_>,
) -> Result<(), CommandError> {
    let since = |time: WallTime| now.0.saturating_sub(time.0) as i64;
    let consumers = group.listed_consumers(stream)?;
    out.array(consumers.len());
    for (name, consumer) in consumers {
        begin_named(out, 4, &name);
        count_field(out, "pending", group.pending_positions(stream, Some(consumer.number), &Id::ALL)?.len());
        number_field(out, "idle", Some(since(consumer.seen)));
        number_field(out, "inactive", Some(consumer.active.map_or(-1, since)));
        out.check_length()?;
    }
    Ok(())
}

fn reply_in_full(stream: &Stream<'_>, count: usize, out: &mut Replies<'_>) -> Result<(), CommandError> {
    let extent = Extent::of(stream)?;
    let groups = Group::all(stream.collection)?;
    out.map(9);
    extent_fields(&extent, out);
    out.text("entries");
    stream.reply_range(0..extent.length.min(count), false, out, &mut drop)?;
    out.text("groups");
    out.array(groups.len());
    for (name, group) in groups {
        begin_named(out, 7, &name);
        progress_fields(&extent, &group, out);
        pending_fields(stream.collection, group, None, count, out)?;
        let consumers = group.consumers(stream.collection)?;
        out.text("consumers");
        out.array(consumers.len());
        for (name, consumer) in consumers {
            begin_named(out, 5, &name);
            number_field(out, "seen-time", Some(consumer.seen.0 as i64));
            number_field(out, "active-time", Some(consumer.active.map_or(-1, |time| time.0 as i64)));
            pending_fields(stream.collection, group, Some(consumer.number), count, out)?;
        }
    }
    Ok(())
}

/// Writes the two fields about the pending entries of a group, or of the consumer with the number `owner`.
fn pending_fields(
    stream: Collection<'_>,
    group: Group,
    owner: Option<u64>,
    count: usize,
    out: &mut Replies<'_>,
) -> Result<(), CommandError> {
    let all = group.pending_positions(stream, owner, &Id::ALL)?;
    count_field(out, "pel-count", all.len());
    let shown = entries::first(all, count);
    out.text("pending");
    out.array(shown.len());
    for found in group.pending_at(stream, owner, shown) {
        let (id, pending) = found?;
        out.array(if owner.is_some() { 3 } else { 4 });
        id.reply(out);
        if owner.is_none() {
            out.text(group.consumer_name(stream, pending.owner)?);
        }
        out.integer(pending.delivered.0 as i64);
        out.integer(pending.deliveries as i64);
        out.check_length()?;
    }
    out.check_length()
}
