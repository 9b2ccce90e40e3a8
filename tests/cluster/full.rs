//! Full nodes in a cluster: the checks of a standalone node hold through replicas and transactions.

use crate::cluster::nodes::Cluster;
use crate::node::full::{
    Nodes, assert_a_cache_evicts_for_every_write, assert_a_collection_gives_its_memory_back,
    assert_every_command_that_drains_goes_on, assert_no_command_passes_the_limit,
    assert_the_reserve_is_shared_and_bounded,
};

fn on_three_nodes(more: &[&str], check: fn(Nodes)) {
    let cluster = Cluster::start_with_options(3, &[&["--operation-timeout-ms", "8000"], more].concat());
    check(Nodes::new((0..3).map(|node| cluster.resp(node)).collect()));
}

#[test]
fn no_command_passes_the_limit_on_any_path() {
    // The samples leave tombstones with long names.
    on_three_nodes(&["--dead-max", "64MiB"], assert_no_command_passes_the_limit);
}

#[test]
fn every_command_that_drains_goes_on_above_the_limit() {
    on_three_nodes(&[], assert_every_command_that_drains_goes_on);
}

#[test]
fn the_reserve_is_shared_and_bounded() {
    on_three_nodes(&[], assert_the_reserve_is_shared_and_bounded);
}

#[test]
fn a_collection_gives_its_memory_back() {
    on_three_nodes(&[], assert_a_collection_gives_its_memory_back);
}

#[test]
fn a_cache_evicts_for_every_write() {
    on_three_nodes(&[], assert_a_cache_evicts_for_every_write);
}
