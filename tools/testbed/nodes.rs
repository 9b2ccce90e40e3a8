//! Runs nodes on this machine, each in a process of its own.
//!
//! Invariant: the processes end with this value, and with this process even if it is killed. A temporary directory is
//! removed with this value. The state of the nodes is only available by polling.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::thread;
use std::time::Duration;
use std::{env, io};

use annulus_client::{Client, ClientOptions, Operations};
use annulus_protocol::config::MEMBERS_MAX;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::ClusterLayout;
use rustix::process::Signal;

use crate::process::ServerProcess;
use crate::scratch::Scratch;
use crate::waiting::ask;

/// How long a cluster may take to open.
const OPENS_WITHIN: Duration = Duration::from_secs(30);
/// How long nodes may take to stop before they are killed.
const STOPS_WITHIN: Duration = Duration::from_secs(5);
/// The number of log lines that are shown when a node has exited.
const LOG_LINES_SHOWN: usize = 8;

/// The addresses of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalAddresses {
    /// The address on which the node listens for clients.
    pub clients: SocketAddr,
    /// The address on which the node listens for other nodes.
    pub peers: SocketAddr,
    /// The address that other nodes connect to.
    pub advertised: SocketAddr,
}

/// The common configuration of the nodes.
#[derive(Debug)]
pub struct Plan {
    /// The executable of a node.
    pub program: PathBuf,
    /// The addresses of each node.
    pub places: Vec<LocalAddresses>,
    /// The nodes' names, without the number.
    pub prefix: &'static str,
    /// The layout of the cluster.
    pub layout: ClusterLayout,
    /// Replication factor of a ring.
    pub replication_factor: u8,
    /// Event loops per node.
    pub workers: usize,
    /// Directory for metadata and logs; `None` for a temporary one.
    pub directory: Option<PathBuf>,
}

/// An error while running nodes.
#[derive(Debug, thiserror::Error)]
pub enum LocalError {
    /// The directory cannot be used.
    #[error("cannot use the directory {0}: {1}")]
    Directory(PathBuf, io::Error),
    /// A process could not be started or stopped.
    #[error("cannot start or stop a node: {0}")]
    Process(#[from] io::Error),
    /// A node has exited unexpectedly.
    #[error("{0}")]
    Ended(String),
    /// The cluster was not ready in time.
    #[error("the cluster did not open in time: see the logs in {0}")]
    Late(PathBuf),
}

/// Nodes on this machine.
#[derive(Debug)]
pub struct Nodes {
    plan: Plan,
    directory: PathBuf,
    children: Vec<Option<ServerProcess>>,
    /// The owner of a temporary directory. This field follows `children`, so that the processes end first.
    scratch: Option<Scratch>,
    /// Words of the command line that do not follow from the plan.
    options: Vec<&'static str>,
    /// The password that the nodes ask for, if any.
    password: Option<Vec<u8>>,
}

impl Nodes {
    /// Creates the directory. Starts no nodes.
    pub fn new(plan: Plan) -> Result<Self, LocalError> {
        let (directory, scratch) = match &plan.directory {
            Some(given) => {
                fs::create_dir_all(given).map_err(|error| LocalError::Directory(given.clone(), error))?;
                (given.clone(), None)
            }
            None => {
                let scratch =
                    Scratch::new().map_err(|error| LocalError::Directory(env::temp_dir(), error))?;
                (scratch.to_path_buf(), Some(scratch))
            }
        };
        let children = plan.places.iter().map(|_| None).collect();
        Ok(Self { plan, directory, children, scratch, options: Vec::new(), password: None })
    }

    /// Logs in with this password to ask the nodes about their cluster.
    pub fn set_password(&mut self, password: &[u8]) {
        self.password = Some(password.into());
    }

    /// Gives an option to all nodes that are started from now on.
    pub fn add_option(&mut self, option: &'static str, value: &'static str) {
        self.options.extend([option, value]);
    }

