//! A primary that does not know of its successor answers no read with an old value, and commits no write.

use std::rc::Rc;

use annulus::config::Durability;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    LOST, crash, described, has_write, mirror, post, reply_within, roles, successor, tries_write, watch,
    write,
};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::MachineId;

const STALE: &str = "a read misses an acknowledged write";

fn reads_nothing_old(cluster: &Cluster, node: MachineId) -> Verdict {
    ensure(reply_within(post(cluster, node, &["GET", "key"])?, 50) != Some(Reply::Null), STALE)
}

/// The answers to the last heartbeats reach a primary when its successor has taken a write.
fn answer_heartbeats_late(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.part(Stalled::Control, primary, &followers);
    followers.iter().for_each(|follower| stalls.stall(Stalled::Streams, *follower, &[primary]));
    cluster.sleep_ms(60);
    stalls.stall(Stalled::All, primary, &followers);
    write(cluster, successor(cluster, &followers)?)?;
    stalls.end(Stalled::Streams, primary);
    cluster.sleep_ms(5);
    reads_nothing_old(cluster, primary)
}

#[test]
fn a_lease_counts_from_the_sending_of_a_heartbeat() {
    Scenario(mirror(Durability::None), answer_heartbeats_late)
        .holds()
        .finds(SeededBug::ReadWithoutLease, STALE)
        .finds(SeededBug::EarlierHeartbeatProves, STALE)
        .finds(SeededBug::LeaseFromAnswer, STALE);
}

/// A subscriber stays with a primary that was cut off, and misses a message of its successor.
fn publish_on_a_former_primary(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, followers @ ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let mut subscriber = post(cluster, primary, &["SUBSCRIBE", "channel"])?;
    ensure(subscriber.reply().is_ok(), "a subscription is not served")?;
    stalls.isolate(primary);
    cluster.served(successor(cluster, &followers)?, &["PUBLISH", "channel", "first"])?;
    let _publisher = post(cluster, primary, &["PUBLISH", "channel", "second"])?;
    ensure(reply_within(subscriber, 100).is_none(), "a subscriber has a gap in its messages")
}

#[test]
fn a_primary_without_a_lease_delivers_no_message() {
    Scenario(mirror(Durability::None), publish_on_a_former_primary)
        .holds()
        .finds(SeededBug::MessageWithoutLease, "a gap");
}

/// Seals the term of a primary that has a fresh lease and does not learn of the seal. One follower hears it again,
/// but withdraws its doubt only after that of the heir. Returns the primary and the heir.
fn seal_unnoticed(cluster: &Cluster) -> Verdict<(Stalls, [MachineId; 2])> {
    let ([primary, heir, loyal], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let term = described(cluster, primary).term;
    stalls.stall(Stalled::Streams, primary, &[loyal]);
    cluster.sleep_ms(600);
    stalls.part(Stalled::Control, primary, &[heir, loyal]);
    stalls.stall(Stalled::Streams, primary, &[heir]);
    cluster.sleep_ms(420);
    stalls.stall(Stalled::Control, loyal, &[heir]);
    cluster.sleep_ms(100);
    stalls.end(Stalled::Streams, loyal);
    cluster.sleep_ms(10);
    stalls.end(Stalled::Control, heir);
    stalls.part(Stalled::All, primary, &[heir]);
    watch(cluster, "the term is sealed", || described(cluster, loyal).term > term)?;
    Ok((stalls, [primary, heir]))
}

#[test]
fn a_new_primary_takes_no_write_while_the_last_one_has_its_lease() {
    let write_at_once = |cluster: &Rc<Cluster>| {
        let (_stalls, [primary, heir]) = seal_unnoticed(cluster)?;
        write(cluster, successor(cluster, &[heir])?)?;
        reads_nothing_old(cluster, primary)
    };
    Scenario(mirror(Durability::None), write_at_once)
        .holds()
        .finds(SeededBug::LeaseNotWaitedOut, STALE)
        .finds(SeededBug::AnswersAfterReport, STALE);
}

#[test]
fn a_member_that_has_reported_takes_no_group_of_the_sealed_term() {
    let write_after_the_seal = |cluster: &Rc<Cluster>| {
        let (_stalls, [primary, heir]) = seal_unnoticed(cluster)?;
        cluster.sleep_ms(100);
        let is_written = tries_write(cluster, primary, 50)?;
        crash(cluster, primary);
        ensure(has_write(cluster, successor(cluster, &[heir])?)? || !is_written, LOST)
    };
    Scenario(mirror(Durability::None), write_after_the_seal).holds().finds(SeededBug::OldTermFollowed, LOST);
}
