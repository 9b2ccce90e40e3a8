//! `--verify` through real failovers: Valkey with a replica that lags loses writes, and a mirror loses none.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Child;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_testbed::{free_addresses, relay};
use annulus_tools::report::Report;
use annulus_tools::servers::{Servers, Setup, Software};
use rustix::process::Signal;
use support::harness::{Client, call, kill, program, wait_until};
use support::mocks::serve;
use support::needs::Need;
use support::programs::spawn_piped;
use support::scratch::Scratch;

use crate::load::processes::load_command;
use crate::load::programs::{cluster_node, two_shards};

const CONNECTIONS: u64 = 4;
/// The length of an insert of the load.
const REQUEST_BYTES: u64 = 107;
const OUTAGE: Duration = Duration::from_secs(1);

/// Begins to insert and verify until it is interrupted.
fn start(target: SocketAddr, more: &str) -> Child {
    let usual = "--verify --keep-going --mix insert=1 --duration 1h --reply-timeout 10m --errors-max 100%";
    spawn_piped(&mut load_command(
        &target.to_string(),
        &format!("{usual} --connections {CONNECTIONS} {more}"),
    ))
}

fn end(load: Child) -> Report {
    kill(load.id(), Signal::INT);
    serde_json::from_slice(&load.wait_with_output().unwrap().stdout).unwrap()
}

fn key_count(server: &Servers, node: usize) -> u64 {
    server.ask(node, &["DBSIZE"]).ok().and_then(|count| count.parse().ok()).unwrap_or_default()
}

fn wait_for_writes(server: &Servers, node: usize) {
    let before = key_count(server, node);
    wait_until("the load writes", || key_count(server, node) > before + 100);
}

fn keys(server: &Servers) -> BTreeSet<String> {
    let keys = call(&mut Client::connect(server.address(0)), "KEYS key:*").items();
    keys.into_iter().map(support::harness::Reply::text).collect()
}

fn wait_for_link(replica: &Servers) {
    wait_until("it replicates", || {
        replica.ask(0, &["INFO"]).is_ok_and(|it| it.contains("master_link_status:up"))
    });
}

fn primary_and_replica() -> [Servers; 2] {
    let [primary, replica] =
        [(); 2].map(|()| Setup::new(Software::Redis, "valkey-server", 1).start().unwrap());
    replica.ask(0, &["REPLICAOF", "127.0.0.1", &primary.address(0).port().to_string()]).unwrap();
    wait_for_link(&replica);
    [primary, replica]
}

