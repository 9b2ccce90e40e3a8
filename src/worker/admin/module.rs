//! MODULE. A node has no modules, but programs ask for the list to learn which commands they can use.

use crate::local::context::Context;
use annulus_command::admin_error::AdminError;
use annulus_command::subcommand::{Arities, Subcommands};
use annulus_command::{CommandError, Reply};
use annulus_protocol::codec::resp::request::Arguments;

const HELP: &[&str] = &[
    "MODULE <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "LIST",
    "    Return an empty list, because a node loads no modules.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Subcommand {
    Help,
    List,
    Change,
}

const MODULE: Subcommands<Subcommand> = Subcommands::new(
    "module",
    &[
        ("help", 2..=2, Subcommand::Help),
        ("list", 2..=2, Subcommand::List),
        ("load", 3..=usize::MAX, Subcommand::Change),
        ("loadex", 3..=usize::MAX, Subcommand::Change),
        ("unload", 3..=3, Subcommand::Change),
    ],
);

pub(super) const MODULE_ARITIES: &dyn Arities = &MODULE;

pub(super) fn module(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match MODULE.choose(arguments)? {
        Subcommand::Help => context.help(HELP),
        Subcommand::List => context.reply(&Reply::array([])),
        Subcommand::Change => return Err(AdminError::NoModules.into()),
    }
    Ok(())
}
