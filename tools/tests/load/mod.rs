//! The baseline and the load generator as processes: what they print, what they count, how they fail.
//!
//! Each test starts its own baseline on a port of the kernel's choice and ends it by its id.

// The functions that tests share are tests too, which the lint cannot know.
#![allow(clippy::unwrap_used, clippy::disallowed_methods)]

mod against;
mod connections;
mod delays;
mod disturbances;
mod explain;
mod failovers;
mod failures;
mod keeping_going;
mod objectives;
mod open_loop;
mod outcomes;
mod parts;
mod processes;
mod programs;
mod record;
mod recorder;
mod replay;
mod replies;
mod resharding;
mod restore;
mod results;
mod safety;
mod search;
mod sentinels;
mod targets;
mod verify;
mod work;
mod workloads;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use processes::{Baseline, load, report};
use support::programs::command_of;

#[test]
fn a_counted_run_counts_exactly() {
    let baseline = Baseline::start();
    let pid = baseline.pid();
    let output = load(
        &baseline.address,
        &[
            "--requests",
            "10007",
            "-P",
            "16",
            "--connections",
            "7",
            "--preload",
            "--keys",
            "1003",
            "--server-pid",
            &pid,
            "--warm-up",
            "50ms",
        ],
    );
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = report(&output);
    assert_eq!(report["preload"]["operations"], 1003);
    assert_eq!(report["preload"]["stored"], 1003);
    let measured = &report["measured"];
    assert_eq!(measured["operations"], 10007);
    assert_eq!(measured["errors"], 0);
    assert_eq!(measured["misses"], 0);
    let hits = measured["hits"].as_u64().unwrap();
    let stored = measured["stored"].as_u64().unwrap();
    assert_eq!(hits + stored, 10007);
    // 9 of 10 are reads: 9006, with a standard deviation of 30.
    assert!((8850..9160).contains(&hits), "{hits}");
    let latency = &measured["latency_us"];
    assert!(latency["p50"].as_f64().unwrap() > 0.0);
    assert!(latency["p50"].as_f64() <= latency["p99_9"].as_f64());
    assert!(latency["p99_9"].as_f64() <= latency["max"].as_f64());
    assert!(measured["server_cpu_us_per_operation"].as_f64().unwrap() > 0.0);
    assert!(measured["generator_cpu_us_per_operation"].as_f64().unwrap() > 0.0);
    assert!(report["failure"].is_null());
}

#[test]
fn a_window_counts_exactly_and_comes_in_parts() {
    let baseline = Baseline::start();
    let arguments = ["--requests", "10007", "-P", "64", "--connections", "3", "--send", "window"];
    let output = load(&baseline.address, &[&arguments[..], &["--preload", "--keys", "1003"]].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report = report(&output);
    assert_eq!(report["load"]["send"], "window");
    assert_eq!(report["preload"]["stored"], 1003);
    let measured = &report["measured"];
    assert_eq!(measured["operations"], 10007);
    // Statuses of sets are shorter than values, so that a quarter of the pipeline's bytes may hold a few more replies.
    let replies_per_read = measured["replies_per_read"].as_f64().unwrap();
    assert!((1.0..32.0).contains(&replies_per_read), "{replies_per_read}");
}

#[test]
fn the_native_protocol_finds_what_it_stored() {
    let node = Baseline::node(&[]);
    for send in ["batch", "window"] {
        let arguments = ["--protocol", "native", "--preload", "--keys", "1003", "--requests", "10007"];
        let output = load(&node.address, &[&arguments[..], &["-P", "16", "--send", send]].concat());
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report = report(&output);
        assert_eq!(report["preload"]["stored"], 1003);
        let measured = &report["measured"];
        assert_eq!(measured["operations"], 10007);
        assert_eq!((&measured["misses"], &measured["errors"]), (&0.into(), &0.into()));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn values_as_long_as_the_server_allows_are_written_and_read() {
    let node = Baseline::node(&["--value-max", "80MiB"]);
    let baseline = Baseline::start();
    let work = ["--keys", "1", "--connections", "1", "--requests", "2", "--read-ratio", "1"];
    for (target, protocol) in [(&node, "resp"), (&node, "native"), (&baseline, "resp")] {
        // The second run reads a value that is far longer than those that it would write.
        for more in [&["--preload", "--value-bytes", "70MiB"][..], &[]] {
            let options = ["--protocol", protocol, "--reply-timeout", "20s"];
            let output = load(&target.address, &[&work[..], &options, more].concat());
            assert!(output.status.success(), "{protocol}: {}", String::from_utf8_lossy(&output.stderr));
            assert_eq!(report(&output)["measured"]["hits"], 2);
        }
    }
}

#[test]
fn a_report_names_the_durability_of_its_server() {
    for durability in ["none", "interval"] {
        let node = Baseline::node(&["--durability", durability]);
        let output = load(&node.address, &["--requests", "5"]);
        assert_eq!(report(&output)["environment"]["durability"][0], durability);
        let table = command_of("annulus-load", "--requests 5 --target").arg(&node.address).output().unwrap();
        assert!(String::from_utf8_lossy(&table.stdout).contains(&format!("(durability: {durability})")));
    }
}

#[test]
fn a_timed_run_takes_its_time_behind_its_warm_up() {
    let baseline = Baseline::start();
    let output =
        load(&baseline.address, &["--duration", "200ms", "--warm-up", "50ms", "--distribution", "zipfian"]);
    assert!(output.status.success());
    let report = report(&output);
    let duration_ms = report["measured"]["duration_ms"].as_f64().unwrap();
    assert!(duration_ms >= 200.0, "{duration_ms}");
    assert!(report["measured"]["operations"].as_u64().unwrap() > 0);
    assert!(report["preload"].is_null());
}

#[test]
fn the_baseline_answers_a_client_that_closes_its_half_and_closes_on_nonsense() {
    let baseline = Baseline::start();
    let mut socket = TcpStream::connect(&baseline.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket.write_all(b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\nb\r\n").unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    let mut replies = Vec::new();
    socket.read_to_end(&mut replies).unwrap();
    let expected = [&b"$64\r\n"[..], &[b'x'; 64], b"\r\n+OK\r\n"].concat();
    assert_eq!(replies, expected);

    let mut socket = TcpStream::connect(&baseline.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut nothing = Vec::new();
    // Bytes that were never read may turn the close into a reset.
    let _ = socket.read_to_end(&mut nothing);
    assert!(nothing.is_empty());
}

#[test]
fn a_pipeline_beyond_every_buffer_is_answered_in_full() {
    const REQUESTS: usize = 50_000;
    let baseline = Baseline::start();
    let mut socket = TcpStream::connect(&baseline.address).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let mut writer = socket.try_clone().unwrap();
    let sender = std::thread::spawn(move || {
        writer.write_all(&b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n".repeat(REQUESTS)).unwrap();
        writer.shutdown(Shutdown::Write).unwrap();
    });
    // The replies are left unread until the requests stop fitting: the baseline must then stop reading, and go on.
    std::thread::yield_now();
    let mut replies = Vec::new();
    socket.read_to_end(&mut replies).unwrap();
    sender.join().unwrap();
    assert_eq!(replies.len(), REQUESTS * 71);
}
