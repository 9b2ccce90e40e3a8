//! `cluster status`: the health of the cluster, its nodes, what moves, and what to do about it.
//!
//! Invariant: a node is shown as `active` only if it has just said so itself.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::process::ExitCode;

use bytesize::ByteSize;
use serde_json::json;

use super::operator::Operator;
use super::{culprits, differences, rounds};
use crate::moving::has_unfinished_import;
use crate::output::{CliError, EXIT_NO, show, table};
use crate::target::Target;
use annulus_protocol::message::description::survey::{NodeReport, Survey};
use annulus_protocol::message::description::{Cluster, ClusterNode, RebalanceDescription};
use annulus_protocol::survey::health::{HealthProblem, Severity};

const UNFINISHED_IMPORT: &str =
    "\nwarning: An import is unfinished. Its keys do not expire until `annulus import --finish`.\n";

/// Prints the status. With `check`, the exit code says whether the cluster is healthy.
pub(super) fn print_status(target: &Target, check: bool) -> Result<ExitCode, CliError> {
    let mut operator = Operator::new(target)?;
    let mut survey = operator.survey()?;
    survey.cluster.rounds = rounds::of_all(&survey);
    let health = survey.health();
    let differences = differences::differences(&survey);
    let mut value = survey.to_json();
    value["health"] = json!(health);
    value["differences"] = json!(differences);
    let imports = operator
        .imports
        .unwrap_or_else(|| health.worst() != Some(Severity::Critical) && has_unfinished_import(target));
    value["unfinished_import"] = imports.into();
    show(target.json, &value, || {
        let import = if imports { UNFINISHED_IMPORT } else { "" };
        let remarks = differences::in_words(&differences) + &culprits::in_words(&survey);
        overview(&survey) + import + &rounds::in_words(&survey.cluster.rounds) + &remarks
    })?;
    Ok(if check && health.worst().is_some() { EXIT_NO.into() } else { ExitCode::SUCCESS })
}

/// The status by one node's description alone, for a cluster that has just been started.
pub(crate) fn status(cluster: &Cluster) -> String {
    overview(&Survey {
        cluster: cluster.clone(),
        reports: BTreeMap::new(),
        members: BTreeMap::new(),
        culprits: BTreeMap::new(),
        asked_all: false,
    })
}

/// The verdict, a table of the nodes, the problems, and what to do.
pub(super) fn overview(survey: &Survey) -> String {
    let cluster = &survey.cluster;
    let health = survey.health();
    let leader = cluster.leader.as_deref().unwrap_or("none");
    let state = match health.worst() {
        _ if !cluster.open => "waiting for more nodes".into(),
        Some(Severity::Critical) => health.verdict.into(),
        Some(Severity::Warning) | None => format!("open, {}", health.verdict),
    };
    let mirror = cluster.mirror.as_ref().map_or_else(String::new, |mirror| {
        format!(
            "mirror with primary {} in term {}, ",
            mirror.primary.as_deref().unwrap_or("none"),
            mirror.term
        )
    });
    let mut text = format!(
        "cluster {}: {state}, {mirror}epoch {}, leader {leader} in term {}, reported by {}\n\n{}",
        cluster.id,
        cluster.epoch,
        cluster.term,
        cluster.reported_by,
        nodes(survey)
    );
    if !survey.members.is_empty() {
        text += &format!("\n{}", members(survey));
    }
    if !health.problems.is_empty() {
        text.push('\n');
    }
    for HealthProblem { kind, summary, .. } in &health.problems {
        let _ = writeln!(text, "{}: {summary}. {}", <&str>::from(kind.severity), kind.advice);
    }
    text + &advice(cluster) + &progress(survey)
}

