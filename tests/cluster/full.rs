//! Full nodes in a cluster: the checks of a standalone node hold through replicas and transactions.

use support::harness::{Reply, request};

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
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_command_passes_the_limit_on_any_path() {
    // The samples leave tombstones with long names.
    on_three_nodes(&["--dead-max", "64MiB"], assert_no_command_passes_the_limit);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_command_that_drains_goes_on_above_the_limit() {
    on_three_nodes(&[], assert_every_command_that_drains_goes_on);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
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

#[test]
fn a_pop_gives_the_other_requests_of_its_pipeline_no_reserve() {
    let cluster = Cluster::start_with_options(3, &["--operation-timeout-ms", "8000"]);
    let (mut client, long) = (cluster.resp(0), "v".repeat(1 << 20));
    (0..17).for_each(|key| _ = client.call(&["AT", "all", "SET", &key.to_string(), &long]));
    assert_eq!(client.call(&["RPUSH", "jobs", "a", "b"]), Reply::Integer(2));
    for mut node in (0..3).map(|node| cluster.resp(node)) {
        let limit = node.info("used_memory").to_string();
        assert_eq!(node.call(&["CONFIG", "SET", "maxmemory", &limit]), Reply::ok());
    }
    let pushes = (0..8).map(|number| request(&["RPUSH", &format!("list:{number}"), &long[..4_000]]));
    client.send(&[request(&["LPOP", "jobs"])].into_iter().chain(pushes).collect::<Vec<_>>().concat());
    assert_eq!(client.reply(), Reply::bulk("a"));
    (0..8).for_each(|_| assert!(client.reply().error().starts_with("OOM")));
}

#[test]
fn an_expiry_time_of_a_field_gives_its_transaction_no_reserve() {
    let cluster = Cluster::start_with_options(3, &["--operation-timeout-ms", "8000"]);
    let (mut client, long) = (cluster.resp(0), "v".repeat(1 << 20));
    (0..17).for_each(|key| _ = client.call(&["AT", "all", "SET", &key.to_string(), &long]));
    for node in 0..3 {
        assert_eq!(cluster.resp(node).call(&["CONFIG", "SET", "maxmemory", "17mb"]), Reply::ok());
    }
    let script = "redis.call('HSET', KEYS[1], 'f', ARGV[1]) \
                  return redis.call('HEXPIRE', KEYS[1], 99, 'FIELDS', 1, 'f')";
    assert!(client.call(&["EVAL", script, "1", "hash", &long[..4_000]]).error().contains("OOM"));
}
