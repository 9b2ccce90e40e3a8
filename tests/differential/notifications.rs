//! The keyspace notifications of random commands, transactions and scripts, compared with those of Valkey.

use std::collections::BTreeSet;

use crate::differential::exceptions::{self, is};
use crate::differential::programs::Programs;
use crate::differential::scripts::{for_reference, is_in_valkey};
use crate::differential::servers::{Connection, Reference, Server, bulks};
use crate::differential::{
    PROGRAM_ONE_IN, REFILL_ONE_IN, dialogues, is_comparable, readable, setting, words,
};

type Command = Vec<Vec<u8>>;

/// Draws of a run, unless the environment says otherwise.
const DRAWS: u64 = 1_000;
const ELEMENTS_MAX: usize = 20;

/// A connection that writes, and one that hears all events.
struct Watched {
    client: Connection,
    subscriber: Connection,
}

impl Watched {
    fn new(server: &Server) -> Self {
        let (mut client, mut subscriber) = (Connection::open(server, 2), Connection::open(server, 3));
        assert_eq!(client.ask(&words("CONFIG SET notify-keyspace-events KEAn")), b"+OK\r\n");
        subscriber.ask(&words("PSUBSCRIBE *"));
        Self { client, subscriber }
    }

    /// The channel and the content of the next message.
    fn next(&mut self) -> [String; 2] {
        let parts = bulks(&self.subscriber.receive());
        [2, 3].map(|part| parts[part].escape_ascii().to_string())
    }

    /// All messages so far, where all messages have one order.
    fn all(&mut self) -> Vec<[String; 2]> {
        self.client.ask(&words("PUBLISH end end"));
        std::iter::repeat_with(|| self.next()).take_while(|[channel, _]| channel != "end").collect()
    }
}

/// Whether a program has a command whose events are known to differ.
fn differs(program: &[Command], is_ring: bool) -> bool {
    program.iter().any(|command| {
        let has = |name| command.iter().any(|word| is(word, name));
        let has_key = |name| command.get(1).is_some_and(|key| is(key, name));
        let repeats_a_word = command.iter().collect::<BTreeSet<_>>().len() < command.len();
        // Valkey keeps a key that MSETEX writes with a time in the past until somebody looks.
        has("msetex") && (has("exat") || has("pxat") || has("keepttl"))
            // Valkey announces BITFIELD by its single writes, and Annulus by the value that they leave.
            || has("bitfield")
            // Valkey announces another key if that of HSETEX is named like a condition.
            || has("hsetex") && ["nx", "xx", "fnx", "fxx"].into_iter().any(has_key)
            // A ring writes a key once that MSET names twice.
            || is_ring && has("mset") && repeats_a_word
    })
}

fn draw(programs: &mut Programs, is_ring: bool) -> Vec<Command> {
    let generator = &mut programs.commands;
    if generator.random.u8(..REFILL_ONE_IN) == 0 {
        return generator.refill();
    }
    if generator.random.u8(..PROGRAM_ONE_IN) == 0 {
        return programs.program();
    }
    let command = generator.command();
    let is_offered = is_in_valkey(&command) && (!is_ring || exceptions::is_clustered(&command));
    let suits = is_offered && is_comparable(Reference::Valkey9, &command) && !dialogues::is_needed(&command);
    if suits { vec![command] } else { Vec::new() }
}

/// The database and the key that a message is about.
fn subject([channel, content]: &[String; 2]) -> (String, String) {
    let (kind, name) = channel.split_once("__:").unwrap();
    let (kind, database) = kind.split_once('@').unwrap();
    (database.to_owned(), if kind == "__keyspace" { name } else { content }.to_owned())
}

fn compare(start: fn() -> Server, is_ring: bool) {
    if !support::needs::Need::Valkey.is_met() {
        return;
    }
    let servers = [Server::reference(Reference::Valkey9), start()];
    let [mut reference, mut candidate] = servers.each_ref().map(Watched::new);
    let seed = setting("DIFFERENTIAL_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("DIFFERENTIAL_SEED={seed}");
    let (mut programs, mut channels) =
        (Programs::new(Reference::Valkey9, seed, ELEMENTS_MAX), BTreeSet::new());
    for _ in 0..setting("DIFFERENTIAL_COMMANDS").unwrap_or(DRAWS) {
        let program = draw(&mut programs, is_ring);
        if program.is_empty() || differs(&program, is_ring) {
            continue;
        }
        for command in &program {
            reference.client.ask(&for_reference(Reference::Valkey9, command));
            candidate.client.ask(command);
        }
        let mut expected = reference.all();
        // A ring orders only the events of each key. One too many shows in the next comparison.
        let mut actual =
            if is_ring { expected.iter().map(|_| candidate.next()).collect() } else { candidate.all() };
        if is_ring {
            expected.sort_by_key(subject);
            actual.sort_by_key(subject);
        }
        let shown: Vec<_> = program.iter().map(|command| readable(command)).collect();
        assert_eq!(actual, expected, "seed {seed}: {shown:#?}");
        channels.extend(
            expected.into_iter().map(|[channel, _]| channel).filter(|it| it.starts_with("__keyevent")),
        );
    }
    assert!(channels.len() > 20, "the sequence has many kinds of events: {channels:?}");
}

#[test]
fn every_event_is_that_of_valkey() {
    compare(Server::annulus, false);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_event_through_a_mirror_is_that_of_valkey() {
    compare(Server::mirror, false);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_event_through_a_ring_is_that_of_valkey() {
    compare(Server::cluster, true);
}
