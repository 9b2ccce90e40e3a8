//! Starts servers on loopback for a measurement or a check: a node, a cluster, or a peer with its replicas.
//!
//! A [`Setup`] says what to start, and [`Servers`] owns the processes. They are kept by [`Nodes`], whose methods kill
//! and signal them. `software` has what differs between programs, and `tls` makes certificates.
//!
//! Invariant: the processes end with their owner, and with this process even if it is killed. Their temporary directory
//! is removed with their owner; for that to happen on Ctrl-C too, a program calls [`interrupt::install`].

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use annulus_client::{ClientOptions, CommandClient, CommandReply, NamedAddress};
use annulus_core::types::Durability;
use annulus_protocol::message::address::Address;
use annulus_protocol::message::topology::ClusterLayout;
use thiserror::Error;

use crate::interrupt::{self, Interrupted};
use crate::nodes::{LocalAddresses, LocalError, Nodes, Plan};
use crate::passages::Passages;
use crate::ports::free_addresses;
use crate::programs::find;
use crate::proxy::Proxy;
use crate::software::Software;
use crate::tls::TlsFiles;

/// How long servers may take until they serve: they may have millions of keys to load, or run under valgrind.
const READY_WITHIN: Duration = Duration::from_secs(180);
/// The pause between two looks at servers that start.
const READY_PAUSE: Duration = Duration::from_millis(10);
/// How long a server may take for a reply.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs its arguments in the place of the shell, and leaves a watcher behind. When standard input is closed, because
/// its owner has ended in whatever way, the watcher kills the process group that the server leads.
const WATCHED: &str = r#"exec 3<&0; (read -r _ <&3; kill -s KILL -- -$$) & exec "$@" 3<&-"#;

/// What to start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setup {
    /// The kind of program.
    pub software: Software,
    /// Its executable. For Annulus, any program will do that runs `annulus::main` if its first argument is `node`.
    pub program: PathBuf,
    /// The number of processes. One node is standalone; several are a cluster with up to three copies of each key.
    pub count: usize,
    /// The layout of a cluster of Annulus. A ring is at `quorum` and in the mode `cluster`, unless the options differ.
    pub layout: ClusterLayout,
    /// The threads with which each process serves.
    pub workers: usize,
    /// What is saved; without a value, nothing.
    pub durability: Option<Durability>,
    /// Whether there is a second port with TLS. The nodes of a cluster then use TLS with each other too.
    pub tls: bool,
    /// Whether a load connects to a Unix socket, which Annulus, Redis and the echo server can have.
    pub unix: bool,
    /// Further options of each process. `{share}` is its `--machine-share`, which leaves the first part to the load.
    pub options: Vec<String>,
    /// A command that runs the program in its own process, such as `taskset -c 0` or `valgrind`.
    pub under: Vec<String>,
    /// The directory for data and logs, which is kept; by default a temporary one.
    pub directory: Option<PathBuf>,
    /// Whether the links between the nodes of a cluster have the faults that [`Servers::passages`] says.
    pub faulty_links: bool,
    /// The time that is added to each round trip between two servers. Clients are not delayed.
    pub delay: Duration,
}

