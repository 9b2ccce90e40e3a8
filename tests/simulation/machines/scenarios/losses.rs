//! A replica that has acknowledged writes and loses them, while the only other one that has them is away.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::{flip_a_byte, set_cut};

const LOST: &str = "an acknowledged write is not found";

/// Whether the way between two nodes is cut if `node` is cut off.
fn cuts_off(node: usize) -> impl Fn(usize, usize) -> bool {
    move |from, to| (from == node) != (to == node)
}

/// Writes keys until one fails, and returns those that were acknowledged.
fn write(cluster: &Cluster, keys: Range<u32>) -> Vec<String> {
    let is_written = |key: &String| cluster.call(0, &["SET", key, "v"]) == Some(Reply::ok());
    keys.map(|key| format!("key:{key}")).take_while(is_written).collect()
}

/// The first two nodes take writes, and then the second one is ended by `end`, which may write more. It returns to the
/// third node only. Reads there may be refused, but none may miss a write.
fn return_to_the_third(cluster: &Cluster, end: impl FnOnce() -> Vec<String>) -> Verdict {
    set_cut(cluster, true, cuts_off(2));
    let keys = [write(cluster, 0..20), end()].concat();
    ensure(keys.len() >= 20, "a majority takes no writes")?;
    set_cut(cluster, true, cuts_off(0));
    set_cut(cluster, false, cuts_off(2));
    cluster.start(1);
    cluster.sleep_ms(10_000);
    ensure(keys.iter().all(|key| cluster.call(2, &["GET", key]) != Some(Reply::Null)), LOST)?;
    set_cut(cluster, false, cuts_off(0));
    cluster.wait_until_healthy()?;
    keys.iter().try_for_each(|key| ensure(cluster.served(2, &["GET", key])? == Reply::bulk("v"), LOST))
}

/// The last writes meet a disk that hangs, and then the power fails.
fn lose_the_last_writes(cluster: &Rc<Cluster>) -> Verdict {
    let stall_until = |time| cluster.system.state.borrow_mut().machines[1].disk.stalled_until = time;
    return_to_the_third(cluster, || {
        stall_until(Duration::from_secs(3_600));
        let keys = write(cluster, 20..40);
        cluster.cut_power(1);
        stall_until(Duration::ZERO);
        keys
    })
}

fn holds_and_finds(durability: Durability, bug: SeededBug) {
    let scenario = Scenario(Layout { durability, ..Layout::default() }, lose_the_last_writes);
    scenario.holds();
    scenario.finds(bug, LOST);
}

#[test]
fn a_node_that_has_lost_its_memory_counts_for_no_read() {
    holds_and_finds(Durability::None, SeededBug::RecoveringCounted);
}

#[test]
fn a_node_that_may_have_lost_its_last_writes_counts_for_no_read() {
    holds_and_finds(Durability::Interval, SeededBug::LostTailTrusted);
}

#[test]
fn a_replica_acknowledges_only_what_its_disk_has() {
    holds_and_finds(Durability::Always, SeededBug::AnsweredBeforeSaved);
}

#[test]
fn a_node_with_damaged_files_counts_for_no_read() {
    let rot = |cluster: &Rc<Cluster>| {
        return_to_the_third(cluster, || {
            cluster.stop(1).expect("no node depends on it");
            flip_a_byte(&cluster.directory(1).join("values")).expect("it has files");
            Vec::new()
        })
    };
    let scenario = Scenario(Layout { durability: Durability::Always, ..Layout::default() }, rot);
    scenario.holds();
    scenario.finds(SeededBug::DamagedTrusted, LOST);
}
