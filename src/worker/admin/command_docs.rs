//! COMMAND: the table of commands for clients.

use crate::admin::documentation::document;
use crate::admin::subcommands::{arity, is_miscounted};
use crate::local::context::Context;
use annulus_command::Reply;
use annulus_command::error::{CommandError, capitals, check_names, name_pattern};
use annulus_command::key_flags::flagged_keys;
use annulus_command::key_specifications::key_specifications;
use annulus_command::spec::{COMMANDS, KeyPositions, Spec, Subject, entry, find};
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_command::users::actions::Action;
use annulus_command::users::categories::Categories;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;

const HELP: &[&str] = &[
    "COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "(no subcommand), INFO [<name> ...]",
    "    Return how commands are called: all, or these.",
    "COUNT",
    "    Return how many commands there are.",
    "LIST [FILTERBY PATTERN|ACLCAT|MODULE <value>]",
    "    Return their names.",
    "DOCS [<name> ...]",
    "    Return the summary and the arguments of each.",
    "GETKEYS <command>",
    "    Return the keys of a whole command.",
    "GETKEYSANDFLAGS <command>",
    "    Return them with what the command does to each.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Subcommand {
    Count,
    Docs,
    Keys,
    KeysAndFlags,
    Help,
    Info,
    List,
}

const COMMAND: Subcommands<Subcommand> = Subcommands::new(
    "command",
    &[
        ("count", 2..=2, Subcommand::Count),
        ("docs", ANY, Subcommand::Docs),
        ("getkeys", 4..=usize::MAX, Subcommand::Keys),
        ("getkeysandflags", 3..=usize::MAX, Subcommand::KeysAndFlags),
        ("help", 2..=2, Subcommand::Help),
        ("info", ANY, Subcommand::Info),
        ("list", ANY, Subcommand::List),
    ],
);

pub(super) const COMMAND_ARITIES: &dyn Arities = &COMMAND;

pub(super) fn command(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let asked = if arguments.len() == 1 { Subcommand::Info } else { COMMAND.choose(arguments)? };
    match asked {
        Subcommand::Help => context.help(HELP),
        Subcommand::Count => reply::integer(context.out.bytes(), COMMANDS.len() as i64),
        Subcommand::Info if arguments.len() <= 2 => {
            context.reply(&Reply::array(COMMANDS.iter().map(describe)));
        }
        Subcommand::Info => {
            check_names(arguments.len() - 2)?;
            let describe = |name| describe_named(name).unwrap_or(Reply::Nil);
            context.reply(&Reply::array(arguments.iter_from(2, 1).map(describe)));
        }
        Subcommand::List => list(context, arguments)?,
        Subcommand::Keys => get_keys(context, &arguments.behind(2), false)?,
        Subcommand::KeysAndFlags => get_keys(context, &arguments.behind(2), true)?,
        Subcommand::Docs => {
            check_names(arguments.len() - 2)?;
            context.reply(&document(arguments));
        }
    }
    Ok(())
}

/// Replies with the names of all commands and subcommands, or of those that match a filter.
fn list(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let filter = match (arguments.len(), arguments.get(2), arguments.get(3)) {
        (2, ..) => None,
        (5, Some(filter), Some(kind)) if filter.eq_ignore_ascii_case(b"FILTERBY") => {
            Some((capitals(kind), &arguments[4]))
        }
        _ => return Err(CommandError::Syntax),
    };
    let mut all: Vec<(String, Categories)> = Action::all().map(Action::described).collect();
    match filter.as_ref().map(|(kind, value)| (kind.as_slice(), *value)) {
        None => {}
        Some((b"PATTERN", value)) => {
            let pattern = name_pattern(value, all.iter().map(|(name, _)| name.len()).max().unwrap_or(0))?;
            all.retain(|(name, _)| pattern.matches(name.as_bytes()));
        }
        Some((b"ACLCAT", value)) => {
            all.retain(|(_, of_it)| Categories::named(value).is_some_and(|wanted| of_it.overlaps(wanted)));
        }
        Some((b"MODULE", _)) => all.clear(),
        Some(_) => return Err(CommandError::Syntax),
    }
    context.reply(&Reply::array(all.iter().map(|(name, _)| Reply::text(name))));
    Ok(())
}

