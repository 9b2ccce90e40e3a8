//! The verdict on health, which `cluster status`, the console and the metrics show.
//!
//! Invariant: a problem is critical if requests or changes of the cluster fail because of it, and a warning if they
//! are served with less redundancy or room than intended. Whether one node can serve is for `/readyz` to say.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::{STALLED, STUCK, UNREACHABLE, percent};
use crate::message::description::survey::{NodeReport, Survey, Usage};
use crate::message::description::{ClusterNode, MemberDescription};

/// The share of a limit from which the verdict on health warns …
const NEAR_LIMIT_SHARE: f64 = 0.9;

/// … and from which requests are about to be refused.
const AT_LIMIT_SHARE: f64 = 0.97;

/// The free disk space that the next snapshot needs, as a multiple of the memory of the values.
const SNAPSHOT_ROOM_FACTOR: f64 = 1.5;

/// The offset of a machine's clock from which the verdict on health warns, in milliseconds.
const CLOCK_OFFSET_MS_MAX: u64 = 200;

/// How long the verdict on health warns of a loss of writes.
const LOSS_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// How bad a problem is.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(into = "&str")]
pub enum Severity {
    /// Requests are served.
    Warning = 1,
    /// Requests or changes of the cluster fail.
    Critical = 2,
}

impl From<Severity> for &str {
    fn from(severity: Severity) -> Self {
        match severity {
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// A kind of problem.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct ProblemKind {
    /// Its name in JSON and in the metrics.
    pub problem: &'static str,
    /// How bad it is.
    pub severity: Severity,
    /// What follows from it, or what to do.
    pub advice: &'static str,
}

const fn critical(problem: &'static str, advice: &'static str) -> ProblemKind {
    ProblemKind { problem, severity: Severity::Critical, advice }
}

const fn warning(problem: &'static str, advice: &'static str) -> ProblemKind {
    ProblemKind { problem, severity: Severity::Warning, advice }
}

const NOT_OPEN: ProblemKind = critical("not_open", "Start them with --join; then clients are served.");
const NO_QUORUM: ProblemKind = critical(
    "no_quorum",
    "Most of their replicas are missing: start these nodes. If they are gone for good, see `annulus cluster recover \
     --help`.",
);
const NO_QUORUM_WITHOUT_SOURCES: ProblemKind = ProblemKind {
    advice: "Recovering replicas may be waiting for the data of nodes that do not answer: start those nodes. If they \
             are gone for good, `annulus cluster recover --accept-loss` gives up what only they have.",
    ..NO_QUORUM
};
const NO_QUORUM_WHILE_RECOVERING: ProblemKind = ProblemKind {
    advice: "They are served again when their replicas have recovered. If a node stays recovering and logs that its \
             files are damaged, restart it with --accept-loss.",
    ..NO_QUORUM
};
const NO_LEADER: ProblemKind =
    critical("no_leader", "Nodes cannot join or return until most voters reach each other.");
const DEAD: ProblemKind =
    warning("node_dead", "Keys have fewer copies until a dead node is back or replaced.");
const SILENT: ProblemKind = warning("node_unreachable", "A node that stays silent is declared dead.");
const NOT_SERVING: ProblemKind = warning("node_not_serving", "Such a node counts toward no quorum.");
const BEHIND: ProblemKind =
    warning("node_behind", "Until then, reads at the level `one` may return old values.");
const APART: ProblemKind = warning("nodes_apart", "If this lasts, look at the network between them.");
const PAUSED: ProblemKind = warning("rebalance_paused", "`annulus cluster resume` continues it.");
const LOST: ProblemKind =
    warning("writes_lost", "The log of every node names the epoch and the share of the keys.");
const NO_PRIMARY: ProblemKind = critical(
    "no_primary",
    "A failover takes about a second. If this lasts, free full disks, and start the members that are missing. If they \
     are gone for good, see `annulus cluster recover --help`.",
);
const NO_MAJORITY: ProblemKind = ProblemKind {
    advice: "Requests wait until most members follow the primary: start the others.",
    ..NO_QUORUM
};
const NO_FAILOVER: ProblemKind = ProblemKind {
    advice: "There is no failover, and nodes cannot join or return, until most members reach each other.",
    ..NO_LEADER
};
const NOT_WHOLE: ProblemKind = warning(
    "follower_not_whole",
    "Such a node counts toward no majority until the primary has sent it the rest.",
);
const LAGGING: ProblemKind = warning(
    "follower_lagging",
    "Writes wait for it if another member fails: look at its machine and its network.",
);
const EVEN: ProblemKind = warning(
    "members_even",
    "They survive no more failures than one member fewer: add a node, or let one leave.",
);
const DIFFERING: ProblemKind = warning(
    "follower_differed",
    "Such a node gets a new copy. This is a bug or a fault of the machine: please report it, with that node's log.",
);

/// A problem of single nodes: its kind, its text before their names, and whether a report shows it.
type NodeCheck = (ProblemKind, &'static str, fn(&NodeReport) -> bool);

const NODE_CHECKS: [NodeCheck; 11] = [
    (
        critical("disk_full", "Writes are refused: free space, or enlarge the disk."),
        "The disk is full",
        |report| report.disk.is_some_and(|disk| disk.full),
    ),
    (
        critical("memory_full", "Writes are refused at the limit: add nodes, or raise --memory-max."),
        "The memory for values is full",
        |report| !evicts(report) && is_at_limit(report.memory_bytes),
    ),
    (
        critical("dead_cells_full", "No new keys are made at the limit: raise --dead-max."),
        "The memory for dead cells is full",
        |report| is_at_limit(report.dead_bytes),
    ),
    (
        critical("connections_full", "Further clients are refused: raise --connections-max."),
        "The connections are used up",
        |report| is_at_limit(report.connections),
    ),
    (
        warning(
            "disk_hanging",
            "Such a member counts toward no majority: repair its disk, or replace the node.",
        ),
        "The disk hangs",
        |report| report.state == STALLED,
    ),
    (
        warning("worker_stuck", "The clients of that worker get no replies: restart the node."),
        "A worker is stuck",
        |report| report.state == STUCK,
    ),
    (
        warning("disk_near_limit", "Writes are refused when the disk is full: free space, or enlarge it."),
        "The next snapshot may not fit on the disk",
        |report| {
            let needed = report.memory_bytes.used as f64 * SNAPSHOT_ROOM_FACTOR;
            report
                .disk
                .is_some_and(|disk| !disk.full && disk.free_bytes > 0 && (disk.free_bytes as f64) < needed)
        },
    ),
    (
        warning("memory_near_limit", "Writes are refused at the limit: add nodes, or raise --memory-max."),
        "The memory for values is nearly full",
        |report| !evicts(report) && is_near_limit(report.memory_bytes),
    ),
    (
        warning("dead_cells_near_limit", "No new keys are made at the limit: raise --dead-max."),
        "The memory for dead cells is nearly full",
        |report| is_near_limit(report.dead_bytes),
    ),
    (
        warning(
            "connections_near_limit",
            "Further clients are refused at the limit: raise --connections-max.",
        ),
        "The connections are nearly used up",
        |report| is_near_limit(report.connections),
    ),
    (
        warning("clock_wrong", "Synchronize it, with NTP for example."),
        "The machine's clock is wrong",
        |report| report.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX,
    ),
];

/// The advice for a problem of single nodes in a mirror, where further nodes add no room.
fn advice_in_mirror(kind: ProblemKind) -> &'static str {
    match kind.problem {
        "disk_full" => {
            "Such a member falls behind, and writes are refused while a majority needs it: free space, or enlarge the \
             disk."
        }
        "memory_full" | "memory_near_limit" => {
            "Writes are refused at the limit: raise --memory-max on all members."
        }
        _ => kind.advice,
    }
}

/// Whether the node makes room for writes by itself. A cache is meant to be full.
fn evicts(report: &NodeReport) -> bool {
    report.memory_policy == "allkeys" || report.memory_policy == "volatile" && report.keys_expiring > 0
}

fn is_at_limit(usage: Usage) -> bool {
    usage.share() >= AT_LIMIT_SHARE
}

fn is_near_limit(usage: Usage) -> bool {
    (NEAR_LIMIT_SHARE..AT_LIMIT_SHARE).contains(&usage.share())
}

/// All kinds of problems.
pub fn kinds() -> impl Iterator<Item = ProblemKind> {
    let of_cluster = [NOT_OPEN, NO_QUORUM, NO_LEADER, DEAD, SILENT, NOT_SERVING, BEHIND, APART, PAUSED, LOST];
    let of_mirror = [NO_PRIMARY, NOT_WHOLE, LAGGING, EVEN, DIFFERING];
    of_cluster.into_iter().chain(of_mirror).chain(NODE_CHECKS.map(|(kind, ..)| kind))
}

/// Something that is wrong.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct HealthProblem {
    /// Its kind.
    #[serde(flatten)]
    pub kind: ProblemKind,
    /// What is wrong, as a sentence without a full stop.
    pub summary: String,
    /// The names of the nodes that it concerns.
    pub nodes: Vec<String>,
}

/// The health of a cluster, or of a standalone node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Health {
    /// `healthy` without problems, `degraded` with warnings only, else `failing`.
    pub verdict: &'static str,
    /// The problems, the worst first.
    pub problems: Vec<HealthProblem>,
}

