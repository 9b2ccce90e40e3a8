//! A replica that has acknowledged writes and loses them, while the only other one that has them is away.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::seeded_bug::SeededBug;
use support::harness::Reply;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::set_cut;

const LOST: &str = "an acknowledged write is not found";

/// The first two nodes take writes, of which the last meet a disk that hangs on the second node. That node loses power,
/// and returns to the third one only. Reads there may be refused, but none may miss a write.
fn lose_the_last_writes(cluster: &Rc<Cluster>) -> Verdict {
    let cuts_off = |node| move |from, to| (from == node) != (to == node);
    set_cut(cluster, true, cuts_off(2));
    cluster.served(0, &["SET", "key:0", "v"])?;
    cluster.system.state.borrow_mut().machines[1].disk.stalled_until = Duration::from_secs(3_600);
    let is_written = |key: &String| cluster.call(0, &["SET", key, "v"]) == Some(Reply::ok());
    let keys: Vec<String> = (0..20).map(|key| format!("key:{key}")).take_while(is_written).collect();
    cluster.cut_power(1);
    cluster.system.state.borrow_mut().machines[1].disk.stalled_until = Duration::ZERO;
    set_cut(cluster, true, cuts_off(0));
    set_cut(cluster, false, cuts_off(2));
    cluster.start(1);
    cluster.sleep_ms(10_000);
    ensure(keys.iter().all(|key| cluster.call(2, &["GET", key]) != Some(Reply::Null)), LOST)?;
    set_cut(cluster, false, cuts_off(0));
    cluster.wait_until_healthy()?;
    let mut keys = keys.iter().map(String::as_str).chain(["key:0"]);
    keys.try_for_each(|key| ensure(cluster.served(2, &["GET", key])? == Reply::bulk("v"), LOST))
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
