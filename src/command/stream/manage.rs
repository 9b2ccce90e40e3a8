//! XGROUP: creates, changes and removes groups and consumers.
//!
//! Invariant: only CREATE with MKSTREAM creates a stream, and only if it succeeds.

use super::entries::Stream;
use super::errors::{no_group, subcommand_syntax};
use super::groups::Group;
use super::id::Id;
use crate::argument::integer;
use crate::collections::{Call, refusal};
use crate::error::CommandError;
use crate::subcommand::{Arities, Subcommands};
use annulus_core::notification::KeyEvent;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::collection::{Collection, Editor};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Subcommand {
    Create,
    SetId,
    Destroy,
    CreateConsumer,
    RemoveConsumer,
    Help,
}

const SUBCOMMANDS: Subcommands<Subcommand> = Subcommands::new(
    "xgroup",
    &[
        ("create", 5..=usize::MAX, Subcommand::Create),
        ("setid", 5..=usize::MAX, Subcommand::SetId),
        ("destroy", 4..=4, Subcommand::Destroy),
        ("createconsumer", 5..=5, Subcommand::CreateConsumer),
        ("delconsumer", 5..=5, Subcommand::RemoveConsumer),
        ("help", 2..=2, Subcommand::Help),
    ],
);

pub(crate) const XGROUP_ARITIES: &dyn Arities = &SUBCOMMANDS;

/// Checks the subcommand of an XGROUP, and the number of its arguments.
pub(crate) fn check_xgroup(arguments: &Arguments<'_>) -> Result<(), CommandError> {
    SUBCOMMANDS.choose(arguments).map(drop)
}

const HELP: &[&str] = &[
    "XGROUP <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "    Add a group that reads the entries behind the id. MKSTREAM creates a missing stream.",
    "CREATECONSUMER <key> <group> <consumer>",
    "    Add a consumer to the group.",
    "DELCONSUMER <key> <group> <consumer>",
    "    Remove the consumer and its pending entries.",
    "DESTROY <key> <group>",
    "    Remove the group, its consumers and its pending entries.",
    "SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "    Let the group go on behind the id. ENTRIESREAD is the count from which its lag is computed.",
    "HELP",
    "    Print this help.",
];

/// The options of CREATE and SETID.
#[derive(Default)]
struct Options {
    creates_stream: bool,
    entries_read: Option<u64>,
}

impl Options {
    fn parse(arguments: Arguments<'_>, asked: Subcommand) -> Result<Self, CommandError> {
        let mut options = Self::default();
        let mut words = arguments.iter_from(5, 1);
        while let Some(option) = words.next() {
            if asked == Subcommand::Create && option.eq_ignore_ascii_case(b"mkstream") {
                options.creates_stream = true;
                continue;
            }
            let value = words.next().filter(|_| option.eq_ignore_ascii_case(b"entriesread"));
            options.entries_read = match integer(value.ok_or_else(|| syntax(arguments))?)? {
                ..-1 => return Err(refusal("ERR value for ENTRIESREAD must be positive or -1")),
                count => u64::try_from(count).ok(),
            };
        }
        Ok(options)
    }
}

fn syntax(arguments: Arguments<'_>) -> CommandError {
    subcommand_syntax("XGROUP", &arguments[1])
}

pub(crate) fn xgroup(call: &mut Call<'_>) -> Result<(), CommandError> {
    let arguments = call.arguments;
    let asked = SUBCOMMANDS.choose(&arguments)?;
    if asked == Subcommand::Help {
        reply::lines(call.out.bytes, HELP);
        return Ok(());
    }
    let options = Options::parse(arguments, asked)?;
    let key = &arguments[2];
    let name = &arguments[3];
    let count = call.keys.edit(key, ValueType::Stream, |editor| {
        if editor.read().is_empty() && !options.creates_stream {
            return Err(refusal(
                "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the \
                 MKSTREAM option to create an empty stream automatically.",
            ));
        }
        Ok(match (asked, Group::find(editor.read(), name)?) {
            (Subcommand::Create, found) => create(editor, arguments, found.is_some(), &options).map(|()| None)?,
            (Subcommand::Destroy, None) => Some(0),
            (_, None) => return Err(no_group(key, name)),
            (Subcommand::SetId, Some(group)) => set_id(editor, arguments, group, &options).map(|()| None)?,
            (Subcommand::Destroy, Some(group)) => group.destroy(editor, name).map(|()| Some(1))?,
            (Subcommand::CreateConsumer, Some(group)) => Some(create_consumer(editor, group, &arguments[4], call.now)?),
            (_, Some(group)) => Some(group.remove_consumer(editor, &arguments[4])?),
        })
    })?;
    let events = call.keys.events();
    match asked {
        Subcommand::Create => events.add_if_changed(key, KeyEvent::XgroupCreate),
        Subcommand::SetId => events.add(key, KeyEvent::XgroupSetid),
        Subcommand::Destroy => events.add_if_changed(key, KeyEvent::XgroupDestroy),
        Subcommand::CreateConsumer => events.add_if_changed(key, KeyEvent::XgroupCreateconsumer),
        Subcommand::RemoveConsumer | Subcommand::Help => {
            events.add_if_changed(key, KeyEvent::XgroupDelconsumer);
        }
    }
    match count {
        Some(count) => call.out.count(count),
        None => call.out.ok(),
    }
    Ok(())
}

/// The last id of the stream, if the word asks for it.
fn named_last_id(stream: Collection<'_>, word: &[u8]) -> Result<Option<Id>, CommandError> {
    Ok(if word == b"$" { Some(Stream::open(stream)?.last_id()?) } else { None })
}

fn create(
    editor: &mut Editor<'_>,
    arguments: Arguments<'_>,
    exists: bool,
    options: &Options,
) -> Result<(), CommandError> {
    if arguments.len() > 8 {
        return Err(syntax(arguments));
    }
    let last_id =
        named_last_id(editor.read(), &arguments[4])?.map_or_else(|| Id::parse(&arguments[4]), Ok)?;
    if exists {
        return Err(refusal("BUSYGROUP Consumer Group name already exists"));
    }
    Ok(Group::create(editor, &arguments[3], last_id, options.entries_read)?)
}

fn set_id(
    editor: &mut Editor<'_>,
    arguments: Arguments<'_>,
    mut group: Group,
    options: &Options,
) -> Result<(), CommandError> {
    if arguments.len() > 7 {
        return Err(syntax(arguments));
    }
    let word = &arguments[4];
    group.last_id = named_last_id(editor.read(), word)?.map_or_else(|| Id::parse_or_extreme(word, 0), Ok)?;
    group.entries_read = options.entries_read;
    Ok(group.save(editor, &arguments[3])?)
}

/// Returns the number of created consumers.
fn create_consumer(
    editor: &mut Editor<'_>,
    group: Group,
    name: &[u8],
    now: WallTime,
) -> Result<usize, CommandError> {
    if group.consumer(editor.read(), name)?.is_some() {
        return Ok(0);
    }
    let consumer = group.new_consumer(editor.read(), now)?;
    group.save_consumer(editor, name, consumer)?;
    Ok(1)
}