/// Replies with the keys among the `arguments` of a command.
fn get_keys(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
    with_flags: bool,
) -> Result<(), CommandError> {
    let id = find(&arguments[0]).ok_or(CommandError::NoSuchCommand)?;
    let command = entry(id);
    if let (Subject::Collection(_), Some(subcommand)) = (command.subject, arguments.get(1))
        && command.has_subcommands
    {
        Action::subcommand(id, subcommand).ok_or(CommandError::NoSuchCommand)?;
        if subcommand.eq_ignore_ascii_case(b"help") {
            return Err(CommandError::NoKeys);
        }
    }
    let is_counted = command.keys.are_movable();
    if command.keys.first.is_none() && !is_counted {
        return Err(CommandError::NoKeys);
    }
    if !command.fits(arguments.len()) || is_miscounted(command, arguments) {
        return Err(CommandError::CommandArguments);
    }
    let count = command.key_places(arguments).len();
    // Only a script may have a count and no keys after it.
    if count == usize::from(command.keys.first.is_some()) && is_counted && command.is_about_keys() {
        return Err(CommandError::KeyArguments);
    }
    let version = context.session.resp;
    let out = context.out.bytes();
    reply::array_head(out, count);
    for (key, flags) in flagged_keys(command, arguments) {
        if !with_flags {
            reply::bulk(out, key);
            continue;
        }
        reply::array_head(out, 2);
        reply::bulk(out, key);
        reply::set_head(out, version, flags.len());
        flags.iter().for_each(|flag| reply::simple(out, flag));
    }
    Ok(())
}

/// The names of the flags that follow from a command's categories.
fn implied_flags(categories: Categories) -> impl Iterator<Item = &'static str> {
    let implied =
        [(Categories::ADMIN, "admin"), (Categories::PUBSUB, "pubsub"), (Categories::BLOCKING, "blocking")];
    implied.into_iter().filter(move |(category, _)| categories.overlaps(*category)).map(|(_, name)| name)
}

/// What COMMAND INFO says of a command or a subcommand.
struct Description {
    name: String,
    arity: i8,
    flags: Vec<&'static str>,
    keys: Option<KeyPositions>,
    key_specifications: Vec<Reply<'static>>,
    categories: Categories,
    subcommands: Vec<Reply<'static>>,
}

impl Description {
    fn reply(self) -> Reply<'static> {
        let first = self.keys.and_then(|keys| keys.first);
        Reply::array([
            Reply::text(self.name),
            Reply::Integer(self.arity.into()),
            Reply::Set(self.flags.into_iter().map(Reply::Status).collect()),
            Reply::Integer(first.map_or(0, |first| first.get() as i64)),
            Reply::Integer(self.keys.map_or(0, |keys| keys.last.into())),
            Reply::Integer(first.and(self.keys).map_or(0, |keys| keys.step.into())),
            Reply::Set(self.categories.names().map(Reply::Status).collect()),
            // Tips would have clients send to all nodes what any node answers for the whole cluster.
            Reply::array([]),
            Reply::Set(self.key_specifications.into_iter().collect()),
            Reply::array(self.subcommands),
        ])
    }
}

/// Describes a `command` or a `command|subcommand`.
fn describe_named(name: &[u8]) -> Option<Reply<'static>> {
    let mut parts = name.splitn(2, |byte| *byte == b'|');
    let id = find(parts.next()?)?;
    match parts.next() {
        None => Some(describe(entry(id))),
        Some(subcommand) => describe_subcommand(entry(id), Action::subcommand(id, subcommand)?),
    }
}

fn describe(command: &Spec) -> Reply<'static> {
    let subcommands = Action::subcommands_of(command).filter_map(|it| describe_subcommand(command, it));
    Description {
        name: command.name.into(),
        arity: command.arity,
        flags: command.flag_names().chain(implied_flags(command.group)).collect(),
        keys: Some(command.keys),
        key_specifications: if command.has_subcommands {
            Vec::new()
        } else {
            key_specifications(command, b"")
        },
        categories: Categories::of(command),
        subcommands: subcommands.collect(),
    }
    .reply()
}

/// Describes a subcommand, unless it is one that only the rules of users know.
fn describe_subcommand(command: &Spec, subcommand: Action) -> Option<Reply<'static>> {
    let (name, categories) = subcommand.described();
    let own_name = name.split_once('|')?.1.as_bytes();
    let arity = arity(command, own_name)?;
    let accesses = [(Categories::READ, "readonly"), (Categories::WRITE, "write")];
    let access = accesses.into_iter().find(|(it, _)| categories.overlaps(*it)).map(|(_, flag)| flag);
    let inherited = command.flag_names().filter(|flag| accesses.iter().all(|(_, other)| flag != other));
    let flags = access.into_iter().chain(inherited).chain(implied_flags(categories)).collect();
    let keys = access.map(|_| command.keys);
    let key_specifications = access.map_or(Vec::new(), |_| key_specifications(command, own_name));
    Some(
        Description { name, arity, flags, keys, key_specifications, categories, subcommands: Vec::new() }
            .reply(),
    )
}
