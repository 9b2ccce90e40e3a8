//! Cache mode: a full cluster evicts its least used keys from all replicas, and refuses no write.

use rustix::process::Signal;
use support::harness::{Client, Reply, request, wait_until};

use crate::cluster::nodes::Cluster;
use crate::node::notifications::{listening, next_event};
use crate::node::stalls::assert_hot_keys_stand_out;

const LIMIT_BYTES: u64 = 16 << 20;

fn start(nodes: usize, policy: &str) -> Cluster {
    let limit = LIMIT_BYTES.to_string();
    Cluster::start_with_options(
        nodes,
        &["--memory-max", &limit, "--memory-policy", policy, "--operation-timeout-ms", "3000"],
    )
}

/// Sets the keys from `name:0` on in pipelines, and returns the errors.
fn fill(client: &mut Client, name: &str, keys: usize, value_bytes: usize, options: &[&str]) -> Vec<Reply> {
    let (value, mut errors) = ("v".repeat(value_bytes), Vec::new());
    for first in (0..keys).step_by(100) {
        let part = first..keys.min(first + 100);
        part.clone().for_each(|key| {
            client.send(&request(&[&["SET", &format!("{name}:{key}"), &value], options].concat()));
        });
        errors.extend(part.map(|_| client.reply()).filter(|reply| *reply != Reply::ok()));
    }
    errors
}