fn nodes(survey: &Survey) -> String {
    let mut places =
        vec![["NODE", "STATE", "LIVENESS", "VOTES", "ZONE", "CLIENTS", "PEERS"].map(String::from)];
    let mut contents = vec![["KEYS", "MEMORY", "DISK", "DURABILITY", "RELEASE"].map(String::from)];
    for node in &survey.cluster.nodes {
        let ClusterNode { name, liveness, zone, clients, peers, .. } = node;
        let votes = if node.votes { "yes" } else { "no" };
        let clients = clients.to_string();
        let peers = peers.to_string();
        places.push([name, survey.state_of(node), liveness, votes, zone, &clients, &peers].map(String::from));
        let report = survey.reports.get(name).filter(|report| !report.release.is_empty());
        contents.push(report.map_or_else(|| ["-"; 5].map(String::from), figures));
    }
    if survey.reports.is_empty() {
        return table(&places);
    }
    let join = |(place, content): ([String; 7], [String; 5])| {
        let mut cells = place.into_iter().chain(content);
        std::array::from_fn(|_| cells.next().unwrap_or_default())
    };
    table::<12>(&places.into_iter().zip(contents).map(join).collect::<Vec<_>>())
}

/// The part of each node in a mirror. The primary measures the lag of its followers.
fn members(survey: &Survey) -> String {
    let mut rows = vec![["NODE", "ROLE", "STANDING", "POSITION", "LAG", "LACKS"].map(String::from)];
    for node in &survey.cluster.nodes {
        let member = survey.members.get(&node.name);
        let follower = survey.follower(&node.name);
        let cells = [
            Some(node.name.clone()),
            Some(survey.role_of(node).to_owned()),
            member.map(|member| member.standing.clone()),
            member.map(|member| format!("{}.{}", member.position_term, member.position)),
            follower.map(|follower| format!("{}ms", follower.lag_ms)),
            follower.map(|follower| size(follower.lag_bytes)),
        ];
        rows.push(cells.map(|cell| cell.unwrap_or_else(|| "-".into())));
    }
    let change = survey.moving().map_or_else(String::new, |change| format!("\n{change}\n"));
    table(&rows) + &change
}

fn size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string().replace(' ', "")
}

/// What a node holds. No cell has a space, so that scripts can split the line.
fn figures(report: &NodeReport) -> [String; 5] {
    let memory = match report.memory_bytes.max {
        0 => size(report.memory_bytes.used),
        max => format!("{}/{}", size(report.memory_bytes.used), size(max)),
    };
    let disk = report.disk.map_or_else(
        || "-".into(),
        |disk| match disk.full {
            true => format!("{}/full", size(disk.used_bytes)),
            false => {
                format!("{}/{}", size(disk.used_bytes), size(disk.used_bytes.saturating_add(disk.free_bytes)))
            }
        },
    );
    let mut durability = report.durability.name().to_owned();
    if report.durability != report.durability_wanted {
        let _ = write!(durability, "->{}", report.durability_wanted.name());
    }
    [report.keys.to_string(), memory, disk, durability, report.release.clone()]
}

/// How far the nodes are that receive keys.
fn progress(survey: &Survey) -> String {
    let pending = survey.cluster.rebalance.iter().flat_map(|rebalance| &rebalance.pending);
    let mut text = String::new();
    for (node, report) in &survey.reports {
        let moves = !survey.cluster.paused && pending.clone().any(|name| name == node);
        if (moves || report.state == "recovering") && (1..1000).contains(&report.recovery_permille) {
            let percent = report.recovery_permille / 10;
            let left_s = report.recovery_left_seconds;
            let _ = writeln!(text, "{node} has received {percent}%, about {left_s} s are left");
        }
    }
    text
}