/// Lets `replica` lag, kills `primary`, and calls `promote`. The report must count the writes that the replica lacks.
fn fail_over(load: Child, primary: &mut Servers, replica: &Servers, promote: impl FnOnce()) -> Report {
    wait_for_writes(replica, 0);
    kill(replica.pids()[0], Signal::STOP);
    primary.ask(0, &["CLIENT", "KILL", "TYPE", "replica"]).unwrap();
    wait_for_writes(primary, 0);
    primary.ask(0, &["CLIENT", "PAUSE", "3600000", "WRITE"]).unwrap();
    wait_until("each client has read its last reply, and has sent its next write", || {
        let clients = primary.ask(0, &["CLIENT", "LIST"]).unwrap();
        let fields = clients.lines().filter(|it| it.contains(" cmd=set ")).flat_map(|it| it.split(' '));
        let bytes: u64 = fields.filter_map(|it| it.strip_prefix("tot-net-in=")?.parse::<u64>().ok()).sum();
        bytes == REQUEST_BYTES * (key_count(primary, 0) + CONNECTIONS)
    });
    let acknowledged = keys(primary);
    primary.kill(0).unwrap();
    kill(replica.pids()[0], Signal::CONT);
    // The outage that is to be reported.
    std::thread::sleep(OUTAGE);
    promote();
    wait_for_writes(replica, 0);
    let report = end(load);
    let lost = &acknowledged - &keys(replica);
    let found = report.verification.as_ref().unwrap();
    assert!(lost.len() > 100 && found.lost_keys.iter().all(|key| lost.contains(key)), "{found:?}");
    assert_eq!([found.lost, found.unread, found.evicted, found.wrong_values], [lost.len() as u64, 0, 0, 0]);
    assert!(report.measured.as_ref().unwrap().longest_gap_ms >= OUTAGE.as_millis() as f64);
    report
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_writes_that_a_replica_behind_one_address_lacks_are_counted() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [mut primary, replica] = primary_and_replica();
    let places = [primary.address(0), replica.address(0)];
    let gate = Arc::new(Mutex::new(()));
    let closed = gate.lock().unwrap();
    let shared = Arc::clone(&gate);
    // The generator asks once for the evictions, and opens its connections. All later ones wait for the successor.
    let address = serve(move |number, near| {
        let is_later = number as u64 > CONNECTIONS;
        drop(is_later.then(|| shared.lock()));
        relay(near, places[usize::from(is_later)], Duration::ZERO, |_, _| {})
    });
    fail_over(start(address, ""), &mut primary, &replica, || {
        replica.ask(0, &["REPLICAOF", "NO", "ONE"]).unwrap();
        drop(closed);
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_writes_that_a_failover_of_sentinel_loses_are_counted() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [mut primary, replica] = primary_and_replica();
    let folder = Scratch::new();
    // The Sentinel begins no failover by itself, however busy the machine is.
    let port = primary.address(0).port();
    let watched =
        format!("sentinel monitor m 127.0.0.1 {port} 1\nsentinel down-after-milliseconds m 3600000\n");
    let options =
        [&folder.file("sentinel.conf", watched), "--sentinel", "--bind", "127.0.0.1", "--port", "{port}"];
    let sentinel = Setup::new(Software::Other, "valkey-server", 1).with(&options).start().unwrap();
    wait_until("it knows the replica", || sentinel.ask(0, &["INFO"]).unwrap().contains("slaves=1"));
    fail_over(start(sentinel.address(0), "--sentinel m"), &mut primary, &replica, || {
        wait_until("it fails over", || sentinel.ask(0, &["SENTINEL", "FAILOVER", "m"]).is_ok());
    });
}

/// Two shards, and a replica of the first.
fn cluster() -> [Servers; 3] {
    let [first, second] = two_shards();
    let bus = free_addresses(1).unwrap()[0].port().to_string();
    let replica = cluster_node(&bus);
    for shard in [&first, &second] {
        shard
            .ask(0, &["CLUSTER", "MEET", "127.0.0.1", &replica.address(0).port().to_string(), &bus])
            .unwrap();
    }
    let id = first.ask(0, &["CLUSTER", "MYID"]).unwrap();
    wait_until("it knows its primary", || replica.ask(0, &["CLUSTER", "REPLICATE", &id]).is_ok());
    wait_for_link(&replica);
    wait_until("all know the replica", || {
        let knows =
            |node: &&Servers| node.ask(0, &["CLUSTER", "NODES"]).unwrap().contains(&format!("slave {id}"));
        [&first, &second].iter().all(knows)
            && replica.ask(0, &["CLUSTER", "INFO"]).unwrap().contains("state:ok")
    });
    [first, second, replica]
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_writes_that_a_shard_of_a_redis_cluster_loses_are_counted() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [mut primary, _other, replica] = cluster();
    let address = primary.address(0);
    let report = fail_over(start(address, "--cluster"), &mut primary, &replica, || {
        replica.ask(0, &["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    });
    let outages = report.measured.unwrap().shard_outages;
    assert!(!outages.is_empty() && outages.iter().all(|it| it.target == address.to_string()), "{outages:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_open_loop_leaves_a_primary_that_has_become_a_replica() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [primary, _other, replica] = cluster();
    let load = start(primary.address(0), "--cluster --rate 400 --threads 2");
    wait_for_writes(&replica, 0);
    replica.ask(0, &["CLUSTER", "FAILOVER", "TAKEOVER"]).unwrap();
    wait_for_writes(&replica, 0);
    let report = end(load);
    assert!(report.losses.is_empty() && report.measured.unwrap().errors == 0, "{:?}", report.losses);
    assert_eq!(report.verification.unwrap().unread, 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_requests_for_a_shard_that_stays_away_are_given_up_and_its_keys_are_unread() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [mut gone, other] = two_shards();
    other.ask(0, &["CONFIG", "SET", "cluster-node-timeout", "3600000"]).unwrap();
    let line = "--cluster --verify --keep-going --mix insert=1 --duration 1h --reply-timeout 2s -P 64 --connections 4";
    let load = spawn_piped(&mut load_command(&gone.address(0).to_string(), line));
    wait_for_writes(&gone, 0);
    gone.kill(0).unwrap();
    // All 256 places of the closed loop would soon be taken by requests for the missing shard.
    let before = key_count(&other, 0);
    wait_until("the load goes on", || key_count(&other, 0) > before + 400);
    let report = end(load);
    let phase = report.measured.unwrap();
    assert!(phase.unanswered > 256 && phase.shard_outages[0].target == gone.address(0).to_string());
    let found = report.verification.unwrap();
    assert!(found.unread > 100 && found.lost == 0, "{found:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_loses_no_acknowledged_write() {
    let setup = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) };
    let mut nodes = setup.start().unwrap();
    let load = start(nodes.address(1), "--primary");
    wait_for_writes(&nodes, 1);
    let mut primary = None;
    wait_until("there is a primary", || {
        primary = (0..3).find(|node| Client::connect(nodes.address(*node)).info("mirror_is_primary") == 1);
        primary.is_some()
    });
    let primary = primary.unwrap();
    nodes.kill(primary).unwrap();
    let survivor = (primary + 1) % 3;
    wait_until("a successor answers", || key_count(&nodes, survivor) > 0);
    wait_for_writes(&nodes, survivor);
    let report = end(load);
    let found = report.verification.unwrap();
    assert!(found.written_once > 200 && !found.fails() && found.evicted == 0, "{found:?}");
    let possible = found.acknowledged..=found.acknowledged + found.unacknowledged;
    assert!(possible.contains(&key_count(&nodes, survivor)), "{found:?}");
}
