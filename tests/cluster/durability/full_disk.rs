//! Nodes of a cluster whose disks other programs have filled to the last byte.

use annulus_testbed::SmallDisk;
use support::harness::{Reply, wait_until};
use support::needs::small_disk;

use crate::cluster::durability::damage::stop;
use crate::cluster::moves::fill;
use crate::cluster::nodes::{Cluster, name};
use crate::node::full::{Nodes, assert_a_full_disk_is_drained};

/// Restarts a node with its directory on a small disk.
fn move_to(cluster: &mut Cluster, node: usize, disk: &SmallDisk) {
    stop(cluster, node);
    let (from, to) = (cluster.directory.join(name(node)), disk.path.join(name(node)));
    let moved = std::process::Command::new("mv").args([&from, &to]).status();
    assert!(moved.is_ok_and(|status| status.success()));
    std::os::unix::fs::symlink(to, from).expect("there is space");
    cluster.restart(node);
    wait_until("it is back", || cluster.state(node) == "active");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn removals_a_restart_and_a_flush_work_on_full_disks_and_free_them() {
    let Some(disk) = small_disk(400) else { return };
    let mut cluster =
        Cluster::start_with_options(3, &["--durability", "always", "--operation-timeout-ms", "8000"]);
    (0..3).for_each(|node| move_to(&mut cluster, node, &disk));
    cluster.serves_again(0);
    fill(&mut cluster.resp(0), 100, 200 << 10);
    disk.fill().expect("the disk fills");
    wait_until("it is full", || (0..3).all(|node| cluster.resp(node).info("disk_full") == 1));
    assert_eq!(cluster.resp(0).call(&["DEL", "key:1"]), Reply::Integer(1));
    stop(&mut cluster, 1);
    disk.fill().expect("the disk fills");
    cluster.restart(1);
    wait_until("it serves", || cluster.resp(1).call(&["AT", "all", "GET", "key:1"]) == Reply::Null);
    wait_until("it is flushed", || cluster.resp(0).call(&["FLUSHALL"]) == Reply::ok());
    let saved = |node| ["commit_log_bytes", "snapshot_bytes"].map(|name| cluster.resp(node).info(name));
    wait_until("the space is free", || (0..3).flat_map(saved).sum::<u64>() < 1 << 20);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn consumers_go_on_on_full_disks() {
    let Some(disk) = small_disk(400) else { return };
    let mut cluster =
        Cluster::start_with_options(3, &["--durability", "always", "--operation-timeout-ms", "8000"]);
    (0..3).for_each(|node| move_to(&mut cluster, node, &disk));
    cluster.serves_again(0);
    assert_a_full_disk_is_drained(Nodes::new((0..3).map(|node| cluster.resp(node)).collect()), &disk);
}

#[test]
fn a_node_that_saves_nothing_goes_on_while_its_metadata_grow_on_a_full_disk() {
    let Some(disk) = small_disk(4) else { return };
    let mut cluster = Cluster::found();
    move_to(&mut cluster, 0, &disk);
    disk.fill().expect("the disk fills");
    let (mut client, pattern) = (cluster.resp(0), format!("~{}", "k".repeat(200)));
    for user in 0..30 {
        assert_eq!(client.call(&["ACL", "SETUSER", &format!("user{user}"), &pattern]), Reply::ok());
    }
    stop(&mut cluster, 0);
    cluster.restart(0);
    cluster.serves_again(0);
}
