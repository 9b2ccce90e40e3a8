//! The subcommands of FUNCTION, and what each of them concerns.

use crate::subcommand::{ANY, Subcommands};
use annulus_protocol::codec::resp::request::Arguments;

/// The subcommands of FUNCTION.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FunctionCommand {
    Delete,
    Dump,
    Flush,
    Help,
    Kill,
    List,
    Load,
    Restore,
    Stats,
}

pub const FUNCTION: Subcommands<FunctionCommand> = Subcommands::new(
    "function",
    &[
        ("delete", 3..=3, FunctionCommand::Delete),
        ("dump", 2..=2, FunctionCommand::Dump),
        ("flush", ANY, FunctionCommand::Flush),
        ("help", 2..=2, FunctionCommand::Help),
        ("kill", 2..=2, FunctionCommand::Kill),
        ("list", ANY, FunctionCommand::List),
        ("load", 3..=usize::MAX, FunctionCommand::Load),
        ("restore", 3..=usize::MAX, FunctionCommand::Restore),
        ("stats", 2..=2, FunctionCommand::Stats),
    ],
);

/// Whether this FUNCTION command reads or writes the cells of libraries, and so is a program.
pub fn concerns_libraries(arguments: &Arguments<'_>) -> bool {
    FUNCTION.choose(arguments).is_ok_and(|it| !matches!(it, FunctionCommand::Help | FunctionCommand::Kill))
}

/// Whether this FUNCTION command may change libraries.
pub fn changes_libraries(arguments: &Arguments<'_>) -> bool {
    use FunctionCommand::{Delete, Flush, Load, Restore};
    matches!(FUNCTION.choose(arguments), Ok(Delete | Flush | Load | Restore))
}
