//! Some keys of a node's directory are restored without memory for the others.

use std::time::UNIX_EPOCH;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, inspect, wait_until};
use support::programs::{annulus_command, spawn_piped};

use crate::cli::targets::{Scratch, assert_says};
use crate::node::programs::converse;

const DATA_MIB: u64 = 96;

/// Restores one key, and returns the output. The peak of its memory is read while it runs.
#[track_caller]
fn restore_in_little_memory(target: &Process, arguments: &[&str]) -> String {
    let mut command = annulus_command(&format!("restore --replace --target {}", target.address));
    let mut child = spawn_piped(command.args(arguments));
    let mut peak_kib = 0;
    wait_until("it ends", || {
        peak_kib = inspect(child.id()).status().ok().and_then(|status| status.vmhwm).unwrap_or(peak_kib);
        child.try_wait().expect("it is our child").is_some()
    });
    assert!(peak_kib >> 10 < DATA_MIB * 2 / 3, "{arguments:?} take {peak_kib} KiB");
    assert_says(&child.wait_with_output().expect("it has ended"), 0, "1 keys restored")
}

#[test]
fn one_key_of_a_directory_takes_no_memory_for_the_other_values() {
    let (scratch, target) = (Scratch::new(), Process::start(&[]));
    let directory = scratch.path("node");
    let mut node =
        Process::start(&["--data-dir", &directory, "--durability", "interval", "--keep-log-for", "1h"]);
    let (client, value) = (&mut Client::connect(node.address), "v".repeat(1 << 20));
    for key in 0..DATA_MIB {
        assert_eq!(client.call(&["SET", &key.to_string(), &value]), Reply::ok());
    }
    converse(client, &[("APPEND 1 +", ":1048577"), ("SET gone 1", "+OK")]);
    let now_ms = || UNIX_EPOCH.elapsed().expect("it is later").as_millis();
    let time = now_ms() + 5;
    wait_until("the time has passed", || now_ms() > time + 5);
    converse(client, &[("DEL gone", ":1"), ("SAVE", "+OK"), ("APPEND 1 -", ":1048578"), ("DEL 2", ":1")]);
    converse(client, &[("SELECT 3", "+OK"), ("SET other 3", "+OK")]);

    let restored = &mut Client::connect(target.address);
    for key in ["1", "gone"] {
        restore_in_little_memory(&target, &[&directory, "--until", &time.to_string(), "--match", key]);
    }
    assert_eq!(restored.call(&["GETRANGE", "1", "-2", "-1"]), Reply::bulk("v+"));
    node.end(Signal::TERM);
    restore_in_little_memory(&target, &[&directory, &directory, "--match", "[12]"]);
    assert_eq!(restored.call(&["GETRANGE", "1", "-2", "-1"]), Reply::bulk("+-"));
    let said = restore_in_little_memory(&target, &[&directory, "--database", "3", "--skip-other"]);
    assert!(said.contains(&format!("left out: database 0: {}", DATA_MIB - 1)), "{said}");
    assert_eq!(restored.call(&["GET", "other"]), Reply::bulk("3"));
}
