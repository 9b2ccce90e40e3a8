//! The rights for a copy of all keys: what each subcommand of CAPTURE needs beside the command itself.
//!
//! Invariant: CAPTURE is in `@read`, so it gives only what its user could read with other commands. Its subcommands
//! have no categories, because nodes of an earlier release could not read a rule such as `-capture|hold`.

use crate::users::User;
use crate::users::error::Forbidden;
use crate::users::selector::Selector;
use annulus_core::space::Space;

/// The commands that together read what DUMP gives of collections.
const COLLECTION_READS: [&str; 6] = ["hgetall", "lrange", "smembers", "zrange", "xrange", "xinfo|stream"];

/// Rules that mark a user for backups. The guide has given such users the last two, and never `+client|pause`.
const BACKUP_RULES: [&str; 4] = ["+capture", "+capture|hold", "+acl|list", "+function|dump"];

impl User {
    fn require(&self, is_allowed: bool, command: &str) -> Result<(), Forbidden> {
        if is_allowed { Ok(()) } else { Err(Forbidden::command(self.name(), command)) }
    }

    /// Checks a subcommand of CAPTURE, for a user that may run the command.
    pub(crate) fn check_capture(&self, subcommand: &[u8]) -> Result<(), Forbidden> {
        self.check_reads_all_values()?;
        let allows = |name| self.selectors.iter().any(|selector| selector.allows(name));
        let has_rule = |rule| self.selectors.iter().any(|selector| selector.has_rule(rule));
        if subcommand.eq_ignore_ascii_case(b"hold") {
            let makes_backups = BACKUP_RULES.into_iter().any(has_rule) && !has_rule("-client|pause");
            return self.require(allows("client|pause") || makes_backups, "capture|hold");
        }
        self.require(!subcommand.eq_ignore_ascii_case(b"scripts") || allows("script|show"), "script|show")
    }

    /// Checks that it may list the keys, and read each of them whatever its type.
    pub fn check_reads_all_values(&self) -> Result<(), Forbidden> {
        if !self.reads_all_keys() {
            return Err(Forbidden::Key(b"*".into()));
        }
        let reads = |name| self.selectors.iter().any(|it| it.covers_all_keys() && it.allows(name));
        self.require(reads("dump") || COLLECTION_READS.into_iter().all(reads), "dump")?;
        self.require(reads("scan") || reads("keys"), "scan")
    }

    /// Checks that it may leave database 0 for this one, where a request names a database without SELECT.
    pub fn check_selects(&self, space: Space) -> Result<(), Forbidden> {
        let selects = |selector: &Selector| selector.selects(space);
        self.require(space == Space::DEFAULT || self.selectors.iter().any(selects), "select")
    }
}
