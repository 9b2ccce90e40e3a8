//! A cluster of whole nodes on simulated machines, and what an operator can do with it and see of it.
//!
//! Invariant: a node is started by [`RunningNode::start`], and is known only through its ports and its directory.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annulus::config::{
    self, ClusterConfig, Config, CoordinatorConfig, Durability, Eviction, Limits, ShardCount, StoreConfig,
    WorkerCount,
};
use annulus::message::description::{Cluster as Description, MirrorDescription};
use annulus::message::topology::ClusterLayout;
use annulus::message::topology::UserTable;
use annulus::message::{Outcome, Reply, Request};
use annulus::server::simulated::Kernel;
use annulus::server::{RunningNode, Stopper};
use annulus::types::Level;
use support::harness;

use super::connection::Connection;
use super::system::{Machine, MachineId, OUTSIDE, System, address_of};

pub(crate) const CLIENT_PORT: u16 = 7400;
const PEER_PORT: u16 = 7500;

/// Why a run has failed.
pub(crate) type Verdict<T = ()> = Result<T, String>;

/// What the nodes of a cluster are started with.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    /// The zone of each machine, and how many of the machines have a node from the beginning.
    pub(crate) zones: [u8; OUTSIDE],
    pub(crate) nodes: usize,
    /// Whether there is one node, which belongs to no cluster.
    pub(crate) is_standalone: bool,
    pub(crate) is_mirror: bool,
    /// Whether the backlog of a mirror's member continues into its log.
    pub(crate) has_backlog_on_disk: bool,
    pub(crate) workers: usize,
    pub(crate) replicas: u8,
    /// Without anti-entropy, replicas keep what a scenario has made them miss.
    pub(crate) has_anti_entropy: bool,
    /// With room for few promises, some are evicted from their table. Rounds then fail if many keys have one at once.
    pub(crate) has_few_promises: bool,
    pub(crate) durability: Durability,
    pub(crate) memory_bytes_max: Option<u64>,
    pub(crate) dead_bytes_max: Option<u64>,
    pub(crate) eviction: Eviction,
}

impl Default for Layout {
    fn default() -> Self {
        Self {
            zones: [0; OUTSIDE],
            nodes: 3,
            is_standalone: false,
            is_mirror: false,
            has_backlog_on_disk: true,
            workers: 1,
            replicas: 3,
            has_anti_entropy: true,
            has_few_promises: true,
            durability: Durability::None,
            memory_bytes_max: None,
            dead_bytes_max: None,
            eviction: Eviction::Never,
        }
    }
}

/// The process of a machine.
#[derive(Default)]
enum Process {
    #[default]
    Absent,
    Starting,
    Running(Stopper),
    /// It has ended by itself, perhaps with an error.
    Ended(Option<String>),
}

/// A cluster. Its directories are removed when it is dropped.
pub(crate) struct Cluster {
    pub(crate) system: Rc<System>,
    pub(crate) layout: Layout,
    /// The process of each machine that has had one.
    processes: Rc<RefCell<Vec<Process>>>,
    /// The machine whose node was told to leave, or is gone for good.
    pub(crate) retiring: Cell<Option<MachineId>>,
    root: PathBuf,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        (0..OUTSIDE).for_each(|machine| self.system.kill(machine));
        let _ = std::fs::remove_dir_all(&self.root);
    }
}

impl Cluster {
    /// Starts the nodes, and returns when they serve.
    pub(crate) fn form(system: Rc<System>, layout: Layout) -> Verdict<Rc<Self>> {
        static CLUSTERS: AtomicU64 = AtomicU64::new(0);
        let name =
            format!("annulus-simulated-{}-{}", std::process::id(), CLUSTERS.fetch_add(1, Ordering::Relaxed));
        let memory = Path::new("/dev/shm");
        let root = if memory.is_dir() { memory.into() } else { std::env::temp_dir() }.join(name);
        // A run that was killed leaves its files, and its process id comes again.
        let _ = std::fs::remove_dir_all(&root);
        let cluster =
            Rc::new(Self { system, layout, processes: Rc::default(), retiring: Cell::default(), root });
        (0..cluster.layout.nodes).for_each(|node| cluster.start(node));
        cluster.wait_until_healthy().map(|()| cluster)
    }

