//! The password that CONFIG SET gives to the default user of a whole cluster.

use rustix::process::Signal;
use support::harness::{Reply, wait_until};

use crate::cluster::mirror_operations::{mirror, roles};
use crate::cluster::nodes::Cluster;
use crate::node::users::assert_default_password_holds;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn it_holds_on_every_node() {
    let ring = Cluster::start(3);
    assert_default_password_holds(&mut ring.resp(0), || ring.resp(1));
    let mirror = mirror(3, &[]);
    let [_, one, other] = roles(&mirror);
    assert_default_password_holds(&mut mirror.resp(one), || mirror.resp(other));
}

/// The others are stopped meanwhile, so that the node cannot learn of the password before the client has connected.
#[test]
fn it_is_demanded_of_a_client_that_has_reached_a_returning_node_first() {
    let mut cluster = Cluster::start_patient(3, 1);
    cluster.nodes[2].end(Signal::TERM);
    let admin = &mut cluster.resp(0);
    wait_until("it is set", || admin.call(&["CONFIG", "SET", "requirepass", "secret"]) == Reply::ok());
    cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::STOP));
    cluster.restart(2);
    let early = &mut cluster.resp(2);
    assert_eq!(early.call(&["ECHO", "in"]), Reply::bulk("in"));
    cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::CONT));
    wait_until("it must log in", || {
        let reply = early.call(&["GET", "k"]);
        assert!(matches!(reply, Reply::Error(_)), "it has read a key");
        reply.error().starts_with("NOAUTH")
    });
}
