//! Undo: the log tells of flushes and changes, and gives the state of an earlier time.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Client, Process, Reply, StopOnDrop, request, wait_until};

use super::moments::{adds_up, dumped, open_bank, work};
use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says, at};
use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::{Cluster, name};
use crate::node::programs::converse;

fn log_of(directory: &str, more: &[&str]) -> Value {
    let output = annulus(&[&["inspect", directory, "--log", "--json"], more].concat());
    serde_json::from_str(&assert_says(&output, 0, "")).unwrap()
}

/// The time of the first flush in a directory, once it is there.
fn time_of_flush(directory: &str) -> String {
    wait_until("the flush is in the log", || log_of(directory, &[])["flush_count"] != 0);
    log_of(directory, &[])["flushes"][0]["time"].as_str().unwrap().into()
}

/// A time in Unix milliseconds that lies between the earlier changes and the later ones.
pub(super) fn between_changes() -> String {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis();
    let time = now() + 5;
    wait_until("the time has passed", || now() > time + 5);
    time.to_string()
}

pub(super) fn start(directory: &str, more: &[&str]) -> Process {
    Process::start(&[&["--data-dir", directory, "--durability", "interval"], more].concat())
}

/// Flushes a bank at work, in the middle of a pipeline that numbers its writes.
fn flush_under_load(address: SocketAddr) {
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    open_bank(address);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        (0..2).for_each(|_| _ = scope.spawn(|| work(&[address], &is_over, &rounds)));
        wait_until("the bank works", || rounds.load(Ordering::Relaxed) > 20);
        let (client, push) =
            (&mut Client::connect(address), |n: usize| request(&["RPUSH", "numbers", &n.to_string()]));
        let pushes = |numbers: std::ops::Range<usize>| numbers.flat_map(push).collect::<Vec<_>>();
        client.send(&[pushes(0..500), request(&["FLUSHALL"]), pushes(500..700)].concat());
        (0..701).for_each(|_| assert!(!matches!(client.reply(), Reply::Error(_))));
    });
}

