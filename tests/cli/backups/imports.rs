//! Collections in the files and payloads of Redis and Valkey.
//!
//! Valkey 9.1 wrote `collections.rdb`, with two elements in a node of a list or stream. Encodings that it no longer
//! writes are spelled out here.

use support::harness::{Client, Process, Reply};

use super::collections::{assert_replies, said};
use crate::cli::targets::{Scratch, assert_says, at};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/backups/collections.rdb");

#[test]
fn the_collections_of_valkey_are_imported() {
    let node = Process::start(&[]);
    assert_says(&at(&node, &["import", FILE]), 0, "keys restored");
    let mut client = Client::connect(node.address);
    let numbers = "0 127 128 -1 -4096 4095 4096 -32768 32768 -8388608 8388608 -2147483648 2147483648 \
                   -9223372036854775808 007";
    let lengths =
        [0, 63, 64, 125, 126, 4095, 4096, 16377, 16378, 16379, 30000].map(|length| "x".repeat(length));
    assert!(said(&mut client, "LRANGE lengths 0 -1") == lengths.join(" "));
    let expected = [
        ("LRANGE numbers 0 -1", numbers),
        ("HGETALL hash", "b 2 a one"),
        ("PEXPIRETIME hash", "9000000000000"),
        ("HGETALL table", "f v"),
        ("SMEMBERS integers", "-3 5 70000"),
        ("SMEMBERS words", "x"),
        ("SMEMBERS table-set", "x"),
        ("ZRANGE scores 0 -1 WITHSCORES", "low -inf half 1.5 three 3 high 1e+300"),
        ("ZRANGE skiplist 0 -1 WITHSCORES", "a 0.1 b inf"),
        ("XRANGE events - +", "1-1 a 1 2-0 b 3 c 4 3-0 a 5"),
        ("XPENDING events workers", "2 1-1 2-0 ada 1 bob 1"),
        ("XREADGROUP GROUP workers eve STREAMS events >", "events 3-0 a 5"),
        ("TYPE drained", "+stream"),
        ("HMGET session token name", "t n"),
        ("HPERSIST session FIELDS 2 token name", "1 -1"),
    ];
    assert_replies(&mut client, &expected);
    let stream = said(&mut client, "XINFO STREAM events FULL");
    for part in ["max-deleted-entry-id 1-2 entries-added 4", "2-0 bob 1700000000000 7"] {
        assert!(stream.contains(part), "{part} in {stream}");
    }
    assert_replies(&mut client, &[("DEL session", "1")]);
    assert_says(&at(&node, &["import", FILE, "--drop-field-expiry"]), 0, "1 keys restored");
    let expected =
        [("HTTL session FIELDS 2 token name", "-1 -1"), ("SELECT 3", "+OK"), ("LPOP numbers", "three")];
    assert_replies(&mut client, &expected);
}

