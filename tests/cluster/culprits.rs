//! The status and the console name the largest keys and the blocked clients of all nodes, and find a key's type.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use support::harness::{Reply, request, wait_until};

use crate::cli::targets::{assert_says, at};
use crate::cluster::mirror_operations::mirror;
use crate::cluster::nodes::Cluster;
use crate::node::programs::converse;

fn names_its_culprits(cluster: &Cluster) {
    let status = |node: usize| at(&cluster.nodes[node], &["cluster", "status", "--json"]).stdout;
    let culprits = |node| serde_json::from_slice::<Value>(&status(node)).unwrap()["culprits"].take();
    let client = &mut cluster.resp(0);
    for page in 0..20 {
        let pairs = (0..1000).flat_map(|n| [format!("small:{page}:{n}"), "x".into()]);
        assert_eq!(client.call(&["MSET".into()].into_iter().chain(pairs).collect::<Vec<_>>()), Reply::ok());
    }
    converse(client, &[("SELECT 3", "+OK")]);
    assert_eq!(client.call(&["SET", "gone", &"v".repeat(900_000)]), Reply::ok());
    // It grows by patches.
    (1..=50)
        .for_each(|n| assert_eq!(client.call(&["RPUSH", "big\u{1b}", &"v".repeat(1000)]), Reply::Integer(n)));
    converse(client, &[("DEL gone", ":1")]);
    let mut blocked = [1, 2].map(|node| cluster.resp(node));
    blocked.iter_mut().for_each(|client| client.send(&request(&["BLPOP", "jobs", "0"])));
    let awaited = json!([{ "key": { "database": 0, "name": "jobs" }, "clients": 2 }]);
    wait_until("both wait", || culprits(0)["awaited_keys"] == awaited && culprits(0)["blocked_clients"] == 2);
    for node in 0..cluster.nodes.len() {
        wait_until("the removed key is gone", || culprits(node)["largest_keys"][1].is_null());
        let largest = &culprits(node)["largest_keys"][0];
        assert_eq!(
            (&largest["key"], &largest["type"]),
            (&json!({ "database": 3, "name": "big\u{1b}" }), &"list".into())
        );
    }
    let said = assert_says(&at(&cluster.nodes[0], &["cluster", "status"]), 0, "of database 3, a list of");
    assert!(said.contains("2 wait for \"jobs\"") && !said.contains('\u{1b}'), "{said}");
    converse(client, &[("ACL SETUSER watcher on >secret +@all", "+OK"), ("AUTH watcher secret", "+OK")]);
    let status = client.call(&["CLUSTER", "STATUS"]).text();
    assert!(status.contains("blocked_clients") && !status.contains("jobs"), "{status}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_names_its_culprits_through_every_node() {
    names_its_culprits(&Cluster::start(4));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_names_its_culprits_through_every_node() {
    names_its_culprits(&mirror(3, &[]));
}

#[test]
fn a_lock_that_stays_is_named() {
    let cluster = Cluster::start_to_fail(3);
    let mut watcher = cluster.resp(0);
    let others = |signal| cluster.nodes[1..].iter().for_each(|node| node.signal(signal));
    let mut clients = Vec::new();
    // Transactions stand at each of their steps when the majority stops.
    wait_until("a lock is left", || {
        others(Signal::CONT);
        let mut client = cluster.resp(0);
        for n in 0..2000 {
            let keys = ["from", "to"].map(|name| format!("{name}:{}:{n}", clients.len()));
            let commands: [&[&str]; 4] = [&["MULTI"], &["INCR", &keys[0]], &["INCR", &keys[1]], &["EXEC"]];
            client.send(&commands.map(request).concat());
        }
        others(Signal::STOP);
        clients.push(client);
        std::thread::sleep(Duration::from_millis(1200)); // The node counts its locks once a second.
        watcher.info("transaction_locks") > 0
    });
    wait_until("the status names it", || {
        let said = String::from_utf8(at(&cluster.nodes[0], &["cluster", "status"]).stdout).unwrap();
        ["from", "to"].iter().any(|name| said.contains(&format!("on n1, the lock of \"{name}:")))
    });
    others(Signal::CONT);
    wait_until("it is resolved", || {
        !String::from_utf8(at(&cluster.nodes[0], &["cluster", "status"]).stdout)
            .unwrap()
            .contains("the lock of")
    });
}
