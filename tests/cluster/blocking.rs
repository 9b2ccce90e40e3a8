//! Clients that block through any node of a cluster.

use crate::cluster::nodes::Cluster;
use crate::node::blocking::{
    Site, assert_a_wait_ends, assert_each_pop_is_woken, assert_readers_of_streams_are_woken,
    assert_the_longest_waiter_is_first,
};

/// Runs checks on three nodes of two workers, each with links to both other nodes.
fn through_a_cluster(checks: &[fn(Site<'_>)]) {
    let cluster = Cluster::start_patient(3, 2);
    for check in checks {
        check(Site(&|node| cluster.resp(node)));
    }
}

#[test]
fn pops_are_woken_through_any_node_and_in_their_order() {
    through_a_cluster(&[assert_each_pop_is_woken, assert_the_longest_waiter_is_first]);
}

#[test]
fn a_wait_ends_as_on_one_node() {
    through_a_cluster(&[assert_a_wait_ends]);
}

#[test]
fn readers_of_streams_are_woken_through_any_node() {
    through_a_cluster(&[assert_readers_of_streams_are_woken]);
}