    /// Number of nodes, running or not.
    #[must_use]
    pub fn count(&self) -> usize {
        self.children.len()
    }

    /// The name of a node.
    #[must_use]
    pub fn name(&self, node: usize) -> String {
        format!("{}{}", self.plan.prefix, node + 1)
    }

    /// The address of a node for clients.
    pub fn address(&self, node: usize) -> SocketAddr {
        self.plan.places[node].clients
    }

    /// Sends a signal to a running node.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn signal(&self, node: usize, signal: Signal) -> Result<(), LocalError> {
        let Some(child) = &self.children[node] else { return Ok(()) };
        Ok(child.signal(signal)?)
    }

    /// The process id of a running node.
    #[must_use]
    pub fn process(&self, node: usize) -> Option<u32> {
        self.children[node].as_ref().map(|child| child.id())
    }

    /// Whether a node was started and not stopped.
    pub fn runs(&self, node: usize) -> bool {
        self.children[node].is_some()
    }

    /// The last lines of all logs.
    pub fn logs(&self) -> String {
        let logs = (0..self.count())
            .map(|node| format!("the end of the log of {}:\n{}", self.name(node), self.log_end(node)));
        logs.collect::<Vec<_>>().join("\n")
    }

    fn log_end(&self, node: usize) -> String {
        let log = fs::read_to_string(self.log(node)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_LINES_SHOWN)..].join("\n")
    }

    /// The directory with metadata and logs.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Leaves a temporary directory, with the logs, where it is.
    pub fn keep_directory(&mut self) {
        std::mem::forget(self.scratch.take());
    }

    fn log(&self, node: usize) -> PathBuf {
        self.directory.join(format!("{}.log", self.name(node)))
    }

    /// Starts a node. The first one creates the cluster, and others join through it. A node with metadata returns to
    /// its place.
    pub fn start(&mut self, node: usize) -> Result<(), LocalError> {
        let mut command = self.command(node);
        command.arg("--stop-at-eof");
        self.spawn(node, command)
    }

    /// The command that runs a node as a member of the cluster.
    #[must_use]
    pub fn command(&self, node: usize) -> Command {
        let LocalAddresses { clients, peers, advertised } = self.plan.places[node];
        let name = self.name(node);
        let factor = self.plan.replication_factor;
        let mut command = Command::new(&self.plan.program);
        command.args(["node", "--id", &name, "--listen", &clients.to_string()]);
        command.args(["--peer-listen", &peers.to_string(), "--workers", &self.plan.workers.to_string()]);
        if advertised != peers {
            command.args(["--peer-advertise", &advertised.to_string()]);
        }
        command.args(["--layout", &self.plan.layout.to_string()]);
        let replicas = match self.plan.layout {
            ClusterLayout::Mirror => MEMBERS_MAX,
            ClusterLayout::Ring => {
                command.args(["--replication-factor", &factor.to_string()]);
                usize::from(factor)
            }
        };
        command.args(["--bootstrap-expect", &self.count().min(replicas).to_string()]);
        command.arg("--data-dir").arg(self.directory.join(&name)).args(&self.options);
        if node > 0 {
            command.args(["--join", &self.plan.places[0].advertised.to_string()]);
        }
        command
    }

    /// Runs `command` in the place of a node. The caller sees to it that the process ends with its standard input.
    pub fn spawn(&mut self, node: usize, mut command: Command) -> Result<(), LocalError> {
        let log = File::options().create(true).append(true).open(self.log(node))?;
        // Standard input is closed when this process ends for any reason.
        command.stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
        // A signal from the terminal goes only to this process, which then stops the nodes.
        command.process_group(0);
        self.children[node] = Some(ServerProcess::spawn(&mut command)?);
        Ok(())
    }

    /// Kills a node, like a crash.
    pub fn kill(&mut self, node: usize) -> Result<(), LocalError> {
        if let Some(mut child) = self.children[node].take() {
            child.kill()?;
        }
        Ok(())
    }

    /// Stops a node with SIGTERM; it is killed if it does not exit in time.
    ///
    /// # Errors
    /// If the system refuses.
    pub fn terminate(&mut self, node: usize) -> Result<(), LocalError> {
        self.signal(node, Signal::TERM)?;
        if let Some(child) = &mut self.children[node] {
            child.exit_within(STOPS_WITHIN);
        }
        self.kill(node)
    }

    /// Returns a node that has exited unexpectedly, with the end of its log.
    pub fn ended(&mut self) -> Option<String> {
        let ended = |child: &mut Option<ServerProcess>| {
            child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))))
        };
        let node = self.children.iter_mut().position(ended)?;
        self.children[node] = None;
        let name = self.name(node);
        let log = self.log(node);
        let end = self.log_end(node);
        Some(format!("{name} has ended; the end of {}:\n{end}", log.display()))
    }

    /// The cluster in the view of a node, if it responds.
    pub fn describe(&self, node: usize) -> Option<Cluster> {
        let timeout = Duration::from_millis(500);
        let options = ClientOptions {
            connect_timeout: timeout,
            read_timeout: Some(timeout),
            password: self.password.clone(),
            ..ClientOptions::default()
        };
        Client::connect_with(self.address(node), options).ok()?.cluster().ok()?
    }

    /// Waits until all started nodes report that the cluster is open and each of them is active and complete.
    pub fn wait_until_whole(&mut self) -> Result<Cluster, LocalError> {
        let opened = ask(OPENS_WITHIN, || match self.ended() {
            Some(ended) => Some(Err(LocalError::Ended(ended))),
            None => self.whole().map(Ok),
        });
        opened.unwrap_or_else(|| Err(LocalError::Late(self.directory.clone())))
    }

    /// The common view of all started nodes, if each reports that.
    pub fn whole(&self) -> Option<Cluster> {
        let running: Vec<usize> = (0..self.count()).filter(|&node| self.runs(node)).collect();
        let names: Vec<String> = running.iter().map(|&node| self.name(node)).collect();
        let reported = running.iter().map(|&node| self.describe(node)).collect::<Option<Vec<Cluster>>>()?;
        let counts = |cluster: &Cluster, name: &String| {
            cluster.nodes.iter().any(|node| node.name == *name && node.is_alive() && node.state == "active")
        };
        let whole = |cluster: &Cluster| {
            let settled = cluster.open && cluster.rebalance.is_none() && cluster.leader.is_some();
            let is_ready = cluster.mirror.as_ref().is_none_or(|it| {
                // A follower is ready a moment before its primary knows that, which the level `all` needs.
                let known = it.own.followers.iter().filter(|it| it.is_in_step());
                let knows_all = !it.own.is_primary || known.count() + 1 >= names.len();
                it.own.is_ready && cluster.primary().is_some() && knows_all
            });
            settled && is_ready && names.iter().all(|name| counts(cluster, name))
        };
        reported.iter().all(whole).then(|| reported.into_iter().next()).flatten()
    }

    /// Stops all nodes. Returns the names of those that had to be killed.
    pub fn stop(&mut self) -> Vec<String> {
        for child in self.children.iter().flatten() {
            // An error means that the process has already exited.
            let _ = child.signal(Signal::TERM);
        }
        let mut killed = Vec::new();
        for node in 0..self.count() {
            let Some(mut child) = self.children[node].take() else { continue };
            // Somebody else may have killed it a moment ago.
            let is_clean =
                |status: ExitStatus| status.success() || status.signal() == Some(Signal::KILL.as_raw());
            if !child.exit_within(STOPS_WITHIN).is_some_and(is_clean) {
                killed.push(self.name(node));
            }
        }
        killed
    }
}

/// Event loops per node if the cores are divided between the nodes; at least one.
#[must_use]
pub fn workers_each(nodes: usize) -> usize {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    annulus_core::config::WorkerCount::nearest(cores / nodes.max(1)).get()
}
