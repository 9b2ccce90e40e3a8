//! The `demo` command: runs a cluster of three processes and shows writes, reads, a crash, a recovery, an election,
//! metrics and a clean stop. For a mirror it shows a failover and the return of the former primary.
//!
//! Invariant: each step is verified before it is printed. The first failed one ends the demonstration.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use super::clock::{self, time_of_day};
use super::output::{CliError, write};
use annulus_client::{Client, ClientOptions, Operations};
use annulus_core::types::Level;
use annulus_protocol::message::OperationStats;
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::topology::ClusterLayout;
use annulus_testbed::{LocalAddresses, Nodes, Plan, ask, free_addresses, workers_each};

/// Number of nodes in the demonstration of a failure.
const DEMO_NODES: usize = 3;

/// Timeout of each step of the demonstration.
const DEMO_WITHIN: Duration = Duration::from_secs(15);

/// Keys, values, and the node that each is written through.
const PEOPLE: [(&str, &str, usize); 5] = [
    ("user:1001", "John Doe", 0),
    ("user:1002", "Jane Smith", 1),
    ("user:1003", "Bob Johnson", 2),
    ("user:1004", "Alice Brown", 0),
    ("user:1005", "Charlie Davis", 1),
];

/// Written while a node is down.
const LATECOMER: (&str, &str) = ("user:1006", "Eve Wilson");

/// Options of the `demo` command.
#[derive(Args, Debug)]
pub struct Demo {
    /// Layout of the cluster.
    #[arg(long, value_enum, default_value_t)]
    layout: ClusterLayout,

    /// Print each line as JSON.
    #[arg(long)]
    json: bool,
}

/// Why a step has failed.
type Unverified = String;

