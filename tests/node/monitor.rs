//! MONITOR on one node with several workers.

use std::net::SocketAddr;

use annulus::config::{ARGUMENT_BYTES_MAX, MONITORS_MAX};
use annulus::message::{Condition, Envelope, ExpiryChange, Request, RequestId};
use annulus::protocol::client::RequestBatchWriter;
use support::harness::{Client, Reply, frame, node, request, wait_until};

use crate::node::messages::says;

/// A connection that has sent this form of MONITOR.
pub(crate) fn monitor(address: SocketAddr, command: &str) -> Client {
    let mut client = Client::connect(address);
    says(&mut client, command, "+OK");
    client
}

/// The next line of a monitor without its time and its client, as in `0 "GET" "k"`.
fn line(monitor: &mut Client) -> String {
    let Reply::Simple(line) = monitor.reply() else { panic!("a line is a simple string") };
    let (time, rest) = line.split_once(" [").unwrap();
    let (seconds, micros) = time.split_once('.').unwrap();
    assert!(seconds.parse::<u64>().unwrap() > 1_700_000_000 && micros.len() == 6, "{line}");
    let ((database, client), words) =
        rest.split_once("] ").map(|(origin, words)| (origin.split_once(' ').unwrap(), words)).unwrap();
    if client == "lua" {
        return format!("{database} lua {words}");
    }
    assert!(client.parse::<SocketAddr>().is_ok(), "{line}");
    format!("{database} {words}")
}

/// Sends commands in one pipeline, and returns the lines up to a mark behind them, without their quotes.
fn shown(monitor: &mut Client, client: &mut Client, commands: &str) -> String {
    client.send(format!("{}\r\nECHO end\r\n", commands.replace(';', "\r\n")).as_bytes());
    while client.reply() != Reply::bulk("end") {}
    let lines = std::iter::repeat_with(|| line(monitor).replace('"', ""));
    lines.take_while(|line| !line.ends_with("ECHO end")).collect::<Vec<_>>().join(";")
}