/// Which of these keys exist at a level.
fn existing(client: &mut Client, level: &str, name: &str, keys: std::ops::Range<usize>) -> Vec<usize> {
    keys.filter(|key| client.call(&["AT", level, "EXISTS", &format!("{name}:{key}")]) == Reply::Integer(1))
        .collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_full_cluster_evicts_its_oldest_keys_and_takes_values_of_all_sizes() {
    let cluster = start(3, "allkeys");
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "key", 60_000, 1000, &[]), []);
    let (oldest, newest) = (
        existing(&mut client, "quorum", "key", 0..1000),
        existing(&mut client, "quorum", "key", 59_000..60_000),
    );
    assert!(oldest.len() < 100 && newest.len() > 900, "{} and {} are left", oldest.len(), newest.len());
    wait_until("each key is there or was counted as evicted", || {
        let evicted: u64 = (0..3).map(|node| cluster.resp(node).info("evicted_keys")).sum();
        // DBSIZE is not exact while a replica has missed a removal.
        let Reply::List(keys) = client.call(&["KEYS", "*"]) else { return false };
        let left = keys.len() as u64;
        println!("{evicted} were evicted, and {left} are left");
        // The outcome of an eviction can be unknown. Unused memory of the allocator may take half of so low a limit,
        // and six workers evict at the same time.
        (50_000..=60_000).contains(&(evicted + left)) && left > 1000
    });
    for (keys, bytes) in [(60, 1 << 20), (8, 3 << 20), (2000, 10)] {
        assert_eq!(fill(&mut cluster.resp(1), "other", keys, bytes, &[]), [], "{bytes} bytes");
        assert!((0..3).all(|node| cluster.resp(node).info("used_memory_values") <= LIMIT_BYTES));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_full_cluster_takes_large_writes_that_all_its_workers_begin_at_once() {
    let cluster = start(3, "allkeys");
    let mut writers: Vec<Client> = (0..12).map(|writer| cluster.resp(writer % 3)).collect();
    // Each fits twice into the memory that a node keeps free, but those of six workers do not.
    let value = "v".repeat(256 << 10);
    for round in 0..10 {
        let keys = if round == 0 { 2000 } else { 400 };
        assert_eq!(fill(&mut writers[0], &format!("small{round}"), keys, 10_000, &[]), []);
        for (number, writer) in writers.iter_mut().enumerate() {
            let write = request(&["AT", "all", "SET", &format!("large{round}:{number}"), &value]);
            writer.send(write.strip_suffix(b"\r\n").unwrap());
        }
        writers.iter_mut().for_each(|writer| writer.send(b"\r\n"));
        writers.iter_mut().for_each(|writer| assert_eq!(writer.reply(), Reply::ok(), "round {round}"));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn keys_that_are_read_through_one_node_at_any_level_outlast_newer_ones() {
    let cluster = start(3, "allkeys");
    let mut client = cluster.resp(0);
    for name in ["one", "quorum", "unread"] {
        assert_eq!(fill(&mut client, name, 100, 4000, &[]), []);
    }
    for round in 0..12 {
        for level in ["one", "quorum"] {
            for key in 0..100 {
                client.call(&["AT", level, "GET", &format!("{level}:{key}")]);
            }
        }
        // From the fifth round on, each one writes a quarter of the limit.
        let keys = if round < 4 { 0 } else { 1000 };
        assert_eq!(fill(&mut client, &format!("new{round}"), keys, 4000, &[]), []);
    }
    let kept = ["one", "quorum", "unread"].map(|name| existing(&mut client, "quorum", name, 0..100).len());
    assert!(kept[0] >= 90 && kept[1] >= 90 && kept[2] <= 10, "{kept:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_that_missed_evictions_brings_no_key_back() {
    let cluster = start(3, "allkeys");
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "old", 1000, 4000, &[]), []);
    cluster.nodes[2].signal(Signal::STOP);
    wait_until("it is dead", || cluster.described(0, 2).get("liveness") == "dead");
    assert_eq!(fill(&mut client, "new", 8000, 4000, &[]), []);
    let left = existing(&mut client, "quorum", "old", 0..1000);
    assert!(left.len() < 900, "{} are left", left.len());
    cluster.nodes[2].signal(Signal::CONT);
    wait_until("it is back", || client.call(&["AT", "all", "GET", "none"]) == Reply::Null);
    let later = existing(&mut cluster.resp(2), "all", "old", 0..1000);
    assert!(later.iter().all(|key| left.contains(key)), "{later:?} after {left:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn only_keys_that_expire_are_evicted_if_the_policy_says_so() {
    let cluster = start(4, "volatile");
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "kept", 2000, 2000, &[]), []);
    assert_eq!(fill(&mut client, "brief", 20_000, 2000, &["EX", "1000"]), []);
    assert_eq!(existing(&mut client, "quorum", "kept", 0..2000).len(), 2000);
    // A refusal is expensive, because it follows a search for keys to evict, so the test ends at the first one.
    let mut errors = (0..150).flat_map(|part| fill(&mut client, &format!("lasting{part}"), 100, 2000, &[]));
    assert!(errors.any(|error| format!("{error:?}").contains("OOM")), "no write was refused for memory");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_restarts_with_a_lower_limit_has_keys_evicted_until_it_can_recover() {
    let mut cluster = Cluster::start_with_options(3, &["--memory-policy", "allkeys"]);
    assert_eq!(fill(&mut cluster.resp(0), "key", 4_000, 10_000, &[]), []);
    cluster.nodes[2].end(Signal::TERM);
    cluster.nodes[2] = cluster.start_node(2, 0, &["--memory-max", &LIMIT_BYTES.to_string()]);
    wait_until("it has recovered", || cluster.state(2) == "active");
    assert!(cluster.resp(2).info("used_memory_values") <= LIMIT_BYTES);
    let Reply::Integer(left) = cluster.resp(0).call(&["DBSIZE"]) else { panic!("it is a number") };
    assert!(left > 300, "{left} keys are left");
}

#[test]
fn an_evicted_key_is_announced_once() {
    let cluster = start(3, "allkeys");
    let (subscriber, client) = (&mut listening(cluster.resp(1), "Ee"), &mut cluster.resp(0));
    assert_eq!(fill(client, "key", 1000, 40_000, &[]), []);
    let mut evicted = std::collections::BTreeSet::new();
    // At most 420 of the keys fit.
    while evicted.len() < 500 {
        let event = next_event(subscriber);
        let key = event.strip_prefix("evicted ").unwrap().to_owned();
        assert_eq!(client.call(&["EXISTS", &key]), Reply::Integer(0), "{key}");
        assert!(evicted.insert(key), "{event} is told twice");
    }
}

#[test]
fn any_node_of_a_ring_tells_how_often_its_clients_use_a_key() {
    assert_hot_keys_stand_out(start(3, "allkeys").nodes[0].address);
}
