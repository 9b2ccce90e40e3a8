//! Collections in backups and in the output of `inspect`.

use std::fs;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rustix::process::Signal;
use serde_json::{Value, json};
use support::harness::{Client, Process, Reply, StopOnDrop, wait_until};

use crate::cli::targets::{Scratch, assert_says, at};
use crate::cli::{Local, annulus, text};

/// What the stored backup `format-7.backup` has, too.
const CONTENTS: [&str; 13] = [
    "SET string value",
    "HSET hash a 1 b 2",
    "PEXPIREAT hash 9000000000000",
    "SADD set 3 1 2",
    "ZADD zset 1.5 a -inf b",
    "RPUSH list x y x",
    "XADD stream 1-1 f v",
    "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group ada STREAMS stream >",
    "XCLAIM stream group ada 0 1-1 TIME 1700000000000 RETRYCOUNT 3",
    "SELECT 9",
    "SADD set word",
    "SELECT 0",
];

/// Runs a command, and returns the words of its reply.
pub(super) fn said(client: &mut Client, line: &str) -> String {
    fn words(reply: Reply) -> String {
        match reply {
            Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Reply::Integer(number) => number.to_string(),
            Reply::List(items) => items.into_iter().map(words).collect::<Vec<_>>().join(" "),
            other => format!("{other:?}"),
        }
    }
    words(client.call(&line.split(' ').collect::<Vec<_>>()))
}

#[track_caller]
pub(super) fn assert_replies(client: &mut Client, expected: &[(&str, &str)]) {
    for (line, reply) in expected {
        assert_eq!(said(client, line), *reply, "{line}");
    }
}

#[track_caller]
fn run_all(client: &mut Client, lines: &[&str]) {
    for line in lines {
        let reply = said(client, line);
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

#[track_caller]
fn assert_contents(client: &mut Client) {
    let expected = [
        ("DBSIZE", "6"),
        ("GET string", "value"),
        ("HGETALL hash", "a 1 b 2"),
        ("PEXPIRETIME hash", "9000000000000"),
        ("SMEMBERS set", "1 2 3"),
        ("ZRANGE zset 0 -1 WITHSCORES", "b -inf a 1.5"),
        ("LRANGE list 0 -1", "x y x"),
        ("PTTL list", "-1"),
        ("XRANGE stream - +", "1-1 f v"),
        ("SELECT 9", "+OK"),
        ("SMEMBERS set", "word"),
        ("SELECT 0", "+OK"),
    ];
    assert_replies(client, &expected);
    let stream = said(client, "XINFO STREAM stream FULL");
    assert!(stream.contains("pending 1-1 ada 1700000000000 3"), "{stream}");
}

fn filled(arguments: &[&str]) -> (Process, Client) {
    let node = Process::start(arguments);
    let mut client = Client::connect(node.address);
    run_all(&mut client, &CONTENTS);
    (node, client)
}

/// Restores something into a new node, and connects to that.
#[track_caller]
fn restored(path: &str) -> (Process, Client) {
    let node = Process::start(&[]);
    assert_says(&at(&node, &["restore", path]), 0, "keys restored");
    let client = Client::connect(node.address);
    (node, client)
}

fn format_of(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).expect("it is there")[40..48]).into_owned()
}

#[test]
fn a_stored_backup_with_collections_is_restored() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/backups/format-7.backup");
    assert_eq!(format_of(file), "ANNULUS7");
    assert_contents(&mut restored(file).1);
}

#[test]
fn every_type_returns_from_a_file_a_pipe_and_the_directory_of_a_node() {
    let scratch = Scratch::new();
    let (mut node, mut client) = filled(&["--data-dir", &scratch.path("node"), "--durability", "always"]);
    run_all(&mut client, &["ACL SETUSER saver on >secret ~* +@read +cluster -@admin +acl|list +select"]);
    let as_saver = ["--user", "saver", "--password-file", &scratch.file("password", "secret")];
    assert_says(&at(&node, &[&["backup", &scratch.path("file")], &as_saver[..]].concat()), 5, "7 keys");
    scratch.file("piped", at(&node, &["backup", "-"]).stdout);
    run_all(&mut client, &["ACL SETUSER saver -capture"]);
    assert_says(
        &at(&node, &[&["backup", &scratch.path("torn")], &as_saver[..]].concat()),
        1,
        "needs +capture",
    );
    // A user that cannot read collections gets no backup without them.
    run_all(&mut client, &["ACL SETUSER saver -dumpblocks"]);
    assert_says(
        &at(&node, &[&["backup", &scratch.path("none"), "--allow-torn"], &as_saver[..]].concat()),
        1,
        "dumpblocks",
    );
    assert_says(&at(&node, &["get", "set", "-n", "9"]), 1, "holds a set");
    node.end(Signal::TERM);
    assert_says(&annulus(&["inspect", &scratch.path("node")]), 0, "hash: 1, list: 1, set: 2");
    assert_eq!(["file", "piped"].map(|name| format_of(&scratch.path(name))), ["ANNULUSA"; 2]);
    for name in ["file", "piped", "node"] {
        assert_contents(&mut restored(&scratch.path(name)).1);
    }
}

