//! Commands that change the ring, and what a change would do.
//!
//! Invariant: a node decides and computes; this only words it. Bytes are estimated from what live nodes store now.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::process::ExitCode;

use serde_json::json;

use super::super::output::print;
use super::differences::stats;
use super::{describe, placement, tell};
use crate::cli::output::CliError;
use crate::cli::target::Target;
use crate::cli::values::Size;
use crate::message::description::{Cluster, RingPlan};

/// Number of addresses that a new node is given to join through.
const JOINED_MAX: usize = 3;

fn ask(target: &Target, words: &[&str]) -> Result<String, CliError> {
    let words: Vec<&[u8]> = [&"CLUSTER"].into_iter().chain(words).map(|word| word.as_bytes()).collect();
    tell::ask(target, &words)
}

/// Starts a change, and says what follows when its keys have moved.
pub(super) fn start(target: &Target, words: &[&str], then: &str) -> Result<ExitCode, CliError> {
    ask(target, words)?;
    print(target.json, &json!({ "started": true }), || {
        format!("keys move to their new nodes, {then}; `annulus cluster status` shows the progress")
    })
}

/// Gives all owners the same number of virtual nodes, unless they have it.
pub(super) fn rebalance(target: &Target) -> Result<ExitCode, CliError> {
    let cluster = describe(target)?;
    let weights: BTreeSet<_> =
        cluster.nodes.iter().filter(|node| node.owns()).map(|node| node.virtual_nodes).collect();
    if weights.len() > 1 {
        return start(target, &["REBALANCE"], "then all nodes have equal shares");
    }
    print(target.json, &json!({ "started": false }), || {
        "all nodes have the same number of virtual nodes: nothing moves".into()
    })
}

/// Prints the command that starts the replacement of a dead node.
pub(super) fn replace(target: &Target, name: &str) -> Result<ExitCode, CliError> {
    let cluster = describe(target)?;
    let Some(node) = cluster.nodes.iter().find(|node| node.name == name) else {
        let names: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
        return Err(CliError::NotDone(format!(
            "no node is called {name}; the nodes are {}",
            names.join(", ")
        )));
    };
    if node.liveness != "dead" {
        return Err(CliError::NotDone(format!(
            "{name} is not dead: stop it first, or add the new node under another name and run \
             `annulus cluster leave {name}`"
        )));
    }
    let alive = cluster.nodes.iter().filter(|node| node.is_alive());
    let join = alive.take(JOINED_MAX).map(|node| node.peers.to_string()).collect::<Vec<_>>().join(",");
    let arguments = ["--id", name, "--join", &join, "--replace", "--confirm-stopped", name];
    print(target.json, &json!({ "arguments": arguments }), || {
        format!(
            "make sure that the process of {name} has ended for good. Then run this on the new machine, with an empty \
             --data-dir, its addresses, and the secrets of the cluster:\n\n  annulus node {}\n\nit gets the keys of \
             {name} from their other replicas; `annulus cluster status` shows the progress",
            arguments.join(" ")
        )
    })
}

/// Pauses, continues or cancels rebalances.
pub(super) fn control(target: &Target, word: &str, done: &str) -> Result<ExitCode, CliError> {
    ask(target, &[word])?;
    print(target.json, &json!({ "done": true }), || done.to_owned())
}

/// Prints what a change would do.
pub(super) fn plan(target: &Target, change: &[String]) -> Result<ExitCode, CliError> {
    let told =
        ask(target, &["PLAN"].into_iter().chain(change.iter().map(String::as_str)).collect::<Vec<_>>())?;
    let plan: RingPlan =
        serde_json::from_str(&told).map_err(|error| CliError::Unknown(format!("not a plan: {error}")))?;
    let cluster = describe(target)?;
    let bytes = bytes_of_ring(&cluster, target)?;
    let mut value = json!(plan);
    value["bytes"] = json!(bytes);
    print(target.json, &value, || words(&plan, bytes, cluster.settings.replication_factor))
}

/// Bytes of one replica of all keys, as far as the live nodes tell.
fn bytes_of_ring(cluster: &Cluster, target: &Target) -> Result<f64, CliError> {
    let stats = stats(cluster, target)?;
    let shares = placement(cluster)?.shares(&cluster.nodes);
    let (mut bytes, mut held) = (0.0, 0.0);
    for (node, share) in cluster.nodes.iter().zip(shares) {
        let Some(used) = stats.get(&node.name).and_then(|stats| stats.get("memory_used_bytes")) else {
            continue;
        };
        bytes += *used as f64;
        held += share.held;
    }
    Ok(if held > 0.0 { bytes / held } else { 0.0 })
}

fn words(plan: &RingPlan, bytes: f64, factor: u8) -> String {
    let mut text = String::new();
    for (node, share) in &plan.receives {
        let size = Size::<0, { u64::MAX }>::of((share * bytes) as u64);
        let _ = writeln!(text, "{node} would receive {:.1}% of the keys, about {size}", share * 100.0);
    }
    let (before, after) = (plan.replicas_before, plan.replicas_after);
    if before != after {
        let _ = write!(text, "each key would have {after} replicas instead of {before}");
        let few =
            if after < usize::from(factor) { ": fewer nodes than the replication factor remain" } else { "" };
        let _ = writeln!(text, "{few}");
    }
    if !plan.waits_for.is_empty() {
        let _ = writeln!(
            text,
            "it could not end before these have their data back: {}",
            plan.waits_for.join(", ")
        );
    }
    let unavailable = plan.unavailable * 100.0;
    text + &format!("{unavailable:.1}% of the keys would be unavailable meanwhile")
}

/// How far the nodes are that receive keys.
pub(super) fn progress(cluster: &Cluster, target: &Target) -> Result<String, CliError> {
    let mut text = String::new();
    let Some(rebalance) = &cluster.rebalance else { return Ok(text) };
    for (node, stats) in stats(cluster, target)?.iter().filter(|(node, _)| rebalance.pending.contains(node)) {
        let of = |name| stats.get(name).copied().unwrap_or(0);
        let (permille, left_s) = (of("recovery_permille"), of("recovery_left_seconds"));
        if (1..1000).contains(&permille) {
            let _ = writeln!(text, "{node} has received {}%, about {left_s} s are left", permille / 10);
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_tells_what_each_node_receives_and_what_it_costs() {
        let plan = RingPlan {
            replicas_before: 3,
            replicas_after: 2,
            receives: [("n1".to_owned(), 0.25)].into(),
            waits_for: vec!["n2".into()],
            unavailable: 0.5,
        };
        let told = words(&plan, 4096.0, 3);
        assert!(told.contains("n1 would receive 25.0% of the keys, about 1"), "{told}");
        assert!(
            told.contains("2 replicas instead of 3: fewer nodes than the replication factor remain"),
            "{told}"
        );
        assert!(
            told.contains("have their data back: n2") && told.contains("50.0% of the keys would be"),
            "{told}"
        );
    }
}
