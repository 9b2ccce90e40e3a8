//! Fields that expire and SORT in a ring and a mirror, and the commands that wait for the end of an upgrade.

use annulus::message::topology::ProtocolVersions;
use rustix::process::Signal;
use support::harness::{Reply, wait_until};
use support::needs::{Need, former_release};

use crate::cluster::mirror_operations::{mirror, primary, roles};
use crate::cluster::moves::kill_and_wait;
use crate::cluster::nodes::Cluster;
use crate::node::collections::derived::{
    assert_rights_of_sorting, assert_timed_hashes_are_counted, assert_what_has_not_expired,
    fill_with_expiring_fields, wait_for_their_memory,
};
use crate::node::programs::converse;

#[test]
fn every_replica_of_a_ring_gives_the_memory_of_expired_fields_back() {
    let cluster = Cluster::start(3);
    fill_with_expiring_fields(&mut cluster.resp(0));
    for node in 0..3 {
        wait_for_their_memory(&mut cluster.resp(node));
    }
    assert_what_has_not_expired(&mut cluster.resp(1));
    let expired = || (0..3).map(|node| cluster.resp(node).info("expired_fields")).sum::<u64>();
    wait_until("each field is counted once", || expired() == 2000);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_counts_its_hashes_with_expiring_fields() {
    let cluster = Cluster::start(3);
    assert_timed_hashes_are_counted(&mut cluster.resp(0));
}

#[test]
fn the_next_primary_of_a_mirror_removes_expired_fields() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    fill_with_expiring_fields(&mut cluster.resp(first));
    kill_and_wait(&mut cluster, first, second);
    wait_until("another is the primary", || primary(&cluster, second) != first);
    for node in [second, third] {
        wait_for_their_memory(&mut cluster.resp(node));
    }
    assert_what_has_not_expired(&mut cluster.resp(primary(&cluster, second)));
}

/// Of four nodes, one is no replica of the list, and has the command evaluated elsewhere.
#[test]
fn sorting_in_a_ring_reads_only_what_its_user_may_read() {
    let cluster = Cluster::start(4);
    for node in 0..4 {
        let client = &mut cluster.resp(node);
        client.call(&["DEL", "own:list"]);
        assert_rights_of_sorting(client);
    }
}

#[test]
fn what_an_earlier_release_cannot_evaluate_is_refused_beside_it() {
    if !Need::FormerRelease.is_met() {
        return;
    }
    let mut cluster = Cluster::start_program(3, &former_release(), &[]);
    cluster.program = None;
    cluster.nodes[2].end(Signal::TERM);
    cluster.restart(2);
    let client = &mut cluster.resp(2);
    wait_until("it serves", || matches!(client.call(&["HSET", "hash", "f", "v"]), Reply::Integer(_)));
    let is_refused = client.info("protocol") < u64::from(ProtocolVersions::V21);
    for line in ["PFADD sketch a", "GEOADD places 1 1 a", "SORT list", "HEXPIRE hash 100 FIELDS 1 f"] {
        let command: Vec<_> = line.split(' ').collect();
        let script = [&["EVAL", "return redis.call(unpack(ARGV))", "0"], &command[..]].concat();
        let mut replies = vec![client.call(&command), client.call(&script)];
        converse(client, &[("MULTI", "+OK")]);
        replies.push(client.call(&command));
        converse(client, &[("DISCARD", "+OK")]);
        for reply in replies {
            assert_eq!(format!("{reply:?}").contains("until all nodes"), is_refused, "{line}: {reply:?}");
        }
    }
    let lacks_redis8 = client.info("protocol") < u64::from(ProtocolVersions::V24);
    for line in [
        "XDELEX s IDS 1 1",
        "XACKDEL s g IDS 1 1",
        "XADD s ACKED * f v",
        "XTRIM s MAXLEN 1 DELREF",
        "BITOP ONE a b",
        "ZUNIONSTORE a 1 b AGGREGATE COUNT",
    ] {
        // An earlier node that evaluates an unknown option has its own error.
        let reply = client.call(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(matches!(reply, Reply::Error(_)), lacks_redis8, "{line}: {reply:?}");
    }
    for line in ["FCALL f 1 k", "FCALL_RO f 0", "FUNCTION FLUSH"] {
        let reply = client.call(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(format!("{reply:?}").contains("until all nodes"), is_refused, "{line}: {reply:?}");
    }
}
