//! A reply leaves only when a majority holds what it tells of, and what waits for that is bounded.

use std::rc::Rc;

use annulus::config::Durability;
use annulus::config::UNCOMMITTED_BYTES_MAX;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::stalls::{Stalled, Stalls};
use super::{
    LOST, crash, described, has_write, member, mirror, post, reply_within, roles, successor, tries_write,
    watch,
};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::scenarios::{Scenario, ensure};

const UNDONE: &str = "a value that was read is gone";

/// A primary that is cut off still has its lease when a key is written and read.
fn write_and_read_alone(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, _], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.isolate(primary);
    let is_written = tries_write(cluster, primary, 20)?;
    let read = reply_within(post(cluster, primary, &["GET", "key"])?, 20);
    crash(cluster, primary);
    let is_there = has_write(cluster, follower)?;
    ensure(is_there || !is_written, LOST)?;
    ensure(is_there || read != Some(Reply::bulk("new")), UNDONE)
}

#[test]
fn no_client_learns_of_a_write_that_only_the_primary_has() {
    Scenario(mirror(Durability::None), write_and_read_alone)
        .holds()
        .finds(SeededBug::CommittedByPrimaryAlone, LOST)
        .finds(SeededBug::UnsavedCellReturned, UNDONE);
}

/// A write reaches a majority only two terms later. The primary of the term between has a higher position without it.
fn spread_a_write_of_an_earlier_term(cluster: &Rc<Cluster>) -> Verdict {
    let ([first, one, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    let term = described(cluster, first).term;
    stalls.isolate(first);
    tries_write(cluster, first, 20)?;
    stalls.part(Stalled::GroupFrom(term + 1), one, &[other]);
    watch(cluster, "the second term has a group", || stalls.has_caught())?;
    cluster.sleep_ms(60);
    let [second, third] = if member(cluster, one).position_term > term { [one, other] } else { [other, one] };
    stalls.swap(first, second);
    stalls.stall(Stalled::GroupFrom(term + 1), first, &[third]);
    watch(cluster, "the third term has a group", || stalls.has_caught())?;
    let read = reply_within(post(cluster, first, &["GET", "key"])?, 100);
    crash(cluster, first);
    stalls.end_all();
    ensure(has_write(cluster, third)? || read != Some(Reply::bulk("new")), UNDONE)
}

#[test]
fn a_write_of_an_earlier_term_is_read_only_when_the_present_one_has_opened() {
    Scenario(mirror(Durability::None), spread_a_write_of_an_earlier_term)
        .holds()
        .finds(SeededBug::EarlierGroupsCommit, UNDONE);
}

/// The primary has run a follower's request, and dies before its reply arrives.
fn lose_a_passed_reply(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, follower, other], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.stall(Stalled::Streams, primary, &[follower, other]);
    let client = post(cluster, follower, &["INCR", "count"])?;
    cluster.sleep_ms(50);
    stalls.stall(Stalled::Passages, primary, &[follower]);
    stalls.end(Stalled::Streams, primary);
    cluster.sleep_ms(50);
    crash(cluster, primary);
    let heir = successor(cluster, &[follower, other])?;
    reply_within(client, 500);
    let count = cluster.served(heir, &["GET", "count"])?;
    ensure(count == Reply::bulk("1"), &format!("a request has not run once: {count:?}"))
}

#[test]
fn a_follower_sends_no_request_again() {
    Scenario(mirror(Durability::None), lose_a_passed_reply)
        .holds()
        .finds(SeededBug::ProxiedRequestRepeated, "has not run once");
}

/// Clients go on writing long values to a primary that no follower hears.
fn write_much_alone(cluster: &Rc<Cluster>) -> Verdict {
    let ([primary, ..], stalls) = (roles(cluster)?, Stalls::new(cluster));
    stalls.isolate(primary);
    let mut clients = Vec::new();
    for _ in 0..12 {
        let client = post(cluster, primary, &["SETRANGE", "long", "3000000", "x"])?;
        client.post(&[&["DEL", "long"]]).map_err(|error| error.to_string())?;
        clients.push(client);
        cluster.sleep_ms(5);
    }
    cluster.sleep_ms(100);
    let kept_bytes = member(cluster, primary).followers.iter().map(|it| it.lag_bytes).min().unwrap_or(0);
    ensure(kept_bytes >= UNCOMMITTED_BYTES_MAX as u64, "too little was written")?;
    ensure(kept_bytes < 3 * UNCOMMITTED_BYTES_MAX as u64 / 2, "the backlog grows without a bound")
}

#[test]
fn the_groups_that_are_not_committed_take_bounded_memory() {
    Scenario(mirror(Durability::None), write_much_alone)
        .holds()
        .finds(SeededBug::UncommittedUnbounded, "without a bound");
}