/// A script is evaluated again for each key that it has not declared, and when it turns out to be long.
fn assert_calls_are_shown_once(monitor: &mut Client, client: &mut Client) {
    for rounds in ["1", "1000000"] {
        let script = "redis.call('GET', KEYS[1]) for n = 1, ARGV[1] do end \
                      redis.call('SELECT', 2) redis.call('DEL', 'j')";
        client.call(&["EVAL", script, "1", "k", rounds]);
        assert!(line(monitor).starts_with(r#"0 "EVAL""#));
        assert_eq!(shown(monitor, client, "PING"), "0 lua GET k;0 lua SELECT 2;2 lua DEL j;0 PING");
    }
    let lines = shown(monitor, client, "MULTI;EVAL redis.call(ARGV[1]) 0 PING;CLIENT ID;EXEC");
    assert_eq!(lines.matches("0 lua PING").count(), 1, "{lines}");
}

/// Asserts that each command is shown once, whichever worker runs it, and in whichever way.
pub(crate) fn assert_commands_are_shown(address: SocketAddr) {
    let mut clients: Vec<Client> = (0..3).map(|_| Client::connect(address)).collect();
    clients.iter_mut().for_each(|client| says(client, "PING", "+PONG"));
    let monitor = &mut monitor(address, "MONITOR");
    clients.push(Client::connect(address));
    for client in &mut clients {
        for (commands, expected) in [
            (
                "set k 1;GET k;INCR k;AT all GET k;MGET k j",
                "0 set k 1;0 GET k;0 INCR k;0 AT all GET k;0 MGET k j",
            ),
            ("GET;NOTHING 1;SLOWLOG LEN;CLIENT LIST;CLIENT ID", "0 CLIENT ID"),
            ("MULTI;INCR k;HSET h f 1;EXEC", "0 MULTI;0 INCR k;0 HSET h f 1;0 EXEC"),
            ("MULTI;INCR k;CLIENT ID;EXEC", "0 MULTI;0 INCR k;0 CLIENT ID;0 EXEC"),
            ("MULTI;INCR k;DISCARD;MULTI;INCR k;GET;EXEC", "0 MULTI;0 DISCARD;0 MULTI;0 EXEC"),
            ("WATCH k;INCR k;MULTI;DECR k;EXEC", "0 WATCH k;0 INCR k;0 MULTI;0 EXEC"),
            ("WATCH k;MULTI;DECR k;EXEC", "0 WATCH k;0 MULTI;0 DECR k;0 EXEC"),
            (
                "MULTI;SELECT 3;GET k;EXEC;GET k;SELECT 0",
                "0 MULTI;3 SELECT 3;3 GET k;3 EXEC;3 GET k;0 SELECT 0",
            ),
            ("EVAL return 1 k;BLPOP none 0.01", "0 EVAL return 1 k;0 BLPOP none 0.01"),
        ] {
            assert_eq!(shown(monitor, client, commands), expected);
        }
    }
    assert_calls_are_shown_once(monitor, &mut clients[0]);
    let (native, key) = (&mut Client::native(address), b"n");
    let (condition, expiry) = (Condition::Absent, ExpiryChange::AfterMs(90_000));
    native.send(&frame(1, Request::Put { key, value: b"1", condition, expiry }));
    let mut bytes = Vec::new();
    let mut batch = RequestBatchWriter::begin(RequestId(2), None, false, &mut bytes);
    for request in [Request::Get { key }, Request::Increment { key, delta: -2 }] {
        batch.push(&Envelope { id: RequestId(3), level: None, request, durable: false }, &mut bytes);
    }
    batch.finish(&mut bytes);
    native.send(&bytes);
    for expected in [r#"0 "SET" "n" "1" "NX" "PX" "90000""#, r#"0 "GET" "n""#, r#"0 "INCRBY" "n" "-2""#] {
        assert_eq!(line(monitor), expected);
    }
}

#[test]
fn the_commands_of_all_workers_are_shown() {
    assert_commands_are_shown(node(|_| {}).address());
}

#[test]
fn arguments_are_escaped_as_by_valkey_and_long_ones_are_cut() {
    let node = node(|_| {});
    let (monitor, client) = (&mut monitor(node.address(), "MONITOR"), &mut Client::connect(node.address()));
    client.call(&[&b"SET"[..], b"", b"\0\x07\x08\t\r\n\x1b\x7f\xff\"\\ x"]);
    assert_eq!(line(monitor), r#"0 "SET" "" "\x00\a\b\t\r\n\x1b\x7f\xff\"\\ x""#);
    let value = "v".repeat(ARGUMENT_BYTES_MAX);
    client.call(&["MSET", "a", &format!("{value}12345"), "b", &value, "c", "1"]);
    let expected = r#"0 "MSET" "a" "V... (5 more bytes)" "b" "V" "... (2 more arguments)""#;
    assert_eq!(line(monitor).replace(&value, "V"), expected);
}

#[test]
fn secrets_are_never_shown() {
    let node = node(|_| {});
    let (monitor, client) = (&mut monitor(node.address(), "MONITOR"), &mut Client::connect(node.address()));
    for (commands, expected) in [
        ("ACL SETUSER u on >secret +@all;CONFIG SET requirepass secret x;ACL SETUSR u >secret", ""),
        ("AT one ACL SETUSER u >secret;AT none AUTH secret;AT one AT one AUTH secret;AUHT secret", ""),
        ("MULTI;ACL SETUSER u >secret;AUTH u secret;EXEC", "0 MULTI;0 AUTH * *;0 EXEC"),
        ("AUTH secret;AUTH u secret;AT one AUTH u secret", "0 AUTH *;0 AUTH * *;0 AT one AUTH * *"),
        ("HELLO 2 AUTH u secret SETNAME me", "0 HELLO 2 AUTH * * SETNAME me"),
        ("HELLO AUTH u secret;HELLO 2 u secret", "0 HELLO * * *;0 HELLO 2 * *"),
    ] {
        assert_eq!(shown(monitor, client, commands).replace("(redacted)", "*"), expected);
    }
    Client::native(node.address()).send(&frame(1, Request::Authenticate { user: b"u", password: b"secret" }));
    assert_eq!(line(monitor), r#"0 "AUTH" "(redacted)" "(redacted)""#);
}

#[test]
fn a_monitor_that_does_not_read_loses_lines_and_is_told_how_many() {
    const COMMANDS: u64 = 400;
    let node = node(|_| {});
    let (monitor, client) = (&mut Client::narrow(node.address()), &mut Client::connect(node.address()));
    says(monitor, "MONITOR", "+OK");
    let value = "v".repeat(100_000);
    (0..COMMANDS)
        .for_each(|number| assert_eq!(client.call(&["SET", &number.to_string(), &value]), Reply::ok()));
    assert!(client.info("buffered_bytes") < 10 << 20);
    let (mut next, mut dropped) = (0, 0);
    while next < COMMANDS {
        let line = line(monitor);
        let missed = line.strip_prefix(r#"0 "MONITOR" "DROPPED" "#).map(|it| it.trim_matches('"').parse());
        let missed: Option<u64> = missed.transpose().unwrap();
        assert!(missed.is_some() || line.starts_with(&format!(r#"0 "SET" "{next}" "#)), "{}", &line[..30]);
        next += missed.unwrap_or(1);
        dropped += missed.unwrap_or(0);
    }
    assert!(dropped > COMMANDS / 2, "{dropped}");
    assert_eq!(client.info("monitor_lines_dropped"), dropped);
}

#[test]
fn a_sample_has_its_share_of_commands_and_only_whole_transactions() {
    let node = node(|_| {});
    let sampled = &mut monitor(node.address(), "MONITOR SAMPLE 10");
    let client = &mut Client::connect(node.address());
    client.send(&[request(&["MULTI"]), request(&["INCR", "k"]), request(&["EXEC"])].concat().repeat(2000));
    (0..6000).for_each(|_| drop(client.reply()));
    // One of these is in the sample, except once in 10^22 runs.
    (0..500).for_each(|_| says(client, "PING", "+PONG"));
    let lines = std::iter::repeat_with(|| line(sampled)).take_while(|line| line != r#"0 "PING""#);
    let lines: Vec<String> = lines.collect();
    assert!(lines.chunks(3).all(|lines| lines == [r#"0 "MULTI""#, r#"0 "INCR" "k""#, r#"0 "EXEC""#]));
    // These bounds are seven standard deviations from 200.
    assert!((100..300).contains(&(lines.len() / 3)), "{}", lines.len());
    for count in ["0", "-1", "x", "4294967296"] {
        assert!(client.call(&["MONITOR", "SAMPLE", count]).error().contains("from 1 to"));
    }
    says(client, "MONITOR 10", "-ERR wrong number of arguments for 'monitor' command");
}

#[test]
fn monitors_are_listed_and_limited_and_end_with_reset_or_their_connection() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    says(client, "MULTI;MONITOR;EXEC", "+OK +QUEUED *1 -ERR MONITOR isn't allowed for DENY BLOCKING client");
    let mut monitors: Vec<Client> = (0..MONITORS_MAX).map(|_| monitor(node.address(), "MONITOR")).collect();
    assert!(client.call(&["MONITOR"]).error().contains("monitors already"));
    let Reply::Bulk(list) = client.call(&["CLIENT", "LIST"]) else { panic!("it is a text") };
    assert_eq!(String::from_utf8(list).unwrap().matches(" flags=O ").count(), MONITORS_MAX);
    let last = &mut monitors.pop().unwrap();
    drop(monitors);
    says(last, "GET k;RESET;GET k", "-ERR Replica can't interact with the keyspace +RESET $-1");
    wait_until("no monitor is left", || client.info("monitors") == 0);
    says(last, "PING", "+PONG");
}

#[test]
fn a_monitor_needs_the_permission_for_as_long_as_it_monitors() {
    let node = node(|_| {});
    let (admin, user) = (&mut Client::connect(node.address()), &mut Client::connect(node.address()));
    for category in ["admin", "dangerous"] {
        says(admin, &format!("ACL SETUSER u reset on nopass ~a +@all -@{category}"), "+OK");
        says(user, "AUTH u x", "+OK");
        assert!(user.call(&["MONITOR"]).error().starts_with("NOPERM"));
    }
    let monitor = &mut monitor(node.address(), "MONITOR");
    assert_eq!(shown(monitor, user, "GET b;GET a"), "0 GET a");
    says(admin, "ACL SETUSER u +monitor", "+OK");
    says(user, "MONITOR", "+OK");
    says(admin, "ACL SETUSER u -monitor;SET private 1", "+OK +OK");
    assert_eq!(user.next_reply(), None);
}
