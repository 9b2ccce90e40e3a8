//! The names that programs written for the first command line read: they are still there, with the same meaning.

use annulus::client::Operations;
use annulus::message::{Reply as NativeReply, Request};
use annulus::types::Level;
use serde_json::{Value, json};
use support::harness::wait_until;

use super::{exits, status};
use crate::cluster::moves::{fill, kill_and_wait};
use crate::cluster::nodes::Cluster;

/// All fields that such a program requires of a description, and of each of its nodes.
const OF_CLUSTER: &str = "id hash_seed told_by leader term leader_known_for_ms epoch open voters_changing losses \
                          copies settings movement nodes";
const OF_NODE: &str =
    "name number seat zone virtual_nodes state liveness votes incarnation peers clients links";

/// Counters of INFO and of the native `Stats`: the former name, and the present one.
const COUNTERS: [(&str, &str); 7] = [
    ("renewals", "falsely_declared_dead"),
    ("reads_agreed", "reads_confirmed"),
    ("hurried", "operations_hedged"),
    ("rounds_ridden", "rounds_fast_path"),
    ("changes_joined", "changes_combined"),
    ("inquiries", "replica_requests"),
    ("inquiries_refused", "replica_requests_refused"),
];

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn descriptions_have_their_former_fields() {
    let mut cluster = Cluster::start_to_fail(4);
    fill(&mut cluster.resp(0), 100, 10);
    kill_and_wait(&mut cluster, 3, 0);
    // The dead node is to receive keys, so the rebalance lasts.
    exits(&cluster, 0, "settings replication-factor 4 --force", 0);
    wait_until("keys move", || cluster.resp(0).info("movement_awaits") > 0);
    let mut client = cluster.native(0, Level::Quorum);
    let Ok(NativeReply::Cluster { json }) = client.call(Request::Cluster) else { panic!("no description") };
    for described in [serde_json::from_str::<Value>(json).unwrap(), status(&cluster, 0)] {
        let node = &described["nodes"][1];
        OF_CLUSTER.split(' ').for_each(|field| assert!(described.get(field).is_some(), "{field}"));
        OF_NODE.split(' ').for_each(|field| assert!(node.get(field).is_some(), "{field}"));
        assert!(described["told_by"] == "n1" && described["copies"] == 3 && node["seat"] == 2, "{described}");
        let rebalance = &described["rebalance"];
        let movement = json!({ "since": rebalance["since"], "copies": 4, "awaited": rebalance["pending"] });
        assert_eq!(described["movement"], movement);
    }
}

#[test]
fn info_and_stats_have_their_former_fields() {
    let cluster = Cluster::start(3);
    fill(&mut cluster.resp(1), 100, 10);
    let mut client = cluster.resp(0);
    client.call(&["GET"]).error();
    let info = client.call(&["INFO"]).text();
    let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let others = [
        ("movement_awaits", "pending_nodes"),
        ("worker_operations_under_way", "operations_under_way"),
        ("errorstat_command", "errorstat_ERR"),
    ];
    for (former, present) in COUNTERS.into_iter().chain(others) {
        assert!(field(former).is_some() && field(former) == field(present), "{former}: {info}");
    }
    let mut native = cluster.native(0, Level::Quorum);
    let stats = native.stats().unwrap();
    let counter = |name: &str| stats.counters.iter().find(|it| it.name == name).map(|it| it.value);
    for (former, present) in COUNTERS {
        assert!(counter(former).is_some() && counter(former) == counter(present), "{former}");
    }
}
