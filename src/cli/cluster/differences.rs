//! Reports settings that differ between nodes, although they are set for each node; equal values are recommended.
//!
//! Invariant: each node reports its own settings. Nodes that do not respond are omitted.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::Serialize;

use crate::cli::output::CliError;
use crate::cli::target::Target;
use crate::client::{Client, Operations};
use crate::message::description::Cluster;

/// Statistics that contain a setting, and the name of its option.
const SETTINGS: [(&str, &str); 4] = [
    ("connections_max", "connections-max"),
    ("memory_dead_max_bytes", "dead-max"),
    ("memory_max_bytes", "memory-max"),
    ("workers", "workers"),
];

/// A setting with different values.
#[derive(Serialize)]
pub(super) struct Difference {
    setting: &'static str,
    /// By name of the node; 0 means no limit.
    values: BTreeMap<String, u64>,
}

/// The live nodes that accept a connection, with their names.
pub(super) fn clients(
    cluster: &Cluster,
    target: &Target,
) -> Result<impl Iterator<Item = (String, Client)>, CliError> {
    let (options, alive) = (target.options()?, cluster.nodes.iter().filter(|node| node.is_alive()));
    Ok(alive.filter_map(move |node| {
        Some((node.name.clone(), Client::connect_with(&node.clients, options.clone()).ok()?))
    }))
}

/// The counters of all live nodes, by the names of the nodes and their own.
pub(super) fn stats(
    cluster: &Cluster,
    target: &Target,
) -> Result<BTreeMap<String, BTreeMap<String, u64>>, CliError> {
    let told = clients(cluster, target)?.filter_map(|(name, mut client)| {
        let stats = client.stats().ok()?;
        let counters = stats.counters.into_iter().map(|counter| (counter.name.to_string(), counter.value));
        Some((name, counters.collect()))
    });
    Ok(told.collect())
}

/// Compares the settings of all live nodes.
pub(super) fn differences(cluster: &Cluster, target: &Target) -> Result<Vec<Difference>, CliError> {
    let mut told: [BTreeMap<String, u64>; SETTINGS.len()] = Default::default();
    for (node, counters) in stats(cluster, target)? {
        for ((name, _), values) in SETTINGS.iter().zip(&mut told) {
            values.extend(counters.get(*name).map(|value| (node.clone(), *value)));
        }
    }
    let differ = |values: &BTreeMap<String, u64>| {
        values.values().next().is_some_and(|first| values.values().any(|value| value != first))
    };
    let all = SETTINGS.iter().zip(told).filter(|(_, values)| differ(values));
    Ok(all.map(|(&(_, setting), values)| Difference { setting, values }).collect())
}

/// One line per difference.
pub(super) fn in_words(differences: &[Difference]) -> String {
    let mut text = String::new();
    for Difference { setting, values } in differences {
        let values: Vec<String> = values.iter().map(|(node, value)| format!("{node} {value}")).collect();
        let _ = write!(text, "\n{setting} differs between nodes: {}", values.join(", "));
    }
    text
}
