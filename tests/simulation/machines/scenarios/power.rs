//! Losses of power at all replicas of a key, after which only their disks know anything.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, blackout, ensure, fill, hang_log, has_all_keys, lose_unsynced, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::operator::order;

const LOST: &str = "a durable write is not found";

fn write_and_lose_power(cluster: &Cluster, command: &str) -> Verdict {
    fill(cluster, 0, &["AT", "QUORUM", "DURABLE", command])?;
    blackout(cluster)?;
    has_all_keys(cluster, 0, LOST)
}

#[test]
fn durable_writes_survive_a_loss_of_power_at_all_nodes() {
    let scenario = Scenario(saving(Durability::Interval), |cluster| write_and_lose_power(cluster, "SET"));
    scenario.holds().finds(SeededBug::DurableBeforeSynced, LOST).finds(SeededBug::SavedValuesDropped, LOST);
    let scenario = Scenario(saving(Durability::Interval), |cluster| write_and_lose_power(cluster, "SETNX"));
    scenario.holds().finds(SeededBug::AcceptedBeforeSynced, LOST);
}

/// Two nodes take durable writes, and one of them loses its values while the power is off.
fn keep_writes_on_one_disk(cluster: &Rc<Cluster>) -> Verdict {
    cluster.kill(2);
    fill(cluster, 0, &["AT", "QUORUM", "DURABLE", "SET"])?;
    (0..3).for_each(|node| lose_unsynced(cluster, node));
    std::fs::remove_dir_all(cluster.directory(1).join("values")).expect("it has values");
    (0..3).for_each(|node| cluster.start(node));
    cluster.wait_until_healthy()?;
    cluster.kill(0);
    has_all_keys(cluster, 1, LOST)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_only_one_recovering_replica_has_saved_reaches_the_others() {
    let layout = Layout { has_anti_entropy: false, ..saving(Durability::Interval) };
    Scenario(layout, keep_writes_on_one_disk).holds().finds(SeededBug::SavedElsewhereIgnored, LOST);
}

/// A value is read while no disk has it yet.
fn read_what_is_not_saved(cluster: &Rc<Cluster>) -> Verdict {
    (0..3).for_each(|node| hang_log(cluster, node));
    let replies = cluster.at_once(2, |cluster, place| {
        cluster.sleep_ms(100 * place as u64);
        cluster.call(place, [&["SET", "key", "v"][..], &["GET", "key"]][place])
    });
    blackout(cluster)?;
    let is_there = cluster.served(0, &["GET", "key"])? == Reply::bulk("v");
    ensure(is_there || !replies.contains(&Some(Reply::bulk("v"))), "a value that was read is gone")
}

#[test]
fn a_value_is_read_only_when_it_is_on_disk() {
    Scenario(saving(Durability::Always), read_what_is_not_saved)
        .holds()
        .finds(SeededBug::UnsavedCellReturned, "is gone");
}

/// Keys with one replica move to a node whose log is not synced, which then loses power.
fn receive_keys_and_lose_power(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["AT", "QUORUM", "DURABLE", "SET"])?;
    hang_log(cluster, 2);
    ensure(order(cluster, &["CLUSTER", "WEIGHT", "n2", "16"]), "no keys move")?;
    cluster.sleep_ms(8_000);
    blackout(cluster)?;
    has_all_keys(cluster, 0, LOST)
}

#[test]
fn keys_have_moved_only_when_their_new_owner_has_synced_them() {
    let layout = Layout { replicas: 1, has_anti_entropy: false, ..saving(Durability::Interval) };
    Scenario(layout, receive_keys_and_lose_power).holds().finds(SeededBug::ReportedBeforeSynced, LOST);
}