    /// The number of machines that have had a node.
    pub(crate) fn len(&self) -> usize {
        self.processes.borrow().len()
    }

    /// The machines that are meant to have a node.
    pub(crate) fn members(&self) -> Vec<MachineId> {
        let runs =
            |node: usize| matches!(self.processes.borrow()[node], Process::Starting | Process::Running(_));
        (0..self.len()).filter(|node| self.retiring.get() != Some(*node) || runs(*node)).collect()
    }

    pub(crate) fn any_member(&self) -> MachineId {
        fastrand::choice(self.members()).expect("a cluster has nodes")
    }

    pub(crate) fn directory(&self, node: MachineId) -> PathBuf {
        self.root.join(node.to_string())
    }

    /// Switches a machine on, and starts its node.
    pub(crate) fn start(&self, node: MachineId) {
        self.start_with(node, |_| ());
    }

    /// The same with other settings than the layout has.
    pub(crate) fn start_with(&self, node: MachineId, change: impl FnOnce(&mut Config)) {
        self.system.kill(node);
        self.system.state.borrow_mut().machines[node].is_off = false;
        let count = self.len().max(node + 1);
        self.processes.borrow_mut().resize_with(count, Process::default);
        let (mut config, processes) = (self.config(node), Rc::clone(&self.processes));
        change(&mut config);
        let set = move |process| drop(std::mem::replace(&mut processes.borrow_mut()[node], process));
        set(Process::Starting);
        self.system.start(node, move || {
            let result = RunningNode::start(&config).map_err(|error| error.to_string()).and_then(|running| {
                set(Process::Running(running.stopper()));
                running.wait().map_err(|error| error.to_string())
            });
            tracing::info!("the process has ended: {result:?}");
            set(Process::Ended(result.err()));
        });
    }

    /// Ends a node as `kill -9` does.
    pub(crate) fn kill(&self, node: MachineId) {
        self.system.kill(node);
        self.processes.borrow_mut()[node] = Process::Absent;
    }

    pub(crate) fn cut_power(&self, node: MachineId) {
        self.system.cut_power(node);
        self.kill(node);
    }

    /// Lets all threads of a node stand still.
    pub(crate) fn pause(&self, node: MachineId, ms: u64) {
        let until = self.system.elapsed() + Duration::from_millis(ms);
        self.machine(node, |machine| machine.paused_until = until);
    }

    /// Lets the last worker of a node stand still, while its other threads go on.
    pub(crate) fn hold_a_worker(&self, node: MachineId, ms: u64) {
        self.system.hold_listener(address_of(node, CLIENT_PORT), Duration::from_millis(ms));
    }

    /// Lets the thread `mirror` of a member stand still, as during long work.
    pub(crate) fn hold_streams(&self, node: MachineId, ms: u64) {
        self.system.hold_listener(address_of(node, PEER_PORT), Duration::from_millis(ms));
    }

    /// Changes the machine of a node.
    pub(crate) fn machine(&self, node: MachineId, change: impl FnOnce(&mut Machine)) {
        change(&mut self.system.state.borrow_mut().machines[node]);
    }

