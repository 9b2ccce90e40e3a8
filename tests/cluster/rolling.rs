//! Restarts under load, each node whole again before the next one; nodes that come back on other addresses; and
//! processes that wait to join.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annulus::client::{Client, ClusterClient, Error, Operations};
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client as RespClient, Process, Reply, StopOnDrop, request, wait_until};
use support::mocks::closed;
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::guide::run_rolling_restart;
use crate::cluster::moves::fill;
use crate::cluster::nodes::{Cluster, name};

const CLIENTS: usize = 6;

/// A client that knows all nodes, keeps to one, and when that fails asks the next, once.
struct Retrying<'c> {
    cluster: &'c [SocketAddr],
    at: usize,
    client: Option<Client>,
}

impl Retrying<'_> {
    fn once<T>(&mut self, ask: &mut impl FnMut(&mut Client) -> Result<T, Error>) -> Result<T, Error> {
        if self.client.is_none() {
            let address = self.cluster[self.at % self.cluster.len()];
            self.client = Some(Client::connect(address)?.with_level(Level::Quorum));
        }
        ask(self.client.as_mut().expect("just connected"))
    }

    fn ask<T>(&mut self, mut ask: impl FnMut(&mut Client) -> Result<T, Error>) -> Result<T, Error> {
        self.once(&mut ask).or_else(|_| {
            self.client = None;
            self.at += 1;
            self.once(&mut ask)
        })
    }
}

/// Ends each node and starts it again, the next one when it is whole, while clients write and read.
///
/// # Panics
/// If a request fails at two nodes.
pub(crate) fn restart_each(cluster: &mut Cluster) {
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
    let (stop, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let started = std::time::Instant::now();
    let failures: Vec<String> = std::thread::scope(|scope| {
        let stops = StopOnDrop(&stop);
        let work = |number: usize| {
            let (stop, done, addresses) = (&stop, &done, &addresses);
            scope.spawn(move || {
                let mut client = Retrying { cluster: addresses, at: number, client: None };
                let (mut failures, mut round) = (Vec::new(), 0_u64);
                while !stop.load(Ordering::Relaxed) {
                    let key = format!("rolling:{number}:{}", round % 50).into_bytes();
                    let value = round.to_string().into_bytes();
                    // Alone on its keys, it must read what it wrote.
                    let asked = client.ask(|client| client.put(&key, &value).map(|_| ()));
                    let read = asked.and_then(|()| client.ask(|client| client.get(&key)));
                    match read {
                        Ok(Some(entry)) if entry.value == value => _ = done.fetch_add(1, Ordering::Relaxed),
                        Ok(entry) => failures.push(format!("{entry:?} is not what was written")),
                        Err(error) => failures.push(format!(
                            "at node {}, {:?}: {error}",
                            client.at % 3,
                            started.elapsed()
                        )),
                    }
                    round += 1;
                }
                failures
            })
        };
        let clients: Vec<_> = (0..CLIENTS).map(work).collect();
        for (node, &address) in addresses.iter().enumerate() {
            let before = done.load(Ordering::Relaxed);
            wait_until("clients work", || done.load(Ordering::Relaxed) > before + 200);
            cluster.nodes[node].end(Signal::TERM);
            println!("node {node} has ended after {:?}", started.elapsed());
            cluster.restart_at(node, address);
            wait_until("it is whole", || {
                let whole = |other| cluster.described(other, node).get("state") == "active";
                (0..3).all(|other| whole(other) && cluster.links(other) == 4)
            });
        }
        drop(stops);
        clients.into_iter().flat_map(|client| client.join().expect("no client panics")).collect()
    });
    println!("{} rounds of a write and a read", done.load(Ordering::Relaxed));
    failures.iter().take(12).for_each(|failure| println!("{failure}"));
    assert!(failures.is_empty(), "{} failed: {:?}", failures.len(), failures.first());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_rolling_restart_fails_nobody_who_tries_twice() {
    restart_each(&mut Cluster::start_to_fail(3));
}

/// The number in an environment variable, or `default`.
pub(crate) fn number_in(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |number| number.parse().expect("it is a number"))
}

/// How many of the keys of [`fill`] are missing.
fn missing_keys(client: &mut RespClient, keys: usize) -> usize {
    let missing_from = |first: usize| {
        let keys = first..keys.min(first + 100);
        keys.clone().for_each(|key| client.send(&request(&["STRLEN", &format!("key:{key}")])));
        keys.filter(|_| client.reply() != Reply::Integer(100)).count()
    };
    (0..keys).step_by(100).map(missing_from).sum()
}

/// `ROLLING_RESTARTS` is how often the loop runs over all nodes, and `ROLLING_KEYS` the number of keys. With
/// `FORMER_RELEASE` the first run is an upgrade from that program.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_loop_of_the_guide_loses_no_key_without_durability() {
    let (restarts, keys) = (number_in("ROLLING_RESTARTS", 2), number_in("ROLLING_KEYS", 20_000));
    let mut cluster = match std::env::var_os("FORMER_RELEASE") {
        Some(former) => Cluster::start_program(3, former.as_ref(), &["--operation-timeout-ms", "8000"]),
        None => Cluster::start(3),
    };
    cluster.program = None;
    fill(&mut cluster.resp(0), keys, 100);
    let addresses: Vec<SocketAddr> = cluster.nodes.iter().map(|node| node.address).collect();
    let target = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    for run in 0..restarts {
        // A killed node cannot finish what others need of it: then only the loop protects the keys.
        let signal = if run % 2 == 0 { Signal::TERM } else { Signal::KILL };
        run_rolling_restart(3, &["--target".into(), target.clone()], |node| {
            cluster.nodes[node].end(signal);
            cluster.restart_at(node, addresses[node]);
        });
        assert_eq!(missing_keys(&mut cluster.resp(run % 3), keys), 0, "after run {run}");
        assert_eq!(cluster.resp(0).info("losses"), 0, "after run {run}");
        println!("run {run}: all {keys} keys are there");
    }
}

