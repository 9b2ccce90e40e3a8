//! FUNCTION on one node: all of it on a node with all keys, and in a ring the subcommands that need no replicas.

use crate::local::context::Context;
use annulus_command::CommandError;
use annulus_command::functions::{FUNCTION, FunctionCommand};
use annulus_command::program_error::ProgramError;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;

const HELP: &[&str] = &[
    "FUNCTION <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "LOAD [REPLACE] <code>",
    "    Store a library for FCALL on any node, and return its name.",
    "DELETE <library>, FLUSH [ASYNC|SYNC]",
    "    Remove a library, or all of them.",
    "LIST [LIBRARYNAME <pattern>] [WITHCODE]",
    "    Return the libraries and their functions.",
    "DUMP",
    "    Return a payload with all libraries.",
    "RESTORE <payload> [APPEND|REPLACE|FLUSH]",
    "    Store the libraries of a payload: beside the others, in the place of those with their names, or of all.",
    "STATS",
    "    Return the function that has been running longest on this node, and count the libraries and functions.",
    "KILL",
    "    End the functions that are running on this node. They have changed nothing.",
    "HELP",
    "    Prints this help.",
];

/// Answers a subcommand that is no program.
pub(super) fn answer(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match FUNCTION.choose(arguments)? {
        FunctionCommand::Kill if context.worker.shared.programs.kill_functions() => {
            reply::ok(context.out.bytes());
        }
        FunctionCommand::Kill => return Err(ProgramError::NotBusy.into()),
        _ => context.help(HELP),
    }
    Ok(())
}
