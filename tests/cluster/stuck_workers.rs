//! One worker of a node is stopped while its other threads run: every check fails, and a mirror goes on without it.

use std::fs::{File, read_to_string};

use support::harness::{Client, Process, Reply, call, wait_until};
use support::http::{self, Page};
use support::needs::Need;
use support::scratch::Scratch;
use support::stops::StoppedThread;

use crate::cluster::mirror_operations::{mirror, primary, roles, settle};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::{exits, get, problems, status};
use crate::cluster::sentinel::{named, sentinel_of};

const PORTS: [&str; 4] = ["--http-listen", "127.0.0.1:0", "--sentinel-listen", "127.0.0.1:0"];
const CHECKS: [&str; 3] = ["/primaryz", "/readyz", "/livez"];
const STUCK: &str = "a worker is stuck";

fn passes(page: &Page) -> bool {
    page.status == 200
}

/// Asserts what a node with a stuck worker and a `witness` say of it.
fn assert_is_shown(cluster: &Cluster, stuck: usize, witness: usize) {
    assert_eq!(CHECKS.map(|path| passes(&get(cluster, stuck, path))), [false; 3]);
    assert_ne!(named(&mut sentinel_of(cluster, stuck)), Some(cluster.nodes[stuck].address));
    wait_until("the status shows it", || {
        let status = status(cluster, witness);
        status["nodes"][stuck]["state"] == "stuck" && problems(&status["health"]).contains(&"worker_stuck")
    });
    let series = r#"annulus_health_problem{problem="worker_stuck",severity="warning"} 1"#;
    wait_until("the metrics show it", || get(cluster, witness, "/metrics").body.contains(series));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_primary_with_a_stopped_worker_is_replaced_and_follows_when_that_goes_on() {
    if !Need::Strace.is_met() {
        return;
    }
    let cluster = mirror(3, &PORTS);
    let [old, follower, other] = roles(&cluster);
    assert!(passes(&get(&cluster, old, "/primaryz")));
    let stopped = StoppedThread::new(&cluster.nodes[old].child, "worker-0");
    cluster.logs(old, &["ERROR", STUCK, "worker=0"]);
    assert_is_shown(&cluster, old, follower);
    wait_until("another member serves", || {
        [follower, other].iter().any(|it| passes(&get(&cluster, *it, "/primaryz")))
    });
    for node in [follower, other].repeat(4) {
        wait_until("it takes a write", || {
            let mut client = cluster.resp(node);
            client.try_send(b"SET late value\r\n") && client.next_reply() == Some(Reply::ok())
        });
    }
    let heir = primary(&cluster, follower);
    assert_eq!(named(&mut sentinel_of(&cluster, heir)), Some(cluster.nodes[heir].address));

    drop(stopped);
    cluster.logs(old, &["a worker that was stuck goes on"]);
    settle(&cluster, follower);
    exits(&cluster, follower, &format!("switch-over {}", name(old)), 0);
    wait_until("it passes all checks", || CHECKS.iter().all(|path| passes(&get(&cluster, old, path))));
    assert_eq!(call(&mut cluster.resp(old), "GET late"), Reply::bulk("value"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_of_a_ring_shows_a_stopped_worker_until_that_goes_on() {
    if !Need::Strace.is_met() {
        return;
    }
    let cluster = Cluster::start_with_options(3, &PORTS);
    let stopped = StoppedThread::new(&cluster.nodes[0].child, "worker-1");
    cluster.logs(0, &[STUCK, "worker=1"]);
    assert_is_shown(&cluster, 0, 1);
    drop(stopped);
    wait_until("it passes all checks", || CHECKS.iter().all(|path| passes(&get(&cluster, 0, path))));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_standalone_node_fails_its_checks_for_a_stopped_worker_and_not_for_a_long_script_or_a_pause() {
    if !Need::Strace.is_met() {
        return;
    }
    let home = Scratch::new();
    let start = |file: &str| {
        let options = [&PORTS[..], &["--workers", "1"]].concat();
        Process::start_logging(&options, File::create(home.join(file)).unwrap().into())
    };
    let after = |file: &str, words: &str| {
        let log = read_to_string(home.join(file)).unwrap();
        log.rsplit_once(words).map(|(_, rest)| rest.split(['/', ',', '\n']).next().unwrap().to_owned())
    };
    let is_passed =
        |file: &str, path: &str| passes(&http::get(after(file, "http://").unwrap().parse().unwrap(), path));
    let (busy, stuck) = (start("busy"), start("stuck"));
    let mut script = Client::connect(busy.address);
    script.send(b"EVAL \"while true do end\" 0\r\n");
    assert_eq!(call(&mut Client::connect(busy.address), "CLIENT PAUSE 60000 WRITE"), Reply::ok());
    assert_eq!(call(&mut Client::connect(stuck.address), "DEL k"), Reply::Integer(0));
    let stopped = StoppedThread::new(&stuck.child, "worker-0");
    wait_until("it is logged", || after("stuck", STUCK).is_some());
    assert_eq!(CHECKS.map(|path| is_passed("stuck", path)), [false; 3]);
    let sentinel = after("stuck", "Sentinel on ").unwrap().parse().unwrap();
    assert_eq!(named(&mut Client::connect(sentinel)), None);
    assert!(is_passed("busy", "/primaryz") && after("busy", STUCK).is_none());
    drop(stopped);
    wait_until("it passes all checks", || CHECKS.iter().all(|path| is_passed("stuck", path)));
    assert_eq!(named(&mut Client::connect(sentinel)), Some(stuck.address));
}
