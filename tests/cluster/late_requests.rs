//! A change of the cluster whose client was told `-TIMEOUT` does not take effect when paused nodes continue.

use rustix::process::Signal;
use support::harness::{Reply, wait_until};

use crate::cluster::nodes::Cluster;

/// Sends `command` to the leader, or to a follower, while the two other nodes are paused; returns when they have
/// continued and have logged another change.
fn time_out(cluster: &Cluster, at_leader: bool, command: &[&str]) {
    let mut leader = None;
    wait_until("all know the leader", || {
        leader = cluster.leader(0);
        leader.is_some() && (1..3).all(|node| cluster.leader(node) == leader)
    });
    let asked = (leader.unwrap() + usize::from(!at_leader)) % 3;
    let (mut client, others) = (cluster.resp(asked), [1, 2].map(|next| &cluster.nodes[(asked + next) % 3]));
    others.iter().for_each(|node| node.signal(Signal::STOP));
    let error = client.call(command).error();
    assert!(error.starts_with("TIMEOUT") || error.starts_with("UNAVAILABLE"), "{error}");
    others.iter().for_each(|node| node.signal(Signal::CONT));
    for drift_ms in ["501", "502"] {
        let change = ["CONFIG", "SET", "cluster-drift-max-ms", drift_ms];
        wait_until("the log goes on", || client.call(&change) == Reply::ok());
    }
}

#[test]
fn a_flush_that_has_timed_out_removes_nothing_later() {
    let cluster = Cluster::start(3);
    assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", "key", "stays"]), Reply::ok());
    for at_leader in [false, true] {
        time_out(&cluster, at_leader, &["FLUSHALL"]);
        let mut value = Reply::Null;
        wait_until("all replicas answer", || {
            value = cluster.resp(0).call(&["AT", "all", "GET", "key"]);
            !matches!(value, Reply::Error(_))
        });
        assert_eq!(value, Reply::bulk("stays"), "at the leader: {at_leader}");
    }
}
