//! COMMAND: the table of commands for clients.

use crate::command::Reply;
use crate::command::error::{CommandError, capitals, check_names, name_pattern};
use crate::command::spec::{COMMANDS, Spec, entry, find};
use crate::command::subcommand::{ANY, Subcommands};
use crate::command::users::categories::Categories;
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Context;

const HELP: &[&str] = &[
    "COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "(no subcommand), INFO [<name> ...]",
    "    Return how commands are called: all, or these.",
    "COUNT",
    "    Return how many commands there are.",
    "LIST [FILTERBY PATTERN|ACLCAT|MODULE <value>]",
    "    Return their names.",
    "DOCS [<name> ...]",
    "    Return the group of each.",
    "GETKEYS <command>",
    "    Return the keys of a whole command.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Asked {
    Count,
    Docs,
    Keys,
    Help,
    Info,
    List,
}

const COMMAND: Subcommands<Asked> = Subcommands::new(
    "command",
    &[
        ("count", 2..=2, Asked::Count),
        ("docs", ANY, Asked::Docs),
        ("getkeys", 4..=usize::MAX, Asked::Keys),
        ("help", 2..=2, Asked::Help),
        ("info", ANY, Asked::Info),
        ("list", ANY, Asked::List),
    ],
);

pub(super) fn command(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let asked = if arguments.len() == 1 { Asked::Info } else { COMMAND.choose(arguments)? };
    match asked {
        Asked::Help => context.help(HELP),
        Asked::Count => reply::integer(context.out.bytes(), COMMANDS.len() as i64),
        Asked::Info if arguments.len() <= 2 => context.reply(&Reply::array(COMMANDS.iter().map(describe))),
        Asked::Info => {
            check_names(arguments.len() - 2)?;
            let describe = |name| find(name).map(entry).map_or(Reply::Nil, describe);
            context.reply(&Reply::array(arguments.iter_from(2, 1).map(describe)));
        }
        Asked::List => list(context, arguments)?,
        Asked::Keys => get_keys(context, arguments)?,
        Asked::Docs => {
            check_names(arguments.len() - 2)?;
            context.reply(&document(arguments));
        }
    }
    Ok(())
}

/// Replies with the names of all commands, or of those that match a filter.
fn list(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let filter = match (arguments.len(), arguments.get(2), arguments.get(3)) {
        (2, ..) => None,
        (5, Some(filter), Some(kind)) if filter.eq_ignore_ascii_case(b"FILTERBY") => {
            Some((capitals(kind), &arguments[4]))
        }
        _ => return Err(CommandError::Syntax),
    };
    let longest = COMMANDS.iter().map(|command| command.name.len()).max().unwrap_or(0);
    let pattern = arguments.get(4).map(|value| name_pattern(value, longest)).transpose()?;
    let chosen = |command: &&Spec| match &filter {
        None => Ok(true),
        Some((kind, value)) => match kind.as_slice() {
            b"PATTERN" => {
                Ok(pattern.as_ref().is_some_and(|pattern| pattern.matches(command.name.as_bytes())))
            }
            b"ACLCAT" => {
                Ok(Categories::named(value).is_some_and(|wanted| Categories::of(command).overlaps(wanted)))
            }
            b"MODULE" => Ok(false),
            _ => Err(CommandError::Syntax),
        },
    };
    let mut names = Vec::new();
    for command in COMMANDS {
        if chosen(&command)? {
            names.push(Reply::Value(command.name.as_bytes()));
        }
    }
    context.reply(&Reply::array(names));
    Ok(())
}

/// Replies with the keys among the arguments of a command.
fn get_keys(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let id = find(&arguments[2]).ok_or(CommandError::NoSuchCommand)?;
    let command = entry(id);
    let given = arguments.len() - 2;
    let Some(first) = command.keys.first else {
        return Err(CommandError::NoKeys);
    };
    if !command.fits(given) {
        return Err(CommandError::CommandArguments);
    }
    let last = if command.keys.last < 0 { given - 1 } else { command.keys.last as usize };
    let keys: Vec<usize> =
        (first.get()..=last.min(given - 1)).step_by(usize::from(command.keys.step)).collect();
    let out = context.out.bytes();
    reply::array_head(out, keys.len());
    keys.into_iter().for_each(|index| reply::bulk(out, &arguments[index + 2]));
    Ok(())
}

/// A map from names to documentation. Unknown names are omitted.
fn document(arguments: &Arguments<'_>) -> Reply<'static> {
    let document = |command: &Spec| {
        let group = if command.is_about_keys() { b"string" } else { b"server" };
        (command.name, Reply::fields([("group", Reply::Value(group))]))
    };
    match arguments.len() {
        2 => Reply::fields(COMMANDS.iter().map(document)),
        _ => Reply::fields(arguments.iter_from(2, 1).filter_map(find).map(entry).map(document)),
    }
}

fn describe(entry: &Spec) -> Reply<'static> {
    Reply::array([
        Reply::Value(entry.name.as_bytes()),
        Reply::Integer(entry.arity.into()),
        Reply::Set(entry.flags.names().map(Reply::Status).collect()),
        Reply::Integer(entry.keys.first.map_or(0, |first| first.get() as i64)),
        Reply::Integer(entry.keys.last.into()),
        Reply::Integer(entry.keys.step.into()),
        Reply::Set(Categories::of(entry).names().map(Reply::Status).collect()),
        // There are no tips, key specifications or subcommands.
        Reply::array([]),
        Reply::array([]),
        Reply::array([]),
    ])
}
