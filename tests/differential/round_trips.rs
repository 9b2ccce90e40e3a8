//! The tools that copy and compare keys need few commands and round trips, and lose no key by that.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use annulus_testbed::{Direction, relay};
use support::harness::Reply;
use support::mocks::serve;
use support::scratch::Scratch;

use crate::differential::moving::run_on as run;
use crate::differential::servers::Server;

#[track_caller]
fn annulus(arguments: &[&str], code: i32) -> String {
    let output = crate::cli::annulus(arguments);
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn address(server: &Server) -> String {
    server.address().to_string()
}

#[track_caller]
fn verify(a: &Server, b: &Server, code: i32) -> String {
    annulus(&["verify", &address(a), &address(b), "--lag", "0"], code)
}

fn calls(server: &Server, command: &str) -> u64 {
    let line = server.client().info_text(&format!("cmdstat_{command}"));
    line.map_or(0, |line| line.split(['=', ',']).nth(1).unwrap().parse().unwrap())
}

/// A node with strings, sets and hashes in three databases, and a long list in each.
fn filled() -> Server {
    let server = Server::annulus();
    let fill = "for n = 1, 900 do
        redis.call('SELECT', n % 3) redis.call('SET', 'string' .. n, n, 'PXAT', 4102444800000 + n)
        redis.call('SADD', 'set' .. n, n, 'other') redis.call('HSET', 'hash' .. n, 'field', n)
        redis.call('RPUSH', 'list', string.rep('x', 300) .. n)
    end";
    assert!(!matches!(server.client().call(&["EVAL", fill, "0"]), Reply::Error(_)));
    server
}

#[test]
fn a_verification_reads_each_key_once_and_finds_a_single_one_of_either_side() {
    const KEYS: u64 = 12_000;
    let [a, b] = &[Server::annulus(), Server::annulus()];
    for server in [a, b] {
        server.client().set_all((0..KEYS).map(|number| format!("key:{number}")), &["value"], 1000);
    }
    verify(a, b, 0);
    assert_eq!([a, b].map(|server| calls(server, "type")), [0, KEYS]);
    assert_eq!(calls(a, "exists"), 0);
    run(a, "DEL key:7; SET key:8 other; SELECT 9; SET alone 1");
    run(b, "DEL key:9; SELECT 15; SET lonely 1");
    let said = verify(a, b, 3);
    assert!(calls(a, "exists") < KEYS / 100);
    for words in ["5 differ", "key:7", "key:8", "key:9", "alone", "lonely"] {
        assert!(said.contains(words), "{words} is not in {said}");
    }
}

#[test]
fn a_verification_tells_each_type_from_each_other_one_and_from_no_key() {
    let writes =
        ["SET {} ", "RPUSH {} 1", "SADD {} 1", "ZADD {} 1 1", "HSET {} 1 1", "XADD {} 1-1 1 1", "DEL {}"];
    let [a, b] = &[Server::annulus(), Server::annulus()];
    let write = |server: &Server, line: &str, key: &str| {
        let reply = server.client().call(&line.replace("{}", key).split(' ').collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{line}");
    };
    for (one, in_a) in writes.iter().enumerate() {
        for (other, in_b) in writes.iter().enumerate() {
            let key = format!("{one}{other}");
            write(a, in_a, &key);
            write(b, in_b, &key);
        }
    }
    let said = verify(a, b, 3);
    for words in ["42 differ", "string in A, list in B", "stream in A, string in B", "only in A", "only in B"]
    {
        assert!(said.contains(words), "{words} is not in {said}");
    }
}

#[test]
fn a_verification_lists_long_names_in_shorter_pages_and_misses_none() {
    let [a, b] = &[Server::annulus(), Server::annulus()];
    let name = "n".repeat(30_000);
    for server in [a, b] {
        server.client().set_all((0..600).map(|number| format!("{number}{name}")), &[&name], 10);
    }
    assert!(verify(a, b, 0).contains("600 keys in A, 600 in B"));
}

/// The address of a slow link to a server, and the number of times that requests have crossed it.
fn slow_link(server: &Server) -> (String, Arc<AtomicUsize>) {
    let crossings = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&crossings);
    let count = move |direction: Direction, _| {
        if direction == Direction::There {
            counted.fetch_add(1, Ordering::Relaxed);
        }
    };
    let to = server.address();
    (serve(move |_, near| relay(near, to, Duration::from_millis(5), count)).to_string(), crossings)
}

#[test]
fn a_backup_over_a_slow_link_asks_for_many_pages_at_once() {
    let scratch = Scratch::new();
    let backup = scratch.path("backup");
    let [source, target] = &[Server::annulus(), Server::annulus()];
    source.client().set_all((0..2000).map(|number| format!("key:{number}")), &[&"v".repeat(10_000)], 100);
    let (link, crossings) = slow_link(source);
    annulus(&["backup", &backup, "--target", &link], 0);
    let crossings = crossings.load(Ordering::Relaxed);
    assert!(crossings < 50, "{crossings} round trips for over 100 pages");
    annulus(&["restore", &backup, "--target", &address(target)], 0);
    assert!(verify(source, target, 0).contains("2000 keys in A, 2000 in B"));
}

#[test]
fn a_restoration_selects_a_database_once_for_many_keys() {
    let scratch = Scratch::new();
    let backup = scratch.path("backup");
    let source = filled();
    let target = Server::annulus();
    annulus(&["backup", &backup, "--target", &address(&source)], 0);
    annulus(&["restore", &backup, "--target", &address(&target)], 0);
    let selections = calls(&target, "select");
    assert!((2..20).contains(&selections), "{selections}");
    verify(&source, &target, 0);
}

#[test]
fn an_import_is_whole_with_or_without_room_for_its_decoded_keys() {
    let scratch = Scratch::new();
    let file = scratch.path("dump.rdb");
    let source = filled();
    annulus(&["export", &file, "--for", "valkey9", "--target", &address(&source)], 0);
    // The limit of files, in blocks of 512 bytes, has room for the RDB file but not for its decoded keys.
    let blocks = std::fs::metadata(&file).unwrap().len() / 512 + 1;
    for prelude in ["true", "export TMPDIR=$TMPDIR/missing", &format!("ulimit -f {blocks}")] {
        let target = Server::annulus();
        let output = Command::new("sh")
            .args(["-c", &format!("{prelude}; exec \"$@\""), "sh", env!("CARGO_BIN_EXE_annulus")])
            .args(["import", &file, "--target", &address(&target)])
            .env("TMPDIR", &scratch.0)
            .output()
            .unwrap();
        assert!(output.status.success(), "{prelude}: {output:?}");
        verify(&source, &target, 0);
        assert_eq!(scratch.0.read_dir().unwrap().count(), 1, "no temporary file is left");
    }
}
