//! What the log and the figures of a mirror say while it is healthy, and while it is not; and the audit of flushes.

use std::fs::{File, read_to_string};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, inspect, wait_until};
use support::scratch::Scratch;

use crate::cluster::mirror_operations::{mirror, primary, roles, settle};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::{problems, status};

/// Requests, and what they leave in the audit log in any layout.
const FLUSHES: [(&[&str], &[&str]); 8] = [
    (&["FLUSHALL"], &["flushall"]),
    (&["FLUSHALL NOW"], &[]),
    (&["SELECT 3", "FLUSHDB ASYNC"], &["flushdb 3"]),
    (&["SCRIPT FLUSH"], &["script flush"]),
    (&["MULTI", "SELECT 4", "FLUSHDB", "FLUSHALL", "EXEC"], &["flushdb 4", "flushall"]),
    (&["MULTI", "FLUSHALL", "DISCARD"], &[]),
    (&["WATCH k", "SET k changed", "MULTI", "FLUSHALL", "EXEC"], &[]),
    (&["EVAL redis.call('flushdb');redis.call('flushdb') 0"], &["flushdb 4"]),
];

/// The same where a node has all keys.
const SWAPS: [(&[&str], &[&str]); 2] = [(&["SWAPDB 4 1"], &["swapdb 4 1"]), (&["SWAPDB 0 99"], &[])];

/// What the user `ada` has done from the address of a client, according to a log.
fn audited(log: &str, client: &str) -> Vec<String> {
    let head = format!("audit: cluster done category=\"cluster\" user=\"ada\" client={client} what=\"");
    log.lines().filter_map(|line| Some(line.split_once(&head)?.1.split_once('"')?.0.to_owned())).collect()
}

fn log_in(client: &mut Client) -> String {
    assert_eq!(call(client, "ACL SETUSER ada on >secret allkeys allcommands"), Reply::ok());
    assert_eq!(call(client, "AUTH ada secret"), Reply::ok());
    client.stream.local_addr().unwrap().to_string()
}

fn assert_audited(mut client: Client, cases: &[(&[&str], &[&str])], log: impl Fn() -> String) {
    let (address, mut expected) = (log_in(&mut client), Vec::<&str>::new());
    for (requests, lines) in cases {
        assert_eq!(call(&mut client, "SET k v"), Reply::ok());
        requests.iter().for_each(|request| _ = call(&mut client, request));
        expected.extend(*lines);
        wait_until("it is logged", || audited(&log(), &address).len() >= expected.len());
        assert_eq!(audited(&log(), &address), expected, "after {requests:?}");
    }
}

#[test]
fn the_primary_audits_flushes_through_any_member() {
    let cluster = mirror(3, &[]);
    let [primary, follower, _] = roles(&cluster);
    for node in [primary, follower] {
        assert_audited(cluster.resp(node), &[&SWAPS[..], &FLUSHES].concat(), || cluster.log(primary));
    }
}

#[test]
fn info_names_the_memory_of_the_backlog() {
    let cluster = mirror(3, &[]);
    let [primary, follower, _] = roles(&cluster);
    assert_eq!(cluster.resp(primary).call(&["SET", "k", &"v".repeat(100_000)]), Reply::ok());
    for node in [primary, follower] {
        for field in ["mem_replication_backlog", "mem_total_replication_buffers"] {
            wait_until(field, || cluster.resp(node).info(field) >= 100_000);
        }
    }
}

#[test]
fn a_ring_audits_flushes_also_in_programs() {
    let cluster = Cluster::start(3);
    assert_audited(cluster.resp(1), &FLUSHES, || cluster.log(1));
}

