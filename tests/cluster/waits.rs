//! A node names the follower or the replica for which its requests have waited.

use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Reply, call, wait_until};

use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::get;
use crate::node::waits::{keep_waiting, longest, stalls};

const WAIT: Duration = Duration::from_millis(100);
const HTTP: [&str; 2] = ["--http-listen", "127.0.0.1:0"];

/// Has a write through `node` wait for the node `late`, which stands still for a while. The node `absent` goes on
/// only after the reply.
fn assert_is_named(cluster: &Cluster, node: usize, late: usize, absent: Option<usize>, write: &str) {
    let [writer, operator] = &mut [node; 2].map(|node| cluster.resp(node));
    assert_eq!(call(writer, write), Reply::ok());
    // This binds a connection to the primary, so that its replies need a lease. The operator's must not.
    call(writer, "LATENCY RESET");
    for stopped in absent.into_iter().chain([late]) {
        cluster.nodes[stopped].signal(Signal::STOP);
    }
    writer.send(format!("{write}\r\n").as_bytes());
    keep_waiting(operator, WAIT);
    cluster.nodes[late].signal(Signal::CONT);
    assert_eq!(writer.reply(), Reply::ok());
    if let Some(absent) = absent {
        cluster.nodes[absent].signal(Signal::CONT);
    }

    let cause = format!("replicas: the answer of {}; 1 request waited", name(late));
    wait_until("the late node is named", || stalls(operator).iter().any(|line| line.contains(&cause)));
    // The first part of the wait may be that for the other node.
    assert!(longest(operator, "replicas") >= Some(WAIT / 2));
    let history = format!("{:?}", call(operator, "LATENCY HISTORY replicas WITHCAUSES"));
    assert!(history.contains(&format!("the answer of {}", name(late))), "{history}");
    let metrics = get(cluster, node, "/metrics").body;
    for sample in [
        r#"annulus_wait_duration_seconds_count{reason="replicas"}"#.to_owned(),
        format!(r#"annulus_node_wait_duration_seconds_count{{node="{}"}}"#, name(late)),
    ] {
        assert!(metrics.contains(&sample), "there is no {sample}");
    }
}

fn patient_mirror() -> Cluster {
    mirror(3, &[&HTTP[..], &["--primary-timeout-ms", "20000"]].concat())
}

#[test]
fn a_primary_names_the_follower_that_a_majority_has_needed() {
    let cluster = patient_mirror();
    let [primary, one, other] = roles(&cluster);
    for (late, absent) in [(one, other), (other, one)] {
        assert_is_named(&cluster, primary, late, Some(absent), "SET k v");
    }
}

#[test]
fn a_primary_names_the_last_follower_at_the_level_all() {
    let cluster = patient_mirror();
    let [primary, one, other] = roles(&cluster);
    for late in [one, other] {
        assert_is_named(&cluster, primary, late, None, "AT all SET k v");
    }
}

#[test]
fn a_coordinator_names_the_late_replica() {
    let cluster = Cluster::start_with_options(3, &[&HTTP[..], &["--operation-timeout-ms", "8000"]].concat());
    for late in [1, 2] {
        assert_is_named(&cluster, 0, late, None, "AT all SET k v");
    }
}
