//! COMMAND DOCS: the summary and the arguments of each command, from `commands.txt`.
//!
//! Invariant: only commands that the table of commands has are shown, each of them once in a reply. The text is parsed
//! when a client first asks.

mod syntax;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use annulus_command::Reply;
use annulus_command::error::small_letters;
use annulus_command::spec::{COMMANDS, find};
use annulus_protocol::codec::resp::request::Arguments;

use syntax::Argument;

/// What is said of a command or a subcommand.
struct Documented {
    group: &'static str,
    summary: &'static str,
    arguments: Vec<Argument>,
}

/// The text, with each command on one line.
static LINES: LazyLock<String> = LazyLock::new(|| include_str!("commands.txt").replace("\n  ", " "));

/// The commands and subcommands by their names, such as `get` and `client|id`.
static DOCUMENTED: LazyLock<BTreeMap<&str, Documented>> = LazyLock::new(|| {
    let mut all = BTreeMap::new();
    let mut group = "";
    for line in LINES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        if let Some(next) = line.strip_prefix("== ") {
            group = next;
            continue;
        }
        let (call, summary) = line.split_once(": ").expect("each command of the text has a summary");
        let (name, arguments) = call.split_once(' ').unwrap_or((call, ""));
        all.insert(name, Documented { group, summary, arguments: syntax::parse(arguments) });
    }
    all.retain(|name, _| name.split('|').next().and_then(|command| find(command.as_bytes())).is_some());
    all
});

/// The reply to COMMAND DOCS: a map from names to documentation. Unknown names are omitted.
pub(super) fn document(arguments: &Arguments<'_>) -> Reply<'static> {
    let names: Vec<String> = match arguments.len() {
        2 => COMMANDS.iter().map(|command| command.name.into()).collect(),
        _ => arguments.iter_from(2, 1).map(small_letters).collect(),
    };
    let mut seen = BTreeSet::new();
    let known = names.iter().filter_map(|name| DOCUMENTED.get_key_value(name.as_str()));
    Reply::fields(known.filter(|(name, _)| seen.insert(**name)).map(|(name, it)| (*name, describe(name, it))))
}

fn describe(name: &str, Documented { group, summary, arguments }: &Documented) -> Reply<'static> {
    let prefix = format!("{name}|");
    let subcommands = DOCUMENTED.iter().filter(|(other, _)| other.starts_with(&prefix));
    let subcommands: Vec<_> = subcommands.map(|(name, it)| (*name, describe(name, it))).collect();
    let fields = [
        Some(("summary", Reply::Value(summary.as_bytes()))),
        Some(("group", Reply::Value(group.as_bytes()))),
        (!arguments.is_empty())
            .then(|| ("arguments", Reply::array(arguments.iter().map(Argument::describe)))),
        (!subcommands.is_empty()).then(|| ("subcommands", Reply::fields(subcommands))),
    ];
    Reply::fields(fields.into_iter().flatten())
}
