//! A cluster under test.
//!
//! Invariant: a cluster is handed out when it is open, every worker of every node is linked to every other node, as
//! many vote as should, and those before have no say any more; its processes end with it, and their metadata with them.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use annulus::client::{Client as NativeClient, ClientOptions};
use annulus::message::consensus::{Change, PersistentState};
use annulus::message::topology::Topology;
use annulus::protocol::metadata::decode_metadata;
use annulus::types::{Level, WallTime};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::machine_clocks::MachineClocks;

/// Workers of each node.
pub(crate) const WORKERS: u64 = 2;

/// The ports for other nodes count from this one.
const PEER_PORT: u16 = 7500;

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Process>,
    /// Where the nodes' metadata and logs are. It comes after `nodes`, so that it is removed when they have ended.
    pub(crate) directory: Scratch,
    /// A loopback address that no other cluster has.
    address: Ipv4Addr,
    /// The port of the first node for other nodes.
    first_port: u16,
    /// What each node is started with beside its name and place; % stands for its name.
    options: Vec<String>,
    /// The machine clocks of the nodes, if the test sets them.
    clocks: Option<MachineClocks>,
    /// The program of nodes that are started, if it is another release.
    pub(crate) program: Option<PathBuf>,
}

/// The command that starts node `n2` with its metadata in `directory`, to join the cluster of the node at `seed`.
pub(crate) fn joining(seed: SocketAddr, directory: &Path) -> Command {
    let mut command = annulus_command("node --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 --id n2 --join");
    command.arg(seed.to_string()).arg("--data-dir").arg(directory);
    command
}

/// What a node says of another, or of itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Described(String);

impl Described {
    /// What stands behind `name=`.
    pub(crate) fn get(&self, name: &str) -> &str {
        let field = self.0.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        field.unwrap_or_else(|| panic!("{name} is not in {}", self.0))
    }

    pub(crate) fn number(&self, name: &str) -> u64 {
        self.get(name).parse().expect("a number")
    }
}

impl Cluster {
    /// A cluster without nodes.
    fn new(options: &[&str]) -> Self {
        let (nodes, options) = (Vec::new(), options.iter().map(ToString::to_string).collect());
        let (directory, address) = (Scratch::unused(), new_address());
        Self { nodes, directory, address, first_port: PEER_PORT, options, clocks: None, program: None }
    }

    /// Starts so many nodes, with three replicas of each key.
    pub(crate) fn start(count: usize) -> Self {
        Self::start_patient(count, WORKERS)
    }

    /// The same, with so many workers each.
    pub(crate) fn start_patient(count: usize, workers: u64) -> Self {
        Self::start_all(count, workers, &["--operation-timeout-ms", "8000"], None, None)
    }

    /// The same, with the timeout that nodes have by default: for tests in which nodes fall silent.
    pub(crate) fn start_to_fail(count: usize) -> Self {
        Self::start_all(count, WORKERS, &[], None, None)
    }

    /// The same, with more options for each of them.
    pub(crate) fn start_with_options(count: usize, more: &[&str]) -> Self {
        Self::start_all(count, WORKERS, more, None, None)
    }

    /// Starts so many nodes of so many workers each.
    pub(crate) fn start_with_workers(count: usize, workers: u64) -> Self {
        Self::start_all(count, workers, &[], None, None)
    }

    /// Starts so many nodes on machines whose clocks the test sets.
    pub(crate) fn start_with_clocks(count: usize, clocks: MachineClocks) -> Self {
        Self::start_all(count, WORKERS, &[], Some(clocks), None)
    }

    /// Starts so many nodes of another program, with more options for each of them.
    pub(crate) fn start_program(count: usize, program: &Path, more: &[&str]) -> Self {
        Self::start_all(count, WORKERS, more, None, Some(program.to_owned()))
    }

