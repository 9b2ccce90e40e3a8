//! The users in a backup: reads them from a cluster, and writes them to one.
//!
//! Invariant: both use ACL commands, so the node checks the permission and the rules. Passwords travel as hashes. The
//! user of this connection is changed last, because the change may take away its right to change the others.

use std::fs;
use std::path::PathBuf;

use crate::output::CliError;
use crate::target::Target;
use annulus_backup::SavedUsers;
use annulus_client::{CommandClient, CommandReply};
use annulus_command::users::{DEFAULT_RULES, DEFAULT_USER};
use annulus_protocol::message::topology::UserRules;
use annulus_server::read_users;

/// What stands for `reset` for the default user, who keeps its password unless the source has one.
const RESET_DEFAULT: &str = "resetkeys resetchannels -@all clearselectors levels=one,quorum,all,linearizable";

/// A line of ACL LIST.
fn parse_line(line: &str) -> Option<(String, UserRules)> {
    let (name, rules) = line.strip_prefix("user ")?.split_once(' ')?;
    Some(saved(name, rules))
}

/// Whether the default user needs no password depends on the node, and is left out.
fn saved(name: &str, rules: &str) -> (String, UserRules) {
    let rules = if name == DEFAULT_USER { rules.replacen(" nopass ", " ", 1) } else { rules.into() };
    (name.into(), UserRules(rules.into()))
}

/// The users of a cluster; `None` if this user may not list them.
pub(super) fn list(client: &mut CommandClient) -> Result<Option<SavedUsers>, CliError> {
    let failed = |why: &dyn std::fmt::Display| CliError::NotDone(format!("cannot list the users: {why}"));
    let user = |line: &CommandReply| match line {
        CommandReply::Bulk(line) => parse_line(str::from_utf8(line).ok()?),
        _ => None,
    };
    let users = match client.call(&[b"ACL", b"LIST"]).map_err(|error| failed(&error))? {
        CommandReply::Array(lines) => lines.iter().map(user).collect(),
        CommandReply::Error(error) if error.starts_with("NOPERM") => return Ok(None),
        CommandReply::Error(error) => return Err(failed(&error)),
        _ => None,
    };
    users.map(Some).ok_or_else(|| failed(&"the reply is not understood"))
}

/// The users of standalone nodes, from the file that was changed last.
pub(super) fn read_user_file(directories: &[PathBuf]) -> Result<Option<SavedUsers>, CliError> {
    let written_at = |directory: &PathBuf| {
        let path = directory.join("users");
        fs::metadata(&path).or_else(|_| fs::symlink_metadata(&path)).ok()?.modified().ok()
    };
    let Some(directory) = directories.iter().max_by_key(|directory| written_at(directory)) else {
        return Ok(None);
    };
    let table = read_users(directory).map_err(|error| CliError::NotDone(error.to_string()))?;
    Ok(table.map(|table| table.users.iter().map(|(name, user)| saved(name, &user.rules.0)).collect()))
}

/// Whether a source has no users but the default one with its first rules.
pub(crate) fn are_initial(users: &SavedUsers) -> bool {
    users.iter().all(|(name, rules)| name == DEFAULT_USER && &*rules.0 == DEFAULT_RULES)
}

/// A restoration of users that is about to begin.
pub(crate) struct UserRestoration<'u> {
    /// The users to write, in their order.
    changes: Vec<(&'u str, &'u UserRules)>,
    /// Number of users that exist and stay as they are.
    pub(crate) kept: usize,
}

impl<'u> UserRestoration<'u> {
    /// Decides which users are written. The default user always exists, so it counts as absent until it is changed.
    pub(crate) fn plan(users: &'u SavedUsers, target: &Target, replaces: bool) -> Result<Self, CliError> {
        let mut client = target.commands()?;
        let refused =
            || CliError::NotDone("--users needs a user that may run ACL LIST and ACL SETUSER".into());
        let present = list(&mut client)?.ok_or_else(refused)?;
        let own = client.call(&[b"ACL", b"WHOAMI"]).ok();
        let is_own = |name: &str| own == Some(CommandReply::Bulk(name.into()));
        let is_written = |(name, rules): &(&str, &UserRules)| match present.get(*name) {
            Some(present) if present == *rules => false,
            Some(present) => replaces || *name == DEFAULT_USER && &*present.0 == DEFAULT_RULES,
            None => true,
        };
        let mut changes: Vec<_> =
            users.iter().map(|(name, rules)| (name.as_str(), rules)).filter(is_written).collect();
        // New users come first: a node refuses a change after which no user could change users.
        changes.sort_by_key(|(name, _)| (is_own(name), present.contains_key(*name)));
        Ok(Self { kept: users.len() - changes.len(), changes })
    }

    /// Writes the users, and returns their number; or says which one has failed.
    pub(crate) fn run(&self, target: &Target) -> Result<usize, String> {
        let mut client = target.commands().map_err(|error| error.to_string())?;
        for (done, (name, rules)) in self.changes.iter().enumerate() {
            let reset = if *name == DEFAULT_USER { RESET_DEFAULT } else { "reset" };
            let passwords = rules.0.contains(" #").then_some("resetpass");
            let words = ["ACL", "SETUSER", name]
                .into_iter()
                .chain(passwords)
                .chain(reset.split(' '))
                .chain(rules.0.split(' '));
            let why = match client.call(&words.map(str::as_bytes).collect::<Vec<_>>()) {
                Ok(CommandReply::Status(status)) if status == "OK" => continue,
                Ok(CommandReply::Error(error)) => error,
                Ok(_) => "the reply is not understood".into(),
                Err(error) => error.to_string(),
            };
            return Err(format!("the user {name} was not restored: {why}; {done} users were restored"));
        }
        Ok(self.changes.len())
    }
}
