//! CLIENT PAUSE in a ring, where it concerns one node, and in a mirror, where it concerns the primary.

use support::harness::{Reply, request};

use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::{Cluster, name};
use crate::cluster::operating::exits;
use crate::node::client_pause::{assert_all_wait, assert_writes_wait, await_held_back};
use crate::node::messages::says;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_of_a_ring_pauses_its_own_clients_and_stays_a_replica() {
    let cluster = Cluster::start(3);
    assert_writes_wait(&mut cluster.resp(0), cluster.nodes[0].address);
    assert_all_wait(cluster.nodes[0].address);
    says(&mut cluster.resp(0), "CLIENT PAUSE 600000", "+OK");
    says(&mut cluster.resp(1), "AT all SET other 1", "+OK");
}

#[test]
fn a_pause_holds_for_the_clients_of_all_members_of_a_mirror_until_the_primary_changes() {
    let cluster = mirror(3, &[]);
    let [primary, follower, other] = roles(&cluster);
    assert_writes_wait(&mut cluster.resp(follower), cluster.nodes[other].address);
    assert_all_wait(cluster.nodes[primary].address);
    let (mut operator, mut writer) = (cluster.resp(follower), cluster.resp(primary));
    says(&mut writer, "SET moved 1", "+OK");
    says(&mut operator, "CLIENT PAUSE 600000 WRITE", "+OK");
    writer.send(&request(&["INCR", "moved"]));
    await_held_back(&mut operator, 1);
    exits(&cluster, other, &format!("switch-over {}", name(other)), 0);
    assert_eq!(writer.reply(), Reply::Integer(2));
    assert_eq!(cluster.resp(primary).call(&["INCR", "moved"]), Reply::Integer(3));
}
