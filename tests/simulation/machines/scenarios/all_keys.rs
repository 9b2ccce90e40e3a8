//! Scans and flushes, while some replicas are behind.

use std::collections::BTreeSet;
use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, keys, saving, two_workers};
use crate::machines::clients::page_of;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::{cuts_off, set_cut};

const SURVIVES: &str = "a value is read after a flush";

/// The keys are scanned through a node that has missed all of them.
fn scan_through_an_empty_replica(cluster: &Rc<Cluster>) -> Verdict {
    cluster.kill(2);
    fill(cluster, 0, &["SET"])?;
    cluster.start(2);
    cluster.wait_until_healthy()?;
    let (mut cursor, mut seen) = (String::from("0"), BTreeSet::new());
    loop {
        let (next, found) = page_of(&cluster.served(2, &["SCAN", &cursor, "COUNT", "4"])?);
        seen.extend(found);
        cursor = next;
        if cursor == "0" {
            return ensure(seen == keys().collect(), "a scan misses keys");
        }
    }
}

#[test]
fn a_scan_returns_the_keys_that_one_replica_lacks() {
    let layout = Layout { has_anti_entropy: false, ..saving(Durability::Always) };
    let scenario = Scenario(layout, scan_through_an_empty_replica);
    scenario
        .holds()
        .finds(SeededBug::ScanOfOneNode, "misses keys")
        .finds(SeededBug::ScanToTheLast, "misses keys");
}

/// Two of five nodes are cut off together, and are a majority of the replicas of some keys.
fn flush_without_two_nodes(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["AT", "ALL", "SET"])?;
    set_cut(cluster, true, |from, to| (from > 2) != (to > 2));
    let is_flushed = cluster.call(0, &["FLUSHALL"]) == Some(Reply::ok());
    ensure(
        !is_flushed || keys().all(|key| cluster.call(3, &["GET", &key]) != Some(Reply::bulk("v"))),
        SURVIVES,
    )
}

#[test]
fn a_flush_is_done_only_when_no_majority_of_replicas_serves_old_values() {
    Scenario(Layout { nodes: 5, ..Layout::default() }, flush_without_two_nodes)
        .holds()
        .finds(SeededBug::FlushAnsweredEarly, SURVIVES);
}

/// A node misses a flush, and then cannot empty its store, because one of its workers stands still.
fn return_after_a_flush(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["AT", "ALL", "SET"])?;
    set_cut(cluster, true, cuts_off(2));
    cluster.sleep_ms(3_000);
    cluster.served(0, &["FLUSHALL"])?;
    cluster.hold_a_worker(2, 20_000);
    set_cut(cluster, false, cuts_off(2));
    cluster.sleep_ms(3_000);
    let replies = cluster.at_once(8, |cluster, key| cluster.call(2, &["GET", &format!("key:{key}")]));
    ensure(!replies.contains(&Some(Reply::bulk("v"))), SURVIVES)
}

#[test]
fn a_node_that_has_missed_a_flush_serves_nothing_until_it_is_empty() {
    Scenario(two_workers(), return_after_a_flush).holds().finds(SeededBug::ServedBeforeFlushed, SURVIVES);
}
