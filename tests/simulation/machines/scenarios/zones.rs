//! The loss of a whole zone.

use std::rc::Rc;

use support::seeded_bug::SeededBug;

use super::Scenario;
use crate::machines::cluster::{Cluster, Layout, Verdict, name};

/// Two nodes in two other zones join three that share one, and then those three lose power.
fn lose_the_first_zone(cluster: &Rc<Cluster>) -> Verdict {
    for node in 3..5 {
        cluster.start(node);
        cluster.wait_until_healthy()?;
    }
    // The voters change one by one.
    cluster.sleep_ms(5_000);
    (0..3).for_each(|node| cluster.cut_power(node));
    cluster.wait_until("the other zones have a leader", || {
        cluster.describe(3).and_then(|cluster| cluster.leader).is_some_and(|leader| leader >= name(3))
    })
}

#[test]
fn two_zones_of_three_elect_a_leader() {
    Scenario(Layout { zones: [0, 0, 0, 1, 2, 0, 0], ..Layout::default() }, lose_the_first_zone)
        .holds()
        .finds(SeededBug::VotersIgnoreZones, "the other zones have a leader");
}
