//! The `cluster` commands. All but one work through any node of a running cluster.
//!
//! Invariant: the output shows the view of one node at one time, and names that node.

mod changes;
mod culprits;
mod differences;
mod direct;
mod force;
mod mirror;
mod operator;
mod placement;
mod rounds;
mod status;
mod wait;
mod watch;

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use serde_json::json;

use super::database::Database;
use super::output::{CliError, EXIT_NO, print, show};
use super::target::Target;
use annulus_client::arguments::values::in_words;
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::settings::{ARGUMENT_HELP, ClusterRow};
use annulus_protocol::placement::Placement;

use changes::RingOptions;
use operator::Operator;
pub(crate) use status::status;
use wait::Waiting;

/// Commands for a cluster.
#[derive(Subcommand, Debug)]
pub enum ClusterCommand {
    /// Shows the health of the cluster, its nodes, the leader and running changes.
    #[command(after_help = "Examples:\n  annulus cluster status --json\n  annulus cluster status --check")]
    Status {
        /// Exit with 3 unless the cluster is healthy.
        #[arg(long)]
        check: bool,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Waits until all nodes are active and no keys move; exits with 3 if --timeout is over before.
    #[command(after_help = "Examples:\n  annulus cluster wait\n  annulus cluster wait n4 --timeout 600")]
    #[command(mut_arg("timeout", wait::timeout_of_waiting))]
    Wait {
        /// Wait only for these nodes, which need not have joined yet.
        nodes: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Says whether nodes can be stopped while every key keeps a majority of its replicas; exits with 3 if not.
    #[command(after_help = "Example:\n  annulus cluster ok-to-stop n3 --wait")]
    OkToStop {
        /// Names of the nodes that are to stop at the same time.
        #[arg(required = true)]
        nodes: Vec<String>,
        /// Which node to ask, and whether to wait.
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Has the primary of a mirror hand over to another member, and waits until that one serves.
    #[command(after_help = "Examples:\n  annulus cluster switch-over\n  annulus cluster switch-over n2")]
    #[command(mut_arg("timeout", |timeout| wait::timeout_of_waiting(timeout).default_value("30")))]
    SwitchOver {
        /// Name of the next primary [default: a follower that has the latest changes].
        node: Option<String>,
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
        /// Its database.
        #[command(flatten)]
        database: Database,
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
        /// The setting to change.
        #[arg(requires = "value", help = ARGUMENT_HELP)]
        setting: Option<String>,
        /// Its new value.
        value: Option<String>,
        /// Change the replication factor even if a node is dead or recovering, or has no room for its new keys; keys
        /// may then be unavailable, and writes refused.
        #[arg(long, requires = "value")]
        force: bool,
        /// Which node to ask, and whether to wait.
        #[command(flatten)]
        waiting: Waiting,
    },
    /// Gives up the data of dead nodes, so that recovering nodes can continue without it.
    #[command(after_help = "\
Examples:
  annulus cluster recover --accept-loss --confirm-stopped n3
  annulus cluster recover --force-new-cluster --data-dir /var/lib/annulus")]
    ///
    /// Restarted nodes wait for all other replicas of their keys that may still have the data. If those nodes are
    /// permanently lost, this command gives up the data that only they had. It is counted as a loss, and a dead node
    /// that returns starts without data. A mirror that waits for dead members makes the live one with the latest
    /// changes its primary.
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
        #[arg(long,  value_name = "NAME", num_args = 1..)]
        confirm_stopped: Vec<String>,
        /// Which node to ask.
        #[command(flatten)]
        target: Target,
    },
    /// Moves the keys of nodes to the others; then the nodes leave the cluster, and their processes end.
    #[command(after_help = "Example:\n  annulus cluster leave n3 --wait")]
    Leave {
        /// Names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        /// How to make the change.
        #[command(flatten)]
        options: RingOptions,
    },
    /// Removes dead nodes; the others take over their keys.
    #[command(after_help = "Example:\n  annulus cluster remove n3")]
    Remove {
        /// Names of the nodes.
        #[arg(required = true)]
        nodes: Vec<String>,
        /// How to make the change.
        #[command(flatten)]
        options: RingOptions,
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
        /// How to make the change.
        #[command(flatten)]
        options: RingOptions,
    },
    /// Changes a node's number of virtual nodes, and so its share of the keys.
    #[command(after_help = "Example:\n  annulus cluster weight n3 128")]
    Weight {
        /// Name of the node.
        node: String,
        /// Number of its virtual nodes.
        virtual_nodes: u16,
        /// How to make the change.
        #[command(flatten)]
        options: RingOptions,
    },
    /// Puts a node into another zone, and moves keys so that their replicas are in different zones.
    #[command(after_help = "Example:\n  annulus cluster zone n3 rack-2")]
    Zone {
        /// Name of the node.
        node: String,
        /// Name of its new zone.
        zone: String,
        /// How to make the change.
        #[command(flatten)]
        options: RingOptions,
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
        /// Which node to ask, and whether to wait.
        #[command(flatten)]
        waiting: Waiting,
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
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        match self {
            Self::Status { check, target } => status::print_status(target, *check),
            Self::Wait { nodes, target } => wait::settled(target, nodes),
            Self::OkToStop { nodes, waiting } => wait::ok_to_stop(waiting, nodes),
            Self::SwitchOver { node, target } => mirror::switch_over(target, node.as_deref()),
            Self::Ring { target } => placement::ring(target),
            Self::Explain { key, database, target } => {
                placement::explain(&database.key(key.as_bytes(), target)?, target)
            }
            Self::Leader { target } => {
                let cluster = describe(target)?;
                let value = json!({ "leader": cluster.leader, "term": cluster.term });
                let known = cluster.leader.is_some();
                let words = || cluster.leader.unwrap_or_else(|| "no leader is known".into());
                show(target.json, &value, words)?;
                Ok(if known { ExitCode::SUCCESS } else { EXIT_NO.into() })
            }
            Self::Settings { setting: Some(setting), value: Some(value), force, waiting } => {
                changes::setting(waiting, setting, value, *force)
            }
            Self::Settings { waiting, .. } => print_settings(&waiting.target),
            Self::Recover { data_dir: Some(directory), yes, target, .. } => {
                force::new_cluster(directory, *yes, target.json)
            }
            Self::Recover { confirm_stopped, target, .. } => changes::accept_loss(target, confirm_stopped),
            Self::Leave { nodes, options } => depart(options, "LEAVE", nodes),
            Self::Remove { nodes, options } => depart(options, "REMOVE", nodes),
            Self::Replace { node, target } => changes::replace(target, node),
            Self::Rebalance { options } => changes::rebalance(options),
            Self::Weight { node, virtual_nodes, options } => {
                let then = format!("{node} has {virtual_nodes} virtual nodes");
                changes::start(options, &["WEIGHT", node, &virtual_nodes.to_string()], &then, |cluster| {
                    find(cluster, node).is_ok_and(|node| node.virtual_nodes == *virtual_nodes)
                })
            }
            Self::Zone { node, zone, options } => {
                changes::start(options, &["ZONE", node, zone], &format!("{node} is in {zone}"), |cluster| {
                    find(cluster, node).is_ok_and(|node| node.zone == *zone)
                })
            }
            Self::Plan { change, target } => changes::plan(target, change),
            Self::Pause { target } => changes::control(target, "PAUSE", "rebalances are paused"),
            Self::Resume { waiting } => changes::resume(waiting),
            Self::Cancel { target } => {
                changes::control(target, "CANCEL", "the rebalance is cancelled: keys stay where they were")
            }
            Self::Watch { target } => watch::watch(target),
        }
    }
}

fn print_settings(target: &Target) -> Result<ExitCode, CliError> {
    let cluster = describe(target)?;
    let mut json = serde_json::json!(cluster.settings);
    let mut lines = Vec::new();
    for (it @ ClusterRow { row, .. }, number) in target.settings_of(&cluster) {
        match it.described_in(&cluster.settings) {
            Some(described) if described == number => {}
            Some(_) => json[row.name.replace('-', "_")] = row.unit.text(number).into(),
            None => json[row.name.replace('-', "_")] = number.into(),
        }
        if cluster.mirror.is_none() || row.name != "replication-factor" {
            lines.push(format!("{} {}", row.name, in_words(number, row.unit)));
        }
    }
    print(target.json, &json, || lines.join("\n"))
}

/// Takes nodes out of the cluster with the subcommand `verb`.
fn depart(options: &RingOptions, verb: &str, nodes: &[String]) -> Result<ExitCode, CliError> {
    let mut operator = options.waiting.operator()?;
    if operator.describe()?.mirror.is_some() {
        return mirror::depart(&mut operator, &options.waiting, verb, nodes);
    }
    let words: Vec<&str> = [verb].into_iter().chain(nodes.iter().map(String::as_str)).collect();
    let then = format!("the cluster is without {}", nodes.join(", "));
    changes::start(options, &words, &then, |cluster| {
        cluster.nodes.iter().all(|node| !nodes.contains(&node.name))
    })
}

/// The cluster in the view of a node.
fn describe(target: &Target) -> Result<Cluster, CliError> {
    Ok(Operator::new(target)?.describe()?)
}

/// The node of this name.
fn find<'c>(cluster: &'c Cluster, name: &str) -> Result<&'c ClusterNode, CliError> {
    cluster.nodes.iter().find(|node| node.name == name).ok_or_else(|| {
        let names: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
        CliError::NotDone(format!("no node is called {name}; the nodes are {}", names.join(", ")))
    })
}

fn placement(cluster: &Cluster) -> Result<Placement, CliError> {
    if cluster.mirror.is_some() {
        let why = "this cluster is a mirror, in which every member has every key: `annulus cluster status` shows them";
        return Err(CliError::NotDone(why.into()));
    }
    Placement::of(cluster)
        .ok_or_else(|| CliError::NotDone("no node owns anything yet: the cluster is not open".into()))
}
