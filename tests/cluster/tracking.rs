//! Client-side caching through any node of a cluster.

use rustix::process::Signal;
use support::harness::{Client, Reply};

use crate::cluster::nodes::Cluster;
use crate::node::messages::says;
use crate::node::tracking::{
    EVERYTHING, assert_caches_follow, assert_collections_are_tracked, invalidates, tracking,
};

/// Asserts that the next invalidation of a client is that of a key which is written for this purpose.
#[track_caller]
fn is_told_nothing(reader: &mut Client, writer: &mut Client, key: &str) {
    says(reader, &format!("GET {key}"), "_");
    says(writer, &format!("AT all SET {key} 1"), "+OK");
    says(reader, "", &invalidates(key));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn changes_through_any_node_invalidate_keys_and_late_copies_do_not() {
    let cluster = Cluster::start(3);
    let (reader, writer) = (&mut tracking(cluster.resp(0), ""), &mut cluster.resp(1));
    for round in 0..20 {
        says(writer, &format!("SET early:{round} 1"), "+OK");
        says(reader, &format!("GET early:{round}"), "$1 1");
    }
    is_told_nothing(reader, writer, "mark");
    for (key, read, change) in [
        ("a", "GET a", "SET a 1"),
        ("b", "AT one GET b", "INCR b"),
        ("c", "MULTI;PTTL c;GET c;EXEC", "MSETNX c 1 other 1"),
        ("d", "MULTI;GET d;GET unchanged;ECHO x;EXEC", "APPEND d 1"),
        ("early:0", "STRLEN early:0", "DEL early:0"),
    ] {
        read.split(';').for_each(|command| _ = reader.call(&command.split(' ').collect::<Vec<_>>()));
        assert!(!matches!(writer.call(&change.split(' ').collect::<Vec<_>>()), Reply::Error(_)));
        says(reader, "", &invalidates(key));
    }
    says(reader, "GET own;SET own 1;PING", &format!("_ +OK {} +PONG", invalidates("own")));
    says(reader, "SET brief 1 PX 300", "+OK");
    reader.call(&["GET", "brief"]);
    says(reader, "", &invalidates("brief"));
    says(writer, "FLUSHALL", "+OK");
    says(reader, "", EVERYTHING);
}

#[test]
fn collections_are_invalidated_by_changes_and_not_by_reads() {
    let cluster = Cluster::start(3);
    assert_collections_are_tracked(cluster.resp(1), cluster.resp(2));
}

#[test]
fn a_client_with_noloop_is_not_told_of_its_own_sets() {
    let cluster = Cluster::start(3);
    let (reader, writer) = (&mut tracking(cluster.resp(0), "NOLOOP"), &mut cluster.resp(1));
    says(reader, "GET k;AT all SET k 1;AT all SET k 2 EX 100", "_ +OK +OK");
    is_told_nothing(reader, writer, "mark");
    says(writer, "SET k 3", "+OK");
    says(reader, "", &invalidates("k"));
    let listener = &mut tracking(cluster.resp(2), "BCAST PREFIX p NOLOOP");
    says(listener, "AT all SET p:own 1", "+OK");
    says(writer, "SET q 1;SET p:other 1", "+OK +OK");
    says(listener, "", &invalidates("p:other"));
}

#[test]
fn caches_follow_concurrent_writes_also_on_nodes_without_a_replica() {
    let cluster = Cluster::start(5);
    let readers =
        [(0, ""), (1, ""), (4, "BCAST")].map(|(node, options)| tracking(cluster.resp(node), options));
    assert_caches_follow((1..4).map(|node| cluster.resp(node)).collect(), readers.into());
}

#[test]
fn a_node_that_loses_its_links_invalidates_everything() {
    let mut cluster = Cluster::start(3);
    let reader = &mut tracking(cluster.resp(0), "");
    for node in cluster.nodes.iter_mut().rev() {
        node.end(Signal::TERM);
    }
    says(reader, "", EVERYTHING);
}
