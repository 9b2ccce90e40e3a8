//! Replicas that stand in the way of the collection of tombstones, and are revoked for that.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, hang_log, lose_unsynced, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::faults::{cuts_off, set_cut};

const DEAD_BYTES_MAX: u64 = 64 << 10;
const CANCELLED: &str = "the node has not left";

fn layout() -> Layout {
    Layout { durability: Durability::Always, dead_bytes_max: Some(DEAD_BYTES_MAX), ..Layout::default() }
}

/// Makes and removes keys through the first node, until their tombstones would have taken twice the limit.
fn outlast_the_limit(cluster: &Cluster) -> Verdict {
    for number in 0..2 * DEAD_BYTES_MAX / 2_000 {
        let key = format!("{number:<2000}");
        cluster
            .served(0, &["SET", &key, "v"])
            .map_err(|_| "new keys are refused although a majority is well")?;
        cluster.served(0, &["DEL", &key])?;
    }
    Ok(())
}

/// The last node misses a removal, is revoked, and is killed as soon as it has asked to recover.
fn kill_a_revoked_node(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "removed", "v"])?;
    set_cut(cluster, true, cuts_off(2));
    cluster.served(0, &["DEL", "removed"])?;
    outlast_the_limit(cluster)?;
    cluster.wait_until("the removal is forgotten", || {
        (0..2).all(|node| cluster.info(node, "cells") == Some(0))
    })?;
    ensure(cluster.state(0, 2).is_some_and(|state| state == "revoked"), "the node is not revoked")?;
    // The node then needs some time to learn what it has asked for, and to remove the mark of its values.
    cluster.system.state.borrow_mut().machines[2].lag_max = Duration::from_millis(20);
    set_cut(cluster, false, cuts_off(2));
    let until = cluster.system.elapsed().as_secs() + 30;
    while cluster.state(0, 2).is_none_or(|state| state == "revoked") {
        ensure(cluster.system.elapsed().as_secs() < until, "the node does not ask to recover")?;
        cluster.sleep_ms(2);
    }
    cluster.start(2);
    cluster.wait_until_healthy()?;
    ensure(cluster.served(0, &["AT", "ALL", "GET", "removed"])? == Reply::Null, "a removed key has come back")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_revoked_node_that_is_killed_while_it_begins_to_recover_keeps_no_values() {
    let scenario = Scenario(layout(), kill_a_revoked_node);
    scenario.holds();
    scenario.finds(SeededBug::RevocationForgotten, "a removed key has come back");
    scenario.finds(SeededBug::LeftoversKept, "a removed key has come back");
}

/// The last node has less memory than the others have filled, so that every repair fails on it.
fn fill_one_replica(cluster: &Rc<Cluster>) -> Verdict {
    cluster.stop(2)?;
    cluster.start_with(2, |config| config.store.memory_bytes_max = Some(64 << 10));
    cluster.wait_until_healthy()?;
    for key in 0..100 {
        cluster.served(0, &["SET", &format!("kept:{key}"), &"v".repeat(3_000)])?;
    }
    outlast_the_limit(cluster)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_that_is_alive_but_full_stops_no_new_keys() {
    Scenario(layout(), fill_one_replica)
        .holds()
        .finds(SeededBug::FullReplicaNotBlamed, "new keys are refused");
}

/// The tombstones near their limit while the leader holds back the end of a leave.
fn leave_while_room_is_needed(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["CLUSTER", "LEAVE", &name(3)])?;
    for number in 0..DEAD_BYTES_MAX / 2_000 - 4 {
        let key = format!("{number:<2000}");
        cluster.served(0, &["AT", "ALL", "SET", &key, "v"])?;
        cluster.served(0, &["AT", "ALL", "DEL", &key])?;
    }
    cluster.sleep_ms(6_000);
    ensure(cluster.state(0, 3).is_none(), CANCELLED)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_leave_ends_although_tombstones_need_room() {
    Scenario(Layout { nodes: 4, ..layout() }, leave_while_room_is_needed)
        .holds()
        .finds(SeededBug::LeaveTakenForStall, CANCELLED);
}

/// A value replaces an older one at two replicas and expires, and both start again before the third returns.
fn restart_with_an_expired_value(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "SET", "key", "old"])?;
    cluster.kill(2);
    cluster.served(0, &["SET", "key", "new", "PX", "300"])?;
    cluster.sleep_ms(500);
    (0..3).for_each(|node| cluster.start(node));
    cluster.wait_until_healthy()?;
    ensure(cluster.served(2, &["AT", "ALL", "GET", "key"])? == Reply::Null, "an older value has come back")
}

#[test]
fn an_expired_value_that_is_loaded_still_replaces_older_ones() {
    Scenario(saving(Durability::Always), restart_with_an_expired_value)
        .holds()
        .finds(SeededBug::ExpiredDroppedAtLoad, "has come back");
}

/// A replica has a removal that its disk does not sync while rounds go on, and then loses power.
fn lose_a_removal_that_was_compared(cluster: &Rc<Cluster>) -> Verdict {
    cluster.served(0, &["AT", "ALL", "DURABLE", "SET", "key", "old"])?;
    hang_log(cluster, 2);
    cluster.served(0, &["AT", "ALL", "DEL", "key"])?;
    cluster.sleep_ms(15_000);
    lose_unsynced(cluster, 2);
    cluster.start(2);
    cluster.wait_until_healthy()?;
    ensure(cluster.served(2, &["AT", "ALL", "GET", "key"])? == Reply::Null, "a removed key has come back")
}

#[test]
fn a_removal_is_forgotten_only_when_it_is_on_every_disk() {
    Scenario(saving(Durability::Interval), lose_a_removal_that_was_compared)
        .holds()
        .finds(SeededBug::ComparedBeforeSynced, "has come back");
}
