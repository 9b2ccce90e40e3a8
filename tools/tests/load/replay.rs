//! A replay sends what was recorded: the same operations, keys and sizes, in the order of each client.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write as _};
use std::process::Output;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use support::harness::{Client, Reply};
use support::mocks::serve;
use support::programs::spawn_piped;

use crate::load::processes::{Baseline, complaint, is_done, load, load_command, report};
use crate::load::recorder::{Input, Recorder};

/// Replays `recording` to a new recorder, and returns that and the report.
fn replay(recording: &str, arguments: &[&str]) -> (Recorder, Value) {
    let recorder = Recorder::start();
    let file = Input::of(recording);
    let output = load(&recorder.address, &[&["--replay", file.path()], arguments].concat());
    assert!(is_done(&output), "{output:?}");
    (recorder, report(&output))
}

fn counts(report: &Value) -> Vec<(&str, u64)> {
    let parts = report["measured"]["by_operation"].as_array().unwrap().iter();
    parts.map(|part| (part["name"].as_str().unwrap(), part["operations"].as_u64().unwrap())).collect()
}

const MONITOR: &str = r#"OK
10.000001 [0 10.0.0.1:1] "AUTH" "(redacted)"
10.000002 [0 10.0.0.1:1] "SET" "a b" "\x00\xff\r\n" "EX" "60"
10.000003 [2 [::1]:2] "get" "k"
10.000004 [0 10.0.0.1:1] "MULTI"
10.000005 [2 [::1]:2] "EVAL" "return 1" "0"
10.000006 [2 lua] "incr" "n"
10.000007 [0 10.0.0.1:1] "INCR" "n"
10.000008 [3 [::1]:2] "select" "3"
10.000009 [0 node] "MONITOR" "DROPPED" "7"
10.000011 [0 10.0.0.1:1] "EXEC"
10.000010 [3 [::1]:2] "GET" "l"
10.000012 [3 [::1]:2] "SUBSCRIBE" "news"
10.000013 [0 10.0.0.1:1] "EXEC"
"#;

#[test]
fn the_output_of_monitor_arrives_as_it_was_recorded() {
    let first = [r"SET a b \x00\xff\r\n EX 60", "MULTI", "INCR n", "EXEC"];
    let second = ["SELECT 2", "get k", "EVAL return 1 0", "select 3", "GET l"];
    let from_windows = format!("\u{feff}{}", MONITOR.replace('\n', "\r\n\r\n"));
    let raw: String = MONITOR.lines().map(|line| format!("+{line}\r\n")).collect();
    let quoted: String = MONITOR.lines().map(|line| format!("{}\n", json!(line))).collect();
    for (recording, speed) in
        [(MONITOR, "1"), (&quoted, "max"), (MONITOR.trim_end(), "max"), (&from_windows, "2x"), (&raw, "0.5")]
    {
        let (recorder, report) = replay(recording, &["--speed", speed]);
        assert_eq!(recorder.by_connection(), [&first[..], &second]);
        assert_eq!(counts(&report), [("set", 1), ("get", 2), ("eval", 1), ("select", 1), ("multi", 1)]);
        let skipped = json!({"auth": 1, "incomplete": 1, "of scripts": 1, "subscribe": 1});
        let expected =
            json!({"format": "monitor", "skipped": skipped, "missing": 7, "shared_connections": false});
        assert_eq!(report["replay"], expected);
    }
}

#[test]
fn clients_that_share_a_connection_keep_their_databases_and_transactions() {
    let (recorder, report) = replay(MONITOR, &["--connections", "1"]);
    let expected =
        ["SELECT 2", "get k", "EVAL return 1 0", "select 3", "SELECT 0", "MULTI", "INCR n", "EXEC"];
    assert_eq!(recorder.by_connection()[0][1..], [&expected[..], &["SELECT 3", "GET l"]].concat());
    assert_eq!(report["replay"]["shared_connections"], true);
}

