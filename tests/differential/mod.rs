//! The same long random sequence of commands, transactions and scripts, good and bad, to a reference and to Annulus, a
//! node that is alone or two of a cluster: every reply must be the same, byte for byte, but for the exceptions in
//! [`exceptions`], each with its reason. The references are Valkey 9 and redis-server 7, as far as they are installed;
//! [`valkey`] lists where the two differ.
//!
//! Collections are compared with Valkey only, in a sequence of their own that has the other commands too.
//!
//! `DIFFERENTIAL_SEED` chooses the sequence, `DIFFERENTIAL_COMMANDS` its length, and `DIFFERENTIAL_ELEMENTS` the size
//! of its largest collections. Without a reference the test says so and passes, unless `CI` is set: then it fails.

#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod collections;
mod commands;
mod converted;
mod derived;
mod descriptions;
mod dialogues;
mod exceptions;
mod exporting;
mod functions;
mod moving;
mod notifications;
mod programs;
mod propagated;
mod readers;
mod redis8;
mod round_trips;
mod scripts;
mod servers;
mod tree;
mod users;
mod valkey;
mod verifying;

use std::time::Instant;

use std::collections::{BTreeSet, VecDeque};

use dialogues::Dialogue;
use programs::{Programs, Queue};
use scripts::{for_reference, is_in_valkey};
use servers::{Connection, Reference, Server};

/// Commands of a run, unless the environment says otherwise. `.ci/deep replies` sends more.
const COMMANDS: usize = 100_000;
/// The same, through a cluster.
const COMMANDS_CLUSTERED: usize = 20_000;
/// The same two with collections.
const COMMANDS_WITH_COLLECTIONS: usize = 25_000;
const COMMANDS_WITH_COLLECTIONS_CLUSTERED: usize = 5_000;
/// The size of the largest collections, unless the environment says otherwise.
const ELEMENTS: usize = 2_000;
/// One in so many draws replaces a collection.
const REFILL_ONE_IN: u8 = 25;
/// The contents of the selected databases are compared after so many batches.
const BATCHES_BETWEEN_CONTENTS: usize = 9;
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

fn words(line: &str) -> Vec<Vec<u8>> {
    line.trim().split(' ').map(|word| word.as_bytes().to_vec()).collect()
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
    command.iter().take(30).map(word).collect::<Vec<_>>().join(" ")
}

/// The last commands and what both answered.
#[derive(Default)]
struct Recent(VecDeque<(Vec<Vec<u8>>, String)>);

impl Recent {
    fn note(&mut self, command: &[Vec<u8>], reply: &[u8]) {
        self.0.push_back((command.to_vec(), reply[..reply.len().min(100)].escape_ascii().to_string()));
        if self.0.len() > 2000 {
            self.0.pop_front();
        }
    }

