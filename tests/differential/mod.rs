//! The same long random sequence of commands, transactions and scripts, good and bad, to a reference and to Annulus, a
//! node that is alone or two of a cluster: every reply must be the same, byte for byte, but for the exceptions in
//! [`exceptions`], each with its reason. The references are Valkey 9 and redis-server 7, as far as they are installed;
//! [`valkey`] lists where the two differ.
//!
//! `DIFFERENTIAL_SEED` chooses the sequence and `DIFFERENTIAL_COMMANDS` its length. Without a reference the test says
//! so and passes, unless `CI` is set: then it fails.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod commands;
mod exceptions;
mod programs;
mod scripts;
mod servers;
mod users;
mod valkey;

use std::collections::VecDeque;

use commands::Generator;
use programs::{Programs, Queue};
use scripts::for_reference;
use servers::{Connection, Reference, Server};

/// Commands of a run, unless the environment says otherwise. `.ci/deep replies` sends more.
const COMMANDS: usize = 100_000;
/// The same, through a cluster.
const COMMANDS_CLUSTERED: usize = 20_000;
/// Commands sent before their replies are read.
const BATCH: usize = 250;
/// One in so many draws is a transaction or a script.
const PROGRAM_ONE_IN: u8 = 8;
/// Commands on a key that are told when a reply differs.
const TOLD: usize = 12;

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

/// A command as people read it.
fn readable(command: &[Vec<u8>]) -> String {
    let word = |word: &Vec<u8>| match word.len() {
        // A script is shown whole.
        _ if word.windows(7).any(|part| part == b"return ") => format!("\"{}\"", word.escape_ascii()),
        0 => "\"\"".to_owned(),
        1..=60 => word.escape_ascii().to_string(),
        length => format!("<{length} bytes>"),
    };
    command.iter().map(word).collect::<Vec<_>>().join(" ")
}

/// The last commands and what both answered.
#[derive(Default)]
struct Recent(VecDeque<(Vec<Vec<u8>>, String)>);

impl Recent {
    fn note(&mut self, command: &[Vec<u8>], reply: &[u8]) {
        self.0.push_back((command.to_vec(), reply.escape_ascii().to_string()));
        if self.0.len() > 2000 {
            self.0.pop_front();
        }
    }

    /// Those that name the first key of `command`.
    fn about(&self, command: &[Vec<u8>]) -> String {
        let key = command.get(1);
        let is_about = |other: &[Vec<u8>]| {
            let concerns_all =
                ["flushall", "flushdb", "select"].iter().any(|it| exceptions::is(&other[0], it));
            concerns_all || key.is_none_or(|key| other[1..].contains(key))
        };
        let related = self.0.iter().rev().filter(|(other, _)| is_about(other));
        let mut lines: Vec<String> = related
            .take(TOLD)
            .map(|(command, reply)| format!("  {} -> {:.100}", readable(command), reply))
            .collect();
        lines.reverse();
        lines.join("\n")
    }
}

#[test]
fn every_reply_is_that_of_the_reference() {
    for reference in Reference::installed() {
        compare(reference, &Server::annulus(), COMMANDS, |_| true);
    }
}

#[test]
fn every_reply_through_a_cluster_is_that_of_the_reference() {
    for reference in Reference::installed() {
        compare(reference, &Server::cluster(), COMMANDS_CLUSTERED, exceptions::is_clustered);
    }
}

/// Whether this reference decides what the reply to a command is.
fn is_comparable(kind: Reference, command: &[Vec<u8>]) -> bool {
    let differs = if kind == Reference::Valkey9 { valkey::has_changed } else { valkey::has_added };
    !differs(command) && !exceptions::is_miscalculated(command) && !exceptions::is_beyond_value_max(command)
}

