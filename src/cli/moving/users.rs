//! Carries the users of a source over at the switch. They are no part of what it replicates.
//!
//! Invariant: no user of the target changes, and nobody gets in without a password. Whoever is not carried over is
//! named, and no message has the hash of a password.

use std::collections::BTreeSet;

use super::server::{Server, Session};
use crate::output::{CliError, note};
use crate::redis_rules::user_of;
use annulus_client::CommandReply;
use annulus_command::spec::{entry, find};
use annulus_command::users::join_selectors;

const ADVICE: &str = "`annulus config from-redis --users` converts them";

/// Each user of a server as its name and its rules.
fn users_of(source: &Server) -> Result<Vec<Vec<Vec<u8>>>, CliError> {
    let words =
        |line: &CommandReply| line.bytes().split(|byte| *byte == b' ').skip(1).map(Vec::from).collect();
    Ok(source.connect()?.ask(&[b"ACL", b"LIST"])?.items().iter().map(words).collect())
}

/// The commands that `rename-command` hides from all users. ACL CAT still lists them.
fn hidden_commands(source: &Server) -> Result<Vec<&'static str>, CliError> {
    let mut session = source.connect()?;
    let mut names = BTreeSet::new();
    for category in [b"fast", b"slow"] {
        let known =
            |name: &CommandReply| Some(entry(find(name.bytes().split(|it| *it == b'|').next()?)?).name);
        names.extend(session.ask(&[b"ACL", b"CAT", category])?.items().iter().filter_map(known));
    }
    let words: Vec<_> = ["COMMAND", "INFO"].iter().chain(&names).map(|word| word.as_bytes()).collect();
    let described = session.ask(&words)?;
    Ok(names
        .into_iter()
        .zip(described.items())
        .filter(|(_, it)| it.items().is_empty())
        .map(|(name, _)| name)
        .collect())
}

/// Creates a user that may do no more than with these rules on the source.
fn create(target: &mut Session, name: &[u8], rules: &[Vec<u8>], hidden: &[&str]) -> Option<()> {
    let rules: Vec<String> =
        rules.iter().map(|rule| String::from_utf8(rule.clone()).ok()).collect::<Option<_>>()?;
    let rules = user_of(&join_selectors(&rules).ok()?, hidden).ok()?.describe();
    let words: Vec<&[u8]> = [b"ACL", &b"SETUSER"[..], name]
        .into_iter()
        .chain(rules.split_ascii_whitespace().map(str::as_bytes))
        .collect();
    target.ask(&words).ok().map(drop)
}

fn say_unlisted(error: &CliError) {
    note(&format!(
        "users are not carried over, because those of the source cannot be listed ({error}): {ADVICE}"
    ));
}

/// Says at the start what will become of the users.
pub(super) fn announce_users(source: &Server) {
    match users_of(source) {
        Ok(users) if users.len() > 1 => {
            note("--finish will create the users of the source that the target lacks");
        }
        Ok(_) => {}
        Err(error) => say_unlisted(&error),
    }
}

/// Creates the users that the target lacks.
pub(super) fn carry_users(source: &Server, target: &mut Session) {
    let users = match users_of(source) {
        Ok(users) => users,
        Err(error) => return say_unlisted(&error),
    };
    let mut known = None;
    let mut hidden = None;
    for words in &users {
        let (Some(name), has) = (words.first(), |rule: &[u8]| words.iter().skip(1).any(|it| it == rule))
        else {
            continue;
        };
        let is_open = has(b"nopass") && has(b"on");
        let shown = name.escape_ascii();
        if name == b"default" && is_open && words.last().is_some_and(|rule| rule == b"+@all") {
            continue;
        }
        let why = match known.get_or_insert_with(|| target.ask(&[b"ACL", b"USERS"])) {
            Err(error) => format!("the users of the target cannot be listed ({error})"),
            Ok(known) if known.items().iter().any(|it| it.bytes() == name) => {
                "the target keeps its own".into()
            }
            Ok(_) if is_open => "it has no password".into(),
            Ok(_) => match hidden.get_or_insert_with(|| hidden_commands(source)) {
                Err(error) => format!("the commands of the source cannot be listed ({error})"),
                Ok(hidden) if create(target, name, &words[1..], hidden).is_some() => {
                    note(&format!("the user \"{shown}\" was created"));
                    continue;
                }
                Ok(_) => {
                    "the target refuses ACL SETUSER: the user there lacks +acl|setuser, or a rule is unknown"
                        .into()
                }
            },
        };
        note(&format!("the user \"{shown}\" is not carried over, because {why}"));
    }
}