    fn start_all(
        count: usize,
        workers: u64,
        more: &[&str],
        clocks: Option<MachineClocks>,
        program: Option<PathBuf>,
    ) -> Self {
        let (workers_told, expected) = (workers.to_string(), count.to_string());
        let factor = count.min(3).to_string();
        let is_mirror = more.contains(&"mirror");
        let mut options = vec!["--workers", &workers_told, "--bootstrap-expect", &expected];
        if !is_mirror {
            options.extend(["--replication-factor", &factor]);
        }
        let mut cluster = Self::new(&[&options, more].concat());
        (cluster.clocks, cluster.program) = (clocks, program);
        for node in 0..count {
            cluster.add(node, &[]);
        }
        let voters = [1, 1, 1, 3, 3, 5][count.min(5)];
        for node in 0..count {
            wait_until("all are linked", || is_mirror || cluster.links(node) == (count as u64 - 1) * workers);
            wait_until("it is open", || cluster.state(node) == "active");
            wait_until("the right number votes", || {
                let votes = |other: &usize| cluster.described(node, *other).get("votes") == "1";
                (0..count).filter(votes).count() == voters && cluster.resp(node).info("voters_changing") == 0
            });
        }
        cluster
    }

    /// Starts one node, which serves alone; there are to be three replicas of each key when others have come.
    pub(crate) fn found() -> Self {
        let options = ["--workers", "2", "--bootstrap-expect", "1", "--replication-factor", "3"];
        let mut cluster = Self::new(&options);
        cluster.add(0, &[]);
        wait_until("it is open", || cluster.state(0) == "active");
        cluster
    }

    /// Starts so many nodes at once, all with the same options: they make a cluster together.
    pub(crate) fn start_together(count: usize) -> Self {
        let mut cluster = Self::new(&["--workers", "1", "--bootstrap-expect", &count.to_string()]);
        let all: Vec<String> = (0..count).map(|node| cluster.peers_at(node).to_string()).collect();
        let (all, begun) = (&all.join(","), &cluster);
        cluster.nodes = std::thread::scope(|scope| {
            let start = |node| scope.spawn(move || begun.start_node(node, 0, &["--join", all]));
            let started: Vec<_> = (0..count).map(start).collect();
            started.into_iter().map(|node| node.join().expect("it starts")).collect()
        });
        cluster
    }

    /// Starts a node that is not there yet: the first makes the cluster, others join through it.
    pub(crate) fn add(&mut self, node: usize, more: &[&str]) {
        if node > 0 {
            let seed = self.peer(0).to_string();
            self.nodes.push(self.start_node(node, 0, &[&["--join", &seed], more].concat()));
            return;
        }
        // On a port that it is given, a founder first listens for over a second whether an older cluster calls it.
        self.first_port = 0;
        self.nodes.push(self.start_node(0, 0, more));
        self.first_port = self.peer(0).port();
    }

    /// Sends these nodes a signal at the same time, and waits until they have ended.
    pub(crate) fn end(&mut self, signal: Signal, nodes: impl IntoIterator<Item = usize> + Clone) {
        nodes.clone().into_iter().for_each(|node| self.nodes[node].signal(signal));
        nodes.into_iter().for_each(|node| _ = self.nodes[node].exit());
    }

    /// Starts a node anew that has ended: it finds its metadata.
    pub(crate) fn restart(&mut self, node: usize) {
        self.nodes[node] = self.start_node(node, 0, &[]);
    }

    /// The same, where its clients expect it.
    pub(crate) fn restart_at(&mut self, node: usize, clients: SocketAddr) {
        self.nodes[node] = self.start_node(node, 0, &["--listen", &clients.to_string()]);
    }

    /// The same, where other nodes do not expect it.
    pub(crate) fn restart_elsewhere(&mut self, node: usize) {
        self.nodes[node] = self.start_node(node, 100, &[]);
    }

    pub(crate) fn start_node(&self, node: usize, ports_on: u16, more: &[&str]) -> Process {
        Process::spawn(&mut self.command(node, ports_on, more))
    }

    /// The command that starts a node.
    pub(crate) fn command(&self, node: usize, ports_on: u16, more: &[&str]) -> Command {
        let (name, directory) = (name(node), self.directory.join(name(node)));
        let peers = self.peers_at(node + usize::from(ports_on)).to_string();
        let place = ["--id", &name, "--data-dir", directory.to_str().unwrap(), "--peer-listen", &peers];
        let options: Vec<String> = self.options.iter().map(|option| option.replace('%', &name)).collect();
        let options: Vec<&str> = options.iter().map(String::as_str).collect();
        let arguments = [&place, options.as_slice(), more].concat();
        std::fs::create_dir_all(&self.directory).expect("there is room");
        let log = File::options().create(true).append(true).open(self.log_path(node)).expect("there is room");
        let mut command = match &self.program {
            Some(program) => Process::command_of(program, &arguments),
            None => Process::command(&arguments),
        };
        if let Some(clocks) = &self.clocks {
            command.envs(clocks.environment(node));
        }
        command.stderr(log);
        command
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.directory.join(format!("{}.log", name(node)))
    }