#[test]
fn a_standalone_node_audits_flushes_also_if_they_are_large_and_the_client_leaves() {
    let scratch = Scratch::new();
    let node = Process::start_logging(&[], File::create(scratch.path("log")).unwrap().into());
    let log = || read_to_string(scratch.path("log")).unwrap();
    assert_audited(Client::connect(node.address), &[&SWAPS[..], &FLUSHES].concat(), log);
    for (request, what) in
        [("FLUSHALL", "flushall"), ("SWAPDB 0 1", "swapdb 0 1"), ("MULTI\r\nFLUSHDB\r\nEXEC", "flushdb 0")]
    {
        let mut client = Client::connect(node.address);
        let address = log_in(&mut client);
        client.set_all((0..10_000).map(|number| format!("key:{number}")), &["v"], 1000);
        client.send(format!("{request}\r\n").as_bytes());
        client.finish();
        wait_until("it is logged", || audited(&log(), &address) == [what]);
    }
}

#[test]
fn an_idle_follower_has_no_lag_until_it_stops_answering() {
    let cluster = mirror(3, &[]);
    let [primary, follower, _] = roles(&cluster);
    let lag_ms = || {
        let line = cluster.resp(primary).info_text(&format!("follower_{}", name(follower))).unwrap();
        line.rsplit_once("lag_ms=").unwrap().1.parse::<u64>().unwrap()
    };
    wait_until("the follower has all keys", || (0..20).all(|_| lag_ms() == 0));
    cluster.nodes[follower].signal(Signal::STOP);
    wait_until("its silence counts", || lag_ms() > 1000);
    cluster.nodes[follower].signal(Signal::CONT);
    wait_until("it is back", || lag_ms() == 0 && problems(&status(&cluster, primary)["health"]).is_empty());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_first_start_warns_of_no_step_of_joining_and_a_loss_of_members_is_a_warning() {
    // The fourth and the fifth member each begin another term.
    let mut cluster = Cluster::start_with_options(3, &["--layout", "mirror"]);
    (3..5).for_each(|node| cluster.add(node, &[]));
    wait_until("all are members", || cluster.resp(0).info("mirror_members") == 5);
    settle(&cluster, 0);
    let primary = primary(&cluster, 0);
    wait_until("the primary has passed on the topology log", || {
        (0..5).all(|node| cluster.leader(node).is_some_and(|leader| leader != primary))
    });
    // A busy machine may cause other warnings, such as of a node that answers late.
    let steps = ["waiting to join", "has only just joined", "no leader is known", "end of file"];
    for log in (0..5).map(|node| cluster.log(node)) {
        let warns = |line: &str| line.contains("WARN") && steps.iter().any(|step| line.contains(step));
        assert!(!log.lines().any(warns), "{log}");
    }
    cluster.end(Signal::KILL, (0..5).filter(|node| *node != primary));
    cluster.logs(primary, &["WARN", "cannot reach a node"]);
    cluster.logs(primary, &["WARN", "no leader is known"]);
}

/// How often the threads of a process that keep a mirror together have gone to sleep.
fn sleeps(pid: u32) -> u64 {
    let threads = inspect(pid).tasks().unwrap().flatten().flat_map(|thread| thread.status());
    let counted =
        threads.filter(|thread| ["control", "mirror", "heartbeats"].contains(&thread.name.as_str()));
    counted.map(|thread| thread.voluntary_ctxt_switches.unwrap()).sum()
}

#[test]
fn an_idle_mirror_wakes_seldom_and_keeps_its_primary() {
    let cluster = mirror(3, &[]);
    let nodes = roles(&cluster);
    let pids = nodes.map(|node| cluster.resp(node).info("process_id") as u32);
    let count = || (pids.into_iter().map(sleeps).sum::<u64>(), Instant::now());
    let mut before = count();
    // A slow machine only lowers the rate. At the pace of a mirror that is written to, it is above 300.
    wait_until("they wake less than 240 times a second", || {
        before.1.elapsed() >= Duration::from_secs(2) && {
            let (sleeps, since) = std::mem::replace(&mut before, count());
            ((before.0 - sleeps) as f64) < 240.0 * since.elapsed().as_secs_f64()
        }
    });
    assert_eq!(roles(&cluster)[0], nodes[0]);
    assert_eq!(call(&mut cluster.resp(nodes[1]), "SET k v"), Reply::ok());
}
