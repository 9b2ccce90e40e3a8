//! The `local` command: runs a cluster on this machine.
//!
//! Invariant: the cluster runs until the command is interrupted. Afterwards, only the files in a directory that the
//! user has given remain.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use serde_json::json;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::cert::write_new;
use super::clock::pause;
use super::cluster::status;
use super::options::OptionsError;
use super::output::{CliError, show};
use annulus_client::arguments::credentials::password;
use annulus_client::arguments::values::Microseconds;
use annulus_core::config::WorkerCount;
use annulus_machine::latency::choice::{Share, Wanted, choose};
use annulus_machine::latency::resources::Resources;
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::{ClusterLayout, ModeSetting, Settings};
use annulus_protocol::tls::authority::Secret;
use annulus_server::read_metadata;
use annulus_testbed::{LocalAddresses, Nodes, Plan, Proxy, workers_each};

/// Interval at which `local` checks for a signal and for exited nodes.
const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// The names of the nodes, without their numbers.
const PREFIX: &str = "n";

/// Options of the `local` command.
#[derive(Args, Debug)]
pub struct Local {
    /// Number of nodes.
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,

    /// Layout of the cluster; a mirror has at most five nodes [default: mirror, or that of the cluster in --directory].
    #[arg(long, value_enum)]
    layout: Option<ClusterLayout>,

    /// Replication factor of a ring; lower if there are fewer nodes [default: 3].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=9))]
    replication_factor: Option<u8>,

    /// What the nodes are for Redis clients [default: standalone].
    #[arg(long, value_name = "NAME", value_enum, ignore_case = true)]
    redis_mode: Option<ModeSetting>,

    /// Port of the first node for clients; the other nodes use the following ones.
    #[arg(long, value_name = "PORT", default_value_t = 7400, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    port: u16,

    /// Port of the first node for other nodes; the other nodes use the following ones.
    #[arg(long, value_name = "PORT", default_value_t = 7500, value_parser = clap::value_parser!(u16).range(1..=65_000))]
    peer_port: u16,

    /// Serve the console and the metrics of the first node on this port, as in 7480; the other nodes use the following
    /// ones.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=65_000))]
    http_port: Option<u16>,

    /// Event loops per node [default: the cores divided by the nodes, at least one].
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=64))]
    workers: Option<u16>,

    /// Start the nodes with --low-latency. Each gets cores of its own, if the machine has enough.
    #[arg(long)]
    low_latency: bool,

    /// Add this time to each round trip between two nodes, as in 1ms; clients are not delayed.
    #[arg(long, value_name = "TIME")]
    delay: Option<Microseconds<0, 200_000>>,

    /// Directory for keys, logs and metadata [default: a temporary directory, removed at the end].
    #[arg(long)]
    directory: Option<PathBuf>,

    /// Print JSON.
    #[arg(long)]
    json: bool,
}

impl Local {
    /// The layout that was given, or else that of the cluster in the directory. Its nodes report damaged metadata.
    fn layout(&self) -> ClusterLayout {
        let stored = || read_metadata(&self.directory.as_ref()?.join(format!("{PREFIX}1"))).ok()?;
        self.layout
            .or_else(|| Some(stored()?.persistent_state.snapshot.topology.layout()))
            .unwrap_or_default()
    }

    fn check_layout(&self) -> Result<(), CliError> {
        let why = match self.layout() {
            ClusterLayout::Mirror if self.replication_factor.is_some() => {
                OptionsError::OnlyForRings("--replication-factor").to_string()
            }
            ClusterLayout::Mirror if self.redis_mode.is_some_and(|mode| !mode.fits_mirror()) => {
                OptionsError::OnlyForRings("--redis-mode").to_string()
            }
            ClusterLayout::Ring if self.redis_mode == Some(ModeSetting::Replicated) => {
                OptionsError::Needs("--redis-mode replicated", "--layout mirror").to_string()
            }
            ClusterLayout::Mirror if usize::from(self.nodes) > MEMBERS_MAX => {
                format!(
                    "--nodes {}: a mirror has at most {MEMBERS_MAX} members, so give 1, 3 or 5, or --layout ring",
                    self.nodes
                )
            }
            ClusterLayout::Mirror | ClusterLayout::Ring => return Ok(()),
        };
        Err(CliError::Usage(why))
    }

    /// The workers of each node. All shares of the machine have the same size.
    fn default_workers(&self) -> usize {
        let nodes = self.nodes.into();
        let chosen = self.low_latency.then(|| {
            let share = Some(Share::of_local_node(0, nodes));
            choose(&Wanted { is_low_latency: true, share, ..Wanted::default() }, &Resources::read())
        });
        chosen.and_then(|choice| choice.ok()?.workers).map_or_else(|| workers_each(nodes), WorkerCount::get)
    }

