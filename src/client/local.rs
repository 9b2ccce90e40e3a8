//! Runs nodes on this machine, each in a process of its own.
//!
//! Invariant: the processes end with this value, and with this process even if it is killed. A temporary directory is
//! removed with this value. The state of the nodes is only available by polling.
#![expect(
    clippy::disallowed_methods,
    reason = "other processes are waited for: there is nothing to simulate"
)]

mod proxy;
mod small_disk;

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::config::local::{LOG_LINES_SHOWN, OPENS_WITHIN, PAUSE, STOPS_WITHIN};
use crate::{Client, ClientOptions, Operations};
use annulus_protocol::config::mirror::MEMBERS_MAX;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::ClusterLayout;

pub use proxy::{Proxy, relay};
pub use small_disk::SmallDisk;

/// The addresses of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LocalAddresses {
    /// Its listening address for clients.
    pub clients: SocketAddr,
    /// Its listening address for other nodes.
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
    children: Vec<Option<Child>>,
    /// Words of the command line that do not follow from the plan.
    options: Vec<&'static str>,
    /// The password that the nodes ask for, if any.
    password: Option<Vec<u8>>,
}

/// Makes a temporary directory. One that exists is never used: it may be another user's, or that of an earlier process
/// with the same id.
fn new_directory() -> (PathBuf, io::Result<()>) {
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    let name = format!("annulus-local-{}", std::process::id());
    let mut path = std::env::temp_dir().join(&name);
    if path.symlink_metadata().is_ok() {
        path.set_file_name(format!("{name}-{:016x}", fastrand::u64(..)));
    }
    let made = builder.create(&path);
    (path, made)
}

#[test]
fn a_directory_that_was_left_behind_is_not_used_again() {
    let [(first, made), (second, made_too)] = [(); 2].map(|()| new_directory());
    assert!(made.is_ok() && made_too.is_ok() && first != second);
    [first, second].iter().try_for_each(fs::remove_dir).expect("they are empty");
}

impl Nodes {
    /// Creates the directory. Starts no nodes.
    pub fn new(plan: Plan) -> Result<Self, LocalError> {
        let (directory, made) = match &plan.directory {
            Some(given) => (given.clone(), fs::create_dir_all(given)),
            None => new_directory(),
        };
        made.map_err(|error| LocalError::Directory(directory.clone(), error))?;
        let children = plan.places.iter().map(|_| None).collect();
        Ok(Self { plan, directory, children, options: Vec::new(), password: None })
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
        let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
        Ok(pid.map_or(Ok(()), |pid| kill_process(pid, signal)).map_err(io::Error::from)?)
    }

    /// The process id of a running node.
    #[must_use]
    pub fn process(&self, node: usize) -> Option<u32> {
        self.children[node].as_ref().map(Child::id)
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
        #[cfg(unix)]
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        self.children[node] = Some(command.spawn()?);
        Ok(())
    }

    /// Kills a node, like a crash.
    pub fn kill(&mut self, node: usize) -> Result<(), LocalError> {
        if let Some(mut child) = self.children[node].take() {
            child.kill()?;
            child.wait()?;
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
            ask(STOPS_WITHIN, || child.try_wait().ok().flatten());
        }
        self.kill(node)
    }

    /// Returns a node that has exited unexpectedly, with the end of its log.
    pub fn ended(&mut self) -> Option<String> {
        let ended = |child: &mut Option<Child>| {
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
            let pid = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
            // An error means that the process has already exited.
            let _ = pid.map(|pid| kill_process(pid, Signal::TERM));
        }
        let mut killed = Vec::new();
        for node in 0..self.count() {
            let Some(mut child) = self.children[node].take() else { continue };
            // Somebody else may have killed it a moment ago.
            let is_clean =
                |status: ExitStatus| status.success() || status.signal() == Some(Signal::KILL.as_raw());
            let clean = ask(STOPS_WITHIN, || child.try_wait().ok().flatten()).is_some_and(is_clean);
            if !clean {
                let _ = child.kill();
                let _ = child.wait();
                killed.push(self.name(node));
            }
        }
        killed
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.children.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        if self.plan.directory.is_none() {
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}

/// Polls until there is a result or the time is over, at least once.
pub fn ask<T>(within: Duration, mut asked: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + within;
    loop {
        let answer = asked();
        if answer.is_some() || Instant::now() >= deadline {
            return answer;
        }
        thread::sleep(PAUSE); // What is waited for happens in other processes.
    }
}

/// Event loops per node if the cores are divided between the nodes; at least one.
#[must_use]
pub fn workers_each(nodes: usize) -> usize {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZeroUsize::get);
    annulus_core::config::WorkerCount::nearest(cores / nodes.max(1)).get()
}

/// Ports outside the range for outgoing connections, so that none is taken meanwhile.
const PORTS: RangeInclusive<u16> = 10_240..=32_000;

/// This number of unused loopback addresses. A process gets a port again only after it has tried all others, so its
/// threads do not get the port of a server that is yet to start, or to restart.
///
/// # Errors
/// If the system has none.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    // Each process begins elsewhere.
    static TRIED: LazyLock<AtomicUsize> = LazyLock::new(|| fastrand::usize(..PORTS.len()).into());
    let next = || PORTS.start() + (TRIED.fetch_add(1, Ordering::Relaxed) % PORTS.len()) as u16;
    let tried = PORTS.map(|_| SocketAddr::from((Ipv4Addr::LOCALHOST, next())));
    let free: Vec<_> = tried.filter(|address| TcpListener::bind(address).is_ok()).take(count).collect();
    if free.len() < count {
        return Err(io::ErrorKind::AddrInUse.into());
    }
    Ok(free)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::free_addresses;

    #[test]
    fn a_port_that_nobody_listens_on_yet_is_not_given_out_again() {
        let given: BTreeSet<_> = (0..500).flat_map(|_| free_addresses(2).unwrap()).collect();
        assert_eq!(given.len(), 1000);
    }
}