impl Health {
    /// The health of a standalone node.
    #[must_use]
    pub fn of_standalone(report: NodeReport) -> Self {
        Self::of(problems_of_nodes(&[("this node".to_owned(), report)].into()))
    }

    fn of(mut problems: Vec<HealthProblem>) -> Self {
        problems.sort_by_key(|problem| Reverse(problem.kind.severity));
        let verdict = match problems.first().map(|problem| problem.kind.severity) {
            None => "healthy",
            Some(Severity::Warning) => "degraded",
            Some(Severity::Critical) => "failing",
        };
        Self { verdict, problems }
    }

    /// The severity of the worst problem; `None` without problems.
    #[must_use]
    pub fn worst(&self) -> Option<Severity> {
        self.problems.first().map(|problem| problem.kind.severity)
    }
}

fn problems_of_nodes(reports: &BTreeMap<String, NodeReport>) -> Vec<HealthProblem> {
    let check = |(kind, text, has_it): NodeCheck| {
        let nodes = reports.iter().filter(|(_, report)| has_it(report)).map(|(name, _)| name.clone());
        let nodes: Vec<String> = nodes.collect();
        (!nodes.is_empty()).then(|| HealthProblem {
            kind,
            summary: format!("{text} on {}", nodes.join(", ")),
            nodes,
        })
    };
    NODE_CHECKS.into_iter().filter_map(check).collect()
}

