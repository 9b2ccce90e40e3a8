//! Carries the users of a source over at the switch. They are no part of what it replicates.
//!
//! Invariant: no user of the target changes, and nobody gets in without a password. Whoever is not carried over is
//! named, and no message has the hash of a password.

use super::server::{Server, Session};
use crate::cli::output::{CliError, note};
use crate::client::CommandReply;

const ADVICE: &str = "`annulus config from-redis --users` converts them";

/// Each user of a server as its name and its rules.
fn users_of(source: &Server) -> Result<Vec<Vec<Vec<u8>>>, CliError> {
    let words =
        |line: &CommandReply| line.bytes().split(|byte| *byte == b' ').skip(1).map(Vec::from).collect();
    Ok(source.connect()?.ask(&[b"ACL", b"LIST"])?.items().iter().map(words).collect())
}

fn say_unlisted() {
    note(&format!("users are not carried over, because the source does not answer ACL LIST: {ADVICE}"));
}

/// Says at the start what will become of the users.
pub(super) fn announce_users(source: &Server) {
    match users_of(source) {
        Ok(users) if users.len() > 1 => {
            note("--finish will create the users of the source that the target lacks");
        }
        Ok(_) => {}
        Err(_) => say_unlisted(),
    }
}

/// Creates the users that the target lacks.
pub(super) fn carry_users(source: &Server, target: &mut Session) {
    let Ok(users) = users_of(source) else { return say_unlisted() };
    let mut known = None;
    for words in &users {
        let (Some(name), has) = (words.first(), |rule: &[u8]| words.iter().skip(1).any(|it| it == rule))
        else {
            continue;
        };
        let (is_open, shown) = (has(b"nopass") && has(b"on"), name.escape_ascii());
        if name == b"default" && is_open && words.last().is_some_and(|rule| rule == b"+@all") {
            continue;
        }
        let command: Vec<&[u8]> =
            [&b"ACL"[..], b"SETUSER"].into_iter().chain(words.iter().map(Vec::as_slice)).collect();
        let why = match known.get_or_insert_with(|| target.ask(&[b"ACL", b"USERS"])) {
            Err(_) => "the target does not answer ACL USERS",
            Ok(known) if known.items().iter().any(|it| it.bytes() == name) => "the target keeps its own",
            Ok(_) if is_open => "it has no password",
            Ok(_) if target.ask(&command).is_err() => "the target refuses ACL SETUSER with its rules",
            Ok(_) => {
                note(&format!("the user \"{shown}\" was created"));
                continue;
            }
        };
        note(&format!("the user \"{shown}\" is not carried over, because {why}"));
    }
}
