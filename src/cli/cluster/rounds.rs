//! Reports what the anti-entropy rounds of all nodes have found.
//!
//! Invariant: each set of replicas is reported by the node that drives its rounds. Nodes that do not respond are
//! omitted.

use std::fmt::Write;

use crate::output::table;
use annulus_protocol::message::description::survey::{NodeReport, Survey};
use annulus_protocol::message::description::{ReplicaSetDescription, RoundsDescription};

/// Number of sets in the text; JSON has all.
const ROWS_MAX: usize = 10;

/// The rounds of all live nodes; first the sets that wait, then those that have not agreed for longest.
pub(super) fn of_all(survey: &Survey) -> RoundsDescription {
    let mut all = RoundsDescription::default();
    for NodeReport { rounds, .. } in survey.reports.values() {
        rounds.behind.iter().for_each(|(node, cells)| *all.behind.entry(node.clone()).or_default() += cells);
        all.sets.extend(rounds.sets.iter().cloned());
    }
    all.sets.sort_by_key(|set| (set.waits_for.is_none(), set.agreed_seconds_ago.map(std::cmp::Reverse)));
    all
}

/// A table of the sets, and a line for each node that is behind.
pub(super) fn in_words(rounds: &RoundsDescription) -> String {
    if rounds.sets.is_empty() {
        return String::new();
    }
    let row = |set: &ReplicaSetDescription| {
        [
            set.nodes.join("+"),
            set.agreed_seconds_ago.map_or_else(|| "not yet".into(), |ago| format!("{ago} s ago")),
            set.repaired.to_string(),
            set.dead_cells.to_string(),
            set.waits_for.clone().unwrap_or_else(|| "-".into()),
        ]
    };
    let mut rows = vec![["REPLICAS", "EQUAL", "REPAIRED", "DEAD CELLS", "WAITS FOR"].map(String::from)];
    rows.extend(rounds.sets.iter().take(ROWS_MAX).map(row));
    let mut text = format!("\n{}", table(&rows));
    if rounds.sets.len() > ROWS_MAX {
        let _ = writeln!(text, "--json shows {} more", rounds.sets.len() - ROWS_MAX);
    }
    for (node, cells) in rounds.behind.iter().filter(|(_, cells)| **cells > 0) {
        let _ = writeln!(text, "{node} is about {cells} cells behind");
    }
    text
}
