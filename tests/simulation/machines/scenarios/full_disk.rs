//! A ring of three in which disks are full.

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Verdict};

const REFUSED: &str = "OOM";

/// `#` stands for a number, so that each node is the proposer of some keys.
const CHANGES: [&str; 5] = ["INCR c#", "INCR c#", "SET n# 1 NX", "RPUSH l# v", "SET c# 1"];
const TRANSACTIONS: [&str; 3] =
    ["INCR a#", "AT linearizable MSET a# 1 b# 1", "AT linearizable MSET a# 2 b# 2"];

fn fill_disk(cluster: &Cluster, node: usize) {
    cluster.machine(node, |machine| machine.disk.is_nearly_full = true);
    cluster.sleep_ms(1_500);
}

/// Sends these commands through all nodes while the disk of the last one is full. `before` runs before each.
fn write_beside_a_full_disk(cluster: &Cluster, lines: &[&str], before: impl Fn()) -> Verdict {
    fill_disk(cluster, 2);
    for number in 0..24 {
        for line in lines.iter().map(|line| line.replace('#', &number.to_string())) {
            before();
            let reply = cluster.call(number % 3, &line.split(' ').collect::<Vec<_>>());
            ensure(!matches!(reply, None | Some(Reply::Error(_))), &format!("{line}: {reply:?}"))?;
        }
    }
    Ok(())
}

#[test]
fn one_full_disk_fails_no_change() {
    Scenario(saving(Durability::Interval), |cluster| write_beside_a_full_disk(cluster, &CHANGES, || {}))
        .holds()
        .finds(SeededBug::FullPairRefuses, REFUSED);
}

#[test]
fn one_full_disk_fails_no_transaction() {
    Scenario(saving(Durability::Interval), |cluster| write_beside_a_full_disk(cluster, &TRANSACTIONS, || {}))
        .holds()
        .finds(SeededBug::FullDiskStandsForAll, REFUSED);
}

#[test]
fn a_change_waits_for_a_slow_replica_if_another_one_is_full() {
    Scenario(saving(Durability::Interval), |cluster| {
        write_beside_a_full_disk(cluster, &CHANGES[..1], || {
            cluster.pause(1, 100);
        })
    })
    .holds()
    .finds(SeededBug::FullReplicaOutrunsOthers, REFUSED);
}

/// Without a majority that has room, new data is refused, and keys can still be removed.
fn only_removals_succeed(cluster: &Cluster, take_out: impl Fn()) -> Verdict {
    let keys = || (0..9).map(|number| format!("key:{number}"));
    keys().try_for_each(|key| cluster.served(0, &["AT", "all", "SET", &key, "1"]).map(drop))?;
    fill_disk(cluster, 2);
    take_out();
    keys().try_for_each(|key| {
        let replies = ["INCR", "DEL"].map(|command| cluster.call(0, &[command, &key]));
        let is_refused = matches!(&replies[0], Some(Reply::Error(text)) if text.starts_with(REFUSED));
        ensure(is_refused && replies[1] == Some(Reply::Integer(1)), &format!("{replies:?}"))
    })
}

#[test]
fn changes_are_refused_while_a_majority_needs_a_full_disk() {
    let layout = || saving(Durability::Interval);
    Scenario(layout(), |cluster| only_removals_succeed(cluster, || fill_disk(cluster, 1))).holds();
    Scenario(layout(), |cluster| {
        only_removals_succeed(cluster, || {
            cluster.kill(1);
            cluster.sleep_ms(500);
        })
    })
    .holds();
}
