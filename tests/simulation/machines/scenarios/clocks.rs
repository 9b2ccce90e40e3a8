//! The clocks of all machines are set at once, and a node starts before the cluster's time has followed.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Verdict, name};
use crate::machines::faults::{cut, cuts_off};

const REFUSED: &str = "a write is not taken by all replicas";

/// Sets the clocks, and restarts or replaces a node.
fn set_all_clocks(cluster: &Cluster, by_ms: i64, is_replaced: bool, seconds: u64) -> Verdict {
    (0..3).for_each(|node| cluster.machine(node, |machine| machine.clock_error_ms += by_ms));
    cluster.sleep_ms(fastrand::u64(..3_000));
    cluster.kill(0);
    if is_replaced {
        std::fs::remove_dir_all(cluster.directory(0)).expect("it is there");
    }
    cluster.start_with(0, |config| config.cluster.iter_mut().for_each(|member| member.replace = is_replaced));
    takes_writes(cluster, seconds)
}

/// Waits until the cluster is healthy. Then every node must take writes at `all` for so many seconds.
fn takes_writes(cluster: &Cluster, seconds: u64) -> Verdict {
    cluster.wait_until_healthy()?;
    for _ in 0..seconds {
        ensure(
            (0..3).all(|node| cluster.call(node, &["AT", "ALL", "SET", "key", "v"]) == Some(Reply::ok())),
            REFUSED,
        )?;
        cluster.sleep_ms(1_000);
    }
    Ok(())
}

#[test]
fn a_node_that_starts_after_all_clocks_were_set_forward_is_refused_nothing() {
    let forward = |cluster: &Rc<Cluster>| {
        set_all_clocks(cluster, 3_600_000, false, 15)?;
        let machine_s = 1_700_003_600 + cluster.system.elapsed().as_secs() as i64;
        cluster.served(1, &["SET", "key", "v", "EXAT", &(machine_s + 100).to_string()])?;
        ensure(
            matches!(cluster.served(2, &["TTL", "key"])?, Reply::Integer(98..=101)),
            "the cluster's time has not followed",
        )
    };
    Scenario(saving(Durability::Always), forward).holds().finds(SeededBug::StartsByItsMachine, REFUSED);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_starts_while_the_others_go_back_is_refused_nothing() {
    Scenario(saving(Durability::Always), |cluster| set_all_clocks(cluster, -60_000, false, 15)).holds();
    Scenario(saving(Durability::Always), |cluster| set_all_clocks(cluster, -3_600_000, true, 15)).holds();
}

#[test]
fn two_nodes_that_start_out_of_reach_of_the_third_take_its_time_when_they_hear_it() {
    let restart_two = |cluster: &Rc<Cluster>| {
        (0..3).for_each(|node| cluster.machine(node, |machine| machine.clock_error_ms -= 20_000));
        // A node without values does not wait for its clock before it joins.
        cluster.kill(0);
        std::fs::remove_dir_all(cluster.directory(0).join("values")).expect("it has values");
        (0..2).for_each(|node| cluster.start(node));
        cut(cluster, 2_000, cuts_off(2));
        takes_writes(cluster, 5)
    };
    Scenario(saving(Durability::Always), restart_two).holds().finds(SeededBug::MissedTimeIgnored, REFUSED);
}

#[test]
fn nodes_follow_one_that_has_started_with_the_time_to_which_all_clocks_were_set() {
    let start_ahead = |cluster: &Rc<Cluster>| {
        (0..3).for_each(|node| cluster.machine(node, |machine| machine.clock_error_ms += 3_600_000));
        cluster.kill(0);
        // The second node hears the old time from the third, and waits for its clock bound.
        cluster.start(1);
        cluster.sleep_ms(400);
        // So the first one hears no node that serves.
        cluster.start(0);
        cut(cluster, 3_000, cuts_off(2));
        cluster.wait_until_healthy()?;
        // A node reads the others' clocks once a second, and compares them a second later.
        cluster.sleep_ms(2_100);
        takes_writes(cluster, 5)
    };
    Scenario(saving(Durability::Always), start_ahead).holds().finds(SeededBug::NodeAheadLeftAlone, REFUSED);
}

#[test]
fn a_node_that_recovers_while_the_leaders_time_is_behind_becomes_active() {
    let recover_ahead = |cluster: &Rc<Cluster>| {
        let leader = cluster.describe(0).and_then(|described| described.leader);
        let leader = (0..3).find(|node| Some(name(*node)) == leader).ok_or("no node leads")?;
        (0..3).for_each(|node| cluster.machine(node, |machine| machine.clock_error_ms += 3_600_000));
        // The leader accepts no link meanwhile, so the others start without reading its time.
        cluster.hold_a_worker(leader, fastrand::u64(500..1_500));
        let others = [1, 2].map(|step| (leader + step) % 3);
        cluster.kill(others[0]);
        std::fs::remove_dir_all(cluster.directory(others[0]).join("values")).expect("it has values");
        others.into_iter().for_each(|node| cluster.start(node));
        cluster.wait_until_healthy()
    };
    Scenario(saving(Durability::Always), recover_ahead)
        .holds()
        .finds(SeededBug::DeniedReportDropped, "recovering");
}
