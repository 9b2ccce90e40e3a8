//! What a new cluster is, and what it keeps, if its nodes have no option but those that they need to start.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, wait_until};
use support::programs::{annulus_command, outcome, printed};
use support::scratch::Scratch;

use crate::cluster::nodes::new_address;

/// The machine of the nodes, with their state directory.
struct Machine {
    state: Scratch,
    address: Ipv4Addr,
}

impl Machine {
    fn new() -> Self {
        Self { state: Scratch::new(), address: new_address() }
    }

    fn clients(&self, node: u16) -> SocketAddr {
        (self.address, 7400 + node).into()
    }

    fn peers(&self, node: u16) -> SocketAddr {
        (self.address, 7500 + node).into()
    }

    fn command(&self, node: u16, options: &str) -> Command {
        let place = format!("--listen {} --peer-listen {}", self.clients(node), self.peers(node));
        let mut command = annulus_command(&format!("node --id n{node} {place} {options}"));
        command.env("XDG_STATE_HOME", &*self.state);
        command
    }

    /// Starts three nodes, of which only the first has `options`, and waits until each of them takes writes.
    fn start(&self, options: &str) -> Vec<Process> {
        let join = format!("--join {}", self.peers(0));
        let start = |node| {
            let log = File::options().create(true).append(true).open(self.state.join(format!("n{node}.log")));
            Process::spawn(self.command(node, if node == 0 { options } else { &join }).stderr(log.unwrap()))
        };
        let nodes = (0..3).map(start).collect();
        (0..3).for_each(|node| assert_eq!(self.when_serving(node, "AT ALL SET ready 1"), Reply::ok()));
        nodes
    }

    /// The first reply to a command that is no error.
    fn when_serving(&self, node: u16, line: &str) -> Reply {
        let mut reply = None;
        wait_until("the node serves", || {
            let mut client = Client::connect(self.clients(node));
            client.try_send(format!("{line}\r\n").as_bytes());
            reply = client.next_reply().filter(|reply| !matches!(reply, Reply::Error(_)));
            reply.is_some()
        });
        reply.unwrap()
    }

    /// The layout, and the settings that a founder chooses, as the last node has them.
    fn described(&self) -> [String; 4] {
        let mut client = Client::connect(self.clients(2));
        let level = call(&mut client, "CONFIG GET cluster-default-level").items().remove(1).text();
        let [layout, durability, mode] =
            ["layout", "durability_wanted", "redis_mode"].map(|field| client.info_text(field).unwrap());
        [layout, durability, mode, level]
    }
}

fn stop(mut nodes: Vec<Process>, signal: Signal) {
    nodes.iter().for_each(|node| node.signal(signal));
    nodes.iter_mut().for_each(|node| _ = node.exit());
}

fn keeps_a_lock_through_stops_of_all_nodes(options: &str, expected: [&str; 4]) {
    let machine = Machine::new();
    let mut nodes = machine.start(options);
    assert_eq!(machine.described(), expected);
    for (lock, signal) in [("first", Signal::KILL), ("second", Signal::TERM), ("third", Signal::KILL)] {
        assert_eq!(machine.when_serving(1, &format!("SET {lock} mine")), Reply::ok());
        stop(nodes, signal);
        nodes = machine.start("");
        assert_eq!(machine.when_serving(2, &format!("SET {lock} yours NX GET")), Reply::bulk("mine"));
    }
    assert_eq!(machine.described(), expected);
}

#[test]
fn a_new_cluster_is_a_mirror_that_saves() {
    keeps_a_lock_through_stops_of_all_nodes("", ["mirror", "interval", "standalone", "quorum"]);
}

#[test]
fn a_new_ring_saves_and_is_one_linearizable_server() {
    keeps_a_lock_through_stops_of_all_nodes(
        "--layout ring",
        ["ring", "interval", "standalone", "linearizable"],
    );
}

#[test]
fn a_stored_cluster_keeps_its_layout_and_its_settings() {
    let machine = Machine::new();
    let options = "--layout ring --durability none --default-level quorum --redis-mode cluster";
    stop(machine.start(options), Signal::TERM);
    let _nodes = machine.start("--virtual-nodes 256");
    assert_eq!(machine.described(), ["ring", "none", "cluster", "quorum"]);
}

