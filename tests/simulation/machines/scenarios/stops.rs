//! Nodes that stop cleanly lower their clock bound, so that they serve again at once.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::protocol::metadata::decode_metadata;
use annulus::types::{Version, WallTime};
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, saving};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::faults::{cuts_off, set_cut};

const BELOW: &str = "the clock bound is below a version that the node has taken";

fn clock_bound(cluster: &Cluster, node: usize) -> WallTime {
    let bytes = std::fs::read(cluster.directory(node).join("metadata")).expect("it has metadata");
    decode_metadata(&bytes).expect("they are intact").0.clock_bound
}

/// Repeats a command without long pauses until it succeeds; returns its reply.
fn soon(cluster: &Cluster, node: usize, command: &[&str]) -> Verdict<Reply> {
    let call = |_| {
        cluster.sleep_ms(10);
        cluster.call(node, command).filter(|reply| !matches!(reply, Reply::Error(_)))
    };
    (0..1_000).find_map(call).ok_or_else(|| format!("{command:?} is not served"))
}

#[test]
fn a_node_that_was_stopped_serves_within_a_second_of_its_start() {
    let restart_each = |cluster: &Rc<Cluster>| {
        fill(cluster, 0, &["SET"])?;
        for (node, count) in (0..3).zip(1..) {
            cluster.stop(node)?;
            let begun = cluster.system.elapsed();
            cluster.start(node);
            soon(cluster, node, &["AT", "ALL", "SET", "key", "v"])?;
            let took = cluster.system.elapsed() - begun;
            ensure(took < Duration::from_secs(1), &format!("the start has taken {took:?}"))?;
            ensure(cluster.served(node, &["INCR", "count"])? == Reply::Integer(count), "a change is lost")?;
            cluster.wait_until_healthy()?;
        }
        Ok(())
    };
    Scenario(saving(Durability::Always), restart_each).holds();
    Scenario(saving(Durability::Interval), restart_each).holds();
}

/// The promise of a ballot is not saved, so only the bound keeps the next process from taking a lower one.
#[test]
fn the_lowered_bound_covers_the_versions_of_nodes_whose_clocks_are_ahead() {
    let stop_behind = |cluster: &Rc<Cluster>| {
        // Two nodes start with a later time, and the third has not begun to follow when it hears of them.
        set_cut(cluster, true, cuts_off(2));
        (0..2).try_for_each(|node| cluster.stop(node))?;
        for node in 0..2 {
            cluster.machine(node, |machine| machine.clock_error_ms += 450);
            cluster.start(node);
        }
        soon(cluster, 0, &["SET", "key", "v"])?;
        set_cut(cluster, false, cuts_off(2));
        let Reply::Bulk(version) = soon(cluster, 0, &["AT", "ALL", "SETV", "key", "w"])? else {
            return Err("the reply is no version".to_owned());
        };
        cluster.stop(2)?;
        let version: Version = String::from_utf8_lossy(&version).parse().expect("it is a version");
        ensure(clock_bound(cluster, 2) >= version.stamp.wall(), BELOW)
    };
    Scenario(saving(Durability::Always), stop_behind).holds().finds(SeededBug::BoundLoweredToOwnClock, BELOW);
}

#[test]
fn a_node_that_stops_while_it_waits_for_its_clock_keeps_the_bound_of_the_process_that_was_killed() {
    let stop_early = |cluster: &Rc<Cluster>| {
        cluster.kill(0);
        let left = clock_bound(cluster, 0);
        cluster.start(0);
        cluster.sleep_ms(800);
        cluster.stop(0)?;
        ensure(clock_bound(cluster, 0) >= left, BELOW)
    };
    Scenario(saving(Durability::Always), stop_early).holds().finds(SeededBug::BoundLoweredToOwnClock, BELOW);
}
