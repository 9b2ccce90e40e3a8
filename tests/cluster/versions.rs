//! Versions and digests over RESP, through a cluster.

use support::harness::{Reply, request};

use crate::cluster::nodes::Cluster;
use crate::node::strings::{DIGESTS, converse};
use crate::node::versions::versions_are_told_and_compared;

#[test]
fn every_node_tells_and_compares_versions_at_every_level() {
    let cluster =
        Cluster::start_with_options(3, &["--durability", "interval", "--operation-timeout-ms", "8000"]);
    let levels = ["", "AT one", "AT all", "AT linearizable", "AT quorum DURABLE", "AT linearizable DURABLE"];
    for (number, before) in levels.into_iter().enumerate() {
        versions_are_told_and_compared(cluster.nodes[number % 3].address, before);
    }
    (0..3).for_each(|node| converse(&mut cluster.resp(node), DIGESTS));
}

#[test]
fn concurrent_writes_get_versions_of_their_own_in_their_order() {
    const WRITES: usize = 40;
    let cluster = Cluster::start(3);
    let mut clients = [0, 1, 2].map(|node| cluster.resp(node));
    let pipeline = [request(&["AT", "linearizable", "SETV", "k", "1"]), request(&["INCR", "k"])].concat();
    clients.iter_mut().for_each(|client| client.send(&pipeline.repeat(WRITES)));
    let mut all = std::collections::BTreeSet::new();
    for client in &mut clients {
        let token = |_| match (client.reply(), client.reply()) {
            (Reply::Bulk(token), Reply::Integer(_)) => token,
            replies => panic!("{replies:?}"),
        };
        let tokens: Vec<_> = (0..WRITES).map(token).collect();
        assert!(tokens.is_sorted());
        all.extend(tokens);
    }
    assert_eq!(all.len(), 3 * WRITES);
}