#[test]
fn a_member_that_saves_nothing_refuses_to_outdate_its_saved_values() {
    let machine = Machine::new();
    let alone = "--layout ring --replication-factor 1 --durability none";
    let node = Process::spawn(machine.command(0, alone).stderr(Stdio::null()));
    assert_eq!(machine.when_serving(0, "CONFIG SET durability interval"), Reply::ok());
    let mut client = Client::connect(node.address);
    wait_until("it saves", || client.info_text("durability").as_deref() == Some("interval"));
    stop(vec![node], Signal::TERM);
    let (code, said) = outcome(&mut machine.command(0, alone));
    assert!(code == Some(2) && said.contains("would neither load nor save"), "{said}");
}

#[test]
fn the_settings_of_a_ring_that_saved_nothing_leave_a_new_cluster_saving() {
    let (former, new) = (Machine::new(), Machine::new());
    let backup = former.state.path("backup");
    let ring = former.start(
        "--layout ring --durability none --default-level all --redis-mode cluster --replication-factor 2 \
         --bootstrap-expect 3 --drift-max-ms 700",
    );
    let (code, said) =
        outcome(&mut annulus_command(&format!("backup {backup} --target {}", former.clients(0))));
    assert_eq!(code, Some(0), "{said}");
    drop(ring);
    let _nodes = new.start("");
    let restore = format!("restore {backup} --settings --target {}", new.clients(0));
    let (code, said) = outcome(&mut annulus_command(&restore));
    assert!(code == Some(0) && said.contains("drift-max-ms is now"), "{said}");
    assert_eq!(said.matches("was left out").count(), 4, "{said}");
    assert_eq!(new.described(), ["mirror", "interval", "standalone", "quorum"]);
}

#[test]
fn a_standalone_node_becomes_a_cluster_of_three_with_its_keys() {
    let machine = Machine::new();
    let directory = format!("--data-dir {}", machine.state.path("standalone"));
    let node = Process::spawn(
        annulus_command(&format!("node --listen 127.0.0.1:0 {directory}")).stderr(Stdio::null()),
    );
    assert_eq!(call(&mut Client::connect(node.address), "SET early 1"), Reply::ok());
    stop(vec![node], Signal::TERM);
    let mut nodes = machine.start(&directory);
    wait_until("all are members", || {
        annulus_command(&format!("cluster status --check --target {}", machine.clients(1)))
            .output()
            .unwrap()
            .status
            .success()
    });
    nodes[0].end(Signal::KILL);
    assert_eq!(machine.when_serving(2, "GET early"), Reply::bulk("1"));
}

#[test]
fn an_option_for_rings_neither_creates_nor_joins_a_mirror() {
    let machine = Machine::new();
    let is_refused = |node, options: &str| {
        let (code, said) = outcome(&mut machine.command(node, options));
        let option = options.split(' ').next().unwrap();
        assert!(code == Some(2) && said.contains("--layout ring") && said.contains(option), "{said}");
    };
    for options in [
        "--replication-factor 2",
        "--virtual-nodes 8",
        "--anti-entropy-interval 8",
        "--program-keys-max 8",
        "--dead-max 8MiB",
        "--redis-mode cluster",
        "--default-level one",
        "--bootstrap-expect 6",
    ] {
        is_refused(0, options);
    }
    let _nodes = machine.start("");
    is_refused(3, &format!("--virtual-nodes 8 --join {}", machine.peers(0)));
}

#[test]
fn all_nodes_that_would_form_a_mirror_refuse_an_option_for_rings() {
    let machine = Machine::new();
    let seeds = Vec::from_iter((0..3).map(|node| machine.peers(node).to_string())).join(",");
    let options = format!("--bootstrap-expect 3 --virtual-nodes 8 --join {seeds}");
    let start = |node| machine.command(node, &options).stderr(Stdio::piped()).spawn().unwrap();
    for mut node in [0, 1, 2].map(start) {
        wait_until("it ends", || node.try_wait().unwrap().is_some());
        let said = printed(&node.wait_with_output().unwrap());
        assert!(said.contains("--virtual-nodes needs --layout ring"), "{said}");
    }
}
