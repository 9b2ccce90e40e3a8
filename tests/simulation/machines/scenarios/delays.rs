//! Processes and single workers that stand still, and workers that act at the same moment.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use annulus::message::{Condition, ExpiryChange, Outcome, Request};
use annulus::types::Level;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::exchanges::{ERROR, connect, exchange_beside, line_of, post_all, send_all, slow_down};
use super::{Scenario, ensure, two_workers};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::set_cut;

const LATE: &str = "a request is carried out after its time";

/// A write waits in the sockets of two paused nodes until long after its deadline.
fn pause_two_replicas(cluster: &Rc<Cluster>) -> Verdict {
    (1..3).for_each(|node| cluster.pause(node, 3_000));
    cluster.call(0, &["SET", "key", "v"]);
    cluster.sleep_ms(3_000);
    ensure((1..3).all(|node| cluster.info(node, "cells") == Some(0)), LATE)
}

#[test]
fn a_paused_node_does_nothing_for_requests_that_have_ended_meanwhile() {
    Scenario(Layout::default(), pause_two_replicas).holds().finds(SeededBug::DeadlineIgnored, LATE);
}

fn pause_nodes(cluster: &Cluster, times_ms: [u64; 3]) {
    times_ms.into_iter().enumerate().for_each(|(node, ms)| cluster.pause(node, ms));
}

/// All nodes stand still while changes are forwarded, as on one machine, and the node of the clients goes on first.
fn pause_all_nodes(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 10, 0);
    let pause = |cluster: &Cluster| {
        pause_nodes(cluster, [400, 420, 420]);
        cluster.sleep_ms(1_000);
        Ok(())
    };
    exchange_beside(cluster, pause, |client, _| format!("INCR key:{client}")).map(drop)
}

/// The same for longer than a link may be silent.
fn pause_all_nodes_for_long(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 10, 0);
    let (before, open) = (cluster.info(0, "links_lost"), connect(cluster, 0)?);
    post_all(&open, "AT all SET key v")?;
    cluster.sleep_ms(3);
    pause_nodes(cluster, [2_100, 2_120, 2_120]);
    cluster.sleep_ms(2_500);
    ensure(cluster.info(0, "links_lost") == before, "a link is closed")
}

#[test]
fn a_node_does_not_take_its_own_pause_for_the_silence_of_others() {
    Scenario(Layout::default(), pause_all_nodes).holds();
    Scenario(Layout::default(), pause_all_nodes_for_long)
        .holds()
        .finds(SeededBug::OwnPauseCountsAsSilence, "closed");
}

/// A proposer stands still for most of the time that its changes have.
fn pause_a_proposer(cluster: &Rc<Cluster>) -> Verdict {
    slow_down(cluster, 10, 0);
    let pause = |cluster: &Cluster| {
        pause_nodes(cluster, [0, 700, 0]);
        cluster.sleep_ms(1_000);
        Ok(())
    };
    let changes = ["INCR key:#", "RPUSH key:# job", "EVAL return(redis.call('INCR',KEYS[1])) 1 key:#"];
    exchange_beside(cluster, pause, move |client, _| changes[client % 3].replace('#', &client.to_string()))
        .map(drop)
}

#[test]
fn a_change_waits_for_a_late_proposer_until_its_deadline() {
    Scenario(Layout::default(), pause_a_proposer).holds().finds(SeededBug::LateProposerAbandoned, ERROR);
}

const LOST: &str = "an element is lost";

/// Workers pop through the first and the last node, two from each queue, while some nodes stand still for longer than
/// the timeout of an operation. Only the first node has workers if the last one stands still.
fn pop_beside_a_pause(cluster: &Rc<Cluster>, times_ms: [u64; 3]) -> Verdict {
    const QUEUES: usize = 12;
    const JOBS: usize = 200;
    const POPS: [&str; 4] =
        ["LPOP #", "BLPOP # 1", "LMOVE # #:taken LEFT RIGHT", "EVAL return(redis.call('LPOP',KEYS[1])) 1 #"];
    slow_down(cluster, 4, 0);
    let jobs = " job".repeat(JOBS);
    send_all(&mut connect(cluster, 0)?, &line_of(QUEUES, |queue| format!("RPUSH jobs:{queue}{jobs}")))?;
    let pauses_at = cluster.system.elapsed() + Duration::from_millis(fastrand::u64(50..100));
    let taken = cluster.at_once(2 * QUEUES + 1, move |cluster, client| {
        if client == 2 * QUEUES {
            cluster.sleep_ms(pauses_at.saturating_sub(cluster.system.elapsed()).as_millis() as u64);
            pause_nodes(cluster, times_ms);
            return 0;
        }
        let node = if client < QUEUES || times_ms[2] > 0 { 0 } else { 2 };
        let mut open = connect(cluster, node).expect("it listens");
        let pop = POPS[client % POPS.len()].replace('#', &format!("jobs:{}", client % QUEUES));
        let mut taken = 0;
        while cluster.system.elapsed() < pauses_at + Duration::from_millis(1_800) {
            let reply = open.call(&pop.split(' ').collect::<Vec<_>>());
            taken += i64::from(matches!(reply, Ok(Reply::Bulk(_) | Reply::List(_))));
            cluster.sleep_ms(fastrand::u64(..20));
        }
        taken
    });
    let mut count = taken.iter().sum::<i64>();
    for queue in 0..QUEUES {
        count += cluster.served(0, &["LLEN", &format!("jobs:{queue}")])?.number();
    }
    ensure(count == (QUEUES * JOBS) as i64, &format!("{LOST}: {count} are taken or left"))
}