/// A random trace of seven clients, which appear in their order, and the commands of each.
fn trace(rows: usize) -> (String, Vec<Vec<String>>) {
    let mut random = fastrand::Rng::with_seed(42);
    let mut trace = String::new();
    let mut expected = vec![Vec::new(); 7];
    for row in 0..rows {
        let client = if row < 7 { row } else { random.usize(..7) };
        let key = format!("n:{},x", random.u32(..));
        let bytes = random.usize(..200);
        let value = "1".repeat(bytes);
        let (operation, ttl, command) = match random.u8(..11) {
            0 => ("get", 0, format!("GET {key}")),
            1 => ("gets", 0, format!("GET {key}")),
            2 => ("set", 0, format!("SET {key} {value}")),
            3 => ("add", 60, format!("SET {key} {value} NX EX 60")),
            4 => ("replace", 0, format!("SET {key} {value} XX")),
            5 => ("cas", 5, format!("SET {key} {value} XX EX 5")),
            6 => ("append", 9, format!("APPEND {key} {value}")),
            7 => ("prepend", 0, format!("APPEND {key} {value}")),
            8 => ("delete", 0, format!("DEL {key}")),
            9 => ("incr", 0, format!("INCR {key}")),
            _ => ("decr", 0, format!("DECR {key}")),
        };
        writeln!(trace, "{},{key},{},{bytes},{client},{operation},{ttl}", row / 1000, key.len()).unwrap();
        expected[client].push(command);
    }
    (trace, expected)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_trace_arrives_exactly_at_every_speed() {
    let (trace, expected) = trace(3000);
    let titled = format!("timestamp,key,key size,value size,client id,operation,TTL\n{trace}");
    for (trace, arguments) in [
        (&trace, &["--speed", "20"][..]),
        (&titled, &["--speed", "1e6", "--threads", "3"]),
        (&trace, &["--speed", "max"]),
        (&trace, &["--speed", "max", "-P", "8", "--threads", "2"]),
    ] {
        let (recorder, report) = replay(trace, arguments);
        assert!(recorder.by_connection() == expected, "{arguments:?}");
        assert_eq!((&report["measured"]["operations"], counts(&report).len()), (&3000.into(), 11));
        assert_eq!(report["measured"]["open_loop"].is_null(), arguments[1] == "max");
    }
    assert_eq!(replay(&trace, &["--speed", "max", "--requests", "1k"]).0.received().len(), 1000);
}

#[test]
fn a_trace_that_a_spreadsheet_has_saved_arrives_the_same() {
    for trace in [
        "0;a,b;3;2;1;set;60\n0;c;1;0;1;get;0\n",
        "0\ta,b\t3\t2\t1\tset\t60\n0\tc\t1\t0\t1\tget\t0\n",
        "0.0,\"a,b\",3.0,2.0,1,set,60.0,,\r\n,,,,,,,,\r\n0,c,1,0,1,get,0,,\r\n",
    ] {
        let (recorder, _) = replay(trace, &["--speed", "max"]);
        assert_eq!(recorder.by_connection(), [["SET a,b 11 EX 60", "GET c"]], "{trace}");
    }
}

/// The writes of the preload of a recording, sorted.
fn preloaded(recording: &str, arguments: &[&str]) -> Vec<String> {
    let (recorder, _) = replay(recording, &[&["--preload-only"], arguments].concat());
    let mut writes: Vec<String> = recorder.received().into_iter().map(|request| request.text).collect();
    writes.sort();
    writes
}

#[test]
fn a_preload_adds_the_keys_that_a_trace_has_found_without_writing_them() {
    let trace = "0,hit,4,3,1,get,0\n0,miss,4,0,1,get,0\n0,new,3,2,1,set,0\n0,new,3,2,1,get,0\n0,n,1,30,1,get,0\n\
                 0,hit,4,9,1,get,0\n0,n,1,0,1,incr,0\n5,old,3,2,1,cas,9\n9,late,4,1,1,gets,0\n";
    let all = ["SET hit_ 111 NX", "SET late 1 NX", "SET n 1 NX", "SET old 11 NX"];
    assert_eq!(preloaded(trace, &[]), all);
    assert_eq!(preloaded(trace, &["--requests", "2"]), all[..1]);
    assert!(preloaded("0,new,3,2,1,set,0\n", &[]).is_empty());
    assert!(
        !preloaded(&format!("{trace}10,end,3,1,1,get,0\n"), &["--duration", "3s", "--speed", "2"])
            .concat()
            .contains("end")
    );
}

#[test]
fn a_preload_adds_the_counters_that_memcached_would_not_create() {
    let (said, heard) = mpsc::channel();
    let address = serve(move |_, socket| {
        for line in BufReader::new(&socket).lines().map_while(Result::ok).filter(|line| line != "1") {
            (&socket).write_all(b"STORED\r\n")?;
            let _ = said.send(line);
        }
        Ok(())
    });
    let file = Input::of("0,n,1,0,1,incr,0\n");
    let arguments = ["--protocol", "memcached", "--replay", file.path(), "--preload-only"];
    assert!(load(&address.to_string(), &arguments).status.success());
    assert_eq!(heard.recv().unwrap(), "add n 0 0 1");
}

#[test]
fn a_preloaded_replay_finds_its_keys_on_each_target_and_keeps_what_was_there() {
    let lines = [
        r#""GET" "a""#,
        r#""MGET" "b" "kept""#,
        r#""GET" "n""#,
        r#""INCR" "n""#,
        r#""GET" "h""#,
        r#""HSET" "h" "f" "v""#,
    ];
    let file = Input::of(lines.map(|line| format!("1.0 [3 client] {line}\n")).concat());
    let nodes = [Baseline::node(&[]), Baseline::node(&[])];
    let mut clients = nodes.each_ref().map(|node| Client::connect(node.address.parse().unwrap()));
    for client in &mut clients {
        client.call(&["SELECT", "3"]);
        client.call(&["SET", "kept", "mine"]);
    }
    let arguments = ["--replay", file.path(), "--preload", "--value-bytes", "2", "--connections", "5"];
    let output = load(&format!("{},{}", nodes[0].address, nodes[1].address), &arguments);
    assert!(is_done(&output), "{output:?}");
    let report = report(&output);
    assert_eq!(
        [&report["preload"]["operations"], &report["measured"]["operations"], &report["measured"]["misses"]],
        [8, 6, 1]
    );
    for client in &mut clients {
        assert_eq!(
            [client.call(&["GET", "b"]), client.call(&["GET", "kept"])],
            ["11", "mine"].map(Reply::bulk)
        );
    }
    for (arguments, says) in
        [(["-", "--preload"], "not a pipe"), ([file.path(), "--value-bytes=2"], "its --preload")]
    {
        assert!(
            complaint(&load(&nodes[0].address, &[&["--replay"], &arguments[..]].concat())).contains(says)
        );
    }
}

#[test]
fn no_request_is_sent_before_its_time() {
    let began = Instant::now();
    let trace = "7,a,1,0,1,get,0\n7,b,1,0,1,get,0\n9,c,1,0,1,get,0\n80000,d,1,0,1,get,0\n";
    let (recorder, report) = replay(trace, &["--speed", "2", "--duration", "1200ms"]);
    let received = recorder.received();
    assert_eq!((received.len(), &report["measured"]["open_loop"]["due"]), (3, &3.into()));
    // The requests of a second are spread over it.
    for (request, ms) in received.iter().zip([0, 250, 1000]) {
        assert!(request.at - began >= Duration::from_millis(ms), "{}", request.text);
    }
    // At the recorded speed, this would take a day.
    assert_eq!(replay(trace, &["--speed", "1e6"]).0.received().len(), 4);
}

/// Replays standard input.
fn piped(target: &str, recording: &str) -> Output {
    let mut child = spawn_piped(&mut load_command(target, "--replay - --speed max -P 256"));
    child.stdin.take().unwrap().write_all(recording.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

#[test]
fn a_long_recording_is_streamed_up_to_a_wrong_line() {
    let node = Baseline::node(&[]);
    let beginning = "1.0 [0 a] \"GET\" \"k\"\n".repeat(101_000);
    let output = piped(&node.address, &format!("{beginning}2.0 [0 b] \"INCR\" \"n\"\nnonsense\n"));
    assert!(
        complaint(&output).contains("standard input, line 101002: expected a line of MONITOR"),
        "{output:?}"
    );
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(counts(&report(&output)), [("get", 101_000), ("other", 1)]);
}

#[test]
fn what_a_node_has_recorded_makes_another_node_the_same() {
    let source = Baseline::node(&[]);
    let copy = Baseline::node(&[]);
    let connect = |node: &Baseline| Client::connect(node.address.parse().unwrap());
    let mut monitor = connect(&source);
    let mut client = connect(&source);
    assert_eq!(monitor.call(&["MONITOR"]), Reply::ok());
    let every_byte: Vec<u8> = (0..=u8::MAX).collect();
    let commands: [&[&[u8]]; 5] =
        [&[b"SELECT", b"4"], &[b"MULTI"], &[b"SET", b"k", &every_byte], &[b"APPEND", b"k", b"!"], &[b"EXEC"]];
    let mut recording = String::new();
    for command in commands {
        client.call(command);
    }
    for _ in commands {
        let Reply::Simple(line) = monitor.reply() else { panic!("a monitor gets lines") };
        writeln!(recording, "{line}").unwrap();
    }
    let output = piped(&copy.address, &recording);
    assert!(output.status.success(), "{output:?}");
    let mut reader = connect(&copy);
    reader.call(&["SELECT", "4"]);
    assert_eq!(reader.call(&["GET", "k"]), Reply::bulk([&every_byte[..], b"!"].concat()));
}

#[test]
fn a_wrong_recording_is_refused_before_anything_is_sent() {
    let recorder = Recorder::start();
    for (recording, expected) in [
        (&b""[..], "has no request to replay"),
        (b"OK\n", "has no request to replay"),
        (b"0|k|1|0|1|get|0\n", "line 1: expected the output of MONITOR, or a trace"),
        (b"0,,1,0,1,get,0\n", "line 1: expected a key in"),
        (b"0,k,1,0,1,get,0\n\n0,k,1,0,1,fetch,0\n", "line 3: expected get, gets"),
        (b"0,k,1,999999999999,1,set,0\n", "line 1: expected a value size up to"),
        (b"1.0 [0 a] \"GET\" \"k\n1.0 [0 a] \"PING\"\n", "line 1: expected a line of MONITOR"),
        (b"0,k,1,0,1,get,0\r0,l,1,0,1,get,0\r", "line 1: it contains a carriage return"),
        (b"\x28\xb5\x2f\xfd\0\0", "zstd -dc"),
    ] {
        let output = load(&recorder.address, &["--replay", Input::of(recording).path()]);
        assert!(complaint(&output).contains(expected) && output.status.code() == Some(2), "{output:?}");
    }
    assert!(recorder.received().is_empty());
    let (_, report) = replay("1.0 [0 a] \"PING\"\n1.0 [0 a] \"GET\" \"k", &[]);
    assert_eq!(report["replay"]["skipped"]["incomplete"], 1, "a recorder was stopped within the last line");
    let file = Input::of("1.0 [0 a] \"PING\"\n");
    let output = load(&recorder.address, &["--replay", file.path(), "--warm-up", "1h"]);
    assert!(complaint(&output).contains("ended within --warm-up"), "{output:?}");
}

#[test]
fn commands_behind_an_abandoned_transaction_are_replayed() {
    for end in ["RESET", "QUIT"] {
        let lines = [r#""MULTI""#, &format!("{end:?}"), r#""GET" "k""#];
        let (recorder, report) = replay(&lines.map(|words| format!("1.0 [0 a:1] {words}\n")).concat(), &[]);
        assert_eq!(recorder.by_connection(), [["GET k"]]);
        assert_eq!(report["replay"]["skipped"]["incomplete"], 1);
    }
}
