//! The kept log outlives every start, until its limits are set to 0.

use std::fs;
use std::path::Path;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};

use super::moments::dumped;
use super::undo::{between_changes, start};
use crate::cli::targets::{Scratch, assert_says};
use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::name;
use crate::node::programs::converse;

fn limits(client: &mut Client) -> [u64; 2] {
    ["keep-log-for", "keep-log-size"].map(|name| match &client.call(&["CONFIG", "GET", name]) {
        Reply::List(pair) if let [_, Reply::Bulk(value)] = &pair[..] => {
            str::from_utf8(value).unwrap().parse().unwrap()
        }
        other => panic!("{name}: {other:?}"),
    })
}

/// Leaves a value that only the history has, and returns a time at which it existed.
fn bury(client: &mut Client) -> String {
    converse(client, &[("SET k buried", "+OK")]);
    let time = between_changes();
    converse(client, &[("DEL k", ":1"), ("SAVE", "+OK")]);
    time
}

#[track_caller]
fn assert_has_buried(directory: &str, time: &str) {
    let keys = dumped(&[directory, "--until", time]);
    assert!(keys.iter().any(|key| key["value"] == "buried"), "{keys:?}");
}

/// Kills a node and starts it with these options. Its log writer has looked at the history when this returns.
fn restart(node: &mut Process, directory: &str, options: &[&str]) -> Client {
    node.end(Signal::KILL);
    *node = start(directory, options);
    let mut client = Client::connect(node.address);
    converse(&mut client, &[("SET other v", "+OK"), ("SAVE", "+OK")]);
    client
}

fn wait_for_removal(directory: &str) {
    wait_until("the history is removed", || !Path::new(directory).join("history").exists());
}

#[test]
fn a_start_without_options_keeps_the_history_with_its_last_limits() {
    let scratch = Scratch::new();
    let directory = &scratch.path("node");
    let node = &mut start(directory, &["--keep-log-for", "1h"]);
    let first = bury(&mut Client::connect(node.address));
    let client = &mut restart(node, directory, &[]);
    assert_eq!(limits(client), [3600, 0]);
    let second = bury(client);

    converse(client, &[("CONFIG SET keep-log-size 1gb", "+OK")]);
    assert_eq!(limits(&mut restart(node, directory, &["--keep-log-for", "2h"])), [7200, 1 << 30]);
    assert_eq!(limits(&mut restart(node, directory, &["--keep-log-for", "0"])), [0, 1 << 30]);
    assert_has_buried(directory, &first);
    assert_has_buried(directory, &second);

    restart(node, directory, &["--keep-log-size", "0"]);
    wait_for_removal(directory);
    assert_eq!(limits(&mut restart(node, directory, &[])), [0, 0]);
}

#[test]
fn a_history_with_unknown_limits_is_kept_up_to_a_size_until_a_limit_is_given() {
    let scratch = Scratch::new();
    let directory = &scratch.path("node");
    let node = &mut start(directory, &[]);
    // Earlier releases have left no file, and a damaged one says no more.
    for (left, is_ended_by_option) in [(None, true), (Some("format=1 keep-log-for=3"), false)] {
        let time = bury(&mut restart(node, directory, &["--keep-log-for", "1h"]));
        node.end(Signal::TERM);
        let file = scratch.path("node/history.limits");
        left.map_or_else(|| fs::remove_file(&file), |text| fs::write(&file, text)).unwrap();
        *node = start(directory, &[]);
        let assumed = limits(&mut Client::connect(node.address));
        assert!(matches!(assumed, [0, 1..=0x4000_0000]), "{assumed:?}");
        converse(&mut Client::connect(node.address), &[("SAVE", "+OK")]);
        let client = &mut restart(node, directory, &[]);
        assert_eq!(limits(client), assumed);
        assert_has_buried(directory, &time);
        if is_ended_by_option {
            restart(node, directory, &["--keep-log-for", "0"]);
        } else {
            converse(client, &[("CONFIG SET keep-log-for 0", "+OK")]);
        }
        wait_for_removal(directory);
    }
}

#[test]
fn stored_limits_are_read_and_those_of_a_later_format_are_refused() {
    let scratch = Scratch::new();
    let directory = &scratch.path("node");
    start(directory, &[]).end(Signal::TERM);
    let sample = include_str!("../../stored/history.limits");
    scratch.file("node/history.limits", sample.replace("format=1", "format=2"));
    let mut refused = Process::command(&["--data-dir", directory, "--durability", "interval"]);
    assert_says(&refused.stderr(std::process::Stdio::piped()).output().unwrap(), 2, "has the format 2");
    scratch.file("node/history.limits", sample);
    let node = start(directory, &[]);
    assert_eq!(limits(&mut Client::connect(node.address)), [86_400, 20 << 30]);
}

#[test]
fn each_member_of_a_mirror_stores_its_limits() {
    let cluster = mirror(3, &["--durability", "interval"]);
    let [primary, follower, _] = roles(&cluster);
    for node in [primary, follower] {
        converse(&mut cluster.resp(node), &[("CONFIG SET keep-log-for 3600", "+OK"), ("PING", "+PONG")]);
        let file = cluster.directory.join(name(node)).join("history.limits");
        wait_until("they are stored", || fs::read_to_string(&file).is_ok_and(|it| it.contains("=3600 ")));
    }
}
