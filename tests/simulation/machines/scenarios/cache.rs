//! Caches whose replicas are fuller than the coordinator of a write.

use std::rc::Rc;

use annulus::config::Eviction;
use support::harness::Reply;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};

const LIMIT_BYTES: usize = 1 << 20;

fn caches(nodes: usize, eviction: Eviction) -> Layout {
    Layout { nodes, memory_bytes_max: Some(LIMIT_BYTES as u64), eviction, ..Layout::default() }
}

fn set(cluster: &Cluster, node: usize, level: &str, key: &str, bytes: usize) -> Option<Reply> {
    cluster.call(node, &["AT", level, "SET", key, &"v".repeat(bytes)])
}

/// Writes twice as much as all nodes can hold.
fn overfill(cluster: &Cluster, name: &str) {
    for key in 0..cluster.len() * LIMIT_BYTES * 2 / 3 / 20_000 {
        set(cluster, key % cluster.len(), "quorum", &format!("{name}:{key}"), 20_000);
    }
}

/// Each node begins a write for which it has room, but none has room for those of all.
fn write_through_all_nodes_at_once(cluster: &Rc<Cluster>) -> Verdict {
    for (round, level) in ["all", "quorum", "all"].into_iter().enumerate() {
        overfill(cluster, &format!("small{round}"));
        let replies = cluster.at_once(cluster.len(), move |cluster, node| {
            set(cluster, node, level, &format!("large{round}:{node}"), LIMIT_BYTES / 7)
        });
        let are_stored = replies.iter().all(|reply| *reply == Some(Reply::ok()));
        ensure(are_stored, &format!("at {level}: {replies:?}"))?;
    }
    Ok(())
}

#[test]
fn a_full_cache_takes_large_writes_of_all_nodes_at_once() {
    Scenario(caches(3, Eviction::All), write_through_all_nodes_at_once).holds();
}

/// The value is larger than what a node keeps free, and the coordinator evicts only keys that it holds itself.
fn write_more_than_replicas_keep_free(cluster: &Rc<Cluster>) -> Verdict {
    for (round, level) in ["all", "quorum", "one", "all"].into_iter().enumerate() {
        overfill(cluster, &format!("small{round}"));
        let reply = set(cluster, round, level, &format!("large{round}"), LIMIT_BYTES / 5);
        ensure(reply == Some(Reply::ok()), &format!("at {level}: {reply:?}"))?;
    }
    Ok(())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_evicts_for_a_write_that_it_has_refused() {
    Scenario(caches(5, Eviction::All), write_more_than_replicas_keep_free).holds();
}
