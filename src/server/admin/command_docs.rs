//! COMMAND: the table of commands for clients.

use crate::command::error::{CommandError, capitals, check_names, name_pattern};
use crate::command::spec::{COMMANDS, Spec, entry, find};
use crate::command::subcommand::{ANY, Subcommands};
use crate::command::users::categories::Categories;
use crate::protocol::resp::request::Arguments;
use crate::protocol::resp::{RespVersion, reply};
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
        Asked::Info if arguments.len() <= 2 => describe_all(context.out.bytes(), context.session.resp),
        Asked::Info => {
            check_names(arguments.len() - 2)?;
            let out = context.out.bytes();
            reply::array_head(out, arguments.len() - 2);
            for name in arguments.iter_from(2, 1) {
                match find(name) {
                    Some(id) => describe(out, context.session.resp, entry(id)),
                    None => reply::null(out, context.session.resp),
                }
            }
        }
        Asked::List => list(context, arguments)?,
        Asked::Keys => get_keys(context, arguments)?,
        Asked::Docs => {
            check_names(arguments.len() - 2)?;
            document(context, arguments);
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
            names.push(command.name);
        }
    }
    let out = context.out.bytes();
    reply::array_head(out, names.len());
    names.into_iter().for_each(|name| reply::bulk(out, name.as_bytes()));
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

/// Replies with a map from names to documentation. Unknown names are omitted.
fn document(context: &mut Context<'_>, arguments: &Arguments<'_>) {
    let named: Vec<&Spec> = match arguments.len() {
        2 => COMMANDS.iter().collect(),
        _ => arguments.iter_from(2, 1).filter_map(find).map(entry).collect(),
    };
    let (out, version) = (context.out.bytes(), context.session.resp);
    reply::map_head(out, version, named.len());
    for command in named {
        reply::bulk(out, command.name.as_bytes());
        reply::map_head(out, version, 1);
        reply::bulk(out, b"group");
        let group = if command.is_about_keys() { "string" } else { "server" };
        reply::bulk(out, group.as_bytes());
    }
}

fn describe_all(out: &mut Vec<u8>, version: RespVersion) {
    reply::array_head(out, COMMANDS.len());
    for entry in COMMANDS {
        describe(out, version, entry);
    }
}

fn describe(out: &mut Vec<u8>, version: RespVersion, entry: &Spec) {
    reply::array_head(out, 10);
    reply::bulk(out, entry.name.as_bytes());
    reply::integer(out, i64::from(entry.arity));
    let flags = entry.flags.names();
    reply::set_head(out, version, flags.clone().count());
    flags.for_each(|flag| reply::simple(out, flag));
    reply::integer(out, entry.keys.first.map_or(0, |first| first.get() as i64));
    reply::integer(out, i64::from(entry.keys.last));
    reply::integer(out, i64::from(entry.keys.step));
    let categories = Categories::of(entry).names();
    reply::set_head(out, version, categories.clone().count());
    categories.for_each(|category| reply::simple(out, &format!("@{category}")));
    // There are no tips, key specifications or subcommands.
    for _ in 0..3 {
        reply::array_head(out, 0);
    }
}
