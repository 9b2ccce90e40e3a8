//! Small changes of large values: what they cost on the wire, and replicas that have missed some.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus_testbed::relay;
use rustix::process::Signal;
use support::harness::{Reply, StopOnDrop, wait_until};
use support::mocks::serve;

use crate::cluster::nodes::Cluster;

/// Proxies connections to `target`, and counts their bytes in both directions. Returns where it listens.
fn counting_relay(target: SocketAddr, bytes: &Arc<AtomicU64>) -> SocketAddr {
    let bytes = Arc::clone(bytes);
    let count = move |_, count: usize| _ = bytes.fetch_add(count as u64, Ordering::Relaxed);
    serve(move |_, near| relay(near, target, Duration::ZERO, count))
}

#[test]
fn a_byte_of_a_large_value_takes_as_little_between_nodes_as_one_of_a_small_value() {
    const KEYS: u64 = 4;
    const CHANGES: u64 = 50;
    let (mut cluster, bytes) = (Cluster::found(), Arc::new(AtomicU64::new(0)));
    for node in 1..3 {
        let address = counting_relay(cluster.peers_at(node), &bytes).to_string();
        cluster.add(node, &["--peer-advertise", &address]);
    }
    let mut client = cluster.resp(0);
    wait_until("three nodes hold every key", || {
        let is_ready = |node| cluster.state(node) == "active" && cluster.links(node) == 4;
        let is_on = |node| cluster.resp(node).info("cells") == 1;
        (0..3).all(is_ready)
            && client.call(&["AT", "all", "SET", "probe", "v"]) == Reply::ok()
            && (0..3).all(is_on)
    });
    let [small, large] = [100, 1 << 20].map(|length| {
        let (keys, mut value) = ((0..KEYS).map(|key| format!("{length}:{key}")), "v".repeat(length));
        for key in keys.clone() {
            wait_until("it is written", || client.call(&["AT", "all", "SET", &key, &value]) == Reply::ok());
        }
        let before = bytes.load(Ordering::Relaxed);
        for (key, offset) in
            keys.clone().flat_map(|key| (0..CHANGES).map(move |offset| (key.clone(), offset)))
        {
            let change = ["SETRANGE", &key, &offset.to_string(), "x"];
            wait_until("it is changed", || client.call(&change) == Reply::Integer(length as i64));
        }
        let bytes_a_change = (bytes.load(Ordering::Relaxed) - before) / (KEYS * CHANGES);
        value.replace_range(..CHANGES as usize, &"x".repeat(CHANGES as usize));
        for (key, node) in keys.flat_map(|key| (0..3).map(move |node| (key.clone(), node))) {
            let has_it = || cluster.resp(node).call(&["AT", "one", "GET", &key]) == Reply::bulk(&value);
            wait_until("every replica has the changes", has_it);
        }
        bytes_a_change
    });
    println!("a change takes {small} bytes with a small value, and {large} with a large one");
    // Gossip, and requests that a busy machine makes late and are repeated, add to both.
    assert!(small > 100 && large < 3 * small, "{large} bytes against {small}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_killed_node_catches_up_with_large_values_that_never_rest() {
    const KEYS: [&str; 3] = ["a", "b", "c"];
    let (mut cluster, stops) = (Cluster::start(3), AtomicBool::new(false));
    let (value, counts) = ("v".repeat(4 << 20), KEYS.map(|_| AtomicU64::new(0)));
    for key in KEYS {
        assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", key, &value]), Reply::ok());
    }
    let clients = KEYS.map(|_| cluster.resp(0));
    std::thread::scope(|threads| {
        let _stops = StopOnDrop(&stops);
        for ((key, count), mut client) in KEYS.into_iter().zip(&counts).zip(clients) {
            let stops = &stops;
            threads.spawn(move || {
                while !stops.load(Ordering::Relaxed) {
                    if let Reply::Integer(length) = client.call(&["APPEND", key, "x"]) {
                        count.store(length as u64, Ordering::Relaxed);
                    }
                }
            });
        }
        cluster.nodes[2].end(Signal::KILL);
        cluster.restart(2);
        wait_until("it is back", || cluster.state(2) == "active");
        for (key, count) in KEYS.into_iter().zip(&counts) {
            let length = count.load(Ordering::Relaxed) as i64 + 100;
            wait_until(
                "it has changes that were made after its return",
                || matches!(cluster.resp(2).call(&["AT", "one", "STRLEN", key]), Reply::Integer(has) if has > length),
            );
        }
    });
    let sum = |field| (0..3).map(|node| cluster.resp(node).info(field)).sum::<u64>();
    println!("{:?}", ["rounds_patched", "catch_ups_whole", "catch_ups_by_patches"].map(sum));
    assert!(sum("rounds_patched") >= 200 && sum("catch_ups_whole") <= 2 * KEYS.len() as u64);
}
