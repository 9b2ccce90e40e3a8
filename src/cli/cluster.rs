//! The `cluster` commands. All but one work through any node of a running cluster.
//!
//! Invariant: the output shows the view of one node at one time, and names that node.

mod changes;
mod differences;
mod force;
mod placement;
mod rounds;
mod tell;
mod watch;

use std::ffi::OsString;
use std::fmt::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use serde_json::json;

use super::output::CliError;
use super::output::{EXIT_NO, print, table};
use super::target::Target;
use super::values::Size;
use crate::client::Operations;
use crate::cluster::placement::Placement;
use crate::message::description::{Cluster, ClusterNode, RebalanceDescription};

/// Commands for a cluster.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Shows the nodes, the leader and running changes.
    #[command(after_help = "Example:\n  annulus cluster status --json")]
    Status {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows how keys are distributed over the nodes.
    #[command(after_help = "Example:\n  annulus cluster ring")]
    Ring {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows which nodes hold a key and why, which of them are alive, and which one proposes its changes.
    #[command(after_help = "Example:\n  annulus cluster explain user:1")]
    Explain {
        /// The key.
        key: OsString,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows the leader.
    #[command(after_help = "Example:\n  annulus cluster leader")]
    Leader {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows or changes the settings that apply to the whole cluster.
    #[command(after_help = "\
Examples:
  annulus cluster settings
  annulus cluster settings value-max 32MiB")]
    Settings {
        /// The setting to change: replication-factor, durability, value-max, drift-max-ms or operation-timeout-ms.
        #[arg(requires = "value")]
        setting: Option<String>,
        /// Its new value.
        value: Option<String>,
        /// Change the replication factor even if a node is dead or recovering; keys may be unavailable until it is
        /// back.
        #[arg(long, requires = "value")]
        force: bool,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Gives up the data of dead nodes, so that recovering nodes can continue without it.
    #[command(after_help = "\
Examples:
  annulus cluster recover --accept-loss --confirm-stopped n3
  annulus cluster recover --force-new-cluster --data-dir /var/lib/annulus")]
    ///
    /// Restarted nodes wait for all other replicas of their keys that may still have the data. If those nodes are
    /// permanently lost, this command gives up the data that only they had. It is counted as a loss, and a dead node
    /// that returns starts without data.
    ///
    /// If most of the voters are permanently lost, no leader can be elected, and this cannot help. Then stop the nodes
    /// that are left, and make one of them a new cluster with --force-new-cluster.
    Recover {
        /// Confirm that acknowledged writes may be lost.
        #[arg(long, required_unless_present = "force_new_cluster")]
        accept_loss: bool,
        /// Make the stopped node of --data-dir the only member of a new cluster, with the settings and users of the old
        /// one. All keys are lost.
        #[arg(long, requires = "data_dir", conflicts_with_all = ["accept_loss", "confirm_stopped", "target"])]
        force_new_cluster: bool,
        /// The --data-dir of that node.
        #[arg(long, value_name = "DIRECTORY", requires = "force_new_cluster")]
        data_dir: Option<PathBuf>,
        /// Make the new cluster without asking.
        #[arg(long, requires = "force_new_cluster")]
        yes: bool,
        /// Names of the dead nodes whose data is given up. Make sure that their processes have ended.
        #[arg(long, value_name = "NAME", num_args = 1..)]
        confirm_stopped: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Moves the keys of nodes to the others; then the nodes leave the cluster, and their processes end.
    #[command(after_help = "Example:\n  annulus cluster leave n3")]
    Leave {
        /// Names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Removes dead nodes; the others take over their keys.
    #[command(after_help = "Example:\n  annulus cluster remove n3")]
    Remove {
        /// Names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows the command with which another machine takes the place of a dead node.
    #[command(after_help = "Example:\n  annulus cluster replace n3")]
    Replace {
        /// Name of the node.
        node: String,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Gives all nodes the same number of virtual nodes, and so equal shares of the keys.
    #[command(after_help = "Example:\n  annulus cluster rebalance")]
    Rebalance {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Changes a node's number of virtual nodes, and so its share of the keys.
    #[command(after_help = "Example:\n  annulus cluster weight n3 128")]
    Weight {
        /// Name of the node.
        node: String,
        /// Number of its virtual nodes.
        virtual_nodes: u16,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Puts a node into another zone, and moves keys so that their replicas are in different zones.
    #[command(after_help = "Example:\n  annulus cluster zone n3 rack-2")]
    Zone {
        /// Name of the node.
        node: String,
        /// Name of its new zone.
        zone: String,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Shows what a change would do, and changes nothing.
    #[command(after_help = "Example:\n  annulus cluster plan leave n3")]
    Plan {
        /// The change: `leave NODE…`, `remove NODE…`, `weight NODE VIRTUAL-NODES`, `zone NODE ZONE`,
        /// `replicas COUNT` or `rebalance`.
        #[arg(required = true, num_args = 1..)]
        change: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Pauses rebalances: none starts, and the present one makes no progress.
    #[command(after_help = "Example:\n  annulus cluster pause")]
    Pause {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Continues rebalances, also to joining nodes for which they were cancelled.
    #[command(after_help = "Example:\n  annulus cluster resume")]
    Resume {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Cancels the rebalance: keys stay where they were, and joining nodes get none until `cluster resume`.
    #[command(after_help = "Example:\n  annulus cluster cancel")]
    Cancel {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Prints the state of the cluster, and then each change until it is interrupted.
    #[command(after_help = "Example:\n  annulus cluster watch --json")]
    Watch {
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
}

impl ClusterCommand {
    pub(super) fn run(&self) -> Result<ExitCode, CliError> {
        match self {
            Self::Status { target } => print_status(target),
            Self::Ring { target } => placement::ring(target),
            Self::Explain { key, target } => placement::explain(key.as_bytes(), target),
            Self::Leader { target } => {
                let cluster = describe(target)?;
                let value = json!({ "leader": cluster.leader, "term": cluster.term });
                let known = cluster.leader.is_some();
                let words = || cluster.leader.unwrap_or_else(|| "no leader is known".into());
                print(target.json, &value, words)?;
                Ok(if known { ExitCode::SUCCESS } else { EXIT_NO.into() })
            }
            Self::Settings { setting: Some(setting), value: Some(value), force, target } => {
                tell::setting(target, setting, value, *force)
            }
            Self::Settings { target, .. } => {
                let settings = describe(target)?.settings;
                print(target.json, &settings, || {
                    format!(
                        "replication-factor {}\ndrift-max-ms {}\noperation-timeout-ms {}\nvalue-max {}\ndurability {}",
                        settings.replication_factor,
                        settings.drift_max_ms,
                        settings.operation_timeout_ms,
                        Size::<0, { u64::MAX }>::of(settings.value_bytes_max.into()),
                        settings.durability.name()
                    )
                })
            }
            Self::Recover { data_dir: Some(directory), yes, target, .. } => {
                force::new_cluster(directory, *yes, target.json)
            }
            Self::Recover { confirm_stopped, target, .. } => tell::accept_loss(target, confirm_stopped),
            Self::Leave { nodes, target } => {
                let names = nodes.iter().map(String::as_str);
                let words: Vec<&str> = ["LEAVE"].into_iter().chain(names).collect();
                changes::start(target, &words, &format!("then {} leave the cluster", nodes.join(", ")))
            }
            Self::Remove { nodes, target } => {
                let names = nodes.iter().map(String::as_str);
                let words: Vec<&str> = ["REMOVE"].into_iter().chain(names).collect();
                changes::start(target, &words, &format!("then {} are removed", nodes.join(", ")))
            }
            Self::Replace { node, target } => changes::replace(target, node),
            Self::Rebalance { target } => changes::rebalance(target),
            Self::Weight { node, virtual_nodes, target } => {
                let words = ["WEIGHT", node, &virtual_nodes.to_string()];
                changes::start(target, &words, &format!("then {node} has {virtual_nodes} virtual nodes"))
            }
            Self::Zone { node, zone, target } => {
                changes::start(target, &["ZONE", node, zone], &format!("then {node} is in {zone}"))
            }
            Self::Plan { change, target } => changes::plan(target, change),
            Self::Pause { target } => changes::control(target, "PAUSE", "rebalances are paused"),
            Self::Resume { target } => changes::control(target, "RESUME", "rebalances continue"),
            Self::Cancel { target } => {
                changes::control(target, "CANCEL", "the rebalance is cancelled: keys stay where they were")
            }
            Self::Watch { target } => watch::watch(target),
        }
    }
}

fn print_status(target: &Target) -> Result<ExitCode, CliError> {
    let mut cluster = describe(target)?;
    cluster.rounds = rounds::of_all(&cluster, target)?;
    let differences = differences::differences(&cluster, target)?;
    let mut value = json!(cluster);
    value["differences"] = json!(differences);
    let progress = changes::progress(&cluster, target)?;
    print(target.json, &value, || {
        status(&cluster)
            + &progress
            + &rounds::in_words(&cluster.rounds)
            + &differences::in_words(&differences)
    })
}

const STANDALONE: &str = "this node is standalone: it was started without --id and belongs to no cluster";

/// The cluster in the view of a node.
fn describe(target: &Target) -> Result<Cluster, CliError> {
    target.connect()?.cluster()?.ok_or_else(|| CliError::NotDone(STANDALONE.into()))
}

/// A table of the nodes, with additional information.
pub(super) fn status(cluster: &Cluster) -> String {
    let mut text = String::new();
    let leader = cluster.leader.as_deref().unwrap_or("none");
    let state = if cluster.open { "open" } else { "waiting for more nodes" };
    let _ = writeln!(
        text,
        "cluster {}: {state}, epoch {}, leader {leader} in term {}, reported by {}\n",
        cluster.id, cluster.epoch, cluster.term, cluster.reported_by
    );
    let heads = ["NODE", "STATE", "LIVENESS", "VOTES", "ZONE", "CLIENTS", "PEERS"].map(String::from);
    let mut rows = vec![heads];
    rows.extend(cluster.nodes.iter().map(|node| {
        let votes = if node.votes { "yes" } else { "no" };
        [
            node.name.clone(),
            node.state.clone(),
            node.liveness.clone(),
            votes.into(),
            node.zone.clone(),
            node.clients.to_string(),
            node.peers.to_string(),
        ]
    }));
    text.push_str(&table(&rows));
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
        if let Some(loss) = &cluster.greatest_loss {
            let (epoch, percent, tenth) = (loss.epoch, loss.permille / 10, loss.permille % 10);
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
    let (replicas, factor) = (cluster.replicas, cluster.settings.replication_factor);
    let is_missing = |node: &&ClusterNode| node.owns() && (node.liveness == "dead" || node.state != "active");
    let mut missing = cluster.nodes.iter().filter(is_missing).peekable();
    let mut text = String::new();
    if !cluster.open || replicas == factor || missing.peek().is_none() {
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
    let (before, after) = (cluster.replicas, rebalance.replicas);
    let mut text = format!("\nkeys move since epoch {}", rebalance.since);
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

fn placement(cluster: &Cluster) -> Result<Placement, CliError> {
    Placement::of(cluster)
        .ok_or_else(|| CliError::NotDone("no node owns anything yet: the cluster is not open".into()))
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
        let told =
            status(&cluster(&json!(null), &[alive("n1"), alive("n2"), dead("n3"), unassigned.clone()]));
        assert!(told.contains("keys still have 3 replicas"), "{told}");
        assert!(
            told.contains("  n3 is dead: start it, or replace it") && !told.contains("  n4 is"),
            "{told}"
        );
        assert!(told.contains("annulus cluster settings replication-factor 2 --force\n"), "{told}");
        let told = status(&cluster(&json!(null), &[alive("n1"), alive("n2"), alive("n3"), unassigned]));
        assert!(!told.contains("--force"), "keys are about to move: {told}");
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
        let told = pending(&cluster, cluster.rebalance.as_ref().expect("something moves"));
        let start = |name| format!("start it, or replace it (annulus node --id {name} --join");
        assert!(told.contains("  n1 receives its new keys\n"), "{told}");
        assert!(told.contains(&format!("  n2 is dead: {}", start("n2"))), "{told}");
        assert!(told.contains(&format!("n3, a source of these keys, is dead: {}", start("n3"))), "{told}");
        assert!(told.contains("recover --accept-loss --confirm-stopped n3\n"), "{told}");
        assert!(told.contains("to cancel: settings back\n"), "{told}");
        assert!(!told.contains("n4") && !told.contains("n5"), "{told}");
    }
}