    /// What a node has logged so far.
    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_path(node)).expect("it is there")
    }

    /// Waits until a line of a node's log has all of `words`.
    #[track_caller]
    pub(crate) fn logs(&self, node: usize, words: &[&str]) {
        wait_until(&format!("{words:?} is logged"), || {
            self.log(node).lines().any(|line| words.iter().all(|word| line.contains(word)))
        });
    }

    /// What a node says of another.
    pub(crate) fn described(&self, node: usize, other: usize) -> Described {
        let described = self.resp(node).info_text(&format!("node_{}", name(other)));
        described.map_or_else(
            || Described("links=0,votes=0,liveness=unknown,state=unknown,incarnation=0".into()),
            Described,
        )
    }

    /// The clocks of the nodes' machines.
    pub(crate) fn clocks(&self) -> &MachineClocks {
        self.clocks.as_ref().expect("it was started with them")
    }

    /// What a node says that it is doing.
    pub(crate) fn state(&self, node: usize) -> String {
        self.resp(node).info_text("node_state").unwrap_or_default()
    }

    /// Whom a node takes for the leader.
    pub(crate) fn leader(&self, node: usize) -> Option<usize> {
        let leader = self.resp(node).info_text("leader")?;
        (0..self.nodes.len()).find(|&node| name(node) == leader)
    }

    /// Where other nodes reach a node.
    pub(crate) fn peer(&self, node: usize) -> SocketAddr {
        self.described(node, node).get("peers").parse().expect("an address")
    }

    /// Where other nodes reach a node by its place, whether it says so or not.
    pub(crate) fn peers_at(&self, node: usize) -> SocketAddr {
        SocketAddr::from((self.address, if node == 0 { self.first_port } else { PEER_PORT + node as u16 }))
    }

    /// Links from a node to others that are up.
    pub(crate) fn links(&self, node: usize) -> u64 {
        let others = (0..self.nodes.len()).filter(|other| *other != node);
        others.map(|other| self.described(node, other).number("links")).sum()
    }

    pub(crate) fn resp(&self, node: usize) -> Client {
        Client::connect(self.nodes[node].address)
    }

    pub(crate) fn native(&self, node: usize, level: Level) -> NativeClient {
        let options = ClientOptions { level: Some(level), ..ClientOptions::default() };
        NativeClient::connect_with(self.nodes[node].address, options).unwrap()
    }

    /// Writes through a node until it succeeds; returns how long that took.
    pub(crate) fn serves_again(&self, node: usize) -> Duration {
        let started = Instant::now();
        let mut client = self.resp(node);
        wait_until("it serves", || client.call(&["SET", "probe", "1"]) == Reply::ok());
        started.elapsed()
    }
}

/// What the node of a place is called.
pub(crate) fn name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// A node that was killed must find its port free when it is started anew, so each cluster has its own address.
pub(crate) fn new_address() -> Ipv4Addr {
    static CLUSTERS: AtomicU8 = AtomicU8::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high | 1, low, CLUSTERS.fetch_add(1, Ordering::Relaxed))
}

/// Where a node's metadata are.
pub(crate) fn metadata_path(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.directory.join(name(node)).join("metadata")
}

/// The clock bound that a node has on disk, and how often its metadata were written.
pub(crate) fn clock_bound(cluster: &Cluster, node: usize) -> Option<(WallTime, u64)> {
    let bytes = std::fs::read(metadata_path(cluster, node)).unwrap();
    // It is overwritten in place: what is read meanwhile may be torn.
    decode_metadata(&bytes).ok().map(|(metadata, sequence)| (metadata.clock_bound, sequence))
}

/// The topology, as the first node has it on disk.
pub(crate) fn topology(cluster: &Cluster) -> Topology {
    let mut persistent_state = None;
    wait_until("the metadata are whole", || {
        let bytes = std::fs::read(metadata_path(cluster, 0)).unwrap();
        persistent_state = decode_metadata(&bytes).ok().map(|(metadata, _)| metadata.persistent_state);
        persistent_state.is_some()
    });
    let PersistentState { snapshot, entries, .. } = persistent_state.unwrap();
    let mut topology = snapshot.topology;
    for entry in entries {
        if let Change::Topology(command) = entry.change {
            let _ = topology.apply(&command);
        }
    }
    topology
}