    /// Those that name a key of collections in `command`, or else its first argument.
    fn about(&self, command: &[Vec<u8>]) -> String {
        let is_key = |word: &&Vec<u8>| collections::KEYS.concat().iter().any(|key| key.as_bytes() == *word);
        let key = command.iter().find(is_key).or(command.get(1));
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
        compare(reference, &Server::annulus(), COMMANDS, 0, |_| true);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_reply_through_a_cluster_is_that_of_the_reference() {
    for reference in Reference::installed() {
        compare(reference, &Server::cluster(), COMMANDS_CLUSTERED, 0, exceptions::is_clustered);
    }
}

#[test]
fn every_reply_with_collections_is_that_of_valkey() {
    compare_collections(Server::annulus, COMMANDS_WITH_COLLECTIONS, is_in_valkey);
}

#[test]
fn every_reply_with_collections_through_a_cluster_is_that_of_valkey() {
    let offered = |command: &[Vec<u8>]| is_in_valkey(command) && exceptions::is_clustered(command);
    compare_collections(Server::cluster, COMMANDS_WITH_COLLECTIONS_CLUSTERED, offered);
}

#[test]
fn every_reply_through_a_mirror_is_that_of_valkey() {
    compare_collections(Server::mirror, COMMANDS_WITH_COLLECTIONS_CLUSTERED, is_in_valkey);
}

fn compare_collections(start: fn() -> Server, count: usize, offered: Offered) {
    if !support::needs::Need::Valkey.is_met() {
        return;
    }
    let elements_max = setting("DIFFERENTIAL_ELEMENTS").map_or(ELEMENTS, |count| count.max(1) as usize);
    compare(Reference::Valkey9, &start(), count, elements_max, offered);
}

/// Whether this reference decides what the reply to a command is.
fn is_comparable(kind: Reference, command: &[Vec<u8>]) -> bool {
    let differs = if kind == Reference::Valkey9 { valkey::has_changed } else { valkey::has_added };
    let left_out =
        [differs, exceptions::is_miscalculated, exceptions::is_accidental, exceptions::is_beyond_value_max];
    !left_out.iter().any(|applies| applies(command))
}

/// Whether a command is sent at all.
type Offered = fn(&[Vec<u8>]) -> bool;

/// Sends those of the random commands that are `offered` to both servers.
fn compare(kind: Reference, annulus: &Server, count: usize, elements_max: usize, offered: Offered) {
    let server = Server::reference(kind);
    let seed = setting("DIFFERENTIAL_SEED").unwrap_or_else(|| fastrand::u64(..));
    let count = setting("DIFFERENTIAL_COMMANDS").map_or(count, |count| count as usize);
    println!("DIFFERENTIAL_SEED={seed} DIFFERENTIAL_COMMANDS={count}");
    let sessions = |server: &Server| [Connection::open(server, 2), Connection::open(server, 3)];
    let (mut reference, mut candidate) = (sessions(&server), sessions(annulus));
    let (mut programs, mut run) = (Programs::new(kind, seed, elements_max), Run::default());
    let mut drawn = 0;
    for number in 0.. {
        let session = number % 2;
        let both = &mut Dialogue { reference: &mut reference[session], candidate: &mut candidate[session] };
        let batch = Batch::draw(kind, &mut programs, offered);
        let mut result =
            run.pipeline(kind, both, &batch.pipelined).and_then(|()| run.talk(both, &batch.dialogues));
        if result.is_ok() && number % BATCHES_BETWEEN_CONTENTS == 0 {
            result = dialogues::same_content(both);
        }
        result.unwrap_or_else(|why| panic!("seed {seed}, batch {number}, RESP{}: {why}", session + 2));
        drawn += batch.drawn;
        if drawn >= count {
            break;
        }
    }
    let Run { sent, errors, excepted, .. } = run;
    println!("{sent} commands, {errors} of them errors, {excepted} compared by an exception's rule");
    assert!(errors > drawn / 50 && errors < drawn / 2, "the sequence is of good and bad commands");
    let both = &mut Dialogue { reference: &mut reference[0], candidate: &mut candidate[0] };
    for database in 0..16 {
        both.agree(&words(&format!("SELECT {database}"))).expect("both have the database");
        dialogues::same_content(both).unwrap_or_else(|why| panic!("seed {seed}, in the end: {why}"));
    }
    if elements_max > 0 && count >= COMMANDS_WITH_COLLECTIONS {
        assert_eq!(run.unused(both), [""; 0], "give each a shape in tests/differential/collections.rs");
    }
}

/// The next commands of one connection.
#[derive(Default)]
struct Batch {
    pipelined: Vec<Vec<Vec<u8>>>,
    /// These follow the others, one by one.
    dialogues: Vec<Vec<Vec<u8>>>,
    /// The number of both, without the commands that fill collections.
    drawn: usize,
}

impl Batch {
    fn draw(kind: Reference, programs: &mut Programs, offered: Offered) -> Self {
        let mut batch = Self::default();
        while batch.drawn < BATCH {
            let generator = &mut programs.commands;
            if generator.elements_max > 0 && generator.random.u8(..REFILL_ONE_IN) == 0 {
                batch.pipelined.extend(generator.refill());
            } else if generator.random.u8(..PROGRAM_ONE_IN) == 0 {
                let program = programs.program();
                batch.drawn += program.len();
                batch.pipelined.extend(program);
            } else if let command = generator.command()
                && offered(&command)
                && is_comparable(kind, &command)
            {
                batch.drawn += 1;
                let is_dialogue = dialogues::of(&command).is_some();
                if is_dialogue { &mut batch.dialogues } else { &mut batch.pipelined }.push(command);
            }
        }
        batch
    }
}

/// What a comparison has seen so far.
#[derive(Default)]
struct Run {
    queue: Queue,
    recent: Recent,
    sent: usize,
    errors: usize,
    excepted: usize,
    /// The names of the commands that were not refused at least once.
    used: BTreeSet<Vec<u8>>,
}

impl Run {
    fn pipeline(
        &mut self,
        kind: Reference,
        both: &mut Dialogue<'_>,
        commands: &[Vec<Vec<u8>>],
    ) -> Result<(), String> {
        for commands in commands.chunks(BATCH) {
            let asked: Vec<_> = commands.iter().map(|command| for_reference(kind, command)).collect();
            let began = Instant::now();
            let expected: Vec<_> = asked
                .split_inclusive(|it| valkey::ends_pipeline(it))
                .flat_map(|part| both.reference.ask_all(part))
                .collect();
            let (there, actual) = (began.elapsed(), both.candidate.ask_all(commands));
            // Times to live differ by as much as the servers take.
            let here = began.elapsed() - there;
            let with_times = |why| format!("{why}\n  the batch took {there:?} there, and {here:?} here");
            for ((command, expected), actual) in commands.iter().zip(expected).zip(actual) {
                let result = self.queue.judge(command, &expected, &actual).map_err(with_times);
                self.note(command, &expected, result)?;
            }
        }
        Ok(())
    }

    fn talk(&mut self, both: &mut Dialogue<'_>, commands: &[Vec<Vec<u8>>]) -> Result<(), String> {
        commands.iter().try_for_each(|command| {
            let result = dialogues::of(command).expect("it needs a dialogue")(both, command);
            self.note(command, b"(a dialogue)", result)
        })
    }

    fn note(
        &mut self,
        command: &[Vec<u8>],
        expected: &[u8],
        result: Result<(), String>,
    ) -> Result<(), String> {
        result.map_err(|why| {
            format!("{}\n{why}\nbefore it:\n{}", readable(command), self.recent.about(command))
        })?;
        self.recent.note(command, expected);
        self.sent += 1;
        self.excepted += usize::from(exceptions::of(command).is_some());
        if expected.starts_with(b"-") {
            self.errors += 1;
        } else {
            self.used.insert(command[0].to_ascii_lowercase());
        }
        Ok(())
    }

    /// The commands of collections that Annulus offers, and that were never used with success.
    fn unused(&self, both: &mut Dialogue<'_>) -> Vec<String> {
        let categories = ["hash", "set", "sortedset", "list", "stream", "geo", "hyperloglog"];
        let names =
            categories.map(|it| servers::bulks(&both.candidate.ask(&words(&format!("ACL CAT {it}")))));
        let are_listed = names.iter().zip([10, 10, 10, 10, 10, 9, 2]).all(|(names, few)| names.len() > few);
        assert!(are_listed, "Annulus lists the commands of each type");
        let unused =
            names.concat().into_iter().filter(|name| !name.contains(&b'|') && !self.used.contains(name));
        let unused = unused.map(|name| String::from_utf8(name).unwrap());
        unused.filter(|name| !redis8::NOT_IN_VALKEY.contains(&name.as_str())).collect()
    }
}

#[test]
fn what_is_not_offered_says_so() {
    let annulus = Server::annulus();
    let mut connection = Connection::open(&annulus, 2);
    for (command, reason) in [
        ("PFDEBUG GETREG k", "debugging commands are not offered"),
        ("PFSELFTEST", "debugging commands are not offered"),
    ] {
        let reply = String::from_utf8(connection.ask(&words(command))).unwrap();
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
    let listed = servers::bulks(&Connection::open(&reference, 2).ask(&words("COMMAND LIST")));
    let names = listed.iter().map(|name| std::str::from_utf8(name).unwrap());
    let (mut offered, mut refused, mut unexplained) = (0, 0, Vec::new());
    let is_asked = |name: &&str| !INTERNAL.contains(name);
    for name in names.filter(|name| !name.contains('|')).filter(is_asked) {
        // A connection each, because some commands change or end theirs.
        let request = if name == "shutdown" { "shutdown abort" } else { name };
        let reply = Connection::open(&annulus, 2).ask(&words(request));
        match String::from_utf8(reply).unwrap() {
            reply if !reply.starts_with("-ERR unknown command") => offered += 1,
            reply if reply.starts_with(&format!("-ERR unknown command '{name}': ")) => refused += 1,
            _ => unexplained.push(name),
        }
    }
    println!("{offered} offered, {refused} refused with a reason");
    assert!(offered > 221 && refused > 6, "{offered} offered, {refused} refused");
    assert_eq!(unexplained, [""; 0], "give each a reason in src/command/unsupported.rs");
}
