//! The files of nodes that were killed during transactions, as programs outside their cluster read them.

use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_for_count};

use crate::cli::annulus;
use crate::cli::targets::{assert_says, at};
use crate::cluster::nodes::{Cluster, name};

const PAIRS: usize = 12;

/// A cluster whose nodes were killed while clients moved amounts between a string and a hash.
fn killed_cluster() -> Cluster {
    let mut cluster =
        Cluster::start_with_options(3, &["--durability", "always", "--operation-timeout-ms", "8000"]);
    let (replies, source) =
        (&AtomicU64::new(0), "redis.call('incr', KEYS[1]) redis.call('hincrby', KEYS[2], 'n', -1)");
    std::thread::scope(|scope| {
        for pair in 0..PAIRS {
            let (mut client, [string, hash]) = (cluster.resp(pair % 3), keys(pair));
            client.call(&["AT", "all", "SET", &string, "0"]);
            client.call(&["HSET", &hash, "n", "0"]);
            let transfer = request(&["EVAL", source, "2", &string, &hash]);
            scope.spawn(move || {
                while client.try_send(&transfer) && client.next_reply().is_some() {
                    replies.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let goal = replies.load(Ordering::Relaxed) + 5 * PAIRS as u64;
        wait_for_count("transfers are done", goal, || replies.load(Ordering::Relaxed));
        cluster.nodes.iter().for_each(|node| node.signal(Signal::KILL));
    });
    cluster.nodes.iter_mut().for_each(|node| _ = node.exit());
    cluster
}

fn keys(pair: usize) -> [String; 2] {
    [format!("string:{pair}"), format!("hash:{pair}")]
}

/// Adds `step` to all numbers, and returns them.
fn numbers(node: &Process, step: &str) -> Vec<i64> {
    let mut client = Client::connect(node.address);
    let mut numbers = Vec::new();
    for [string, hash] in (0..PAIRS).map(keys) {
        for command in [&["INCRBY", &string, step][..], &["HINCRBY", &hash, "n", step]] {
            let Reply::Integer(number) = client.call(command) else { panic!("{command:?} finds no number") };
            assert_eq!(client.call(&["TTL", command[1]]), Reply::Integer(-1));
            numbers.push(number);
        }
    }
    numbers
}

/// Checks that all readers agree on the files of a node; returns whether a locked key has got a new value.
fn read_alike(directory: &str) -> bool {
    let [restored, piped] = [(); 2].map(|()| Process::start(&[]));
    assert_says(&at(&restored, &["restore", directory]), 0, "24 keys restored");
    let inspected = annulus(&["inspect", directory, "--commands"]);
    let mut client = Client::connect(piped.address);
    client.send(&inspected.stdout);
    (0..3 * PAIRS).for_each(|_| _ = client.reply());
    let start = || Process::start(&["--data-dir", directory, "--durability", "always"]);
    let (alone, expected) = (start(), numbers(&restored, "1"));
    assert_eq!([numbers(&piped, "1"), numbers(&alone, "1")], [&expected[..]; 2]);
    drop(alone);
    assert_eq!(numbers(&start(), "0"), expected, "the locks are resolved once");
    let said = String::from_utf8_lossy(&inspected.stderr);
    said.contains("were locked") && !said.contains(": 0 get their new values")
}

#[test]
fn a_standalone_node_resolves_locks_as_restore_and_inspect_do() {
    let has_met_a_commit = |_| {
        let cluster = killed_cluster();
        (0..3).any(|node| {
            let copy = cluster.directory.join(format!("copy-{node}"));
            std::fs::create_dir(&copy).unwrap();
            std::fs::rename(cluster.directory.join(name(node)).join("values"), copy.join("values")).unwrap();
            read_alike(copy.to_str().unwrap())
        })
    };
    assert!((0..10).any(has_met_a_commit), "no node was killed between a commit and its last release");
}