    /// Prints the cluster, and how to use it. Programs wait for the last line.
    fn announce(&self, cluster: &Cluster, nodes: &Nodes, consoles: &[SocketAddr]) -> Result<(), CliError> {
        let logs = nodes.directory().display().to_string();
        let consoles: Vec<_> = consoles.iter().map(|address| format!("http://{address}/")).collect();
        show(self.json, &json!({ "cluster": cluster, "directory": logs, "consoles": consoles }), || {
            let console = consoles.first().map_or_else(
                || "With --http-port 7480, the nodes serve a console for your browser.".to_owned(),
                |url| format!("The console is at {url}"),
            );
            let lifetime = match self.directory {
                Some(_) => "The cluster stays in its directory, and starts again with the same --directory.",
                None => {
                    "The cluster is temporary: its keys are removed when it stops. With --directory, they stay."
                }
            };
            format!(
                "{}\n{}\n{lifetime}\n{console}\n\
                 The logs are in {logs}. Try: redis-cli -p {} (any node works). Ctrl-C stops all nodes.",
                status(cluster),
                layout_advice(cluster),
                nodes.address(0).port()
            )
        })?;
        Ok(())
    }

    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        self.check_layout()?;
        let stop = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&stop))?;
        }
        let at = |port: u16, node: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port + node));
        let place = |node| {
            let peers = at(self.peer_port, node);
            LocalAddresses { clients: at(self.port, node), peers, advertised: peers }
        };
        let mut plan = Plan {
            program: std::env::current_exe()?,
            places: (0..self.nodes).map(place).collect(),
            prefix: PREFIX,
            layout: self.layout(),
            replication_factor: self.replication_factor.unwrap_or(Settings::new(0).replication_factor),
            workers: self.workers.map_or_else(|| self.default_workers(), usize::from),
            directory: self.directory.clone(),
        };
        let consoles: Vec<_> = (0..self.nodes).filter_map(|node| Some(at(self.http_port?, node))).collect();
        // All are held at once, so that ports which two nodes would share are found too.
        let mut held = Vec::new();
        let mut delays = Vec::new();
        for place in &plan.places {
            held.extend([listen(place.clients, "--port")?, listen(place.peers, "--peer-port")?]);
        }
        for console in &consoles {
            held.push(listen(*console, "--http-port")?);
        }
        if let Some(round_trip) = self.delay.map(Microseconds::duration).filter(|time| !time.is_zero()) {
            for place in &mut plan.places {
                let delay = Proxy::delaying(place.peers, round_trip)?;
                place.advertised = delay.address();
                delays.push(delay);
            }
        }
        drop(held);
        let mut nodes = Nodes::new(plan)?;
        if let Some(mode) = self.redis_mode {
            nodes.add_option("--redis-mode", ModeSetting::NAMES[mode as usize]);
        }
        let secret = follow_password(&mut nodes)?;
        for node in 0..nodes.count() {
            let mut command = nodes.command(node);
            command.envs(secret.iter().map(|path| (SECRET_VARIABLE, path)));
            command.arg("--stop-at-eof");
            // The nodes may also get --low-latency from the environment.
            command.args(["--machine-share", &Share::of_local_node(node, nodes.count()).to_string()]);
            command.args(self.low_latency.then_some("--low-latency"));
            if let Some(console) = consoles.get(node) {
                command.args(["--http-listen", &console.to_string()]);
            }
            nodes.spawn(node, command)?;
        }
        let cluster = nodes.wait_until_whole()?;
        self.announce(&cluster, &nodes, &consoles)?;
        loop {
            // Nodes that have already exited need not be stopped.
            while let Some(ended) = nodes.ended() {
                eprintln!("{ended}\nThe other nodes continue.");
            }
            if stop.load(Ordering::Relaxed) {
                break;
            }
            pause(TICK_INTERVAL);
        }
        let killed = nodes.stop();
        if killed.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
        Err(CliError::NotDone(format!("killed nodes that did not stop in time: {}", killed.join(", "))))
    }
}

/// The variable that gives a node its `--cluster-secret-file`.
const SECRET_VARIABLE: &str = "ANNULUS_CLUSTER_SECRET_FILE";

/// If the nodes get a password from the environment, logs in with it. They then need a secret too, so this returns the
/// file of one in their directory, unless the environment has a secret or a certificate.
fn follow_password(nodes: &mut Nodes) -> Result<Option<PathBuf>, CliError> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let Some(path) = variable("ANNULUS_PASSWORD_FILE") else { return Ok(None) };
    let password = password(Path::new(&path)).map_err(|error| CliError::Usage(error.to_string()))?;
    nodes.set_password(password.bytes());
    if variable(SECRET_VARIABLE).or_else(|| variable("ANNULUS_TLS_CERT")).is_some() {
        return Ok(None);
    }
    let secret = nodes.directory().join("cluster-secret");
    if !secret.exists() {
        write_new(&secret, &Secret::generate_line(), 0o600)?;
    }
    Ok(Some(secret))
}

/// Says which layout runs, and whom the other one suits.
const fn layout_advice(cluster: &Cluster) -> &'static str {
    if cluster.mirror.is_some() {
        "This is a mirror, which has all keys on each node and behaves as one Redis server.\n\
         For data or load beyond one machine, use --layout ring."
    } else {
        "This is a ring, which spreads the keys over its nodes.\n\
         For programs that were written for one Redis server, use --layout mirror."
    }
}

/// Checks whether a node can listen on this address, whose port comes from `option`.
fn listen(address: SocketAddr, option: &str) -> Result<TcpListener, CliError> {
    let in_use = |error| {
        CliError::NotDone(format!("cannot listen on {address}: {error}; choose other ports with {option}"))
    };
    TcpListener::bind(address).map_err(in_use)
}
