//! Keyspace notifications in a ring, while clients write through all nodes and proposers change.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, keys};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;
use crate::machines::faults::{cuts_off, set_cut};
use crate::machines::system::MachineId;

const MISSING: &str = "an event is missing or comes twice";
const DISORDER: &str = "the events of a key are out of order";

/// Switches notifications on, and subscribes to those of all keys.
pub(super) fn listen(cluster: &Cluster, node: MachineId) -> Verdict<Connection> {
    cluster.served(node, &["CONFIG", "SET", "notify-keyspace-events", "KA"])?;
    cluster.sleep_ms(2_000);
    let mut subscriber = cluster.connect(node)?;
    subscriber.call(&["PSUBSCRIBE", "__keyspace@0__:*"]).map_err(|error| error.to_string())?;
    Ok(subscriber)
}

/// The keys and events that arrive until none has come for so many milliseconds.
pub(super) fn heard(subscriber: &mut Connection, ms: u64) -> Vec<(String, String)> {
    subscriber.set_patience_ms(ms);
    let (mut events, text) = (Vec::new(), |bytes: &[u8]| bytes.escape_ascii().to_string());
    while let Ok(Reply::List(parts)) = subscriber.reply()
        && let [_, _, Reply::Bulk(channel), Reply::Bulk(event)] = &parts[..]
    {
        events.push((text(&channel["__keyspace@0__:".len()..]), text(event)));
    }
    events
}

fn of_key<'a>(events: &'a [(String, String)], key: &str) -> Vec<&'a str> {
    events.iter().filter(|(other, _)| other == key).map(|(_, event)| event.as_str()).collect()
}

/// Fails with `why` unless each of the first `count` keys has exactly the `expected` events.
fn each_has(events: &[(String, String)], count: usize, expected: &[&str], why: &str) -> Verdict {
    keys().take(count).try_for_each(|key| {
        let actual = of_key(events, &key);
        ensure(actual == expected, &format!("{why}: {key} has {actual:?}"))
    })
}

/// A ring in which many keys can have a round at once.
fn ring() -> Layout {
    Layout { workers: 2, has_few_promises: false, ..Layout::default() }
}

/// Keys are written plainly and expire, and nobody reads them.
fn write_and_let_expire(cluster: &Rc<Cluster>) -> Verdict {
    let mut subscriber = listen(cluster, 2)?;
    fill(cluster, 0, &["SET"])?;
    keys().try_for_each(|key| cluster.served(1, &["PEXPIRE", &key, "200"]).map(drop))?;
    let events = heard(&mut subscriber, 1_200);
    each_has(&events, keys().count(), &["set", "expire", "expired"], MISSING)
}

#[test]
fn plain_writes_and_expiries_are_announced_once() {
    Scenario(ring(), write_and_let_expire)
        .holds()
        .finds(SeededBug::PlainWriteUnannounced, MISSING)
        .finds(SeededBug::ExpiryUnannounced, MISSING);
}

/// Appends to a key, and then writes it in a transaction with other keys.
fn append_and_transact(cluster: &Cluster, key: &str) -> std::io::Result<()> {
    let mut client = Connection::resp(&cluster.system, 1)?;
    let [a, b] = ["a", "b"].map(|prefix| format!("{prefix}:{key}"));
    let transaction = [&["MULTI"][..], &["INCR", &a], &["INCR", &b], &["SETRANGE", key, "0", "y"], &["EXEC"]];
    client.call(&["APPEND", key, "x"])?;
    transaction.into_iter().try_for_each(|command| client.call(command).map(drop))
}

/// The events of one node's proposers are held up, so that those which take another way would overtake them.
fn transact_behind_appends(cluster: &Rc<Cluster>) -> Verdict {
    const KEYS: usize = 20;
    let (mut subscriber, to_subscriber) = (listen(cluster, 2)?, |from, to| (from, to) == (0, 2));
    set_cut(cluster, true, to_subscriber);
    let results = cluster.at_once(KEYS, |cluster, key| append_and_transact(cluster, &format!("key:{key}")));
    results.into_iter().collect::<Result<(), _>>().map_err(|error| error.to_string())?;
    set_cut(cluster, false, to_subscriber);
    each_has(&heard(&mut subscriber, 1_000), KEYS, &["append", "setrange"], DISORDER)
}

#[test]
fn the_events_of_a_transaction_keep_their_place_among_those_of_each_key() {
    Scenario(ring(), transact_behind_appends)
        .holds()
        .finds(SeededBug::TransactionAnnouncesAtClient, DISORDER);
}

/// The events of a proposer are held up on their way, while another node takes its keys over and deletes them.
fn delay_a_former_proposer(cluster: &Rc<Cluster>) -> Verdict {
    let (mut subscriber, to_subscriber) = (listen(cluster, 2)?, |from, to| (from, to) == (0, 2));
    let for_each_key = |command: &'static [&'static str]| {
        cluster.at_once(keys().count(), move |cluster, key| {
            cluster.served(1, &[&[command[0], &format!("key:{key}")], &command[1..]].concat())
        })
    };
    set_cut(cluster, true, to_subscriber);
    for_each_key(&["SET", "v"]).into_iter().try_for_each(|reply| reply.map(drop))?;
    set_cut(cluster, true, cuts_off(0));
    cluster.system.with_network(|network, _| network.reset_some(1, 1.0));
    for_each_key(&["DEL"]).into_iter().try_for_each(|reply| reply.map(drop))?;
    set_cut(cluster, false, cuts_off(0));
    set_cut(cluster, false, to_subscriber);
    let events = heard(&mut subscriber, 2_000);
    ensure(!events.is_empty(), MISSING)?;
    ensure(keys().all(|key| !of_key(&events, &key).starts_with(&["del", "set"])), DISORDER)
}

#[test]
fn the_late_events_of_a_former_proposer_are_dropped() {
    Scenario(ring(), delay_a_former_proposer).holds().finds(SeededBug::LateEventDelivered, DISORDER);
}
