//! Finds the tables of the subcommands that this crate parses.

use crate::subcommand::Arities;
use crate::{functions, keyspace, stream};

/// The table of the command with this name.
pub fn arities_of(command: &str) -> Option<&'static dyn Arities> {
    Some(match command {
        "function" => &functions::FUNCTION,
        "memory" => keyspace::parse::MEMORY_ARITIES,
        "object" => keyspace::parse::OBJECT_ARITIES,
        "xgroup" => stream::XGROUP_ARITIES,
        "xinfo" => stream::XINFO_ARITIES,
        _ => return None,
    })
}
