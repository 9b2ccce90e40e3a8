//! Publishing and subscribing through any node of a cluster.

use rustix::process::Signal;
use support::harness::{Client, Reply, request, wait_until};

use crate::cluster::nodes::Cluster;
use crate::node::messages::{assert_burst_arrives, says};

fn subscriber(cluster: &Cluster, node: usize) -> Client {
    let mut client = cluster.resp(node);
    says(&mut client, "SUBSCRIBE c", "*3 $9 subscribe $1 c :1");
    client
}

#[test]
fn every_node_knows_a_subscription_when_it_is_answered_and_again_after_a_restart() {
    let mut cluster = Cluster::start(3);
    let [a, b, c] = &mut [0, 1, 2].map(|node| cluster.resp(node));
    for _ in 0..20 {
        says(a, "SSUBSCRIBE s", "*3 $10 ssubscribe $1 s :1");
        says(b, "SPUBLISH s m", ":1");
        says(a, "", "*3 $8 smessage $1 s $1 m");
        says(a, "SUNSUBSCRIBE", "*3 $12 sunsubscribe $1 s :0");
        says(c, "SPUBLISH s m", ":0");
    }
    says(a, "PSUBSCRIBE c*", "*3 $10 psubscribe $2 c* :1");
    says(b, "SUBSCRIBE c", "*3 $9 subscribe $1 c :1");
    says(c, "PUBSUB CHANNELS;PUBSUB NUMSUB c;PUBSUB NUMPAT;PUBLISH c m", "*1 $1 c *2 $1 c :1 :1 :2");
    says(a, "", "*4 $8 pmessage $2 c* $1 c $1 m");
    says(b, "", "*3 $7 message $1 c $1 m");
    cluster.nodes[1].end(Signal::KILL);
    wait_until("its subscriber is forgotten", || c.call(&["PUBSUB", "CHANNELS"]) == Reply::List(Vec::new()));
    cluster.restart(1);
    wait_until("it knows the pattern", || cluster.resp(1).call(&["PUBSUB", "NUMPAT"]) == Reply::Integer(1));
    wait_until("it is linked", || cluster.links(1) == 4);
    says(&mut cluster.resp(1), "PUBLISH c n", ":1");
    says(a, "", "*4 $8 pmessage $2 c* $1 c $1 n");
}

#[test]
fn a_burst_reaches_the_subscribers_of_all_nodes_in_its_order() {
    let cluster = Cluster::start(3);
    assert_burst_arrives(cluster.resp(0), [0, 1, 1, 2].map(|node| subscriber(&cluster, node)).into());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_hangs_holds_up_publishers_only_until_its_link_is_closed() {
    let cluster = Cluster::start(3);
    let _unreached = subscriber(&cluster, 2);
    cluster.nodes[2].signal(Signal::STOP);
    let (mut publisher, message) = (cluster.resp(0), "m".repeat(600_000));
    (0..20).for_each(|_| assert!(matches!(publisher.call(&["PUBLISH", "c", &message]), Reply::Integer(_))));
    assert_eq!(publisher.info("messages_dropped"), 20, "the publisher has waited for the end of the link");
    subscriber(&cluster, 0);
    cluster.nodes[2].signal(Signal::CONT);
}

#[test]
fn pushes_arrive_between_the_replies_of_a_pipeline() {
    const ROUNDS: usize = 100;
    let cluster = Cluster::start(3);
    let (mut client, mut publisher) = (cluster.resp(0), cluster.resp(1));
    client.call(&["HELLO", "3"]);
    says(&mut client, "SUBSCRIBE c", ">3 $9 subscribe $1 c :1");
    let keys: Vec<String> =
        ["MGET".to_owned()].into_iter().chain((0..50).map(|key| key.to_string())).collect();
    client.send(&request(&keys).repeat(ROUNDS));
    (0..ROUNDS).for_each(|_| says(&mut publisher, "PUBLISH c m", ":1"));
    let replies: Vec<Reply> = (0..2 * ROUNDS).map(|_| client.reply()).collect();
    for expected in [vec![Reply::Null; 50], ["message", "c", "m"].map(Reply::bulk).into()].map(Reply::List) {
        assert_eq!(replies.iter().filter(|reply| **reply == expected).count(), ROUNDS);
    }
}
