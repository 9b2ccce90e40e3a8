//! `/debug`: what a node is busy with, as JSON: slow commands, connections, turns, and the largest and most used keys.
//!
//! Invariant: keys are found by sampling, which visits a bounded number of cells and locks one shard at a time. It runs
//! on the thread of the HTTP endpoint.

use std::collections::HashMap;

use serde_json::{Value, json};

use annulus_core::space::Space;
use annulus_core::types::{CURSOR_SHIFT, KeyHash, WallTime};
use annulus_protocol::message::control::{ControlMessage, SlowEntry};
use annulus_protocol::metrics::Latencies;
use annulus_shared::clients::scatter_gather::{Collected, Sought, search};
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::config::{KEYS_SHOWN, REQUESTS_PER_SAMPLE};
use annulus_shared::statistics::slow_log::cut;
use annulus_store::{Around, Store};

/// Number of random places of the store at which `/debug` looks for large keys …
const PLACES_SAMPLED: usize = 64;

/// … and number of keys at each, approximately.
const CELLS_PER_PLACE: usize = 32;

/// The description of the node, from the merged data of all workers.
pub(super) fn describe(store: &Store, wall: WallTime, mut collected: Collected) -> Value {
    collected.slow.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
    collected.heaviest.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
    let turns = collected.counters.map(|recorder| recorder.turns).unwrap_or_default();
    json!({
        "slow_log": collected.slow.iter().map(slow).collect::<Vec<_>>(),
        "turns": times(&turns),
        "connections_with_the_largest_buffers":
            collected.heaviest.iter().take(KEYS_SHOWN).map(|(_, line)| fields(line)).collect::<Vec<_>>(),
        "largest_keys": largest(store, wall),
        "most_used_keys": most_used(store, wall, &collected.key_samples),
    })
}

/// The latest slow commands of the other nodes, by their names; `null` for those that do not answer.
pub(super) async fn slow_elsewhere(cluster: &ClusterHandle) -> Value {
    let snapshot = cluster.snapshot();
    let others = snapshot.topology.nodes.iter().filter(|(number, _)| **number != cluster.own.node);
    let answers = search(cluster, Sought::SlowLog, others.clone().map(|(number, _)| *number).collect()).await;
    let log = |number| match answers.get(number) {
        Some(ControlMessage::SlowFound { entries, .. }) => entries.iter().map(slow).collect(),
        _ => Value::Null,
    };
    others.map(|(number, node)| (node.name.text(), log(number))).collect()
}

pub(super) fn slow(entry: &SlowEntry) -> Value {
    json!({
        "id": entry.id,
        "at_ms": entry.at.0,
        "duration_us": entry.duration_us,
        "command": entry.arguments.iter().map(|argument| text(argument)).collect::<Vec<_>>(),
        "client": entry.peer.map(|peer| peer.to_string()),
        "client_name": text(&entry.client_name),
    })
}

fn times(latencies: &Latencies) -> Value {
    let us = |ns: u64| ns as f64 / 1000.0;
    json!({
        "count": latencies.count(),
        "p50_us": us(latencies.at_quantile_ns(0.5)),
        "p99_us": us(latencies.at_quantile_ns(0.99)),
        "p999_us": us(latencies.at_quantile_ns(0.999)),
        "max_us": us(latencies.max_ns()),
    })
}

/// The fields of a line of CLIENT LIST, whose values have no spaces.
fn fields(line: &str) -> Value {
    let fields = line.split_whitespace().filter_map(|field| field.split_once('='));
    fields
        .map(|(name, value)| (name.to_owned(), Value::from(value)))
        .collect::<serde_json::Map<_, _>>()
        .into()
}

/// A key or argument as text.
fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The largest keys. Those that are too short for the store to note are looked for at random places.
fn largest(store: &Store, wall: WallTime) -> Value {
    let noted = store.largest_keys(KEYS_SHOWN).into_iter();
    let noted = noted.map(|(key, value_type, bytes)| ((key, value_type.name()), bytes));
    let mut sampled = 0_usize;
    let mut largest = noted.collect::<HashMap<_, _>>();
    for _ in 0..PLACES_SAMPLED {
        let mut around = Around::from(fastrand::u64(..));
        let mut found = None::<(usize, (Vec<u8>, &str))>;
        store.scanner().scan_around(&mut around, CELLS_PER_PLACE, wall, |view| {
            sampled += 1;
            let bytes = view.key().len() + view.value().len();
            if found.as_ref().is_none_or(|(most, _)| bytes > *most) {
                found = Some((bytes, (view.key().to_vec(), view.value_type().name())));
            }
        });
        largest.extend(found.map(|(bytes, key)| (key, bytes)));
    }
    let mut largest: Vec<((Vec<u8>, &str), usize)> = largest.into_iter().collect();
    largest.sort_unstable_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let key = |((key, value_type), bytes): &((Vec<u8>, &str), usize)| {
        let database = Space::of(key).0.number();
        json!({ "key": text(&cut(key)), "database": database, "type": value_type, "bytes": bytes })
    };
    json!({
        "sampled_keys": sampled,
        "of_keys": store.live_len(),
        "keys": largest.iter().take(KEYS_SHOWN).map(key).collect::<Vec<_>>(),
    })
}

/// The keys of most of the sampled requests. A key that this node does not store is shown by its token.
fn most_used(store: &Store, wall: WallTime, samples: &[KeyHash]) -> Value {
    let mut counts = HashMap::<KeyHash, usize>::new();
    samples.iter().for_each(|hash| *counts.entry(*hash).or_default() += 1);
    // A key that was seen once is as likely any other.
    let mut counts: Vec<(KeyHash, usize)> = counts.into_iter().filter(|(_, count)| *count > 1).collect();
    counts.sort_unstable_by_key(|(hash, count)| (std::cmp::Reverse(*count), hash.0));
    let key = |&(hash, count): &(KeyHash, usize)| {
        let key = name(store, wall, hash);
        json!({
            "key": key.as_ref().map(|key| text(&cut(key))),
            "database": key.as_ref().map(|key| Space::of(key).0.number()),
            "token": format!("{:016x}", hash.token().0),
            "share": count as f64 / samples.len() as f64,
        })
    };
    json!({
        "sampled_requests": samples.len(),
        "one_request_in": REQUESTS_PER_SAMPLE,
        "keys": counts.iter().take(KEYS_SHOWN).map(key).collect::<Vec<_>>(),
    })
}

/// The key with this hash.
fn name(store: &Store, wall: WallTime, hash: KeyHash) -> Option<Vec<u8>> {
    let mut found = None;
    store.scan(hash.token().0 >> CURSOR_SHIFT, 1, wall, |view| {
        if store.hash(view.key()) == hash {
            found = Some(view.key().to_vec());
        }
        true
    });
    found
}
