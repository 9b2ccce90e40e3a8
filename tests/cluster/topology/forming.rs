//! How processes without metadata form a cluster, and that a member which has lost its directory forms no second one.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use support::harness::{Process, Reply, wait_until};
use support::needs::Need;

use crate::cluster::nodes::{Cluster, name};

/// The command that starts a node at its place with only these options.
fn command(cluster: &Cluster, node: usize, options: &[&str]) -> Command {
    let mut command = Process::command(&["--workers", "1", "--id", &name(node)]);
    command.arg("--data-dir").arg(cluster.directory.join(name(node)));
    command.args(["--peer-listen", &cluster.peers_at(node).to_string()]).args(options);
    command
}

/// Starts the commands at the same time as the nodes of an empty cluster, and waits until that one serves.
fn form(cluster: &mut Cluster, commands: Vec<Command>) {
    cluster.nodes = std::thread::scope(|scope| {
        let start = |(node, mut command): (usize, Command)| {
            command.stderr(log(cluster, node));
            scope.spawn(move || Process::spawn(&mut command))
        };
        let started: Vec<_> = commands.into_iter().enumerate().map(start).collect();
        started.into_iter().map(|node| node.join().expect("it starts")).collect()
    });
    let nodes = 0..cluster.nodes.len();
    wait_until("all own keys", || nodes.clone().all(|node| cluster.state(node) == "active"));
    let founders = nodes.clone().filter(|&node| cluster.log(node).contains("created the cluster"));
    assert_eq!(founders.count(), 1);
    for node in nodes {
        let write = ["AT", "all", "SET", "key", "value"];
        wait_until("it reaches the others", || cluster.resp(node).call(&write) == Reply::ok());
    }
}

/// An empty log for a node.
fn log(cluster: &Cluster, node: usize) -> File {
    fs::create_dir_all(&cluster.directory).unwrap();
    File::create(cluster.directory.join(format!("{}.log", name(node)))).unwrap()
}

/// Starts a node without waiting for it to listen.
fn launch(cluster: &Cluster, node: usize, options: &[&str]) -> Process {
    Process::launch(command(cluster, node, options).stdout(Stdio::null()).stderr(log(cluster, node)))
}

fn seeds(cluster: &Cluster, nodes: std::ops::Range<usize>) -> String {
    nodes.map(|node| cluster.peers_at(node).to_string()).collect::<Vec<_>>().join(",")
}

fn wipe(cluster: &mut Cluster, node: usize) {
    cluster.end(Signal::KILL, [node]);
    fs::remove_dir_all(cluster.directory.join(name(node))).unwrap();
}

#[test]
fn five_nodes_form_a_cluster_through_three_seeds() {
    let mut cluster = Cluster::start(0);
    let options = ["--join", &seeds(&cluster, 0..3), "--bootstrap-expect", "5"];
    let commands = (0..5).map(|node| command(&cluster, node, &options)).collect();
    form(&mut cluster, commands);
}

#[test]
fn nodes_form_a_cluster_although_each_resolves_its_own_name_as_debian_does() {
    const WITH_HOSTS: &str = "mount --bind \"$0\" /etc/hosts && exec \"$@\"";
    if !Need::Namespaces.is_met() {
        return;
    }
    let mut cluster = Cluster::start(0);
    fs::create_dir_all(&cluster.directory).unwrap();
    let on_machine = |node: usize| {
        let line = |other: usize| match other == node {
            true => format!("127.0.1.1 {}.example\n", name(other)),
            false => format!("{} {}.example\n", cluster.peers_at(other).ip(), name(other)),
        };
        let hosts = cluster.directory.join(format!("hosts-{node}"));
        fs::write(&hosts, (0..3).map(line).collect::<String>()).unwrap();
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", WITH_HOSTS]).arg(hosts);
        command
    };
    let named = |node: usize| format!("{}.example:{}", name(node), cluster.peers_at(node).port());
    let all = [0, 1, 2].map(named).join(",");
    let start = |node: usize| {
        let options = ["--join", &all, "--bootstrap-expect", "3", "--peer-advertise", &named(node)];
        let (mut outer, inner) = (on_machine(node), command(&cluster, node, &options));
        outer.arg(inner.get_program()).args(inner.get_args());
        outer
    };
    let commands = (0..3).map(start).collect();
    form(&mut cluster, commands);
    (0..3).for_each(|node| assert_eq!(cluster.peer(node), cluster.peers_at(node)));
}

#[test]
fn a_founder_that_has_lost_its_directory_ends_and_names_the_way_back() {
    let mut cluster = Cluster::start_to_fail(3);
    assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", "key", "old"]), Reply::ok());
    wipe(&mut cluster, 0);
    for expected in ["1", "3"] {
        assert_eq!(launch(&cluster, 0, &["--bootstrap-expect", expected]).exit().0, Some(2));
        cluster.logs(0, &["ERROR", "--join", "--replace --confirm-stopped n1"]);
        fs::remove_dir_all(cluster.directory.join(name(0))).unwrap();
    }
    let member = seeds(&cluster, 1..2);
    cluster.nodes[0] = cluster.start_node(0, 0, &["--join", &member, "--replace", "--confirm-stopped", "n1"]);
    wait_until("it has the key", || cluster.resp(0).call(&["GET", "key"]) == Reply::bulk("old"));
}

#[test]
fn seeds_that_have_lost_their_directories_form_no_cluster_beside_the_other_members() {
    let mut cluster = Cluster::start_to_fail(3);
    for wiped in 1..=2 {
        wipe(&mut cluster, wiped - 1);
        let options = ["--join", &seeds(&cluster, 0..wiped), "--bootstrap-expect", &wiped.to_string()];
        let processes: Vec<Process> = (0..wiped).map(|node| launch(&cluster, node, &options)).collect();
        cluster.logs(0, &["this node creates no cluster", "--replace --confirm-stopped n1"]);
        drop(processes);
        assert!((0..wiped).all(|node| !cluster.directory.join(name(node)).join("metadata").exists()));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_founder_that_was_wiped_while_the_others_were_down_gives_way_when_they_return() {
    let mut cluster = Cluster::start_to_fail(3);
    (1..3).for_each(|node| cluster.end(Signal::KILL, [node]));
    wipe(&mut cluster, 0);
    let alone = ["--bootstrap-expect", "1"];
    let mut second = launch(&cluster, 0, &alone);
    cluster.logs(0, &["created the cluster"]);
    cluster.restart(1);
    assert_eq!(second.exit().0, Some(2));
    cluster.logs(0, &["ERROR", "created a second cluster"]);
    // It does not serve again, even while no member is there to remind it.
    cluster.end(Signal::KILL, [1]);
    assert_eq!(launch(&cluster, 0, &alone).exit().0, Some(2));
    cluster.logs(0, &["ERROR", "created a second cluster"]);
    fs::remove_file(cluster.directory.join("n1/ended")).unwrap();
    cluster.nodes[0] = Process::spawn(command(&cluster, 0, &alone).stderr(log(&cluster, 0)));
    cluster.serves_again(0);
}
