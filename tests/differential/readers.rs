//! Real servers read the files and payloads of Annulus, with values at the boundaries of their encodings.

use std::process::{Command, Output};

use support::harness::{Client, Reply, wait_until};
use support::needs::Need;

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says};
use crate::differential::servers::{Reference, Server};

const LENGTHS: [usize; 15] = [
    0, 63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379, 16_383, 16_384, 2_097_145, 2_097_146, 2_097_147,
];

const EXTREMES: &str = "XADD ids 0-18446744073709551615 f 1; XADD ids 1-0 f -1; XADD ids 128-32768 g 007; \
    XADD ids 18446744073709551615-18446744073709551615 f 9223372036854775807; XGROUP CREATE ids g 0; \
    XREADGROUP GROUP g c STREAMS ids >; XDEL ids 1; XGROUP CREATE ids h 0; XNACK ids h FATAL IDS 1 128-32768 FORCE; \
    XGROUP CREATE empty g 5 MKSTREAM ENTRIESREAD 9; XGROUP CREATECONSUMER empty g c; XADD trimmed MAXLEN 0 5 f v; \
    ZADD z inf a -inf b 5e-324 c; SADD e 1 -9223372036854775808; SET late v PXAT 9223372036854775806";

const READS: &str = "XRANGE s - +; XREVRANGE s + -; XRANGE name - +; XREVRANGE wide + -; XRANGE ids - +; \
    XREVRANGE ids + -; XPENDING ids g; XPENDING empty g; XLEN trimmed; ZRANGE z (0 inf BYSCORE; SMEMBERS e; \
    LRANGE l 0 -1; PEXPIRETIME late; DBSIZE";

fn run(client: &mut Client, lines: &str) -> Vec<Reply> {
    let call = |line: &str| {
        let reply = client.call(&line.split_whitespace().collect::<Vec<_>>());
        assert!(!matches!(reply, Reply::Error(_)), "{line:.80}: {reply:?}");
        reply
    };
    lines.split(';').map(call).collect()
}

fn filled() -> Server {
    let node = Server::annulus();
    let client = &mut node.client();
    for text in LENGTHS.map(|length| "v".repeat(length)) {
        client.call(&["XADD", "s", "*", "f", &text]);
        client.call(&["RPUSH", "l", &text[..text.len().min(20_000)]]);
    }
    run(
        client,
        &format!("XADD name 1 {} v; XADD wide 1 {}; {EXTREMES}", "n".repeat(16_378), "f v ".repeat(33_000)),
    );
    node
}

fn export(node: &Server, format: &str) -> (Scratch, Output) {
    let directory = Scratch::new();
    let (file, address) = (directory.0.join("dump.rdb"), node.address().to_string());
    let output = annulus(&[
        "export",
        file.to_str().unwrap(),
        "--for",
        format,
        "--target",
        &address,
        "--timeout",
        "60",
    ]);
    (directory, output)
}

fn assert_loads(reference: Reference, directory: &Scratch, node: &Server, reads: &str) {
    let options = ["--dir", directory.0.to_str().unwrap(), "--sanitize-dump-payload", "yes"];
    let server = Server::reference_with(reference, &options);
    wait_until("it has loaded", || !matches!(server.client().call(&["DBSIZE"]), Reply::Error(_)));
    for read in reads.split(';') {
        assert!(run(&mut server.client(), read) == run(&mut node.client(), read), "{read}");
    }
}

fn are_installed() -> bool {
    [Need::Redis, Need::Redis8, Need::Valkey].into_iter().all(Need::is_met)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_server_reads_the_file_that_names_it() {
    if !are_installed() {
        return;
    }
    let node = filled();
    for (format, reference) in [
        ("redis6", Reference::Redis7),
        ("redis7", Reference::Redis7),
        ("redis8", Reference::Redis8),
        ("valkey9", Reference::Valkey9),
    ] {
        let (directory, output) = export(&node, format);
        assert_says(&output, 0, "warning: a stream");
        assert_loads(reference, &directory, &node, READS);
    }
}

#[test]
fn an_unknown_reader_gets_a_version_that_tells_how_streams_are_packed() {
    if !are_installed() {
        return;
    }
    let (node, directory, valkey) = (filled(), Scratch::new(), Server::reference(Reference::Valkey9));
    for (key, version) in [("s", 80), ("name", 80), ("ids", 11)] {
        let Reply::Bulk(payload) = node.client().call(&["DUMP", key]) else { panic!("{key} exists") };
        assert_eq!(payload[payload.len() - 10], version);
        assert_eq!(valkey.client().call(&[&b"RESTORE"[..], key.as_bytes(), b"0", &payload]), Reply::ok());
        let read = ["XREVRANGE", key, "+", "-"];
        assert_eq!(valkey.client().call(&read), node.client().call(&read));
    }
    for reference in [Reference::Valkey9, Reference::Redis7] {
        let words = ["-p", &node.address().port().to_string(), "--rdb", "dump.rdb"];
        assert!(
            Command::new("valkey-cli")
                .args(words)
                .current_dir(&directory.0)
                .output()
                .unwrap()
                .status
                .success()
        );
        assert_loads(reference, &directory, &node, READS);
        run(&mut node.client(), "DEL s name");
    }
}

#[test]
fn what_a_server_cannot_load_is_refused() {
    if !are_installed() {
        return;
    }
    let (node, times) = (Server::annulus(), "HPEXPIRETIME h FIELDS 3 a b c");
    let client = &mut node.client();
    run(client, "HSET h a 1 b 2 c 3; HEXPIRE h 9000 FIELDS 1 a; HPEXPIREAT h 281474976710655 FIELDS 1 b");
    assert_loads(Reference::Redis8, &export(&node, "redis8").0, &node, times);
    assert_says(&export(&node, "valkey8").1, 1, "has fields that expire");
    run(client, "HPEXPIREAT h 281474976710656 FIELDS 1 b");
    assert_says(&export(&node, "redis8").1, 1, "later than the server can store");
    client.call(&[
        "FUNCTION",
        "LOAD",
        "#!lua name=l\nserver.register_function('f', function() return 1 end)",
    ]);
    assert_says(&export(&node, "redis7").1, 1, "only Valkey has");
    assert_loads(Reference::Valkey9, &export(&node, "valkey9").0, &node, &format!("{times}; FCALL f 0"));
    for field in 0..200 {
        run(client, &format!("HSETEX h PXAT {} FIELDS 1 {field} v", i64::MAX - 8192));
    }
    assert_loads(Reference::Valkey9, &export(&node, "valkey9").0, &node, "HLEN h");
    run(client, &format!("HPEXPIREAT h {} FIELDS 1 b", i64::MAX - 8191));
    assert_says(&export(&node, "valkey9").1, 1, "later than the server can store");
    assert!(client.call(&["DUMP", "h"]).error().contains("HPERSIST"));
}