impl Cluster {
    /// Ends these nodes, and starts them anew where the others do not expect them: `ports_on` further, with `more`.
    fn move_nodes(&mut self, nodes: &[usize], ports_on: u16, more: &[&str]) {
        self.end(Signal::TERM, nodes.iter().copied());
        nodes.iter().for_each(|&node| self.nodes[node] = self.start_node(node, ports_on, more));
    }

    fn is_whole(&self) -> bool {
        (0..self.nodes.len()).all(|node| self.state(node) == "active" && self.leader(node).is_some())
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn two_nodes_that_moved_find_each_other_through_the_third() {
    let mut cluster = Cluster::start(3);
    for (ports_on, stays) in [(100, 0), (200, 1), (300, 2)] {
        let moved: Vec<usize> = (0..3).filter(|&node| node != stays).collect();
        cluster.move_nodes(&moved, ports_on, &[]);
        wait_until("all are back", || cluster.is_whole());
        cluster.serves_again(stays);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_whole_cluster_that_moved_finds_itself_through_one_address() {
    let mut cluster = Cluster::start(3);
    let moved = cluster.peers_at(100).to_string();
    cluster.move_nodes(&[0, 1, 2], 100, &["--join", &moved]);
    wait_until("all are back", || cluster.is_whole());
    cluster.serves_again(0);
}

#[test]
fn nodes_that_begin_with_the_same_options_make_one_cluster() {
    let cluster = Cluster::start_together(3);
    wait_until("all serve", || cluster.is_whole());
    let ids: Vec<_> = (0..3).map(|node| cluster.resp(node).info_text("cluster_id")).collect();
    assert!(ids[0].is_some() && ids.iter().all(|id| *id == ids[0]), "{ids:?}");
    cluster.serves_again(2);
}

#[test]
fn clients_are_told_the_name_that_a_node_advertises() {
    let mut cluster = Cluster::start(3);
    let address = cluster.nodes[1].address;
    let name = format!("localhost:{}", address.port());
    cluster.nodes[1].end(Signal::TERM);
    cluster.nodes[1] = cluster.start_node(1, 0, &["--listen", &address.to_string(), "--advertise", &name]);
    wait_until("it is back", || cluster.is_whole());
    let mut client = cluster.resp(0);
    for subcommand in ["SLOTS", "SHARDS"] {
        let told = format!("{:?}", client.call(&["CLUSTER", subcommand]));
        assert!(told.contains("localhost") && told.contains("127.0.0.1"), "{subcommand}: {told}");
    }
    let Reply::Bulk(nodes) = client.call(&["CLUSTER", "NODES"]) else { panic!("a text") };
    assert!(String::from_utf8_lossy(&nodes).contains(",localhost master "), "{nodes:?}");
    let mut clients = ClusterClient::connect(cluster.nodes[0].address).unwrap();
    (0..50).for_each(|key| _ = clients.put(format!("key {key}").as_bytes(), b"value").unwrap());
    let mut client = Client::connect(&name).unwrap();
    let served = client.stats().unwrap();
    assert!(
        served.operations.iter().any(|of| of.name == "native:put" && of.count > 0),
        "it is asked by its name"
    );
}

/// A process that is to join.
struct Joining {
    process: Process,
    _directory: Scratch,
}

impl Joining {
    /// Starts node `n2`, with these options too, to join through one address and listen for clients at the other;
    /// `prepare` sees its directory before.
    fn start(
        (seed, clients): (SocketAddr, SocketAddr),
        more: &[&str],
        prepare: impl FnOnce(&PathBuf),
    ) -> Self {
        let directory = Scratch::new();
        prepare(&directory);
        let mut command = annulus_command(&format!("node --id n2 --peer-listen 127.0.0.1:0 --join {seed}"));
        command.args(["--listen", &clients.to_string(), "--data-dir"]).arg(&*directory).args(more);
        Self {
            process: Process::launch(command.stdout(Stdio::null()).stderr(Stdio::piped())),
            _directory: directory,
        }
    }

    /// Waits for a line of its log that has these words.
    fn logs(&mut self, words: &str) -> String {
        let log = BufReader::new(self.process.child.stderr.as_mut().unwrap());
        log.lines().map_while(Result::ok).find(|line| line.contains(words)).expect("it says why")
    }
}

#[test]
fn a_node_that_waits_tells_its_clients_why() {
    let (seed, clients) = (closed(), closed());
    let _joining = Joining::start((seed, clients), &[], |_| {});
    let mut answer = String::new();
    wait_until("it says what it waits for", || {
        if TcpStream::connect(clients).is_ok() {
            answer = RespClient::connect(clients).call(&["PING"]).error();
        }
        answer.contains(&seed.to_string())
    });
    assert!(answer.starts_with("LOADING this node is waiting to join its cluster: "), "{answer}");
    assert_eq!(RespClient::connect(clients).info("loading"), 1);
}

#[test]
fn a_directory_that_takes_no_metadata_is_found_out_before_the_cluster_is_asked() {
    let seed = TcpListener::bind("127.0.0.1:0").unwrap();
    seed.set_nonblocking(true).unwrap();
    let in_the_way = |directory: &PathBuf| std::fs::create_dir(directory.join("metadata.new")).unwrap();
    let mut joining = Joining::start((seed.local_addr().unwrap(), closed()), &[], in_the_way);
    joining.logs("cannot write the metadata");
    assert_eq!(joining.process.child.wait().unwrap().code(), Some(2));
    assert!(seed.accept().is_err(), "it asked all the same");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_whose_cluster_never_opened_joins_another() {
    let mut cluster = Cluster::start(2);
    // Somebody forgot --join.
    let mut alone = cluster.start_node(2, 0, &[]);
    assert_eq!(RespClient::connect(alone.address).info_text("open"), Some("0".into()));
    let error = RespClient::connect(alone.address).call(&["GET", "key"]).error();
    assert!(error.starts_with("LOADING "), "{error}");
    assert_eq!(RespClient::connect(alone.address).info("loading"), 1);
    alone.end(Signal::TERM);
    cluster.add(2, &[]);
    wait_until("it owns keys", || cluster.state(2) == "active");
    assert_eq!(cluster.resp(2).info("loading"), 0);
    cluster.logs(2, &["of a cluster that never opened"]);
    assert_eq!(cluster.described(0, 2).get("state"), "active", "{} is in the first cluster", name(2));
}

#[test]
fn a_node_that_says_that_it_is_where_another_is_is_not_let_in() {
    let cluster = Cluster::start(1);
    let taken = cluster.nodes[0].address.to_string();
    let mut joining = Joining::start((cluster.peer(0), closed()), &["--advertise", &taken], |_| {});
    joining.logs(&format!("the address {taken} is that of the node n1, which is not dead"));
    assert_eq!(cluster.resp(0).call(&["SET", "key", "value"]), Reply::ok());
    assert_eq!(cluster.resp(0).info("nodes"), 1);
}
