//! A transaction takes long values from the replica on its own node, but only the ones that it has read or locked.

use std::rc::Rc;

use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::Pair;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::scenarios::{Scenario, ensure, one_replica};
use crate::machines::traps::{Trap, held_if};

const STALE: &str = "a transaction has missed a write";

const COPY_FIRST_BYTE: &str = "return redis.call('SET', KEYS[2], redis.call('GETRANGE', KEYS[1], 0, 0))";

/// The replica of node 0 misses a change of a long value, and node 0 then makes a transaction that reads the value.
fn read_beside_a_stale_replica(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    cluster.served(0, &["AT", "ALL", "SET", &pair.first, &"0".repeat(5000)])?;
    let first = pair.first.clone();
    let _trap = Trap::set(cluster, move |sent| held_if(sent.to == 0 && sent.key == first.as_bytes()));
    cluster.served(1, &["SETRANGE", &pair.first, "0", "1"])?;
    cluster.served(0, &["EVAL", COPY_FIRST_BYTE, "2", &pair.first, &pair.second])?;
    ensure(pair.read(&pair.second)? == 1, STALE)
}

#[test]
fn a_transaction_does_not_use_an_older_value_of_its_node() {
    Scenario(Layout::default(), read_beside_a_stale_replica)
        .holds()
        .finds(SeededBug::OtherVersionBorrowed, STALE);
}

/// Node 0 has no replica of two long lists, and moves elements between them.
fn move_between_lists_of_other_nodes(cluster: &Rc<Cluster>) -> Verdict {
    let pair = Pair::on(cluster)?;
    let elements: Vec<String> = (0..600).map(|number| format!("element {number:040}")).collect();
    for key in pair.keys() {
        cluster.served(0, &["DEL", key])?;
        cluster.served(
            0,
            &["RPUSH", key].into_iter().chain(elements.iter().map(String::as_str)).collect::<Vec<_>>(),
        )?;
    }
    for element in &elements[..3] {
        let moved = cluster.served(0, &["LMOVE", &pair.first, &pair.second, "LEFT", "RIGHT"])?;
        ensure(moved == Reply::Bulk(element.clone().into()), STALE)?;
        ensure(cluster.served(1, &["LINDEX", &pair.second, "-1"])? == moved, STALE)?;
    }
    let lengths = [cluster.served(2, &["LLEN", &pair.first])?, cluster.served(2, &["LLEN", &pair.second])?];
    ensure(lengths == [Reply::Integer(597), Reply::Integer(603)], STALE)
}

#[test]
fn a_node_without_a_replica_gets_what_it_needs_of_long_values() {
    Scenario(one_replica(), move_between_lists_of_other_nodes).holds();
}
