//! SAVE and its kin, SHUTDOWN and SWAPDB in a ring and a mirror.

use support::harness::wait_until;

use crate::cluster::mirror_operations::{mirror, primary, roles};
use crate::cluster::nodes::Cluster;
use crate::node::operating::{assert_snapshots_are_written, assert_swapped, shut_down, swap_databases};
use crate::node::programs::{converse, transaction};

#[test]
fn a_node_of_a_ring_saves_and_stops_by_itself_and_swaps_nothing() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    let client = &mut cluster.resp(1);
    converse(
        client,
        &[("SET k v", "+OK"), ("WAITAOF 1 1 0", "[:1, :1]"), ("SWAPDB 0 1", "-ERR SWAPDB is not allowed")],
    );
    assert!(format!("{:?}", transaction(client, &["SWAPDB 0 1"])).starts_with("[-ERR SWAPDB is not allowed"));
    assert_snapshots_are_written(client);
    shut_down(&mut cluster.nodes[1], "SHUTDOWN");
    cluster.serves_again(0);
    converse(&mut cluster.resp(0), &[("GET k", "\"v\"")]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_member_of_a_mirror_saves_and_a_primary_that_shuts_down_hands_a_swap_over() {
    let mut cluster = mirror(3, &["--durability", "interval"]);
    let [first, second, _] = roles(&cluster);
    swap_databases(cluster.nodes[second].address);
    [first, second].into_iter().for_each(|node| assert_snapshots_are_written(&mut cluster.resp(node)));
    converse(&mut cluster.resp(second), &[("WAITAOF 1 1 0", "[:1, :1]")]);
    shut_down(&mut cluster.nodes[first], "SHUTDOWN");
    wait_until("another is the primary", || primary(&cluster, second) != first);
    assert_swapped(&mut cluster.resp(second));
}
