//! The option that names a database.
//!
//! Invariant: no key outside database 0 is sent to nodes of a release without databases, which would take its stored
//! form for a name.

use clap::Args;

use super::output::CliError;
use super::target::Target;
use annulus_client::CommandReply;
use annulus_command::CommandError;
use annulus_core::space::Space;

/// The database of a command's keys.
#[derive(Args, Debug)]
pub struct Database {
    /// The database, 0 to 15.
    #[arg(long, short = 'n', value_name = "NUMBER", default_value = "0", value_parser = parse_database)]
    database: Space,
}

impl Database {
    /// The database, if the nodes offer it.
    pub(crate) fn space(&self, target: &Target) -> Result<Space, CliError> {
        if self.database != Space::DEFAULT {
            check_offered(target)?;
        }
        Ok(self.database)
    }

    /// The stored key of a name in the database.
    pub(crate) fn key(&self, name: &[u8], target: &Target) -> Result<Vec<u8>, CliError> {
        let key = self.space(target)?.key(name);
        if Space::of(&key).0 != self.database {
            return Err(CliError::Usage(CommandError::ReservedKey.to_string().replacen("ERR ", "", 1)));
        }
        Ok(key)
    }
}

pub(crate) fn parse_database(text: &str) -> Result<Space, &'static str> {
    text.parse().ok().and_then(Space::database).ok_or("expected a number from 0 to 15")
}

/// Refuses nodes that have only database 0, and a cluster that still has such nodes.
pub(crate) fn check_offered(target: &Target) -> Result<(), CliError> {
    let mut client = target.commands()?;
    // Only a command about a key asks for the version of the cluster's protocol.
    for command in [[&b"SELECT"[..], b"1"], [b"TYPE", b""]] {
        if let CommandReply::Error(text) = client.call(&command)?
            && (text.contains("DB index") || text.contains("upgrade all nodes"))
        {
            return Err(CliError::NotDone(
                "these nodes have only database 0, and nothing was changed: upgrade all nodes first".into(),
            ));
        }
    }
    Ok(())
}
