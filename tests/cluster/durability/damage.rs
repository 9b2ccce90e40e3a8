//! Several nodes with damaged or outdated files: nothing is given up unless the operator accepts that.

use rustix::process::Signal;
use support::harness::{Reply, wait_until};

use crate::cluster::nodes::{Cluster, name};

const KEYS: usize = 30;

const WAITS: &str = "restart it with --accept-loss";

pub(crate) fn stop(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].end(Signal::TERM);
}

fn value(key: usize) -> String {
    format!("the value of {key}.")
}

/// A cluster in which each key was written alone, so that a damaged block has no other one.
fn filled(level: &str, stopped: Option<usize>) -> Cluster {
    let mut cluster =
        Cluster::start_with_options(3, &["--durability", "always", "--operation-timeout-ms", "8000"]);
    stopped.into_iter().for_each(|node| stop(&mut cluster, node));
    let mut client = cluster.resp(0);
    for key in 0..KEYS {
        wait_until("it is set", || {
            client.call(&["AT", level, "SET", &key.to_string(), &value(key)]) == Reply::ok()
        });
    }
    cluster
}

/// Flips a bit in the files of a stopped node, in another value on each node.
fn damage(cluster: &Cluster, node: usize) {
    let (log, value) = (cluster.directory.join(name(node)).join("values/log-00000001"), value(5 + 7 * node));
    let mut bytes = std::fs::read(&log).expect("it is there");
    let at = bytes.windows(value.len()).position(|bytes| bytes == value.as_bytes()).expect("it is there");
    bytes[at] ^= 1;
    std::fs::write(&log, bytes).expect("there is space");
}

fn accept_loss(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node] = cluster.start_node(node, 0, &["--accept-loss"]);
}

fn assert_complete(cluster: &Cluster) {
    (0..3).for_each(|node| wait_until("it has recovered", || cluster.state(node) == "active"));
    let mut client = cluster.resp(0);
    for key in 0..KEYS {
        wait_until("it is there", || client.call(&["GET", &key.to_string()]) == Reply::bulk(value(key)));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_that_are_all_damaged_wait_and_then_join_what_each_can_read() {
    let mut cluster = filled("all", None);
    (0..3).for_each(|node| stop(&mut cluster, node));
    (0..3).for_each(|node| damage(&cluster, node));
    (0..3).for_each(|node| cluster.restart(node));
    (0..3).for_each(|node| cluster.logs(node, &[WAITS]));
    assert!(matches!(cluster.resp(0).call(&["GET", "0"]), Reply::Error(_)));
    for node in 0..3 {
        stop(&mut cluster, node);
        accept_loss(&mut cluster, node);
    }
    assert_complete(&cluster);
    assert!(cluster.resp(0).info("losses") > 0, "the damaged blocks may have had the same write");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_only_two_nodes_that_have_a_write_keep_it_if_they_are_damaged_one_after_another() {
    let mut cluster = filled("quorum", Some(2));
    stop(&mut cluster, 0);
    stop(&mut cluster, 1);
    (0..2).for_each(|node| damage(&cluster, node));
    cluster.restart(2);
    cluster.restart(0);
    wait_until("it waits for the second node", || cluster.state(0) == "recovering");
    cluster.restart(1);
    (0..2).for_each(|node| cluster.logs(node, &[WAITS]));
    for node in 0..2 {
        stop(&mut cluster, node);
        accept_loss(&mut cluster, node);
    }
    assert_complete(&cluster);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_is_left_of_damaged_files_is_not_used_beside_enough_intact_replicas() {
    let mut cluster = filled("all", None);
    // Only the first node gets this key. It stands for one whose removal was in the damaged block.
    (1..3).for_each(|node| stop(&mut cluster, node));
    wait_until("it is set", || cluster.resp(0).call(&["AT", "one", "SET", "stray", "1"]) == Reply::ok());
    stop(&mut cluster, 0);
    damage(&cluster, 0);
    accept_loss(&mut cluster, 0);
    (1..3).for_each(|node| cluster.restart(node));
    assert_complete(&cluster);
    wait_until("it is absent", || cluster.resp(0).call(&["AT", "all", "GET", "stray"]) == Reply::Null);
    assert_eq!(cluster.resp(0).info("losses"), 0);
}

#[test]
fn a_node_that_stops_to_save_moves_its_files_aside_and_recovers() {
    let mut cluster = filled("all", None);
    assert_eq!(cluster.resp(0).call(&["CONFIG", "SET", "cluster-durability", "none"]), Reply::ok());
    let mut client = cluster.resp(2);
    wait_until("it is lowered", || client.call(&["CONFIG", "SET", "appendonly", "no"]) == Reply::ok());
    wait_until("it holds", || client.info_text("durability").as_deref() == Some("none"));
    assert_eq!(client.call(&["AT", "all", "SET", "0", "later"]), Reply::ok());
    stop(&mut cluster, 2);
    cluster.restart(2);
    cluster.logs(2, &["received all missing keys"]);
    wait_until("it serves", || cluster.resp(2).call(&["AT", "one", "GET", "0"]) == Reply::bulk("later"));
    let log = std::fs::read(cluster.directory.join(name(2)).join("outdated/values/log-00000001"));
    assert!(String::from_utf8_lossy(&log.expect("it was kept")).contains(&value(KEYS - 1)));
}