/// Servers could not be started.
#[derive(Debug, Error)]
pub enum StartError {
    /// The program does not exist.
    #[error("cannot start {0}: there is no such program")]
    Missing(PathBuf),
    /// The system has refused a directory, a file or a port.
    #[error("cannot prepare the servers: {0}")]
    System(#[from] io::Error),
    /// The system has refused a process.
    #[error(transparent)]
    Process(#[from] LocalError),
    /// A server has ended.
    #[error("{0}: {1}")]
    Ended(PathBuf, String),
    /// The servers were not ready in time.
    #[error("{0} does not serve after {seconds} s; {1}", seconds = READY_WITHIN.as_secs())]
    Late(PathBuf, String),
    /// A signal has come.
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

impl Setup {
    /// `count` processes of a program, each with one thread, that save nothing.
    pub fn new(software: Software, program: impl Into<PathBuf>, count: usize) -> Self {
        Self {
            software,
            program: program.into(),
            count,
            layout: ClusterLayout::Ring,
            workers: 1,
            durability: None,
            tls: false,
            unix: false,
            options: Vec::new(),
            under: Vec::new(),
            directory: None,
            faulty_links: false,
            delay: Duration::ZERO,
        }
    }

    /// A standalone node, or a cluster of `count` nodes.
    pub fn annulus(program: impl Into<PathBuf>, count: usize) -> Self {
        Self::new(Software::Annulus, program, count)
    }

    /// The same with further options.
    #[must_use]
    pub fn with(mut self, options: &[&str]) -> Self {
        self.options.extend(options.iter().map(|&option| option.to_owned()));
        self
    }

    /// Starts all processes and waits until they serve.
    pub fn start(self) -> Result<Servers, StartError> {
        let mut servers = self.prepare()?;
        servers.start_all()?;
        Ok(servers)
    }

    /// Chooses the addresses and makes the directories and certificates, but starts no process.
    pub fn prepare(mut self) -> Result<Servers, StartError> {
        // The processes get another working directory than ours.
        let found = find(&self.program).ok_or_else(|| StartError::Missing(self.program.clone()))?;
        self.program = std::path::absolute(found)?;
        let directory = self.directory.as_deref().map(std::path::absolute).transpose()?;
        let addresses = free_addresses(3 * self.count)?;
        let passages = Arc::new(Passages::new(self.count));
        let mut places = Vec::new();
        let mut proxies = Vec::new();
        for (node, &[clients, peers, _]) in addresses.as_chunks::<3>().0.iter().enumerate() {
            // The replicas of other servers connect to the port for clients.
            let mut advertised = if self.software == Software::Annulus { peers } else { clients };
            if self.faulty_links {
                advertised = proxies.push_mut(Proxy::with_faults(advertised, node, &passages)?).address();
            }
            if !self.delay.is_zero() {
                advertised = proxies.push_mut(Proxy::delaying(advertised, self.delay)?).address();
            }
            places.push(LocalAddresses { clients, peers, advertised });
        }
        let targets: Vec<SocketAddr> =
            addresses.as_chunks::<3>().0.iter().map(|three| three[if self.tls { 2 } else { 0 }]).collect();
        let program = self.program.clone();
        let workers = self.workers;
        let plan = Plan {
            program,
            places: places.clone(),
            prefix: "n",
            layout: self.layout,
            replication_factor: 3,
            workers,
            directory,
        };
        let nodes = Nodes::new(plan)?;
        let names = targets.iter().enumerate().map(|(node, target)| (nodes.name(node), target.ip()));
        let tls = self.tls.then(|| TlsFiles::create(nodes.directory(), names)).transpose()?;
        Ok(Servers { nodes, setup: self, places, targets, tls, passages, _proxies: proxies })
    }
}

/// Servers that run. They are numbered from 0 and named from `n1`.
#[derive(Debug)]
pub struct Servers {
    nodes: Nodes,
    pub(crate) setup: Setup,
    pub(crate) places: Vec<LocalAddresses>,
    targets: Vec<SocketAddr>,
    pub(crate) tls: Option<TlsFiles>,
    passages: Arc<Passages>,
    _proxies: Vec<Proxy>,
}

impl Deref for Servers {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl DerefMut for Servers {
    fn deref_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }
}

impl Servers {
    /// What was started. A change applies to the processes that are started afterwards.
    pub fn setup(&mut self) -> &mut Setup {
        &mut self.setup
    }

    /// Starts a server that does not run, with the files that it had, and does not wait until it serves.
    pub fn start(&mut self, node: usize) -> Result<(), StartError> {
        self.start_with(node, &[])
    }

    /// The same with further options for this one time.
    pub fn start_with(&mut self, node: usize, options: &[&str]) -> Result<(), StartError> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.data_directory(node))?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", WATCHED, "sh"]).args(&self.setup.under).arg(&self.setup.program);
        command.args(self.arguments(node)).args(options).current_dir(self.directory());
        // A node that is started as any other server chooses its own directory, which must not be the user's.
        command.env("XDG_STATE_HOME", self.data_directory(node));
        Ok(self.nodes.spawn(node, command)?)
    }

    /// Starts all servers that do not run, and waits until all serve.
    pub fn start_all(&mut self) -> Result<(), StartError> {
        for node in 0..self.count() {
            if !self.runs(node) {
                self.start(node)?;
                // Nodes are numbered as they join, and a replica that finds no primary waits for a second.
                self.wait_until(|servers| servers.has_joined(node))?;
            }
        }
        self.wait_until(Self::are_ready)?;
        self.wait_until(Self::leads_first)
    }

    /// Whether the first server, which gets the loads, is no follower of a mirror. If it is, asks for a switch-over.
    fn leads_first(&self) -> bool {
        let is_mirror = self.setup.layout == ClusterLayout::Mirror && self.count() > 1;
        if self.setup.software != Software::Annulus || !is_mirror {
            return true;
        }
        let is_primary = self.whole().and_then(|cluster| cluster.mirror).is_some_and(|it| it.own.is_primary);
        if !is_primary {
            // A refusal is followed by another try.
            let _ = self.ask(0, &["CLUSTER", "SWITCH-OVER", &self.name(0)]);
        }
        is_primary
    }

    fn has_joined(&self, node: usize) -> bool {
        match self.setup.software {
            Software::Annulus if self.count() > 1 => {
                self.describe(0).is_some_and(|cluster| cluster.nodes.len() > node)
            }
            Software::Redis if self.count() > 1 => self.ask(node, &["PING"]).is_ok(),
            _ => true,
        }
    }

    fn wait_until(&mut self, holds: impl Fn(&Self) -> bool) -> Result<(), StartError> {
        let deadline = Instant::now() + READY_WITHIN;
        while !holds(self) {
            if let Some(ended) = self.ended() {
                return Err(StartError::Ended(self.setup.program.clone(), ended));
            }
            if Instant::now() > deadline {
                return Err(StartError::Late(self.setup.program.clone(), self.logs()));
            }
            interrupt::pause(READY_PAUSE)?;
        }
        Ok(())
    }

    /// The address for a load: that with TLS if there is one. [`Nodes::address`] is always without TLS.
    #[must_use]
    pub fn target(&self, node: usize) -> SocketAddr {
        self.targets[node]
    }

    /// The path of a server's Unix socket, if the setup asks for one.
    #[must_use]
    pub fn socket(&self, node: usize) -> Option<PathBuf> {
        self.setup.unix.then(|| self.directory().join(format!("{}.sock", self.name(node))))
    }

    /// The faults of the links between the nodes. The setup must have asked for `faulty_links`.
    #[must_use]
    pub fn passages(&self) -> Arc<Passages> {
        assert!(self.setup.faulty_links, "no proxy stands in the links");
        Arc::clone(&self.passages)
    }

    /// The directory of a server's data.
    #[must_use]
    pub fn data_directory(&self, node: usize) -> PathBuf {
        self.directory().join(self.name(node))
    }

    /// The ids of the processes that run.
    #[must_use]
    pub fn pids(&self) -> Vec<u32> {
        (0..self.count()).filter_map(|node| self.process(node)).collect()
    }

    /// The arguments with which the load generator connects to one server and reads the CPU time of all. The
    /// servers are ours, so the load may destroy their data.
    #[must_use]
    pub fn load_arguments(&self, node: usize) -> Vec<String> {
        let target =
            self.socket(node).map_or(self.target(node).to_string(), |path| path.display().to_string());
        let mut arguments = vec![format!("--target={target}"), "--allow-data-loss".to_owned()];
        arguments.extend(self.pids().iter().map(|pid| format!("--server-pid={pid}")));
        if let Some(TlsFiles { ca, client: [certificate, key], .. }) = &self.tls {
            arguments.extend([format!("--tls-ca={ca}"), format!("--tls-cert={certificate}")]);
            arguments.push(format!("--tls-key={key}"));
        }
        arguments
    }

    /// Sends a server one command on a new connection without TLS, and returns the text of the reply. An error reply is
    /// an error.
    pub fn ask(&self, node: usize, words: &[&str]) -> io::Result<String> {
        let address = NamedAddress::from(Address::from(self.address(node)));
        let options = ClientOptions {
            connect_timeout: PATIENCE,
            read_timeout: Some(PATIENCE),
            ..ClientOptions::default()
        };
        let mut client = CommandClient::connect_with(&[address], &options).map_err(io::Error::other)?;
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        match client.call(&bytes).map_err(io::Error::other)? {
            CommandReply::Error(error) => Err(io::Error::other(format!("{}: {error}", words[0]))),
            CommandReply::Integer(number) => Ok(number.to_string()),
            reply => Ok(String::from_utf8_lossy(reply.bytes()).into_owned()),
        }
    }
}