/// What the cluster waits for, and the commands that help.
fn advice(cluster: &Cluster) -> String {
    let mut text = String::new();
    if !cluster.open {
        text.push_str("\nstart more nodes with --join and an address of PEERS: then clients are served\n");
    } else if cluster.leader.is_none() {
        let voters = cluster.nodes.iter().filter(|node| node.votes).map(|node| node.name.as_str());
        let _ = writeln!(
            text,
            "\nno leader: nodes can join or return, and settings change, once most of these can reach each other: {}",
            voters.collect::<Vec<_>>().join(", ")
        );
    }
    match &cluster.rebalance {
        Some(rebalance) => text.push_str(&pending(cluster, rebalance)),
        None => text.push_str(&put_off(cluster)),
    }
    if cluster.paused {
        text.push_str("\nrebalances are paused; to continue: annulus cluster resume\n");
    }
    let cancelled = cluster.nodes.iter().filter(|node| node.state == "cancelled");
    let cancelled: Vec<&str> = cancelled.map(|node| node.name.as_str()).collect();
    if !cancelled.is_empty() {
        let _ = writeln!(
            text,
            "\n{} get no keys, because that was cancelled; to move keys there: annulus cluster resume",
            cancelled.join(", ")
        );
    }
    if cluster.losses > 0 {
        let _ = writeln!(
            text,
            "\nlosses: {} (keys were served again, although acknowledged writes may be missing)",
            cluster.losses
        );
        if let Some(loss) = cluster.greatest_loss.as_ref().filter(|loss| loss.permille == 0) {
            let epoch = loss.epoch;
            let _ = writeln!(
                text,
                "in epoch {epoch}, every key still had a replica with data: only late writes may be missing"
            );
        } else if let Some(loss) = &cluster.greatest_loss {
            let epoch = loss.epoch;
            let percent = loss.permille / 10;
            let tenth = loss.permille % 10;
            let _ = writeln!(
                text,
                "the greatest, in epoch {epoch}: no replica had kept the data of {percent}.{tenth}% of the keys"
            );
        }
    }
    text
}

/// Why a change of the replication factor is delayed, and the command that starts it.
fn put_off(cluster: &Cluster) -> String {
    let replicas = cluster.replicas;
    let factor = cluster.settings.replication_factor;
    let is_missing = |node: &&ClusterNode| node.owns() && (node.liveness == "dead" || node.state != "active");
    let mut missing = cluster.nodes.iter().filter(is_missing).peekable();
    let mut text = String::new();
    if !cluster.open || cluster.mirror.is_some() || replicas == factor || missing.peek().is_none() {
        return text;
    }
    let _ = writeln!(
        text,
        "\nthe replication factor is {factor}; keys still have {replicas} replicas, waiting for:"
    );
    for ClusterNode { name, liveness, .. } in missing {
        let does = if liveness == "dead" { format!("is dead: {}", revival(name)) } else { "recovers".into() };
        let _ = writeln!(text, "  {name} {does}");
    }
    let _ = writeln!(
        text,
        "to move them now, although some are unavailable until then: \
         annulus cluster settings replication-factor {factor} --force"
    );
    text
}

/// The nodes that a rebalance waits for, and the command that cancels it.
fn pending(cluster: &Cluster, rebalance: &RebalanceDescription) -> String {
    let before = cluster.replicas;
    let after = rebalance.replicas;
    let verb = if cluster.paused { "wait to move" } else { "move" };
    let mut text = format!("\nkeys {verb} since epoch {}", rebalance.since);
    if before != after {
        let _ = write!(text, ", from {before} to {after} replicas");
    }
    if !rebalance.leaving.is_empty() {
        let _ = write!(text, ", and then {} leave", rebalance.leaving.join(", "));
    }
    text.push_str("; waiting for:\n");
    let waits_for = |node: &&ClusterNode| rebalance.pending.contains(&node.name);
    for ClusterNode { name, state, liveness, .. } in cluster.nodes.iter().filter(waits_for) {
        let does = match (state.as_str(), liveness.as_str()) {
            (_, "dead") => format!("is dead: {}", revival(name)),
            ("recovering" | "revoked", _) => "recovers its data, then receives its new keys".into(),
            _ if cluster.paused => "receives its new keys when rebalances continue".into(),
            _ => "receives its new keys".into(),
        };
        let _ = writeln!(text, "  {name} {does}");
    }
    // They receive the keys from a majority of the owners of each range, so a dead owner may be unnecessary.
    let is_source = |node: &&ClusterNode| node.liveness == "dead" && node.owns() && !waits_for(node);
    for ClusterNode { name, .. } in cluster.nodes.iter().filter(is_source) {
        let revival = revival(name);
        let _ = writeln!(text, "{name}, a source of these keys, is dead: {revival}");
        let _ = writeln!(
            text,
            "to give up what only {name} has: {RECOVER} --accept-loss --confirm-stopped {name}"
        );
    }
    let command = rebalance.cancel_with.as_deref().unwrap_or("annulus cluster cancel");
    let _ = writeln!(text, "to cancel: {command}");
    text
}

