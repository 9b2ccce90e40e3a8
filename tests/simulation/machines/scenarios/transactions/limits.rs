//! Transactions on nodes whose memory is full.

use std::rc::Rc;

use annulus::config::Eviction;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{INCREMENT_BOTH, Pair};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure};
use crate::machines::system::Fate;
use crate::machines::traps::{Asks, Sent, held_if};

/// Nodes with little memory. Their operations have a minute, and their attempts 18 seconds.
fn small() -> Layout {
    Layout { memory_bytes_max: Some(256 << 10), has_anti_entropy: false, ..Layout::default() }
}

fn is_done(reply: Option<&Reply>) -> bool {
    !matches!(reply, None | Some(Reply::Error(_)))
}

/// No further byte fits, and a transaction removes two keys.
fn remove_from_full_nodes(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    for (number, bytes) in [8_000, 2_000, 500, 100, 30, 8, 1, 1].into_iter().enumerate() {
        let (key, value) = (format!("filler:{number}"), "v".repeat(bytes));
        while is_done(cluster.call(0, &["APPEND", &key, &value]).as_ref()) {}
    }
    let grown = pair.post("return redis.call('MSET', KEYS[1], string.rep('1', 999), KEYS[2], '1')")?.reply();
    ensure(matches!(grown, Ok(Reply::Error(text)) if text.starts_with("OOM")), "a full node takes more")?;
    let reply = cluster.call(0, &["AT", "LINEARIZABLE", "DEL", &pair.first, &pair.second]);
    ensure(reply == Some(Reply::Integer(2)), &format!("a full node cannot be emptied: {reply:?}"))
}

#[test]
fn a_transaction_can_remove_keys_from_full_nodes() {
    Scenario(small(), remove_from_full_nodes).holds().finds(SeededBug::TransactionsWithoutReserve, "emptied");
}

/// Transactions write ever longer values. For some the nodes have memory once, but not in a record and a key at once.
fn write_more_than_half_of_the_memory(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    for bytes in [60_000, 130_000, 160_000, 190_000] {
        let script = format!("return redis.call('MSET', KEYS[1], string.rep('1', {bytes}), KEYS[2], '1')");
        let reply = pair.post(&script)?.reply().ok();
        let expected = Reply::Integer(if is_done(reply.as_ref()) { bytes } else { 1 });
        let length = cluster.call(1, &["STRLEN", &pair.first]);
        ensure(length == Some(expected), &format!("after a write of {bytes} bytes a key has {length:?}"))?;
        pair.reset()?;
    }
    Ok(())
}

#[test]
fn no_transaction_commits_whose_values_do_not_fit_beside_its_record() {
    let layout = Layout { has_anti_entropy: true, ..small() };
    Scenario(layout, write_more_than_half_of_the_memory).holds();
}

/// Tombstones are above their limit, and a transaction ends before its commit without removing its locks.
fn resolve_without_room_for_tombstones(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let last = "k".repeat(500);
    cluster.served(0, &["AT", "ALL", "SET", &last, "v"])?;
    for bytes in [2_000, 100] {
        for key in (0..).map(|number: u32| format!("{number:<bytes$}")) {
            if !is_done(cluster.call(0, &["AT", "ALL", "SET", &key, "v"]).as_ref()) {
                break;
            }
            cluster.call(0, &["AT", "ALL", "DEL", &key]);
        }
    }
    cluster.served(0, &["AT", "ALL", "DEL", &last])?;
    let _stopped = pair.stop(INCREMENT_BOTH, || {
        |sent: &Sent<'_>| match (sent.from, sent.asks) {
            (0, Asks::Check | Asks::Read | Asks::Release) => Fate::Lost,
            _ => Fate::Passes,
        }
    })?;
    cluster.kill(0);
    cluster.sleep_ms(19_000);
    ensure(cluster.call(1, &["GET", &pair.first]) == Some(Reply::bulk("0")), "a key stays locked")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn locks_are_resolved_although_tombstones_are_at_their_limit() {
    Scenario(Layout { dead_bytes_max: Some(64 << 10), ..small() }, resolve_without_room_for_tombstones)
        .holds()
        .finds(SeededBug::TransactionsWithoutReserve, "stays locked");
}

/// A transaction has committed, and its node dies before it applies anything. Its locks and its record are the oldest
/// cells of caches that have to make room.
fn evict_beside_a_commit(cluster: &Rc<Cluster>) -> Verdict {
    let (pair, value) = (Pair::on(cluster)?, "v".repeat(6_000));
    let stopped = pair.stop(INCREMENT_BOTH, || |sent: &Sent<'_>| held_if(sent.asks == Asks::Release))?;
    cluster.sleep_ms(5);
    cluster.system.with_network(|network, _| network.reset_some(0, 1.0));
    cluster.kill(0);
    drop(stopped);
    for key in (0..80).map(|number| format!("filler:{number}")) {
        cluster.call(1, &["SET", &key, &value]);
    }
    ensure((1..3).any(|node| cluster.info(node, "evicted_keys") > Some(0)), "nothing is evicted")?;
    for key in pair.keys() {
        ensure(cluster.served(1, &["GET", key])? != Reply::bulk("0"), "a commit is undone")?;
    }
    Ok(())
}

#[test]
fn a_cache_does_not_evict_the_record_of_a_transaction() {
    Scenario(Layout { eviction: Eviction::All, ..small() }, evict_beside_a_commit).holds();
}