#[test]
fn a_pop_waits_for_its_outcome_while_other_nodes_stand_still() {
    Scenario(Layout::default(), |cluster| pop_beside_a_pause(cluster, [0, 1_500, 0]))
        .holds()
        .finds(SeededBug::ForwardedOutcomeAbandoned, LOST);
    Scenario(Layout::default(), |cluster| pop_beside_a_pause(cluster, [0, 1_500, 1_500]))
        .holds()
        .finds(SeededBug::AcceptedOutcomeAbandoned, LOST);
}

/// Two nodes hang for good, right after a change of each key.
fn lose_the_majority(cluster: &Rc<Cluster>) -> Verdict {
    send_all(&mut connect(cluster, 0)?, &line_of(12, |key| format!("INCR key:{key}")))?;
    pause_nodes(cluster, [0, 60_000, 60_000]);
    let before = cluster.system.elapsed();
    let replies = cluster.at_once(12, |cluster, key| cluster.call(0, &["INCR", &format!("key:{key}")]));
    let took = cluster.system.elapsed() - before;
    let fail = replies.iter().all(|reply| matches!(reply, Some(Reply::Error(_))));
    ensure(fail && took < Duration::from_millis(3_100), &format!("{replies:?} after {took:?}"))
}

#[test]
fn a_change_without_a_majority_fails_two_seconds_after_its_timeout_at_the_latest() {
    Scenario(Layout::default(), lose_the_majority).holds();
}

/// Increments wait in the mailbox of a worker until long after their deadline.
fn hold_the_proposing_worker(cluster: &Rc<Cluster>) -> Verdict {
    cluster.hold_a_worker(0, 3_000);
    let now_ms = |cluster: &Cluster| cluster.system.elapsed().as_millis();
    let ends_ms = now_ms(cluster) + 3_000;
    let late = cluster.at_once(100, move |cluster, key| {
        let (key, mut open) = (format!("key:{key}"), Connection::resp(&cluster.system, 0).ok()?);
        // What waits in a socket of the held worker has no deadline yet.
        open.call(&["PING"]).ok().filter(|_| now_ms(cluster) < ends_ms)?;
        let reply = open.call(&["INCR", &key]);
        (now_ms(cluster) >= ends_ms || matches!(reply, Ok(Reply::Error(_)))).then_some(key)
    });
    cluster.sleep_ms(3_000);
    late.iter().flatten().try_for_each(|key| ensure(cluster.served(1, &["GET", key])? == Reply::Null, LATE))
}

#[test]
fn a_worker_proposes_nothing_that_has_ended_in_its_mailbox() {
    Scenario(two_workers(), hold_the_proposing_worker).holds().finds(SeededBug::ForwardedTooLate, LATE);
}

/// A node recovers while a worker of a source stands still, which could yet acknowledge writes of the last epoch.
fn recover_from_a_node_with_a_late_worker(cluster: &Rc<Cluster>) -> Verdict {
    cluster.hold_a_worker(0, 15_000);
    cluster.start(2);
    cluster.sleep_ms(10_000);
    ensure(cluster.state(1, 2).is_some_and(|state| state == "recovering"), "the node has recovered")?;
    cluster.wait_until_healthy()
}

#[test]
fn a_node_hands_over_cells_only_when_all_its_workers_have_left_the_last_epoch() {
    Scenario(two_workers(), recover_from_a_node_with_a_late_worker)
        .holds()
        .finds(SeededBug::HandedOverTooEarly, "has recovered");
}

/// Many clients write through one node in the same millisecond.
fn write_through_all_workers(cluster: &Rc<Cluster>) -> Verdict {
    let versions = cluster.at_once(16, |cluster, key| {
        let (key, expiry) = (&[key as u8], ExpiryChange::Clear);
        let request = Request::Put { key, value: b"v", condition: Condition::Always, expiry };
        let version = |outcome: Outcome<'_>| match outcome {
            Outcome::Done(annulus::message::Reply::Written { version }) => version,
            other => panic!("{other:?}"),
        };
        Connection::native(&cluster.system, 0)
            .and_then(|mut open| open.ask(Level::Quorum, request, version))
            .expect("it serves")
    });
    ensure(BTreeSet::from_iter(&versions).len() == versions.len(), "a version is issued twice")
}

#[test]
fn the_workers_of_a_node_issue_different_versions() {
    Scenario(two_workers(), write_through_all_workers)
        .holds()
        .finds(SeededBug::WorkersShareAWriter, "issued twice");
}

/// Two nodes do not reach each other, and clients of all three increment the same keys as fast as they can.
fn increment_beside_a_partial_partition(cluster: &Rc<Cluster>) -> Verdict {
    set_cut(cluster, true, |from, to| from + to == 1);
    cluster.sleep_ms(3_000);
    let failures = cluster.at_once(6, |cluster, client| {
        let mut open = Connection::resp(&cluster.system, client % 3).expect("it listens");
        let fails = |turn: &u32| {
            !matches!(open.call(&["INCR", &format!("key:{}", turn / 40)]), Ok(Reply::Integer(_)))
        };
        (0..240).filter(fails).count()
    });
    ensure(failures == [0; 6], "proposers compete")
}

#[test]
fn changes_succeed_while_two_live_nodes_do_not_reach_each_other() {
    Scenario(Layout::default(), increment_beside_a_partial_partition)
        .holds()
        .finds(SeededBug::PartitionIgnored, "compete");
}
