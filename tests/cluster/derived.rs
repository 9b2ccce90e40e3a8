//! Fields that expire and SORT in a ring and a mirror, and the commands that wait for the end of an upgrade.

use support::harness::wait_until;

use crate::cluster::mirror_operations::{mirror, primary, roles};
use crate::cluster::moves::kill_and_wait;
use crate::cluster::nodes::Cluster;
use crate::node::collections::derived::{
    assert_rights_of_sorting, assert_timed_hashes_are_counted, assert_what_has_not_expired,
    fill_with_expiring_fields, wait_for_their_memory,
};

#[test]
fn every_replica_of_a_ring_gives_the_memory_of_expired_fields_back() {
    let cluster = Cluster::start(3);
    fill_with_expiring_fields(&mut cluster.resp(0));
    for node in 0..3 {
        wait_for_their_memory(&mut cluster.resp(node));
    }
    assert_what_has_not_expired(&mut cluster.resp(1));
    let expired = || (0..3).map(|node| cluster.resp(node).info("expired_fields")).sum::<u64>();
    wait_until("each field is counted once", || expired() == 2000);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_counts_its_hashes_with_expiring_fields() {
    let cluster = Cluster::start(3);
    assert_timed_hashes_are_counted(&mut cluster.resp(0));
}

#[test]
fn the_next_primary_of_a_mirror_removes_expired_fields() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    fill_with_expiring_fields(&mut cluster.resp(first));
    kill_and_wait(&mut cluster, first, second);
    wait_until("another is the primary", || primary(&cluster, second) != first);
    for node in [second, third] {
        wait_for_their_memory(&mut cluster.resp(node));
    }
    assert_what_has_not_expired(&mut cluster.resp(primary(&cluster, second)));
}

/// Of four nodes, one is no replica of the list, and has the command evaluated elsewhere.
#[test]
fn sorting_in_a_ring_reads_only_what_its_user_may_read() {
    let cluster = Cluster::start(4);
    for node in 0..4 {
        let client = &mut cluster.resp(node);
        client.call(&["DEL", "own:list"]);
        assert_rights_of_sorting(client);
    }
}