/// A named step.
type Step = (&'static str, fn(&mut Play) -> Result<(), Unverified>);

struct Play {
    json: bool,
    nodes: Nodes,
}

impl Demo {
    pub(crate) fn run(&self) -> Result<ExitCode, CliError> {
        let addresses = free_addresses(2 * DEMO_NODES)?;
        let place = |pair: &[_; 2]| LocalAddresses { clients: pair[0], peers: pair[1], advertised: pair[1] };
        let plan = Plan {
            program: std::env::current_exe()?,
            places: addresses.as_chunks::<2>().0.iter().map(place).collect(),
            prefix: "node",
            layout: self.layout,
            replication_factor: DEMO_NODES as u8,
            workers: workers_each(DEMO_NODES),
            directory: None,
        };
        let mut play = Play { json: self.json, nodes: Nodes::new(plan)? };
        play.say(
            "this cluster is temporary: it has --durability none, and its files are removed at the end",
        )?;
        // The node that crashes is to return empty, so that the others must repair it.
        play.nodes.add_option("--durability", "none");
        let of_ring: [Step; 9] = [
            ("start", Play::start),
            ("write", Play::write),
            ("read", Play::read),
            ("crash", Play::crash),
            ("serve with a node down", Play::serve_without),
            ("recover", Play::recover),
            ("elect", Play::elect),
            ("metrics", Play::metrics),
            ("stop", Play::stop),
        ];
        let of_mirror: [Step; 6] = [
            ("start", Play::start),
            ("write", Play::write),
            ("read", Play::read),
            ("fail over", Play::fail_over),
            ("follow again", Play::follow_again),
            ("stop", Play::stop),
        ];
        let steps: &[Step] = match self.layout {
            ClusterLayout::Ring => &of_ring,
            ClusterLayout::Mirror => &of_mirror,
        };
        for (name, step) in steps {
            if let Err(why) = step(&mut play) {
                let logs = play.nodes.logs();
                return Err(CliError::NotDone(format!("step {name:?} failed: {why}\n{logs}")));
            }
        }
        play.say("every step was verified")?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Play {
    fn say(&self, text: &str) -> Result<(), CliError> {
        let line = if self.json {
            json!({ "time": time_of_day(), "text": text }).to_string()
        } else {
            format!("[{}] {text}", time_of_day())
        };
        Ok(write(format!("{line}\n").as_bytes())?)
    }

    fn tell(&self, text: &str) -> Result<(), Unverified> {
        self.say(text).map_err(|failure| failure.to_string())
    }

    /// A client of one node.
    fn client(&self, node: usize) -> Result<Client, Unverified> {
        let options = ClientOptions { read_timeout: Some(DEMO_WITHIN), ..ClientOptions::default() };
        let client = Client::connect_with(self.nodes.address(node), options);
        client.map_err(|error| format!("{}: {error}", self.nodes.name(node)))
    }

    fn start(&mut self) -> Result<(), Unverified> {
        self.tell(&format!(
            "creating a cluster of {DEMO_NODES} processes, with {DEMO_NODES} replicas of each key"
        ))?;
        for node in 0..DEMO_NODES {
            let name = self.nodes.name(node);
            let address = self.nodes.address(node);
            self.nodes.start(node).map_err(|failure| failure.to_string())?;
            let joins = if node == 0 { "creates the cluster" } else { "joins through node1" };
            self.tell(&format!("started {name} ({address}), which {joins}"))?;
        }
        let cluster = self.nodes.wait_until_whole().map_err(|failure| failure.to_string())?;
        let leader = cluster.leader.as_ref().ok_or("there is no leader")?;
        let known: Vec<&str> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
        expect("nodes", &DEMO_NODES, &known.len())?;
        if let Some(primary) = cluster.primary() {
            return self.tell(&format!(
                "the mirror serves clients through any node; {} is its primary",
                primary.name
            ));
        }
        self.tell(&format!("the cluster serves clients; {leader} leads in term {}", cluster.term))
    }

    fn write(&mut self) -> Result<(), Unverified> {
        for (key, value, node) in PEOPLE {
            let name = self.nodes.name(node);
            let version = self.client(node)?.with_level(Level::Quorum).put(key.as_bytes(), value.as_bytes());
            let version = version.map_err(|error| format!("{key} through {name}: {error}"))?;
            self.tell(&format!("wrote {key} = {value} through {name} at quorum, version {version}"))?;
        }
        Ok(())
    }

    fn read(&mut self) -> Result<(), Unverified> {
        for (key, value, _) in &PEOPLE[..3] {
            for node in 0..DEMO_NODES {
                self.read_from(node, key, value)?;
            }
        }
        Ok(())
    }

    /// Reads a key through a node, and compares its value.
    fn read_from(&self, node: usize, key: &str, value: &str) -> Result<(), Unverified> {
        let name = self.nodes.name(node);
        let entry = self.client(node)?.with_level(Level::Quorum).get(key.as_bytes());
        let entry = entry.map_err(|error| format!("{key} from {name}: {error}"))?;
        let found = entry.map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
        let found = found.ok_or_else(|| format!("{name} does not have {key}"))?;
        expect(&format!("{key} from {name}"), value, found.as_str())?;
        self.tell(&format!("read {key} from {name} at quorum: {found}"))
    }

    fn crash(&mut self) -> Result<(), Unverified> {
        self.nodes.kill(1).map_err(|failure| failure.to_string())?;
        let killed = clock::now();
        self.tell("killed node2 (SIGKILL)")?;
        for node in [0, 2] {
            let dead =
                |cluster: &Cluster| described(cluster, "node2").is_some_and(|node| node.liveness == "dead");
            self.wait_for(node, "node2 is found dead", dead)?;
            let name = self.nodes.name(node);
            let took = killed.elapsed().as_millis();
            self.tell(&format!("{name} found node2 dead, {took} ms after the kill"))?;
        }
        Ok(())
    }

    fn serve_without(&mut self) -> Result<(), Unverified> {
        for (place, (key, value, _)) in PEOPLE.iter().enumerate() {
            self.read_from([0, 2][place % 2], key, value)?;
        }
        let (key, value) = LATECOMER;
        let version = self.client(2)?.with_level(Level::Quorum).put(key.as_bytes(), value.as_bytes());
        let version = version.map_err(|error| format!("{key} through node3: {error}"))?;
        self.tell(&format!(
            "wrote {key} = {value} through node3 at quorum, version {version}: two of three replicas have it"
        ))?;
        self.read_from(0, key, value)
    }

    fn recover(&mut self) -> Result<(), Unverified> {
        self.nodes.start(1).map_err(|failure| failure.to_string())?;
        self.tell("started node2 again: it is empty, and in no quorum until it has its keys back")?;
        let whole = |cluster: &Cluster| {
            described(cluster, "node2").is_some_and(|node| node.is_alive() && node.state == "active")
        };
        for node in 0..DEMO_NODES {
            self.wait_for(node, "node2 is whole", whole)?;
        }
        let mut client = self.client(1)?;
        let stats = client.stats().map_err(|error| error.to_string())?;
        let keys = stats.counters.iter().find(|counter| counter.name == "keys").map(|counter| counter.value);
        expect("keys on node2", &Some(PEOPLE.len() as u64 + 1), &keys)?;
        let keys = keys.unwrap_or_default();
        self.tell(&format!("node2 has recovered: it received {keys} keys from the other replicas"))?;
        let (key, value) = LATECOMER;
        self.read_from(1, key, value)
    }

    fn elect(&mut self) -> Result<(), Unverified> {
        let before = self.nodes.describe(0).ok_or("node1 does not answer")?;
        let leader = before.leader.ok_or("there is no leader")?;
        let place =
            (0..DEMO_NODES).find(|&node| self.nodes.name(node) == leader).ok_or("an unknown node leads")?;
        self.nodes.kill(place).map_err(|failure| failure.to_string())?;
        let killed = clock::now();
        self.tell(&format!("killed the leader, {leader} (SIGKILL)"))?;
        let other = |cluster: &Cluster| {
            cluster.term > before.term && cluster.leader.as_ref().is_some_and(|now| *now != leader)
        };
        for node in (0..DEMO_NODES).filter(|&node| node != place) {
            let cluster = self.wait_for(node, "another node leads", other)?;
            let name = self.nodes.name(node);
            let now = cluster.leader.unwrap_or_default();
            let took = killed.elapsed().as_millis();
            self.tell(&format!("{name}: {now} leads in term {}, {took} ms after the kill", cluster.term))?;
        }
        let next = (place + 1) % DEMO_NODES;
        let (key, value, _) = PEOPLE[0];
        self.read_from(next, key, value)
    }

    fn fail_over(&mut self) -> Result<(), Unverified> {
        let before = self.wait_for(0, "there is a primary", |cluster| cluster.primary().is_some())?;
        let old = before.primary().map(|node| node.name.clone()).unwrap_or_default();
        let place =
            (0..DEMO_NODES).find(|&node| self.nodes.name(node) == old).ok_or("the primary is unknown")?;
        self.nodes.kill(place).map_err(|failure| failure.to_string())?;
        let killed = clock::now();
        let next = (place + 1) % DEMO_NODES;
        self.tell(&format!("killed the primary, {old} (SIGKILL)"))?;
        let has_other = |cluster: &Cluster| cluster.primary().is_some_and(|node| node.name != old);
        for node in [next, (next + 1) % DEMO_NODES] {
            let mirror =
                self.wait_for(node, "another node is the primary", has_other)?.mirror.unwrap_or_default();
            let name = self.nodes.name(node);
            let new = mirror.primary.unwrap_or_default();
            let took = killed.elapsed();
            self.tell(&format!("{name}: {new} is the primary, {} ms after the kill", took.as_millis()))?;
        }
        for (key, value, _) in PEOPLE {
            self.read_from(next, key, value)?;
        }
        let (key, value) = LATECOMER;
        let name = self.nodes.name(next);
        let version = self.client(next)?.put(key.as_bytes(), value.as_bytes());
        let version = version.map_err(|error| format!("{key} through {name}: {error}"))?;
        self.tell(&format!(
            "wrote {key} = {value} through {name}, version {version}: two of three members have it"
        ))
    }

    fn follow_again(&mut self) -> Result<(), Unverified> {
        let place = (0..DEMO_NODES).find(|&node| !self.nodes.runs(node)).ok_or("no node is down")?;
        let name = self.nodes.name(place);
        self.nodes.start(place).map_err(|failure| failure.to_string())?;
        self.tell(&format!("started {name} again: it is empty, and counts only when it has its keys back"))?;
        self.wait_for(place, "it follows", |cluster| {
            cluster.mirror.as_ref().is_some_and(|it| it.own.is_ready)
        })?;
        let mut client = self.client(place)?;
        let stats = client.stats().map_err(|error| error.to_string())?;
        let keys = stats.counters.iter().find(|counter| counter.name == "keys").map(|counter| counter.value);
        expect(&format!("keys on {name}"), &Some(PEOPLE.len() as u64 + 1), &keys)?;
        self.tell(&format!("{name} follows the new primary, and has all {} keys", PEOPLE.len() + 1))?;
        self.read_from(place, LATECOMER.0, LATECOMER.1)
    }

    fn metrics(&mut self) -> Result<(), Unverified> {
        self.tell("latencies by operation, as the running nodes report them:")?;
        let mut told = 0;
        for node in 0..DEMO_NODES {
            if !self.nodes.runs(node) {
                continue;
            }
            let mut client = self.client(node)?;
            let stats = client.stats().map_err(|error| error.to_string())?;
            // Events with a level belong to other steps.
            let shown =
                |operation: &&OperationStats<'_>| operation.count > 0 && !operation.name.contains('@');
            for operation in stats.operations.iter().filter(shown) {
                let us = |ns: u64| ns as f64 / 1000.0;
                let p50 = us(operation.p50_ns);
                let p99 = us(operation.p99_ns);
                let max = us(operation.max_ns);
                let name = operation.name;
                let count = operation.count;
                let from = self.nodes.name(node);
                self.tell(&format!(
                    "  {from} {name}: {count} operations, p50 {p50:.0} us, p99 {p99:.0} us, longest {max:.0} us"
                ))?;
                told += u64::from(name == "native:get" || name == "native:put");
            }
        }
        if told == 0 { Err("no node has counted a get or a put".into()) } else { Ok(()) }
    }

    fn stop(&mut self) -> Result<(), Unverified> {
        self.tell("stopping all nodes")?;
        let killed = self.nodes.stop();
        if killed.is_empty() { self.tell("all nodes stopped cleanly") } else { Err(killed.join(", ")) }
    }

    /// Waits until a node's view of the cluster meets a condition. Returns the view.
    fn wait_for(
        &self,
        node: usize,
        what: &str,
        mut so: impl FnMut(&Cluster) -> bool,
    ) -> Result<Cluster, Unverified> {
        let found = ask(DEMO_WITHIN, || self.nodes.describe(node).filter(|cluster| so(cluster)));
        let late =
            || format!("{what}: not within {} s, says {}", DEMO_WITHIN.as_secs(), self.nodes.name(node));
        found.ok_or_else(late)
    }
}

fn described<'c>(cluster: &'c Cluster, name: &str) -> Option<&'c ClusterNode> {
    cluster.nodes.iter().find(|node| node.name == name)
}

fn expect<T: PartialEq + std::fmt::Debug + ?Sized>(
    what: &str,
    wanted: &T,
    found: &T,
) -> Result<(), Unverified> {
    if wanted == found { Ok(()) } else { Err(format!("{what}: {found:?} instead of {wanted:?}")) }
}
