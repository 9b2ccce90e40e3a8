//! The stalls that a node keeps for LATENCY, and the frequencies of a cache's keys.

use std::fs::File;
use std::net::SocketAddr;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, wait_until};
use support::http::{events, get};
use support::scratch::Scratch;

use crate::node::http::value;
use crate::node::programs::converse;

const LONG: &str = "for i = 1, 2e7 do end return redis.call('INCR', KEYS[1])";

fn doctor(client: &mut Client) -> String {
    call(client, "LATENCY DOCTOR").text()
}

/// Checks the stalls of a long script through this address.
pub(crate) fn assert_stalls_name_their_culprit(address: SocketAddr) {
    let [hog, guest] = &mut [address; 2].map(Client::connect);
    converse(
        hog,
        &[
            ("CLIENT SETNAME hog", "+OK"),
            ("SELECT 3", "+OK"),
            ("CONFIG SET latency-monitor-threshold 5", "+OK"),
        ],
    );
    assert_eq!(hog.call(&["EVAL", LONG, "1", "secret\x1b[2J"]), Reply::Integer(1));
    let cause = r#"EVAL on "secret\u{1b}[2J" of database 3 from 127.0.0.1:"#;
    let advice = doctor(hog);
    assert!(advice.contains(cause) && advice.contains(r#"named "hog""#), "{advice}");

    let mut events = call(hog, "LATENCY LATEST").items().into_iter().map(Reply::items);
    let event = events.find(|event| event[0] == Reply::bulk("command")).unwrap();
    assert!(event.len() == 6 && event[3].clone().number() >= 5, "{event:?}");
    assert_eq!(call(hog, "LATENCY HISTORY command").items().remove(0).items().len(), 2);
    let history = call(hog, "LATENCY HISTORY command WITHCAUSES").items();
    assert!(history.into_iter().any(|entry| entry.items().remove(2).text().starts_with(cause)));
    assert!(call(hog, "LATENCY GRAPH command").text().contains("all time high"));

    converse(hog, &[("ACL SETUSER guest on >secret ~open:* %W~secret* +@all", "+OK")]);
    converse(guest, &[("AUTH guest secret", "+OK"), ("DEL open:1", ":0")]);
    for line in ["LATENCY DOCTOR", "LATENCY LATEST WITHCAUSES", "LATENCY HISTORY command WITHCAUSES"] {
        let reply = format!("{:?}", call(guest, line));
        assert!(!reply.contains("secret"), "{reply}");
    }
    assert!(doctor(guest).contains("EVAL from 127.0.0.1:"));

    converse(
        hog,
        &[("CONFIG SET latency-monitor-threshold 0", "+OK"), ("LATENCY RESET command nosuch", ":1")],
    );
    assert_eq!(hog.call(&["EVAL", LONG, "1", "other"]), Reply::Integer(1));
    converse(
        hog,
        &[("LATENCY GRAPH command", "-ERR No samples available"), ("LATENCY LATEST x", "-ERR syntax")],
    );
}

#[test]
fn a_stall_names_its_command_key_and_client_to_those_who_may_read_the_key() {
    assert_stalls_name_their_culprit(Process::start(&[]).address);
}

#[test]
fn a_node_that_was_stopped_blames_no_command() {
    let node = Process::start(&["--workers", "1"]);
    let client = &mut Client::connect(node.address);
    converse(client, &[("CONFIG SET latency-monitor-threshold 200", "+OK")]);
    node.signal(Signal::STOP);
    // The stall that is to be found, and the longest sleep of a worker.
    std::thread::sleep(std::time::Duration::from_millis(700));
    node.signal(Signal::CONT);
    wait_until("it has noticed", || doctor(client).contains("not-running: a worker that did not run"));
    assert_eq!(call(client, "LATENCY HISTORY command").items(), []);
}

#[test]
fn a_stop_is_named_as_the_reason_in_every_report() {
    let directory = Scratch::new();
    let log = directory.join("log");
    let arguments = ["--workers", "1", "--http-listen", "127.0.0.1:0"];
    let node = Process::start_logging(&arguments, File::create(&log).unwrap().into());
    let log = std::fs::read_to_string(log).unwrap();
    let http = log.split_once("http://").unwrap().1.split('/').next().unwrap().parse().unwrap();
    let client = &mut Client::connect(node.address);
    assert_eq!(client.info("worker_stalls_stopped"), 0);
    // On a busy machine the worker may go on before another thread has handled SIGCONT.
    wait_until("the stop is named", || {
        call(client, "LATENCY RESET");
        node.signal(Signal::STOP);
        // The stall that is to be found, and the longest sleep of a worker.
        std::thread::sleep(std::time::Duration::from_millis(400));
        node.signal(Signal::CONT);
        call(client, "PING");
        // From here on no further stall is kept that could displace this one.
        call(client, "CONFIG SET latency-monitor-threshold 0");
        let is_named = doctor(client).lines().any(|line| line.ends_with("; reason: stopped"));
        if !is_named {
            call(client, "CONFIG SET latency-monitor-threshold 10");
            call(client, "PING");
        }
        is_named
    });
    assert!(doctor(client).contains("\nstopped: A signal such as SIGSTOP"));
    let cause =
        call(client, "LATENCY HISTORY not-running WITHCAUSES").items().remove(0).items().remove(2).text();
    assert!(cause.starts_with("a worker that did not run; reason: "), "{cause}");

    let count = client.info("worker_stalls_stopped");
    assert!(count > 0 && client.info("worker_stalls_stopped_usec") >= count * 10_000);
    let metrics = get(http, "/metrics").body;
    assert_eq!(value(&metrics, r#"annulus_worker_stalls_total{reason="stopped"}"#), count);
    assert!(metrics.contains("\nannulus_cpu_throttled_seconds_total "), "{metrics}");

    let mut states = events(http, &[]);
    let state = states.find(|state| state["answers"] == true).unwrap();
    assert!(state["stalls"].as_array().unwrap().iter().any(|it| it["reason"] == "stopped"), "{state}");
    // The console counts the requests that follow its first state.
    call(client, "PING");
    assert!(states.take(60).any(|state| state["traffic"]["latency"]["p99_us"].is_number()));
}

/// Checks that the most frequent key of a cache stands out among others that are used too.
pub(crate) fn assert_hot_keys_stand_out(address: SocketAddr) {
    let client = &mut Client::connect(address);
    converse(client, &[("MSET hot 1 warm 1 cold 1", "+OK")]);
    for (key, reads) in [("hot", 3000), ("warm", 20)] {
        client.send(format!("GET {key}\r\n").repeat(reads).as_bytes());
        (0..reads).for_each(|_| drop(client.reply()));
    }
    let [hot, warm, cold] = ["hot", "warm", "cold"].map(|key| client.call(&["OBJECT", "FREQ", key]).number());
    assert!(hot > 2 * warm && warm > cold, "{hot} {warm} {cold}");
    assert_eq!(call(client, "OBJECT FREQ absent"), Reply::Null);
}

#[test]
fn a_cache_tells_how_often_a_key_is_used() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    converse(client, &[("SET k v", "+OK"), ("OBJECT FREQ k", "-ERR An LFU")]);
    converse(client, &[("CONFIG SET maxmemory-policy allkeys-lfu", "+OK")]);
    assert_hot_keys_stand_out(node.address);
}
