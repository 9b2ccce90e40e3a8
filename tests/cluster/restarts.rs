//! Restarts of nodes without durability, one after another, by what a service manager knows and no more.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;
use support::harness::{DEADLINE, Process, Reply, wait_until};

use crate::cluster::moves::{assert_full, fill};
use crate::cluster::nodes::Cluster;
use crate::cluster::rolling::number_in;

fn stop(cluster: &mut Cluster, node: usize) {
    assert_eq!(cluster.nodes[node].end(Signal::TERM), Some(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nothing_is_lost_if_each_node_is_restarted_when_the_last_one_has_said_that_it_is_ready() {
    let (mut cluster, keys) = (Cluster::start(3), number_in("ROLLING_KEYS", 2_000));
    fill(&mut cluster.resp(0), keys, 100);
    for restart in 0..3 * number_in("ROLLING_RESTARTS", 1) {
        let (node, path) = (restart % 3, cluster.directory.join(format!("notify-{restart}")));
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(3 * DEADLINE)).unwrap();
        stop(&mut cluster, node);
        cluster.nodes[node] = Process::spawn(cluster.command(node, 0, &[]).env("NOTIFY_SOCKET", &path));
        // A reload does not end the start.
        cluster.nodes[node].signal(Signal::HUP);
        let mut message = [0; 256];
        while !message.starts_with(b"READY=1") {
            socket.recv(&mut message).expect("it becomes ready");
        }
        assert_eq!(cluster.state(node), "active");
    }
    assert_eq!(cluster.resp(0).info("losses"), 0);
    assert_full(&mut cluster.resp(0), keys, 100);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_is_told_to_stop_first_serves_the_one_that_recovers_from_it() {
    let mut cluster = Cluster::start(3);
    fill(&mut cluster.resp(0), 2_000, 100);
    for node in 0..3 {
        stop(&mut cluster, node);
        cluster.restart(node);
    }
    wait_until("all are active", || (0..3).all(|node| cluster.state(node) == "active"));
    assert_eq!(cluster.resp(0).info("losses"), 0);
    assert_full(&mut cluster.resp(0), 2_000, 100);
}

#[test]
fn a_second_signal_stops_a_node_that_a_recovery_needs() {
    let mut cluster = Cluster::start(3);
    fill(&mut cluster.resp(0), 3_000, 10_000);
    stop(&mut cluster, 0);
    // It cannot hold the keys, so its recovery does not end.
    cluster.nodes[0] = cluster.start_node(0, 0, &["--memory-max", "16MiB"]);
    wait_until("it recovers", || cluster.described(1, 0).get("state") == "recovering");
    cluster.nodes[1].signal(Signal::TERM);
    cluster.logs(1, &["a second signal stops at once", "n1"]);
    assert_eq!(cluster.resp(1).call(&["SET", "key:0", "served"]), Reply::ok());
    stop(&mut cluster, 1);
}
