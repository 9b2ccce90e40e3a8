//! Publishing and subscribing, while workers stand still and links break.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, two_workers};
use crate::machines::cluster::{Cluster, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cuts_off, set_cut};

const UNKNOWN: &str = "a node does not know a subscription";

fn call(connection: &mut Connection, command: &[&str]) -> Verdict<Reply> {
    connection.call(command).map_err(|error| format!("{command:?}: {error}"))
}

/// The number in the next message that a subscriber gets.
fn next_number(subscriber: &mut Connection) -> Verdict<u64> {
    match &subscriber.reply() {
        Ok(Reply::List(parts)) if let [_, _, Reply::Bulk(content)] = &parts[..] => {
            String::from_utf8_lossy(content).trim_end().parse().map_err(|_| "a message is damaged".to_owned())
        }
        other => Err(format!("a message is missing: {other:?}")),
    }
}

/// A client subscribes while a worker of another node stands still, and a message is published there at once.
fn publish_behind_a_subscription(cluster: &Rc<Cluster>) -> Verdict {
    cluster.sleep_ms(2_000);
    for round in 0..8 {
        let (channel, mut subscriber) = (round.to_string(), cluster.connect(0)?);
        let mut publisher = cluster.connect(1)?;
        call(&mut publisher, &["PING"])?;
        cluster.hold_a_worker(1, 200);
        call(&mut subscriber, &["SUBSCRIBE", &channel])?;
        ensure(call(&mut publisher, &["PUBLISH", &channel, "7"])? == Reply::Integer(1), UNKNOWN)?;
        ensure(next_number(&mut subscriber)? == 7, "another message arrives")?;
        cluster.sleep_ms(300);
    }
    Ok(())
}

#[test]
fn a_subscription_is_answered_when_all_nodes_know_it() {
    Scenario(two_workers(), publish_behind_a_subscription)
        .holds()
        .finds(SeededBug::SubscribedBeforeKnown, UNKNOWN);
}

/// Short and long messages are published while the subscriber's node is cut off, first briefly, then until its links
/// break.
fn publish_through_partitions(cluster: &Rc<Cluster>) -> Verdict {
    const LAST: u64 = 1_000;
    let (mut subscriber, mut publisher) = (cluster.connect(2)?, cluster.connect(0)?);
    call(&mut subscriber, &["SUBSCRIBE", "c"])?;
    for number in 0..90 {
        if let 10 | 15 | 30 | 70 = number {
            set_cut(cluster, matches!(number, 10 | 30), cuts_off(2));
        }
        let padding = " ".repeat(if number % 9 == 0 { 40_000 } else { 0 });
        call(&mut publisher, &["PUBLISH", "c", &format!("{number}{padding}")])?;
        cluster.sleep_ms(100);
    }
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(5_000);
    ensure(call(&mut publisher, &["PUBLISH", "c", &LAST.to_string()])? == Reply::Integer(1), UNKNOWN)?;
    let mut latest = None;
    while latest != Some(LAST) {
        let number = Some(next_number(&mut subscriber)?);
        ensure(number > latest, "a message arrives twice or out of order")?;
        latest = number;
    }
    Ok(())
}

#[test]
fn messages_arrive_once_and_in_order_and_again_after_a_partition() {
    Scenario(two_workers(), publish_through_partitions)
        .holds()
        .finds(SeededBug::SubscriptionsNotReportedAgain, UNKNOWN);
}