/// Sends those of the random commands that are `offered` to both servers.
fn compare(kind: Reference, annulus: &Server, count: usize, offered: impl Fn(&[Vec<u8>]) -> bool) {
    let server = Server::reference(kind);
    let seed = setting("DIFFERENTIAL_SEED").unwrap_or_else(|| fastrand::u64(..));
    let count = setting("DIFFERENTIAL_COMMANDS").map_or(count, |count| count as usize);
    println!("DIFFERENTIAL_SEED={seed} DIFFERENTIAL_COMMANDS={count}");
    let sessions = |server: &Server| [Connection::open(server, 2), Connection::open(server, 3)];
    let (mut reference, mut candidate) = (sessions(&server), sessions(annulus));
    let (mut generator, mut programs) = (Generator::new(seed), Programs::new(kind, seed));
    let (mut random, mut queue) = (fastrand::Rng::with_seed(seed.rotate_left(32)), Queue::default());
    let mut next = || loop {
        if random.u8(..PROGRAM_ONE_IN) == 0 {
            break programs.program();
        }
        let command = generator.command();
        if offered(&command) && is_comparable(kind, &command) {
            break vec![command];
        }
    };
    let mut recent = Recent::default();
    let (mut sent, mut errors, mut excepted) = (0, 0, 0);
    let mut session = 1;
    while sent < count {
        let mut batch = Vec::new();
        while batch.len() < BATCH.min(count - sent) {
            batch.extend(next());
        }
        session = 1 - session;
        reference[session]
            .send(&batch.iter().map(|command| for_reference(kind, command)).collect::<Vec<_>>());
        candidate[session].send(&batch);
        for command in &batch {
            let (expected, actual) = (reference[session].receive(), candidate[session].receive());
            errors += usize::from(expected.starts_with(b"-"));
            excepted += usize::from(exceptions::of(command).is_some());
            if let Err(why) = queue.judge(command, &expected, &actual) {
                panic!(
                    "seed {seed}, command {sent}, RESP{}: {}\n{why}\nbefore it:\n{}",
                    session + 2,
                    readable(command),
                    recent.about(command)
                );
            }
            recent.note(command, &expected);
            sent += 1;
        }
    }
    println!("{sent} commands, {errors} of them errors, {excepted} compared by an exception's rule");
    assert!(errors > sent / 50 && errors < sent / 2, "the sequence is of good and bad commands");
    for database in 0..16 {
        let select = [b"SELECT".to_vec(), database.to_string().into_bytes()];
        assert_eq!(reference[0].ask(&select), candidate[0].ask(&select));
        same_content(&mut reference[0], &mut candidate[0]);
    }
}

/// Compares all that the selected databases hold, key by key: values, and when they expire.
fn same_content(reference: &mut Connection, candidate: &mut Connection) {
    let scanned = candidate.scan();
    assert_eq!(reference.scan(), scanned, "the same keys");
    for key in scanned {
        for command in ["GET", "PEXPIRETIME"] {
            let command = [command.as_bytes().to_vec(), key.clone()];
            let (expected, actual) = (reference.ask(&command), candidate.ask(&command));
            if let Err(why) = exceptions::judge(&command, &expected, &actual) {
                panic!("in the end: {}: {why}", readable(&command));
            }
        }
    }
}

#[test]
fn what_is_not_offered_says_so() {
    let annulus = Server::annulus();
    let mut connection = Connection::open(&annulus, 2);
    for (command, reason) in [
        ("LPUSH k v", "lists are not offered"),
        ("hset k f v", "hashes are not offered"),
        ("HEXPIRE k 1 FIELDS 1 f", "hashes are not offered"),
    ] {
        let words: Vec<Vec<u8>> = command.split(' ').map(|word| word.as_bytes().to_vec()).collect();
        let reply = String::from_utf8(connection.ask(&words)).unwrap();
        assert!(reply.starts_with("-ERR unknown command") && reply.contains(reason), "{reply}");
    }
}

/// Commands that Redis lists for nobody but itself.
const INTERNAL: &[&str] = &["pfdebug", "pfselftest", "restore-asking"];

#[test]
fn every_command_of_the_reference_is_offered_or_refused_with_a_reason() {
    Reference::installed().into_iter().for_each(compare_lists_of_commands);
}

fn compare_lists_of_commands(kind: Reference) {
    let reference = Server::reference(kind);
    let annulus = Server::annulus();
    let words = |text: &str| text.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let listed = servers::bulks(&Connection::open(&reference, 2).ask(&words("COMMAND LIST")));
    let names = listed.iter().map(|name| std::str::from_utf8(name).unwrap());
    let (mut offered, mut refused, mut unexplained) = (0, 0, Vec::new());
    let is_asked = |name: &&str| !INTERNAL.contains(name);
    for name in names.filter(|name| !name.contains('|')).filter(is_asked) {
        // A connection each, because some commands change or end theirs.
        let reply = Connection::open(&annulus, 2).ask(&words(name));
        match String::from_utf8(reply).unwrap() {
            reply if !reply.starts_with("-ERR unknown command") => offered += 1,
            reply if reply.starts_with(&format!("-ERR unknown command '{name}': ")) => refused += 1,
            _ => unexplained.push(name),
        }
    }
    println!("{offered} offered, {refused} refused with a reason");
    assert!(offered > 50 && refused > 100, "{offered} offered, {refused} refused");
    assert_eq!(unexplained, [""; 0], "give each a reason in src/command/unsupported.rs");
}
