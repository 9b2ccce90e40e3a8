//! Whatever keeps anti-entropy rounds from finishing, a majority that is well goes on taking new keys.

use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Client, Reply, wait_until};

use crate::cluster::machine_clocks::{now, stop_and_set_clock_bound};
use crate::cluster::memory::come_and_go;
use crate::cluster::moves::{assert_full, fill, kill_and_wait};
use crate::cluster::nodes::Cluster;

const OPTIONS: [&str; 4] = ["--dead-max", "1MiB", "--anti-entropy-interval", "3600"];

/// Sets and removes keys whose tombstones take twice the limit.
fn outlast_the_limit(client: &mut Client) {
    let mut round = 0;
    for _ in 0..18 {
        wait_until("new keys are taken", || {
            round += 1;
            come_and_go(client, round) == 0
        });
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_whose_memory_is_full_is_left_out_until_it_has_room() {
    let cluster = Cluster::start_with_options(3, &OPTIONS);
    assert_eq!(cluster.resp(2).call(&["CONFIG", "SET", "maxmemory", "16777216"]), Reply::ok());
    let mut client = cluster.resp(0);
    fill(&mut client, 3_000, 10_000);
    outlast_the_limit(&mut client);
    cluster.logs(0, &["WARN", "the data of a sick node was given up", "n3"]);
    assert_eq!(cluster.resp(2).call(&["CONFIG", "SET", "maxmemory", "1gb"]), Reply::ok());
    wait_until("it has recovered", || cluster.state(2) == "active");
    assert_eq!(client.info("losses"), 0);
    assert_full(&mut cluster.resp(2), 3_000, 10_000);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn two_dead_replicas_of_five_are_left_out() {
    let mut cluster = Cluster::start_with_options(5, &OPTIONS);
    assert_eq!(cluster.resp(0).call(&["CONFIG", "SET", "cluster-replication-factor", "5"]), Reply::ok());
    fill(&mut cluster.resp(0), 100, 10);
    wait_until("all have the keys", || {
        (0..5).all(|node| {
            cluster.resp(node).info("cells") == 100 && cluster.resp(node).info("pending_nodes") == 0
        })
    });
    [0, 1].into_iter().for_each(|node| kill_and_wait(&mut cluster, node, 2));
    outlast_the_limit(&mut cluster.resp(2));
    [0, 1].into_iter().for_each(|node| cluster.restart(node));
    wait_until("they have recovered", || (0..2).all(|node| cluster.state(node) == "active"));
    assert_eq!(cluster.resp(2).info("losses"), 0);
    assert_full(&mut cluster.resp(0), 100, 10);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_recovery_that_advances_and_takes_long_is_put_off() {
    let mut cluster = Cluster::start_with_options(3, &OPTIONS);
    // The recovery cannot end before the node's clock has passed this bound, which is after the test's deadline.
    stop_and_set_clock_bound(&mut cluster, now().after(Duration::from_secs(110)));
    cluster.restart(0);
    cluster.logs(0, &["joins quorums in "]);
    outlast_the_limit(&mut cluster.resp(1));
    assert!(cluster.resp(1).info("nodes_revoked") > 0);
    assert_eq!(cluster.resp(1).info("losses"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_rebalance_that_cannot_end_is_cancelled() {
    let mut cluster = Cluster::start_with_options(3, &OPTIONS);
    fill(&mut cluster.resp(0), 4_000, 10_000);
    cluster.add(3, &["--memory-max", "16MiB"]);
    wait_until("it receives keys", || cluster.state(3) == "joining");
    outlast_the_limit(&mut cluster.resp(0));
    assert_eq!(cluster.state(3), "cancelled");
    assert_full(&mut cluster.resp(0), 4_000, 10_000);
}

#[test]
fn rounds_follow_each_other_closely_if_another_node_than_their_driver_is_crowded() {
    let mut cluster = Cluster::start_with_options(3, &OPTIONS[2..]);
    for node in 1..3 {
        cluster.nodes[node].end(Signal::TERM);
        cluster.nodes[node] = cluster.start_node(node, 0, &OPTIONS[..2]);
        wait_until("it has recovered", || cluster.state(node) == "active");
    }
    outlast_the_limit(&mut cluster.resp(0));
}