impl Survey {
    /// The health of the cluster.
    #[must_use]
    pub fn health(&self) -> Health {
        let cluster = &self.cluster;
        let mut problems = Vec::new();
        let mut add = |kind, summary: &str, nodes| {
            problems.push(HealthProblem { kind, summary: summary.into(), nodes });
        };
        let without_quorum = self.without_quorum();
        if !cluster.open {
            add(NOT_OPEN, "The cluster waits for more nodes", Vec::new());
        } else if without_quorum > 0.0 {
            let missing = self.names(|node| node.owns() && !self.serves(node));
            if cluster.mirror.is_none() {
                let summary = format!("{} of all keys cannot be written", percent(without_quorum));
                add(self.lack_of_quorum(), &summary, missing);
            } else if self.serving_primary().is_none() {
                // A node that hears few others cannot tell whether they serve without it.
                let summary = match self.reports.len() > cluster.nodes.len() / 2 {
                    true => "The mirror has no primary that serves".to_owned(),
                    false => format!("{} reaches no primary", cluster.reported_by),
                };
                add(NO_PRIMARY, &summary, missing);
            } else {
                add(NO_MAJORITY, "Most members do not follow the primary", missing);
            }
        }
        if let Some(mirror) = cluster.mirror.as_ref().filter(|it| cluster.open && it.members.len() % 2 == 0) {
            add(EVEN, &format!("The mirror has {} members", mirror.members.len()), Vec::new());
        }
        if cluster.leader.is_none() {
            match cluster.mirror {
                Some(_) => add(NO_FAILOVER, "No other primary can be chosen", Vec::new()),
                None => add(NO_LEADER, "The cluster has no leader", Vec::new()),
            }
        }
        let is_new = |seconds: u64| seconds < LOSS_SHOWN_FOR.as_secs();
        if self.reports.values().any(|report| report.loss_seconds_ago.is_some_and(is_new)) {
            add(LOST, "Acknowledged writes may be lost", Vec::new());
        }
        let waits = cluster.rebalance.is_some()
            || cluster.replicas != cluster.settings.replication_factor
            || cluster.nodes.iter().any(|node| node.state == "unassigned");
        if cluster.paused && waits {
            add(PAUSED, "A rebalance is paused", Vec::new());
        }
        problems.extend(self.missing_nodes());
        for mut problem in problems_of_nodes(&self.reports) {
            if cluster.mirror.is_some() {
                problem.kind.advice = advice_in_mirror(problem.kind);
            }
            problems.push(problem);
        }
        Health::of(problems)
    }

