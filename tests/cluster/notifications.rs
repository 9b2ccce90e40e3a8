//! Keyspace notifications through any node of a ring and of a mirror.

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::wait_until;

use crate::cluster::mirror_operations::{mirror, primary, roles};
use crate::cluster::nodes::Cluster;
use crate::node::messages::says;
use crate::node::notifications::{assert_expiry_is_announced, hears, listening};

/// Writes one key through all nodes in turn, in each of the ways that a write can take.
fn assert_each_node_hears_each_event_once(cluster: &Cluster) {
    let mut subscribers = [0, 1, 2].map(|node| listening(cluster.resp(node), "EA"));
    for node in 0..3 {
        says(&mut cluster.resp(node), "SET a 1;INCR a", "+OK :2");
        says(
            &mut cluster.resp((node + 1) % 3),
            "MULTI;APPEND a 0;GET b;EXEC",
            "+OK +QUEUED +QUEUED *2 :2 $-1",
        );
        cluster.native((node + 2) % 3, Level::Quorum).remove(b"a").unwrap();
    }
    for subscriber in &mut subscribers {
        hears(subscriber, &["set a", "incrby a", "append a", "del a"].repeat(3));
    }
    assert_expiry_is_announced(&mut cluster.resp(1), &mut subscribers[2]);
}

#[test]
fn each_node_of_a_ring_hears_each_event_once_and_in_order() {
    assert_each_node_hears_each_event_once(&Cluster::start(3));
}

#[test]
fn each_member_of_a_mirror_hears_each_event_once_and_in_order() {
    assert_each_node_hears_each_event_once(&mirror(3, &[]));
}

#[test]
fn the_new_primary_of_a_mirror_announces_an_expiry() {
    let cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    says(&mut cluster.resp(first), "CONFIG SET notify-keyspace-events Ex;SET k v;SET later v", "+OK +OK +OK");
    cluster.nodes[first].signal(Signal::KILL);
    wait_until("it has a successor", || [second, third].iter().all(|node| primary(&cluster, *node) != first));
    let mut subscribers = [second, third].map(|node| cluster.resp(node));
    for subscriber in &mut subscribers {
        says(subscriber, "PSUBSCRIBE *", "*3 $10 psubscribe $1 * :1");
    }
    for key in ["k", "later"] {
        says(&mut cluster.resp(second), &format!("PEXPIRE {key} 100"), ":1");
        subscribers.iter_mut().for_each(|subscriber| hears(subscriber, &[&format!("expired {key}")]));
    }
}