    /// Runs `work` on so many threads at once, and returns their results.
    pub(crate) fn at_once<R: 'static>(
        self: &Rc<Self>,
        threads: usize,
        work: impl Fn(&Self, usize) -> R + 'static,
    ) -> Vec<R> {
        let (work, results) = (Rc::new(work), Rc::new(RefCell::new(Vec::new())));
        let start = |number| {
            let (cluster, work, results) = (Rc::clone(self), Rc::clone(&work), Rc::clone(&results));
            self.system.start(OUTSIDE, move || {
                let result = work(&cluster, number);
                results.borrow_mut().push(result);
            })
        };
        (0..threads).map(start).collect::<Vec<_>>().into_iter().for_each(|thread| self.system.join(thread));
        results.take()
    }

    /// Ends a node as `SIGTERM` does, and waits until it is gone.
    pub(crate) fn stop(&self, node: MachineId) -> Verdict {
        match &self.processes.borrow()[node] {
            Process::Running(stopper) => stopper.stop_when_free(),
            Process::Absent | Process::Starting | Process::Ended(_) => return Ok(()),
        }
        self.wait_until("a node that was told to stop has ended", || self.ending(node).is_some())
    }

    /// How the process of a node has ended by itself, if it has.
    pub(crate) fn ending(&self, node: MachineId) -> Option<Verdict> {
        let Process::Ended(error) = &self.processes.borrow()[node] else { return None };
        Some(error.clone().map_or(Ok(()), Err))
    }

    pub(crate) fn sleep_ms(&self, ms: u64) {
        self.system.sleep(Duration::from_millis(ms));
    }

    /// Waits until `holds`, for at most two simulated minutes.
    pub(crate) fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) -> Verdict {
        let until = self.system.elapsed() + Duration::from_secs(120);
        while !holds() {
            if self.system.elapsed() > until {
                let reports: Vec<String> = (0..self.len()).map(|node| self.report(node)).collect();
                return Err(format!("waited in vain until {what}\n{}", reports.join("\n")));
            }
            self.sleep_ms(250);
        }
        Ok(())
    }

    /// Whether every node says that all are active, alive and linked, and that no keys move. The nodes of a mirror have
    /// no links, and must each be its primary or a whole follower.
    pub(crate) fn is_healthy(&self) -> bool {
        if self.layout.is_standalone {
            return self.call(0, &["EXISTS", "probe"]) == Some(harness::Reply::Integer(0));
        }
        let members = self.members();
        let is_healthy = |cluster: Description| {
            let is_well = |node: &&annulus::ClusterNode| {
                let is_linked = node.links > 0 || node.name == cluster.reported_by || self.layout.is_mirror;
                node.state == "active" && node.is_alive() && is_linked
            };
            let is_ready = |it: &MirrorDescription| it.primary.is_some() && it.own.is_ready;
            cluster.nodes.iter().filter(is_well).count() == members.len()
                && cluster.nodes.len() == members.len()
                && (self.layout.is_mirror || cluster.replicas == cluster.settings.replication_factor)
                && cluster.mirror.as_ref().is_none_or(is_ready)
                && cluster.leader.is_some()
                && cluster.rebalance.is_none()
        };
        members.iter().all(|&node| {
            let reply = self.call(node, &["AT", "ALL", "EXISTS", "probe"]);
            reply == Some(harness::Reply::Integer(0)) && self.describe(node).is_some_and(is_healthy)
        })
    }

    pub(crate) fn wait_until_healthy(&self) -> Verdict {
        self.wait_until("the cluster is healthy", || self.is_healthy())
    }

    /// What a node says about the cluster.
    pub(crate) fn describe(&self, node: MachineId) -> Option<Description> {
        let read = |outcome: Outcome<'_>| match outcome {
            Outcome::Done(Reply::Cluster { json }) => serde_json::from_str(json).ok(),
            _ => None,
        };
        Connection::native(&self.system, node).ok()?.ask(Level::One, Request::Cluster, read).ok()?
    }

    /// One line on what a node says about the cluster, or on how it has ended.
    fn report(&self, node: MachineId) -> String {
        let Some(Description { leader, epoch, rebalance, nodes, .. }) = self.describe(node) else {
            return format!("n{node} does not answer: {:?}", self.ending(node));
        };
        let nodes = nodes.iter().map(|it| format!("{} {} {} {}", it.name, it.state, it.liveness, it.links));
        let (nodes, probe) =
            (nodes.collect::<Vec<_>>().join(", "), self.call(node, &["AT", "ALL", "EXISTS", "probe"]));
        format!("n{node}: {nodes}; epoch {epoch}, leader {leader:?}, {rebalance:?}, probe {probe:?}")
    }

    /// The state of `node`, by what `witness` says.
    pub(crate) fn state(&self, witness: MachineId, node: MachineId) -> Option<String> {
        let found = self.describe(witness)?.nodes.into_iter().find(|other| other.name == name(node));
        found.map(|node| node.state)
    }

    /// Connects to a node for RESP.
    pub(crate) fn connect(&self, node: MachineId) -> Verdict<Connection> {
        Connection::resp(&self.system, node).map_err(|error| error.to_string())
    }

    /// Sends RESP commands at once, and returns the connection on which their replies may come.
    pub(crate) fn post(&self, node: MachineId, commands: &[&[&str]]) -> Verdict<Connection> {
        let connection = self.connect(node)?;
        connection.post(commands).map_err(|error| error.to_string())?;
        Ok(connection)
    }

    /// Sends a RESP command on a connection of its own.
    pub(crate) fn call(&self, node: MachineId, command: &[&str]) -> Option<harness::Reply> {
        Connection::resp(&self.system, node).ok()?.call(command).ok()
    }

    /// Repeats a RESP command until its reply is no error.
    pub(crate) fn served(&self, node: MachineId, command: &[&str]) -> Verdict<harness::Reply> {
        let mut reply = None;
        self.wait_until(&format!("{:.40?} is served", &command[..command.len().min(2)]), || {
            reply = self.call(node, command).filter(|reply| !matches!(reply, harness::Reply::Error(_)));
            reply.is_some()
        })?;
        Ok(reply.expect("it was served"))
    }

    /// A number in the `INFO` of a node. Other sections tell of the real process, and differ from run to run.
    pub(crate) fn info(&self, node: MachineId, field: &str) -> Option<u64> {
        let harness::Reply::Bulk(text) =
            self.call(node, &["INFO", "cells", "clients", "keyspace", "stats", "cluster", "replication"])?
        else {
            return None;
        };
        let text = String::from_utf8(text).ok()?;
        text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok())
    }

    fn config(&self, node: MachineId) -> Config {
        let Layout { zones, nodes, workers, durability, memory_bytes_max, dead_bytes_max, eviction, .. } =
            self.layout;
        let mut settings = config::settings(self.layout.replicas, Some(nodes as u16));
        // A round leaves out what is younger than the timeout of operations.
        settings.operation_timeout_ms = if self.layout.has_anti_entropy { 1_000 } else { 60_000 };
        let cluster = ClusterConfig {
            name: name(node).parse().expect("it is a name"),
            data_dir: self.directory(node),
            peer_listen: address_of(node, PEER_PORT),
            peer_advertise: None,
            advertise: None,
            join: (0..3).map(|seed| address_of(seed, PEER_PORT).to_string()).collect(),
            forms_cluster: node < nodes,
            replace: false,
            lower_clock_bound: false,
            identity: None,
            zone: format!("zone{}", zones[node]).parse().expect("it is a name"),
            virtual_nodes: 4,
            layout: Some(if self.layout.is_mirror { ClusterLayout::Mirror } else { ClusterLayout::Ring }),
            ring_option: None,
            settings,
            users: UserTable::default(),
            chosen: Vec::new(),
            coordinator: CoordinatorConfig {
                promised_ballots_max: 1 << if self.layout.has_few_promises { fastrand::u8(1..8) } else { 14 },
                ..CoordinatorConfig::default()
            },
        };
        let is_standalone = self.layout.is_standalone;
        // With few shards, workers meet often. With many, a command batch of pipelined commands may have several keys.
        let shards = if is_standalone { [16, 16, 512][fastrand::usize(..3)] } else { 4 };
        let shards = ShardCount::new(shards).expect("it is a power of two");
        Config {
            listen: address_of(node, CLIENT_PORT),
            workers: WorkerCount::new(workers).expect("they are few"),
            store: StoreConfig { shards, hash_seed: 7, memory_bytes_max, dead_bytes_max, eviction },
            limits: Limits {
                anti_entropy_interval: Duration::from_secs(3),
                backlog_disk_bytes: usize::from(self.layout.has_backlog_on_disk) << 30,
                ..Limits::default()
            },
            durability,
            data_dir: (is_standalone && durability != Durability::None).then(|| self.directory(node)),
            cluster: (!is_standalone).then_some(cluster),
            ..Config::default()
        }
    }
}

/// The name of the node on a machine.
pub(crate) fn name(node: MachineId) -> String {
    format!("n{node}")
}