    /// The problem of keys without a quorum, with the advice that fits the states of their owners.
    fn lack_of_quorum(&self) -> ProblemKind {
        let has_owner = |states: &[&str]| {
            self.cluster.nodes.iter().any(|node| node.owns() && states.contains(&self.state_of(node)))
        };
        match (has_owner(&["recovering", "revoked"]), has_owner(&[UNREACHABLE])) {
            (false, _) => NO_QUORUM,
            (true, true) => NO_QUORUM_WITHOUT_SOURCES,
            (true, false) => NO_QUORUM_WHILE_RECOVERING,
        }
    }

    /// The nodes that do not serve, or do not serve all others, by the reason.
    fn missing_nodes(&self) -> Vec<HealthProblem> {
        let mut problems = Vec::new();
        let mut add = |kind, nodes: Vec<String>, of_one: &str, of_several: &str| {
            let predicate = if nodes.len() == 1 { of_one } else { of_several };
            let summary = format!("{} {predicate}", nodes.join(", "));
            problems.extend((!nodes.is_empty()).then_some(HealthProblem { kind, summary, nodes }));
        };
        let silent = |is_dead: bool| {
            self.names(|node| self.state_of(node) == UNREACHABLE && (node.liveness == "dead") == is_dead)
        };
        add(DEAD, silent(true), "is dead", "are dead");
        add(SILENT, silent(false), "does not answer", "do not answer");
        let is_mirror = self.cluster.mirror.is_some();
        let of_ring: &[&str] = if is_mirror { &[] } else { &["recovering", "revoked"] };
        for &state in ["stopping", "starting"].iter().chain(of_ring) {
            let nodes = self.names(|node| self.state_of(node) == state);
            add(NOT_SERVING, nodes, &format!("is {state}"), &format!("are {state}"));
        }
        add(
            BEHIND,
            self.catching_up(),
            "is catching up on missed writes",
            "are catching up on missed writes",
        );
        let apart = self.names(|node| {
            self.state_of(node) == "active" && !(node.is_alive() && self.missed_by(node).is_empty())
        });
        add(APART, apart, "is not reached by all nodes", "are not reached by all nodes");
        let members = |holds: &dyn Fn(&ClusterNode, &MemberDescription) -> bool| {
            self.names(|node| self.members.get(&node.name).is_some_and(|member| holds(node, member)))
        };
        let differed = members(&|_, member| member.differences > 0);
        add(DIFFERING, differed, "had other keys than the primary", "had other keys than the primary");
        let lacking = members(&|_, member| self.cluster.open && !member.is_whole());
        add(NOT_WHOLE, lacking, "does not have all keys yet", "do not have all keys yet");
        if let Some(primary) = self.serving_primary() {
            let cut_off = members(&|node, member| {
                node != primary && member.is_whole() && !self.follows(node) && self.state_of(node) != STUCK
            });
            add(LAGGING, cut_off, "does not follow the primary", "do not follow the primary");
            let lagging = members(&|node, _| self.follows(node) && self.lags(node));
            add(LAGGING, lagging, "lags behind the primary", "lag behind the primary");
        }
        problems
    }
}
