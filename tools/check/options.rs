//! The command line.

use std::path::PathBuf;

use annulus_client::arguments::values::{OutOfBounds, Seconds};
use annulus_core::types::Durability;
use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::quantities::count;
use annulus_tools::targets::LoginOptions;
use annulus_tools::value_bytes;
use clap::{Args, Parser, Subcommand};

use crate::long::lasting::Lasting;
use crate::long::moving::Moving;
use crate::long::{CuttingOptions, LongOptions};

/// Loads a cluster, records the history of all requests, and verifies its consistency.
#[derive(Parser, Debug)]
#[command(name = "annulus-check", version)]
pub(crate) struct Options {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand, Debug)]
pub(crate) enum Command {
    /// Checks a running cluster, into which you can inject faults meanwhile. Uses only keys below the prefix.
    Cluster(ClusterOptions),
    /// Starts clusters on this machine, injects faults of every kind, and checks them.
    Faults(FaultsOptions),
    /// Starts a cluster, kills one node after the other, and measures how long clients are not served.
    Failover(FailoverOptions),
    /// Starts a cluster on a machine without idle cores, and checks that no live node is declared dead.
    Saturated(SaturatedOptions),
    /// Cuts the power of nodes on disks that lose what was not synced. Needs root and Debian's python3-fusepy.
    Cutting(CuttingOptions),
    /// Checks that a cluster keeps nothing of keys that are gone, and the same cells on all replicas.
    Lasting(LongOptions<Lasting>),
    /// Measures what changes of the ring and recoveries cost.
    Moving(LongOptions<Moving>),
}

/// What clients do.
#[derive(Args, Debug, Clone)]
pub(crate) struct LoadOptions {
    /// Seconds of load.
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = seconds)]
    pub(crate) seconds: u64,

    /// Clients, each with a connection of its own.
    #[arg(long, value_name = "COUNT", default_value_t = 8, value_parser = count(1..=1000_u32))]
    pub(crate) clients: u32,

    /// Operations a second of all clients, if the cluster answers in time.
    #[arg(long, value_name = "COUNT", default_value_t = 4000, value_parser = count(1..=u32::MAX))]
    pub(crate) rate: u32,

    /// Keys of each kind that clients use at the same time. Every two seconds they use others.
    #[arg(long, value_name = "COUNT", default_value_t = 4, value_parser = count(1..=1000_u64))]
    pub(crate) keys: u64,

    /// Bytes of the longest values. Most values have 64.
    #[arg(long, value_name = "BYTES", default_value_t = 16 << 20, value_parser = value_bytes)]
    pub(crate) value_max: usize,

    /// Make all requests durable. The nodes must save their values.
    #[arg(long)]
    pub(crate) durable: bool,
}

impl LoadOptions {
    /// A load with short values only, so that no long one causes a gap.
    pub(crate) const fn light(seconds: u64, clients: u32, rate: u32) -> Self {
        Self { seconds, clients, rate, keys: 8, value_max: 64, durable: false }
    }
}

#[derive(Args, Debug)]
pub(crate) struct ClusterOptions {
    /// Client addresses of the nodes, redis:// URLs, or paths of Unix sockets.
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', required = true)]
    pub(crate) target: Vec<String>,

    #[command(flatten)]
    pub(crate) login: LoginOptions,

    /// Prefix of all keys. They are removed at the end.
    #[arg(long, default_value = "annulus-check:")]
    pub(crate) prefix: String,

    /// Check transactions on several keys over RESP, instead of operations on single keys.
    #[arg(long, conflicts_with_all = ["value_max", "durable"])]
    pub(crate) transactions: bool,

    #[command(flatten)]
    pub(crate) load: LoadOptions,

    /// Print JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct FailoverOptions {
    /// Number of nodes to kill, one after the other. Every second one is the leader.
    #[arg(long, value_name = "COUNT", default_value_t = 10, value_parser = count(1..=u64::MAX))]
    pub(crate) losses: u64,

    /// Stop nodes with SIGSTOP for four seconds, instead of killing them.
    #[arg(long)]
    pub(crate) stop: bool,

    /// Disconnect two nodes from each other for ten seconds, instead of killing one. The third reaches both.
    #[arg(long, conflicts_with = "stop")]
    pub(crate) apart: bool,

    /// Event loops of each node.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub(crate) workers: u8,

    /// Clients, each with a connection of its own.
    #[arg(long, value_name = "COUNT", default_value_t = 9, value_parser = count(1..=1000_u32))]
    pub(crate) clients: u32,

    /// Operations a second of all clients.
    #[arg(long, value_name = "COUNT", default_value_t = 3000, value_parser = count(1..=u32::MAX))]
    pub(crate) rate: u32,

    /// Program that runs a node [default: `annulus` in the directory of this program].
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct SaturatedOptions {
    /// Seconds of load.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = seconds)]
    pub(crate) seconds: u64,

    /// Threads that keep cores busy [default: one more than there are cores].
    #[arg(long, value_name = "COUNT")]
    pub(crate) spinners: Option<usize>,

    /// Event loops of each node.
    #[arg(long, value_name = "COUNT", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub(crate) workers: u8,

    /// Clients, each with a connection of its own.
    #[arg(long, value_name = "COUNT", default_value_t = 9, value_parser = count(1..=1000_u32))]
    pub(crate) clients: u32,

    /// Operations a second of all clients.
    #[arg(long, value_name = "COUNT", default_value_t = 500, value_parser = count(1..=u32::MAX))]
    pub(crate) rate: u32,

    /// Program that runs a node [default: `annulus` in the directory of this program].
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,
}

#[derive(Args, Debug)]
pub(crate) struct FaultsOptions {
    /// Number of runs. Those that the file of results already has are skipped.
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = count(1..=u64::MAX))]
    pub(crate) runs: u64,

    /// File to which each run appends its result, as a line of JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) results: Option<PathBuf>,

    /// Layout of each cluster.
    #[arg(long, value_name = "LAYOUT", default_value = "ring")]
    pub(crate) layout: ClusterLayout,

    /// What the nodes save. With interval or always, further faults kill all nodes at once and fill their disks, which
    /// take up to 768 MiB of memory each and need `unshare`.
    #[arg(long, value_name = "WHEN", default_value = "none")]
    pub(crate) durability: Durability,

    /// Nodes of each cluster.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    pub(crate) nodes: u8,

    /// Event loops of each node.
    #[arg(long, value_name = "COUNT", default_value_t = 2, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub(crate) workers: u8,

    /// Seed of the faults of the first run. Each following run uses the next number.
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub(crate) seed: u64,

    /// Program that runs a node [default: `annulus` in the directory of this program].
    #[arg(long, value_name = "FILE")]
    pub(crate) program: Option<PathBuf>,

    /// Directory for the logs of failed runs [default: the temporary directory].
    #[arg(long, value_name = "DIRECTORY")]
    pub(crate) keep: Option<PathBuf>,

    /// Check transactions on several keys over RESP, instead of operations on single keys.
    #[arg(long, conflicts_with_all = ["value_max", "durable"])]
    pub(crate) transactions: bool,

    #[command(flatten)]
    pub(crate) load: LoadOptions,
}

/// Parses seconds, or a duration with a unit.
fn seconds(text: &str) -> Result<u64, OutOfBounds> {
    text.parse().map(|seconds: Seconds<0, { u32::MAX as i64 }>| seconds.duration().as_secs())
}
