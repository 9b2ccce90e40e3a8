//! Finds the table of a command's subcommands, for code that must know their arities without running them.

use crate::admin::{clients, cluster, command_docs, config, module, slow_commands};
use annulus_command::arities::arities_of;
use annulus_command::spec::Spec;
use annulus_program::scripts::SCRIPT;
use annulus_protocol::codec::resp::request::Arguments;

/// The number of words of a subcommand that a node has; if negative, the minimum.
pub(super) fn arity(command: &Spec, subcommand: &[u8]) -> Option<i8> {
    let table = match command.name {
        "acl" => crate::admin::acl::ACL_ARITIES,
        "client" => clients::CLIENT_ARITIES,
        "cluster" => cluster::CLUSTER_ARITIES,
        "command" => command_docs::COMMAND_ARITIES,
        "commandlog" => slow_commands::COMMANDLOG_ARITIES,
        "config" => config::CONFIG_ARITIES,
        "latency" => crate::admin::latency::LATENCY_ARITIES,
        "module" => module::MODULE_ARITIES,
        "pubsub" => crate::admin::channels::PUBSUB_ARITIES,
        "script" => &SCRIPT,
        "slowlog" => slow_commands::SLOWLOG_ARITIES,
        other => arities_of(other)?,
    };
    table.arity(subcommand)
}

/// Whether a request names a subcommand, and has a number of words that its arity rules out.
pub(crate) fn is_miscounted(command: &Spec, arguments: &Arguments<'_>) -> bool {
    arguments.get(1).and_then(|name| arity(command, name)).is_some_and(|arity| {
        let least = usize::from(arity.unsigned_abs());
        arguments.len() < least || arity > 0 && arguments.len() > least
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_command::spec::COMMANDS;

    #[test]
    fn every_command_with_subcommands_has_a_table() {
        for command in COMMANDS {
            assert_eq!(arity(command, b"HELP"), command.has_subcommands.then_some(2), "{}", command.name);
        }
    }
}
