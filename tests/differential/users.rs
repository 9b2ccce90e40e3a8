//! Random users with random rules: a reference and Annulus must allow them the same.

use fastrand::Rng;

use crate::differential::commands::Generator;
use crate::differential::exceptions::is;
use crate::differential::readable;
use crate::differential::scripts::for_reference;
use crate::differential::servers::{Connection, Reference, Server};
use crate::differential::setting;
use crate::differential::valkey::refuse_alike;

const USERS: usize = 200;
const COMMANDS_A_USER: usize = 100;
/// More commands than this must be allowed, and as many forbidden. Some seeds need further users for that.
const VERDICTS_MIN: usize = 1000;

/// Names of commands and categories; some of them Redis alone offers.
const COMMANDS: &[&str] = &[
    "get",
    "set",
    "mget",
    "mset",
    "del",
    "incr",
    "append",
    "getex",
    "copy",
    "rename",
    "bitop",
    "object",
    "client",
    "memory",
    "expire",
    "ttl",
    "scan",
    "keys",
    "lpush",
    "debug",
    "sort",
    "hset",
    "xgroup",
    "xgroup|create",
    "xinfo",
    "xinfo|stream",
    "@hash",
    "@set",
    "@sortedset",
    "@stream",
    "@blocking",
    "object|encoding",
    "client|getname",
    "memory|usage",
    "client|kill",
    "select|0",
    "config|get",
    "@read",
    "@write",
    "@string",
    "@keyspace",
    "@bitmap",
    "@fast",
    "@slow",
    "@dangerous",
    "@connection",
    "@admin",
    "@list",
    "@all",
];

const KEYS: &[&str] = &[
    "~*",
    "~a*",
    "~b",
    "%R~c*",
    "%W~c*",
    "%RW~number",
    "%R~*",
    "%W~*",
    "~?",
    "~[a-c]",
    "allkeys",
    "%R~*:1",
    "%W~*:[12]",
    "~*:2",
];

const OTHERS: &[&str] =
    &["allcommands", "nocommands", "resetkeys", "on", "off", "nopass", "&ch*", "clearselectors", "reset"];

fn permission(random: &mut Rng) -> String {
    let of = |random: &mut Rng, choices: &[&str]| choices[random.usize(..choices.len())].to_owned();
    match random.u8(..10) {
        0..=2 => of(random, KEYS),
        3 | 4 => format!("-{}", of(random, COMMANDS)),
        _ => format!("+{}", of(random, COMMANDS)),
    }
}

fn rule(random: &mut Rng) -> String {
    match random.u8(..20) {
        0 => OTHERS[random.usize(..OTHERS.len())].to_owned(),
        1 | 2 => {
            let rules: Vec<String> = (0..random.usize(1..4)).map(|_| permission(random)).collect();
            format!("({})", rules.join(" "))
        }
        _ => permission(random),
    }
}

fn words(parts: &[&str]) -> Vec<Vec<u8>> {
    parts.iter().map(|part| part.as_bytes().to_vec()).collect()
}

/// Whether a command with movable keys is malformed. It fails whatever a server takes for its keys.
fn has_no_certain_keys(connection: &mut Connection, command: &[Vec<u8>]) -> bool {
    let info = connection.ask(&[b"COMMAND".to_vec(), b"INFO".to_vec(), command[0].clone()]);
    String::from_utf8_lossy(&info).contains("movablekeys") && connection.ask(command).starts_with(b"-ERR ")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn users_may_do_what_they_may_on_the_reference() {
    Reference::installed().into_iter().for_each(compare_users);
}

fn compare_users(kind: Reference) {
    let server = Server::reference(kind);
    let annulus = Server::annulus();
    let seed = setting("DIFFERENTIAL_SEED").unwrap_or_else(|| fastrand::u64(..));
    println!("DIFFERENTIAL_SEED={seed}");
    let (mut reference, mut candidate) = (Connection::open(&server, 2), Connection::open(&annulus, 2));
    let elements_max = usize::from(kind == Reference::Valkey9);
    let (mut random, mut generator) = (Rng::with_seed(seed), Generator::new(seed, elements_max));
    let (mut allowed, mut forbidden) = (0_usize, 0);
    for number in 0..2 * USERS {
        if number >= USERS && allowed.min(forbidden) > VERDICTS_MIN {
            break;
        }
        let name = format!("user:{number}");
        let mut rules = Vec::new();
        for _ in 0..random.usize(1..12) {
            let rule = rule(&mut random);
            let command = words(&["ACL", "SETUSER", &name, &rule]);
            let (expected, actual) = (reference.ask(&command), candidate.ask(&command));
            assert_eq!(
                actual.escape_ascii().to_string(),
                expected.escape_ascii().to_string(),
                "seed {seed}: {rule} behind {rules:?}"
            );
            rules.push(rule);
        }
        for _ in 0..COMMANDS_A_USER {
            let command = generator.command();
            // Redis has no such command. Valkey lets a user compare a value that the user may not read.
            let compares = |word: &Vec<u8>| ["ifne", "ifdeq", "ifdne"].iter().any(|option| is(word, option));
            if for_reference(Reference::Redis7, &command) != command || command.iter().any(compares) {
                continue;
            }
            // An IFEQ without its value is a syntax error, before which only Annulus asks for the right to read.
            if command.len() > 3 && is(&command[0], "set") && is(&command[command.len() - 1], "ifeq") {
                continue;
            }
            // Valkey lets a user who may only read a hash remove its fields with HGETEX, and it does not check the
            // key of a PFMERGE without sources.
            if is(&command[0], "hgetex") || is(&command[0], "pfmerge") && command.len() == 2 {
                continue;
            }
            let command = [words(&["ACL", "DRYRUN", &name]), command].concat();
            let (expected, actual) = (reference.ask(&command), candidate.ask(&command));
            allowed += usize::from(expected.starts_with(b"+"));
            forbidden += usize::from(expected.starts_with(b"$"));
            // Subcommands have an arity of their own in Redis, which Annulus checks when they run.
            // For Redis 7.0 an empty key matches no pattern, not even `*`.
            let same = expected == actual
                || expected.starts_with(b"-")
                || expected.ends_with(b"the '' key\r\n")
                || refuse_alike(&expected, &actual)
                || has_no_certain_keys(&mut candidate, &command[3..]);
            assert!(
                same,
                "seed {seed}: {}\nreference: {}\nAnnulus:   {}\nrules: {rules:?}",
                readable(&command),
                expected.escape_ascii(),
                actual.escape_ascii()
            );
        }
    }
    println!("{allowed} allowed, {forbidden} forbidden");
    assert!(allowed.min(forbidden) > VERDICTS_MIN, "the rules are neither too wide nor too narrow");
}
