//! A worker of a member stands still for more than ten seconds, while the other threads run.

use std::rc::Rc;

use annulus::config::Durability;
use support::seeded_bug::SeededBug;

use super::{LOST, crash, described, has_write, member, mirror, roles, stores_agree, tries_write, write};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const NOT_SERVED: &str = "the clients of the other members are not served";
const DEPOSED: &str = "a primary whose workers turn was replaced";

fn two_workers() -> Layout {
    Layout { workers: 2, ..mirror(Durability::None) }
}

/// One of these nodes must be the primary, and each must take writes.
fn serve(cluster: &Cluster, nodes: &[MachineId]) -> Verdict {
    ensure(nodes.iter().any(|node| member(cluster, *node).is_primary), NOT_SERVED)?;
    nodes.repeat(2).into_iter().try_for_each(|node| ensure(tries_write(cluster, node, 1_000)?, NOT_SERVED))
}

/// If the worker `holds_member`, the thread `mirror` stands still as long, as it does behind a lock of that worker.
fn hold_a_worker_of_the_primary(cluster: &Rc<Cluster>, holds_member: bool) -> Verdict {
    let [primary, followers @ ..] = roles(cluster)?;
    let term = described(cluster, followers[0]).term;
    cluster.hold_a_worker(primary, 18_000);
    if holds_member {
        cluster.hold_streams(primary, 18_000);
    }
    cluster.sleep_ms(9_500);
    ensure(described(cluster, followers[0]).term == term, DEPOSED)?;
    cluster.sleep_ms(2_500);
    serve(cluster, &followers)?;
    cluster.sleep_ms(6_000);
    stores_agree(cluster)?;
    ensure(described(cluster, followers[0]).term == term + 1, "more than one term has begun")?;
    ensure(has_write(cluster, primary)?, LOST)
}

#[test]
fn a_primary_with_a_stuck_worker_is_replaced_and_follows_when_that_goes_on() {
    Scenario(two_workers(), |cluster| hold_a_worker_of_the_primary(cluster, false))
        .holds()
        .finds(SeededBug::StuckPrimaryStays, NOT_SERVED);
    Scenario(two_workers(), |cluster| hold_a_worker_of_the_primary(cluster, true))
        .holds()
        .finds(SeededBug::StuckPrimaryStays, NOT_SERVED);
}

/// The follower that would succeed the primary is stuck, and the next term needs it.
fn lose_the_primary_of_a_stuck_follower(cluster: &Rc<Cluster>) -> Verdict {
    let [primary, stuck, other] = roles(cluster)?;
    cluster.hold_a_worker(stuck, 3_600_000);
    cluster.sleep_ms(11_000);
    write(cluster, other)?;
    cluster.sleep_ms(100);
    crash(cluster, primary);
    cluster.sleep_ms(8_000);
    serve(cluster, &[other])
}

#[test]
fn a_stuck_follower_that_has_to_be_chosen_hands_over_and_follows() {
    Scenario(two_workers(), lose_the_primary_of_a_stuck_follower)
        .holds()
        .finds(SeededBug::StuckMemberNeverFollows, NOT_SERVED);
}

/// After all members were suspended, one worker of the primary is the last to get a core.
fn suspend_all_members(cluster: &Rc<Cluster>) -> Verdict {
    let nodes @ [primary, follower, _] = roles(cluster)?;
    let term = described(cluster, follower).term;
    cluster.hold_a_worker(primary, 18_000);
    cluster.sleep_ms(200);
    nodes.iter().for_each(|node| cluster.pause(*node, 15_000));
    cluster.sleep_ms(19_000);
    ensure(described(cluster, follower).term == term, DEPOSED)
}

#[test]
fn the_time_in_which_a_process_was_suspended_makes_no_worker_stuck() {
    Scenario(two_workers(), suspend_all_members).holds().finds(SeededBug::SuspensionIsStuck, DEPOSED);
}