#[test]
fn an_incremental_backup_has_the_collections_that_have_changed() {
    let ((node, mut client), scratch) = (filled(&[]), Scratch::new());
    let back_up = || {
        let made = at(&node, &["backup", &scratch.path(""), "--incremental", "--json"]);
        let made: Value = serde_json::from_slice(&made.stdout).expect("JSON");
        (made["file"].as_str().expect("a path").to_owned(), made["written_bytes"].as_u64().expect("a number"))
    };
    let long = "v".repeat(100_000);
    run_all(&mut client, &[&format!("RPUSH long {long} {long}")]);
    back_up();
    assert_eq!(back_up().1, 0, "nothing has changed");
    run_all(&mut client, &["DEL zset string", "RPUSH string element", "SET set text", "PERSIST hash"]);
    assert!(back_up().1 < 10_000);
    run_all(&mut client, &[&format!("LSET long 1 {}w", &long[1..])]);
    let (_node, mut restored) = restored(&back_up().0);
    let expected =
        [("EXISTS zset", "0"), ("LPOP string", "element"), ("GET set", "text"), ("TTL hash", "-1")];
    assert_replies(&mut restored, &expected);
    assert!(said(&mut restored, "LINDEX long 1").ends_with("vw"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_collection_above_the_limit_of_requests_is_restored_in_parts_that_do_not_stay() {
    let ((source, mut client), scratch) = (filled(&[]), Scratch::new());
    let elements: Vec<String> = (0..40).map(|number| format!("{number:20000}").replace(' ', "0")).collect();
    run_all(&mut client, &["SELECT 9", &format!("RPUSH long {}", elements.join(" ")), "EXPIRE long 5000"]);
    assert_says(&at(&source, &["backup", &scratch.path("file")]), 0, "8 keys");
    let cluster = Local::start();
    assert_eq!(cluster.run(&["cluster", "settings", "value-max", "100KiB"]).0, 0);
    let mut target = Client::connect(cluster.target.parse().expect("an address"));
    let counts = |more: &[&str]| {
        let told = cluster.json(&[&["restore", &scratch.path("file")], more].concat());
        [told["restored"].as_u64(), told["kept"].as_u64()]
            .map(|count| count.unwrap_or_else(|| panic!("{told}")))
    };
    assert_eq!(counts(&[]), [8, 0]);
    run_all(&mut target, &["HSET hash c 3", "SELECT 9", "LPOP long"]);
    assert_eq!(counts(&[]), [0, 8]);
    assert_eq!(said(&mut target, "LLEN long"), "39");
    assert_eq!(counts(&["--replace"]), [8, 0]);
    assert_eq!(cluster.run(&["backup", &scratch.path("again")]).0, 0);
    let (_node, mut again) = restored(&scratch.path("again"));
    assert_contents(&mut again);
    let expiry = said(&mut client, "PEXPIRETIME long");
    assert_replies(&mut again, &[("SELECT 9", "+OK"), ("DBSIZE", "2"), ("PEXPIRETIME long", &expiry)]);
    assert!(said(&mut again, "LRANGE long 0 -1") == elements.join(" "));
}

#[test]
fn a_list_that_never_rests_is_saved_as_it_was_at_one_moment() {
    // More than two replies hold.
    const ELEMENTS: usize = 1700;
    const BOTH_ENDS: &str =
        "for at = -1, 0 do redis.call('LSET', KEYS[1], at, ARGV[1] .. ('v'):rep(10000)) end";
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    let element = |number: usize| format!("{number:08}{}", "v".repeat(10_000));
    let mut client = Client::connect(node.address);
    (0..ELEMENTS).for_each(|number| _ = client.call(&["RPUSH", "list", &element(number)]));
    let (stop, turns) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let _stops = StopOnDrop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let turn = (turns.fetch_add(1, Ordering::Relaxed) % 1_000_000).to_string();
                assert_eq!(
                    client.call(&["EVAL", BOTH_ENDS, "1", "list", &format!("{turn:0>8}")]),
                    Reply::Null
                );
                // The list changes at a rate that a backup without optimization can follow.
                #[expect(clippy::disallowed_methods, reason = "it sets the pace of a load")]
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        wait_until("the list changes", || turns.load(Ordering::Relaxed) > 1);
        assert_says(&at(&node, &["backup", &scratch.path("file")]), 0, "1 keys");
    });
    let (_node, mut restored) = restored(&scratch.path("file"));
    let Reply::List(list) = restored.call(&["LRANGE", "list", "0", "-1"]) else { panic!("it is a list") };
    assert!(list.len() == ELEMENTS && list[0] == list[ELEMENTS - 1], "both ends change together");
    assert!((1..ELEMENTS - 1).all(|number| list[number] == Reply::bulk(element(number))));
}

#[test]
fn inspect_prints_the_elements_of_collections() {
    let ((node, _), scratch) = (filled(&[]), Scratch::new());
    let file = scratch.path("file");
    assert_says(&at(&node, &["backup", &file]), 0, "7 keys");
    let summary: Value =
        serde_json::from_slice(&annulus(&["inspect", &file, "--json"]).stdout).expect("JSON");
    assert_eq!(
        summary["types"],
        json!({ "string": 1, "hash": 1, "set": 2, "zset": 1, "list": 1, "stream": 1 })
    );
    let dumped = text(&annulus(&["inspect", &file, "--dump"]));
    let lines: Vec<Value> = dumped.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    let line = |key: &str| lines.iter().find(|line| line["key"] == key).expect("it is there");
    let zset =
        json!({ "key": "zset", "type": "zset", "value": [["b", "-inf"], ["a", "1.5"]], "expires_ms": null });
    assert_eq!((line("zset"), &line("list")["value"]), (&zset, &json!(["x", "y", "x"])));
    assert_eq!(line("stream")["value"]["groups"][0]["consumers"][0]["name"], "ada");
    let target = Process::start(&[]);
    let mut client = Client::connect(target.address);
    run_all(&mut client, &["RPUSH list old"]);
    client
        .send(&[annulus(&["inspect", &file, "--commands"]).stdout, b"SELECT 0\r\nPING\r\n".into()].concat());
    let mut replies =
        std::iter::repeat_with(|| client.reply()).take_while(|it| *it != Reply::Simple("PONG".into()));
    assert_eq!(replies.find(|reply| matches!(reply, Reply::Error(_))), None);
    assert_contents(&mut client);
}

#[test]
fn dump_and_restore_copy_a_key_and_refuse_wrong_payloads() {
    let (_node, mut client) = filled(&[]);
    for key in ["string", "hash", "set", "zset", "list", "stream"] {
        let Reply::Bulk(payload) = client.call(&["DUMP", key]) else { panic!("{key} exists") };
        let mut restore = |payload: &[u8], more: &str| {
            let more = more.split(' ').skip(1).map(str::as_bytes);
            client.call(
                &[&b"RESTORE"[..], b"copy", b"5000", payload].into_iter().chain(more).collect::<Vec<_>>(),
            )
        };
        assert!(restore(&payload[2..], " REPLACE").error().contains("checksum"));
        if key != "string" {
            // Two bytes as a hash, in the format of Annulus.
            let mut cut = [&payload[..2], &[1, 0x01, 0xA0]].concat();
            cut.extend(xxhash_rust::xxh3::xxh3_64(&cut).to_le_bytes());
            assert_eq!(restore(&cut, " REPLACE").error(), "ERR Bad data format", "{key}");
        }
        assert_eq!(restore(&payload, " REPLACE IDLETIME 5"), Reply::ok());
        assert!(restore(&payload, "").error().starts_with("BUSYKEY"));
        assert_eq!(restore(&payload, " FREQ 1 IDLETIME 1").error(), "ERR syntax error");
        assert_eq!(client.call(&["DUMP", "copy"]), Reply::Bulk(payload));
        assert!(matches!(client.call(&["PTTL", "copy"]), Reply::Integer(1..=5000)));
    }
    assert_replies(
        &mut client,
        &[("DUMP none", "null"), ("RESTOREPARTS KEEP 0 new none", "-ERR no such key")],
    );
    assert!(said(&mut client, "DUMPBLOCKS hash 0 1 short").contains("digests of 8 bytes"));
}
