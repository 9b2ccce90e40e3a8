//! Nodes that start with values that the other replicas lack, without some that they have, or with
//! versions of a clock that was wrong.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::{self, Config, Durability};
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};

const KEYS: u64 = 40;

fn durable(nodes: usize) -> Layout {
    Layout { nodes, ..saving(Durability::Always) }
}

/// Leaves only the comparisons that something prompts.
fn compare_seldom(config: &mut Config) {
    config.limits.anti_entropy_interval = Duration::from_secs(3_600);
}

/// Fills the first node as a standalone one, and then forms a cluster of three with it. The node `has_seeds`, or
/// founds the cluster by itself. Returns the number of keys that each node then has.
fn convert(cluster: &Cluster, has_seeds: bool) -> Verdict<Vec<Option<u64>>> {
    cluster.start_with(0, |config| config.data_dir = config.cluster.take().map(|member| member.data_dir));
    fill(cluster, 0, &["SET"])?;
    cluster.stop(0)?;
    for node in 0..3 {
        cluster.start_with(node, |config| {
            let member = config.cluster.as_mut().expect("it is a member");
            (member.settings, member.forms_cluster) = (config::settings(3, None), has_seeds);
            member.join.retain(|_| has_seeds || node > 0);
            // No round repairs what the start has left out.
            member.settings.operation_timeout_ms = 60_000;
        });
    }
    cluster.wait_until_healthy()?;
    Ok((0..3).map(|node| cluster.info(node, "cells")).collect())
}

#[test]
fn the_keys_of_a_standalone_node_that_founds_a_cluster_are_on_every_replica_that_counts() {
    Scenario(durable(0), |cluster| {
        ensure(convert(cluster, false)? == [Some(KEYS); 3], "a replica lacks keys")
    })
    .holds();
}

#[test]
fn a_standalone_node_that_joins_others_brings_no_keys_and_keeps_its_files() {
    let join = |cluster: &Rc<Cluster>| {
        ensure(convert(cluster, true)? == [Some(0); 3], "one replica has keys that the others lack")?;
        ensure(cluster.directory(0).join("outdated/values").is_dir(), "the files are gone")
    };
    Scenario(durable(0), join).holds();
}

/// A node misses writes until the moment in which it returns.
fn return_briefly(cluster: &Cluster, away: usize) -> Verdict {
    (0..3).for_each(|node| cluster.start_with(node, compare_seldom));
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(15_000);
    cluster.kill(away);
    // Otherwise the node would wait for its clock, and the writes would be old when it returns.
    cluster.sleep_ms(5_000);
    fill(cluster, 1, &["SET"])?;
    cluster.start_with(away, compare_seldom);
    cluster.sleep_ms(10_000);
    ensure(cluster.info(away, "cells") == Some(KEYS), "the node still lacks writes")?;
    ensure(
        (0..3).all(|node| cluster.info(node, "rounds_prepared") == Some(0)),
        "a repair has needed consensus",
    )?;
    ensure(cluster.served(away, &["AT", "ONE", "GET", "key:0"])? == Reply::bulk("v"), "it has another value")
}

#[test]
fn a_node_that_returns_gets_even_its_last_missed_writes_within_seconds_and_without_consensus() {
    // The first node drives the rounds.
    Scenario(durable(3), |cluster| return_briefly(cluster, 0)).holds();
    Scenario(durable(3), |cluster| return_briefly(cluster, 2)).holds();
}

/// A node starts once with a clock that is an hour ahead, at which a key would have expired.
fn start_with_a_wrong_clock(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "key", "v", "EX", "1800"])?;
    cluster.kill(2);
    cluster.system.state.borrow_mut().machines[2].clock_error_ms = 3_600_000;
    cluster.start(2);
    cluster.sleep_ms(1_000);
    cluster.system.state.borrow_mut().machines[2].clock_error_ms = 0;
    cluster.wait_until_healthy()?;
    ensure(cluster.served(0, &["AT", "ALL", "GET", "key"])? == Reply::bulk("v"), "the key has expired early")
}

#[test]
fn a_wrong_clock_at_a_start_lets_no_saved_value_expire() {
    Scenario(durable(3), start_with_a_wrong_clock)
        .holds()
        .finds(SeededBug::HollowedByMachineClock, "has expired early");
}

/// All nodes save keys while their clocks are an hour ahead, and are started again with correct clocks.
fn correct_all_clocks(cluster: &Rc<Cluster>) -> Verdict {
    let restart = |ahead_ms| {
        for node in 0..3 {
            cluster.kill(node);
            cluster.system.state.borrow_mut().machines[node].clock_error_ms = ahead_ms;
        }
        let lowers =
            |config: &mut Config| config.cluster.iter_mut().for_each(|it| it.lower_clock_bound = true);
        (0..3).for_each(|node| cluster.start_with(node, lowers));
    };
    restart(3_600_000);
    fill(cluster, 0, &["SET"])?;
    restart(0);
    cluster.served(0, &["SET", "key:0", "new"]).map_err(|_| "a saved key cannot be set")?;
    let values = [cluster.served(1, &["GET", "key:0"])?, cluster.served(2, &["GET", "key:1"])?];
    ensure(values == [Reply::bulk("new"), Reply::bulk("v")], "a key has another value")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn saved_keys_can_be_set_after_the_clock_bound_was_lowered() {
    Scenario(durable(3), correct_all_clocks)
        .holds()
        .finds(SeededBug::VersionsLeftAhead, "a saved key cannot be set");
}

#[test]
fn a_node_that_has_not_joined_yet_tells_durable_requests_to_try_again() {
    let start_alone = |cluster: &Rc<Cluster>| {
        (0..3).for_each(|node| cluster.kill(node));
        cluster.start(0);
        cluster.sleep_ms(1_000);
        let reply = cluster.call(0, &["AT", "QUORUM", "DURABLE", "SET", "key", "v"]);
        ensure(
            matches!(&reply, Some(Reply::Error(text)) if text.starts_with("LOADING")),
            &format!("{reply:?}"),
        )
    };
    Scenario(durable(3), start_alone).holds();
}

#[test]
fn a_node_whose_sync_fails_while_it_loads_stops_and_does_not_take_its_files_for_damaged() {
    let fail = |cluster: &Rc<Cluster>| {
        fill(cluster, 0, &["SET"])?;
        // The sync of the log waits, so that it is the one that fails.
        let until = cluster.system.elapsed() + Duration::from_secs(1);
        cluster.machine(1, |it| (it.disk.stalled_until, it.disk.stalled_name) = (until, "log"));
        cluster.start(1);
        cluster.sleep_ms(900);
        cluster.machine(1, |it| it.disk.fails_next_sync = true);
        cluster.sleep_ms(3_000);
        let ending = cluster.ending(1);
        let has_stopped = matches!(&ending, Some(Err(why)) if why.contains("log-00000001: cannot save it"));
        ensure(has_stopped, &format!("the node has not stopped for its sync: {ending:?}"))?;
        cluster.served(0, &["SET", "missed", "v"])?;
        cluster.start(1);
        cluster.wait_until_healthy()?;
        ensure(!cluster.directory(1).join("damaged").exists(), "intact files were taken for damaged")?;
        // Only under `interval` had the node acknowledged what the sync was to save.
        let has_recovered = cluster.info(1, "recovery_cells") > Some(0);
        ensure(
            has_recovered == (cluster.layout.durability == Durability::Interval),
            "the node recovers under `interval`, and only then",
        )
    };
    Scenario(saving(Durability::Always), fail).holds();
    Scenario(saving(Durability::Interval), fail).holds();
}
