//! Backups that are made while clients write and a node is dead, and restored into clusters of other sizes.

mod history;
mod locks;
mod moments;
mod relays;
mod rights;
mod survivors;
mod undo;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, StopOnDrop};
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use crate::cluster::moves::{KEYS, fill};
use crate::cluster::nodes::Cluster;

/// Keys that a client writes all the time; their values are numbers that rise.
const MOVING: usize = 20;

/// Runs the program; returns its exit code and what it has said.
fn run(arguments: &[&str]) -> (Option<i32>, String) {
    outcome(annulus_command("").args(arguments))
}

/// The same for what must succeed.
fn annulus(arguments: &[&str]) -> String {
    let (code, said) = run(arguments);
    assert_eq!(code, Some(0), "{said}");
    said
}

/// All keys with their values and expiry times.
fn content(cluster: &Cluster) -> BTreeMap<Vec<u8>, (Vec<u8>, Option<u64>)> {
    let mut client = cluster.native(0, Level::Quorum);
    let keys: Vec<_> = client.scan().map(|key| key.expect("no node fails")).collect();
    let entry = |key: Vec<u8>| {
        let entry = client.get(&key).expect("no node fails").expect("nothing changes");
        (key, (entry.value, entry.expires_at.map(|at| at.0)))
    };
    keys.into_iter().map(entry).collect()
}

fn number_at(client: &mut Client, key: &str) -> usize {
    client.call(&["GET", key]).text().parse().expect("a number")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_backup_beside_writers_has_what_was_there_and_is_restored_into_one_node_and_into_five() {
    let cluster = Cluster::start(3);
    let file = Scratch::unused();
    let file = file.to_str().expect("text").to_owned();
    let targets: Vec<_> = cluster.nodes.iter().rev().map(|node| node.address.to_string()).collect();
    let target = targets.join(",");
    let mut client = cluster.resp(0);
    fill(&mut client, KEYS, 5);
    let long = "l".repeat(300_000);
    assert_eq!(client.call(&["SET", "long", &long, "PXAT", "9000000000000"]), Reply::ok());
    for key in 0..KEYS / 10 {
        assert_eq!(client.call(&["DEL", &format!("key:{key}")]), Reply::Integer(1));
    }
    // It is asked first, and does not answer.
    cluster.nodes[2].signal(Signal::STOP);
    let write = |client: &mut Client, number: usize| {
        let key = format!("moving:{}", number % MOVING);
        assert_eq!(client.call(&["SET", &key, &number.to_string()]), Reply::ok());
    };
    (0..MOVING).for_each(|number| write(&mut client, number));
    let stop = AtomicBool::new(false);
    let moving = |client: &mut Client| -> Vec<usize> {
        (0..MOVING).map(|key| number_at(client, &format!("moving:{key}"))).collect()
    };
    let (before, after) = std::thread::scope(|scope| {
        let stops = StopOnDrop(&stop);
        let writer = scope.spawn(|| {
            let mut client = cluster.resp(1);
            let running = |_: &usize| !stop.load(Ordering::Relaxed);
            (MOVING..).take_while(running).for_each(|number| write(&mut client, number));
        });
        let before = moving(&mut client);
        annulus(&["backup", &file, "--target", &target]);
        let after = moving(&mut client);
        drop(stops);
        writer.join().expect("it is served");
        (before, after)
    });
    for nodes in [1, 5] {
        let restored = Cluster::start(nodes);
        let target = restored.nodes[0].address.to_string();
        assert!(annulus(&["restore", &file, "--target", &target]).contains("keys restored"));
        let content = content(&restored);
        assert_eq!(content.len(), KEYS - KEYS / 10 + 1 + MOVING, "removed keys are not there");
        assert_eq!(content[&b"long"[..]], (long.clone().into_bytes(), Some(9_000_000_000_000)));
        assert!((KEYS / 10..KEYS).all(|key| content[format!("key:{key}").as_bytes()].0 == b"vvvvv"));
        for (key, (before, after)) in before.iter().zip(&after).enumerate() {
            let value = &content[format!("moving:{key}").as_bytes()].0;
            let value: usize = String::from_utf8_lossy(value).parse().expect("a number");
            assert!(before <= &value && &value <= after, "moving:{key} was {before} to {after}: {value}");
        }
        // Without writers, a backup is equal to what is there.
        let copy = format!("{file}-{nodes}");
        annulus(&["backup", &copy, "--target", &target]);
        let other = Cluster::start(1);
        annulus(&["restore", &copy, "--target", &other.nodes[0].address.to_string()]);
        assert!(self::content(&other) == content);
        std::fs::remove_file(copy).expect("it is there");
    }
}

#[test]
fn a_backup_of_a_cluster_without_a_majority_fails_and_leaves_no_file() {
    let cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    let file = Scratch::unused();
    (1..3).for_each(|node| cluster.nodes[node].signal(Signal::STOP));
    let target = cluster.nodes[0].address.to_string();
    let (code, said) = run(&["backup", file.to_str().expect("text"), "--target", &target, "--timeout", "1"]);
    assert!(code == Some(1) && said.contains("not complete"), "{code:?}: {said}");
    assert!(!file.exists());
}