const RECOVER: &str = "annulus cluster recover";

/// What to do about a dead node.
fn revival(name: &str) -> String {
    format!("start it, or replace it (annulus node --id {name} --join … --replace --confirm-stopped {name})")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, state: &str, liveness: &str) -> serde_json::Value {
        json!({
            "name": name, "number": 1, "token_owner": 1, "zone": "", "virtual_nodes": 64, "state": state,
            "liveness": liveness, "votes": true, "incarnation": 1, "peers": "127.0.0.1:1",
            "clients": "127.0.0.1:2", "links": 0,
        })
    }

    /// A cluster with three replicas of each key and the replication factor 2.
    fn cluster(rebalance: &serde_json::Value, nodes: &[serde_json::Value]) -> Cluster {
        let cluster = json!({
            "id": "", "hash_seed": "", "reported_by": "n1", "leader": null, "term": 1, "leader_known_for_ms": 1,
            "epoch": 7, "open": true, "voters_changing": false, "losses": 0, "replicas": 3,
            "settings": {
                "replication_factor": 2, "drift_max_ms": 1, "operation_timeout_ms": 1, "value_bytes_max": 1,
                "durability": "none", "default_level": "Quorum", "redis_mode": "cluster", "notify_keyspace_events": "",
            },
            "rebalance": rebalance, "nodes": nodes,
        });
        serde_json::from_value(cluster).expect("it is described in whole")
    }

    #[test]
    fn a_cluster_without_a_leader_names_its_voters() {
        let mut cluster =
            cluster(&json!(null), &[node("n1", "active", "alive"), node("n2", "active", "dead")]);
        assert!(status(&cluster).contains("reach each other: n1, n2\n"), "{}", status(&cluster));
        cluster.open = false;
        assert!(status(&cluster).contains("start more nodes with --join"), "{}", status(&cluster));
    }

    #[test]
    fn a_delayed_rebalance_names_the_nodes_that_it_waits_for_and_the_command_that_starts_it() {
        let [alive, dead] = ["alive", "dead"].map(|liveness| move |name| node(name, "active", liveness));
        let unassigned = node("n4", "unassigned", "dead");
        let reported =
            status(&cluster(&json!(null), &[alive("n1"), alive("n2"), dead("n3"), unassigned.clone()]));
        assert!(reported.contains("keys still have 3 replicas"), "{reported}");
        assert!(
            reported.contains("  n3 is dead: start it, or replace it") && !reported.contains("  n4 is"),
            "{reported}"
        );
        assert!(reported.contains("annulus cluster settings replication-factor 2 --force\n"), "{reported}");
        let reported = status(&cluster(&json!(null), &[alive("n1"), alive("n2"), alive("n3"), unassigned]));
        assert!(!reported.contains("--force"), "keys are about to move: {reported}");
    }

    #[test]
    fn a_rebalance_names_its_pending_nodes_and_what_to_do() {
        let cluster = cluster(
            &json!({ "since": 7, "replicas": 2, "pending": ["n1", "n2"], "cancel_with": "settings back" }),
            &[
                node("n1", "active", "alive"),
                node("n2", "active", "dead"),
                node("n3", "active", "dead"),
                node("n4", "unassigned", "dead"),
                node("n5", "active", "alive"),
            ],
        );
        let reported = pending(&cluster, cluster.rebalance.as_ref().expect("something moves"));
        let start = |name| format!("start it, or replace it (annulus node --id {name} --join");
        assert!(reported.contains("  n1 receives its new keys\n"), "{reported}");
        assert!(reported.contains(&format!("  n2 is dead: {}", start("n2"))), "{reported}");
        assert!(
            reported.contains(&format!("n3, a source of these keys, is dead: {}", start("n3"))),
            "{reported}"
        );
        assert!(reported.contains("recover --accept-loss --confirm-stopped n3\n"), "{reported}");
        assert!(reported.contains("to cancel: settings back\n"), "{reported}");
        assert!(!reported.contains("n4") && !reported.contains("n5"), "{reported}");
    }
}