#[track_caller]
fn assert_is_just_before_the_flush(keys: &[Value]) {
    let numbers = keys.iter().find(|key| key["key"] == "numbers").expect("the list is there");
    assert_eq!(numbers["value"], (0..500).map(|n| n.to_string()).collect::<Value>());
    assert!(adds_up(keys));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_flush_under_load_is_undone_exactly_while_the_node_runs() {
    let scratch = Scratch::new();
    let (directory, file) = (scratch.path("node"), scratch.path("restored"));
    let node = start(&directory, &[]);
    flush_under_load(node.address);
    let time = time_of_flush(&directory);
    assert_says(&annulus(&["inspect", &directory]), 1, "--log and --until work while it runs");
    assert_says(&annulus(&["inspect", &directory, "--log"]), 0, &format!("{time}  all keys"));
    converse(&mut Client::connect(node.address), &[("FLUSHALL", "+OK")]);
    assert_says(&at(&node, &["restore", &directory, "--until", &time]), 0, "just before the flush");
    assert_says(&at(&node, &["backup", &file]), 0, "");
    assert_is_just_before_the_flush(&dumped(&[&file]));
}

#[test]
fn the_primary_of_a_mirror_and_a_follower_have_the_exact_state_before_a_flush() {
    let cluster = mirror(3, &["--durability", "interval"]);
    let [primary, follower, _] = roles(&cluster).map(|node| (node, cluster.directory.join(name(node))));
    flush_under_load(cluster.nodes[primary.0].address);
    let before_flush = |directory: &str| dumped(&[directory, "--until", &time_of_flush(directory)]);
    assert_is_just_before_the_flush(&before_flush(primary.1.to_str().unwrap()));
    assert_is_just_before_the_flush(&before_flush(follower.1.to_str().unwrap()));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_directories_of_a_ring_give_its_keys_before_a_flush() {
    let (cluster, scratch) = (Cluster::start_with_options(4, &["--durability", "interval"]), Scratch::new());
    let directories: Vec<_> =
        (0..4).map(|node| cluster.directory.join(name(node)).display().to_string()).collect();
    open_bank(cluster.nodes[0].address);
    converse(&mut cluster.resp(1), &[("FLUSHALL", "+OK"), ("SET later 1", "+OK")]);
    let times: Vec<_> = directories.iter().map(|directory| time_of_flush(directory)).collect();
    let directories: Vec<_> = directories.iter().map(String::as_str).collect();
    let restore = [&["restore", "--until", times.iter().max().unwrap()], &directories[..]].concat();
    assert_says(&at(&cluster.nodes[0], &restore), 0, "just before the flush");
    assert_says(&at(&cluster.nodes[0], &["backup", &scratch.path("file")]), 0, "");
    assert!(adds_up(&dumped(&[&scratch.path("file")])));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_log_is_kept_across_snapshots_and_restarts_as_far_as_the_settings_say() {
    let scratch = Scratch::new();
    let directory = scratch.path("node");
    let mut node = start(&directory, &["--keep-log-for", "1h"]);
    let mut times = Vec::new();
    for value in ["1", "2", "3"] {
        converse(&mut Client::connect(node.address), &[(&format!("SET k {value}"), "+OK")]);
        times.push(between_changes());
        converse(&mut Client::connect(node.address), &[("DEL k", ":1"), ("SAVE", "+OK")]);
        node.end(Signal::KILL);
        node = start(&directory, &["--keep-log-for", "1h"]);
    }
    for (time, value) in times.iter().zip(["1", "2", "3"]) {
        assert_eq!(dumped(&[&directory, "--until", time])[0]["value"], value);
    }
    let changes = log_of(&directory, &["--key", "k"]);
    let changes: Vec<_> =
        changes["changes"].as_array().unwrap().iter().map(|it| it["what"].as_str().unwrap()).collect();
    assert_eq!(changes, ["set to \"1\"", "removed", "set to \"2\"", "removed", "set to \"3\"", "removed"]);

    let is_kept = |time: &String| annulus(&["inspect", &directory, "--until", time]).status.success();
    let client = &mut Client::connect(node.address);
    let history = || std::fs::read_dir(scratch.path("node/history")).into_iter().flatten().flatten();
    let bytes: u64 = history().map(|file| file.metadata().unwrap().len()).sum();
    converse(client, &[(&format!("CONFIG SET keep-log-size {}", bytes - 1), "+OK")]);
    wait_until("the oldest part is gone", || !is_kept(&times[0]));
    assert!(is_kept(&times[1]));
    converse(client, &[("CONFIG SET keep-log-size 0 keep-log-for 1", "+OK")]);
    wait_until("all is too old", || history().count() == 0);
    assert_says(
        &at(&node, &["restore", &directory, "--until", &times[2]]),
        1,
        "not kept any more; the log reaches from 20",
    );
    assert_says(&at(&node, &["restore", &directory, "--until", "2099-01-01 12:00"]), 1, "lies in the future");
    assert_says(
        &at(&node, &["restore", &directory, "--until", "01/02/2026 12:00"]),
        2,
        "expected a time such as",
    );
}

#[test]
fn a_pattern_restores_only_some_keys_of_a_log_or_a_backup() {
    let scratch = Scratch::new();
    let (directory, file) = (scratch.path("node"), scratch.path("file"));
    let node = start(&directory, &[]);
    let client = &mut Client::connect(node.address);
    converse(
        client,
        &[("MSET user:1 a user:2 b cart:1 c", "+OK"), ("SELECT 2", "+OK"), ("HSET user:3 f v", ":1")],
    );
    assert_says(&at(&node, &["backup", &file]), 0, "4 keys");
    let time = between_changes();
    for source in [&[&*directory, "--until", &time][..], &[&file]] {
        converse(client, &[("FLUSHALL", "+OK"), ("SELECT 0", "+OK"), ("SET user:2 later", "+OK")]);
        let restore = |more: &[&str]| at(&node, &[&["restore"], source, more].concat());
        assert_says(&restore(&["--match", "nobody:*"]), 1, "no key of the source matches");
        assert_says(&restore(&["--match", "user:*"]), 0, "2 keys restored, 1 exist and were kept");
        converse(client, &[("MGET user:1 user:2 cart:1", "[\"a\", \"later\", null]")]);
        assert_says(&restore(&["--match", "user:2", "--match", "cart:?", "--replace"]), 0, "2 keys restored");
        converse(
            client,
            &[("MGET user:2 cart:1", "[\"b\", \"c\"]"), ("SELECT 2", "+OK"), ("HLEN user:3", ":1")],
        );
    }
    assert_says(&at(&node, &["restore", &file, "--until", &time]), 2, "has only one state");
}
