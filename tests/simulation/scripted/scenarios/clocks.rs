//! The time with which a node goes on, if the nodes that serve at its start use different ones.

use std::time::Duration;

use annulus::cluster::clock::ClusterClock;
use annulus::message::control::ClockReadings;
use annulus::types::{NodeNumber, Timestamp, WallTime};
use support::seeded_bug::SeededBug;

use crate::MS;
use crate::scripted::stage::{WALL, differs};

/// All clocks were set back by 15 s. One other node has begun before that, and one after it.
fn start_beside_two_times() -> Vec<String> {
    let (mut clock, now) = (ClusterClock::new(Duration::from_secs(10)), Timestamp(MS));
    clock.show(now, WALL);
    for (node, ahead_ms) in [(2, 15_000), (3, 0)] {
        let reported = ClockReadings { machine: WALL, in_use: Some(WallTime(WALL.0 + ahead_ms)) };
        clock.add_readings(NodeNumber(node), now, reported, now);
    }
    clock.set();
    clock.catch_up(Duration::from_millis(500));
    vec![format!("{} s ahead", (500 - clock.machine_ahead_ms()) / 1_000)]
}

#[test]
fn a_node_follows_a_time_that_is_going_back_although_it_has_begun_with_another() {
    differs(start_beside_two_times, &["15 s ahead"], SeededBug::OutvotedTimeIgnored, &["0 s ahead"]);
}