/// A string with its length.
fn string(bytes: &[u8]) -> Vec<u8> {
    [&(0x4000 | bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// A ziplist of encoded elements. The links that lead backwards are 0.
fn ziplist(elements: &[&[u8]]) -> Vec<u8> {
    let body: Vec<u8> = elements.iter().flat_map(|element| [&[0], *element].concat()).collect();
    string(
        &[&(body.len() as u64 + 11).to_le_bytes()[..], &[elements.len() as u8, 0], &body, b"\xFF"].concat(),
    )
}

/// A listpack of short encoded elements.
fn listpack(elements: &[&[u8]]) -> Vec<u8> {
    let body: Vec<u8> =
        elements.iter().flat_map(|element| [*element, &[element.len() as u8]].concat()).collect();
    string(&[&(body.len() as u32 + 7).to_le_bytes()[..], &[elements.len() as u8, 0], &body, b"\xFF"].concat())
}

fn file(keys: &[u8]) -> Vec<u8> {
    [b"REDIS0012", keys, b"\xFF\0\0\0\0\0\0\0\0"].concat()
}

/// A stream of Redis 5 with the entry 5-0, which is pending in a group.
fn first_stream() -> Vec<u8> {
    let id = (5_u128 << 64).to_be_bytes();
    let node = listpack(&[&[1], &[0], &[1], b"\x81f", &[0], &[2], &[0], &[0], b"\x81v", &[4]]);
    let time = 77_u64.to_le_bytes();
    let group = [&b"\x01g\x05\0\x01"[..], &id, &time, b"\x02\x01\x01c", &time, b"\x01", &id].concat();
    [&[1], &string(&id)[..], &node, b"\x01\x05\0\x01", &group].concat()
}

#[test]
fn the_encodings_of_earlier_and_later_servers_are_imported() {
    let integers: [&[u8]; 6] =
        [b"\xFD", b"\xFE\xFF", b"\xC0\0\x80", b"\xF0\0\0\x80", b"\xD0\x01\0\0\0", b"\xE0\x02\0\0\0\0\0\0\0"];
    let (passed, future) = (b"\x01", b"\xF4\0\0\0\0\0\0\0\x01");
    let expiring = listpack(&[b"\x81a", &[1], passed, b"\x81b", &[2], future, b"\x81c", &[3], &[0]]);
    let cases: [(u8, Vec<u8>, &str, &str); 12] = [
        (1, b"\x02\x01a\xC0\x07".into(), "LRANGE k 0 -1", "a 7"),
        (3, b"\x02\x01a\x032.5\x01b\xFF".into(), "ZRANGE k 0 -1 WITHSCORES", "b -inf a 2.5"),
        (9, string(b"\x02\x01a\x01\x02x..\x01b\xFE\x01\0\0\0\0y\xFF"), "HGETALL k", "a x b y"),
        (10, ziplist(&integers), "LRANGE k 0 -1", "12 -1 -32768 -8388608 1 2"),
        (12, ziplist(&[b"\x01a", b"\x031.5", b"\x01b", b"\xF2"]), "ZRANGE k 0 -1 WITHSCORES", "b 1 a 1.5"),
        (13, ziplist(&[b"\x40\x01f", b"\x80\0\0\0\x01v"]), "HGETALL k", "f v"),
        (14, [vec![2], ziplist(&[b"\x01a"]), ziplist(&[b"\x01b"])].concat(), "LRANGE k 0 -1", "a b"),
        (
            15,
            first_stream(),
            "XINFO GROUPS k",
            "name g consumers 1 pending 1 last-delivered-id 5-0 entries-read 1 lag 0",
        ),
        (24, b"\x09\0\0\0\0\0\0\0\x02\x01\x01a\x011\0\x01b\x012".into(), "HGETALL k", "b 2"),
        (25, [vec![0; 8], expiring].concat(), "HGETALL k", "b 2 c 3"),
        (30, listpack(&[&[7], b"\x81x", &[5]]), "HGETALL k", "a x b 5"),
        (32, b"\x07\x01y\x01z".into(), "HGETALL k", "a y b z"),
    ];
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    let template = b"\xF2\x07\x02\x01a\x01b".to_vec();
    let keys = cases.iter().flat_map(|(kind, value, ..)| [&[*kind, 0xC0, *kind], &value[..]].concat());
    // A collection without elements is no key, and its expiry time is not that of the next one.
    let empty = b"\xFC\x01\0\0\0\0\0\0\0\x02\x01e\0".to_vec();
    let path = scratch.file("dump.rdb", file(&[template, empty, keys.collect()].concat()));
    assert_says(&at(&node, &["import", &path, "--drop-field-expiry"]), 0, "12 keys restored");
    let mut client = Client::connect(node.address);
    for (kind, _, line, expected) in cases {
        assert_eq!(said(&mut client, &line.replace(" k", &format!(" {kind}"))), expected, "{kind}");
    }
}

#[test]
fn wrong_collections_are_refused_before_anything_is_written() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    for (kind, value) in [
        (2, b"\x02\x01a\x01a".into()),
        (3, b"\x01\x01a\xFD".into()),
        (11, string(b"\x02\0\0\0\xFF\xFF\xFF\xFF\x01\0")),
        (13, ziplist(&[b"\x01f"])),
        (16, listpack(&[b"\xF0\xFF\xFF\xFF\x7F", &[1]])),
        (20, b"\xC3\x02\x81\0\0\0\x10\0\0\0\0\0a".into()),
    ] {
        let path = scratch.file("dump.rdb", file(&[b"\0\x01s\x01v", &[kind, 1, b'k'][..], &value].concat()));
        assert_says(&at(&node, &["import", &path]), 1, "damaged");
    }
    assert_eq!(Client::connect(node.address).call(&["DBSIZE"]), Reply::Integer(0));
}

#[test]
fn restore_takes_the_payloads_of_valkey() {
    let hash = b"\x10\x14\x14\0\0\0\x04\0\x81b\x02\x02\x01\x81a\x02\x83one\x04\xffP\0\xac\x18\x97-\x80z4=";
    let expiring =
        b"\x16\x02\x05token\x01t\0\x90\xcdy/\x08\0\0\x04name\x01n\xff\xff\xff\xff\xff\xff\xff\xffP\0\
                     \xdfzjK}\x88v\x17";
    let node = Process::start(&[]);
    let mut client = Client::connect(node.address);
    let mut restore = |payload: &[u8]| client.call(&[b"RESTORE", &b"key"[..], b"0", payload]);
    assert!(restore(&hash[1..]).error().contains("checksum"));
    assert_eq!(restore(hash), Reply::ok());
    assert_eq!(said(&mut client, "HGETALL key"), "b 2 a one");
    assert_eq!(client.call(&[b"RESTORE", &b"session"[..], b"0", expiring]), Reply::ok());
    assert_eq!(said(&mut client, "HPEXPIRETIME session FIELDS 2 token name"), "9000000000000 -1");
}

#[test]
fn an_import_names_what_it_leaves_out() {
    let (scratch, node) = (Scratch::new(), Process::start(&["--value-max", "1MiB"]));
    let long = [&[0x80][..], &(2_u32 << 20).to_be_bytes(), &vec![b'x'; 2 << 20]].concat();
    let parts: [&[u8]; 8] = [
        b"\xF5",
        &string(b"#!lua name=billing\nreturn"),
        // The id of the module ReJSON-RL.
        b"\xF7\x81\x45\xE2\x52\x38\xDF\x91\x2C\x03\0",
        b"\0\x04kept\x01v\x07\x08document\x01\0",
        b"\xFE\x02\0\x06report",
        &long,
        b"\xFE\x14\0\x03far\x01v",
        b"\xFA\x03lua\x08return 1",
    ];
    let path = scratch.file("dump.rdb", file(&parts.concat()));
    let output = at(&node, &["import", &path]);
    for line in [
        "1 keys restored, 1 exceed",
        "missing, string above --value-max: \"report\" of database 2\n",
        "left out, value of a module: \"document\"\n",
        "left out, database 20: \"far\" of database 20\n",
        "missing, library of functions \"billing\": ",
        "passed over, data of a module: \"ReJSON-RL\"\n",
        "passed over, loaded script: 1\n",
    ] {
        assert_says(&output, 5, line);
    }
    assert_says(&at(&node, &["import", &path, "--json"]), 5, "\"report\"");
    for form in ["--dump", "--commands"] {
        assert_says(&crate::cli::annulus(&["inspect", &path, form]), 5, "left out, value of a module");
    }
    Client::connect(node.address).call(&["SCRIPT", "LOAD", "return 1"]);
    assert_says(&at(&node, &["backup", &scratch.path("backup")]), 0, "1 loaded scripts");
}

#[test]
fn keys_whose_times_an_old_import_still_holds_are_restored_only_in_part() {
    let (scratch, node) = (Scratch::new(), Process::start(&[]));
    let position = [&b"\0"[..], &string(b"annulus:follow:0"), &string(b"following - 0 0 true")].concat();
    let path = scratch.file("dump.rdb", file(&position));
    assert_says(&at(&node, &["import", &path]), 5, "do not expire until `annulus import --finish`");
}
