//! Reports settings that differ between nodes, although they are set for each node; equal values are recommended.
//!
//! Invariant: each node reports its own settings. Nodes that do not respond are omitted.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::Serialize;

use annulus_protocol::message::description::survey::{NodeReport, Survey};

/// The name of an option, and its value in a report.
type Setting = (&'static str, fn(&NodeReport) -> u64);

const SETTINGS: [Setting; 4] = [
    ("connections-max", |report| report.connections.max),
    ("dead-max", |report| report.dead_bytes.max),
    ("memory-max", |report| report.memory_bytes.max),
    ("workers", |report| report.workers),
];

/// A setting with different values.
#[derive(Serialize)]
pub(super) struct Difference {
    setting: &'static str,
    /// By name of the node; 0 means no limit.
    values: BTreeMap<String, u64>,
}

/// Compares the settings of all nodes that have reported theirs.
pub(super) fn differences(survey: &Survey) -> Vec<Difference> {
    let reports = survey.reports.iter().filter(|(_, report)| report.workers > 0);
    let compare = |(setting, value): Setting| {
        let values: BTreeMap<_, _> =
            reports.clone().map(|(name, report)| (name.clone(), value(report))).collect();
        (values.values().min() != values.values().max()).then_some(Difference { setting, values })
    };
    let applies = |(setting, _): &Setting| *setting != "dead-max" || survey.cluster.mirror.is_none();
    SETTINGS.into_iter().filter(applies).filter_map(compare).collect()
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
