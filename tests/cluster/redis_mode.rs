//! What a ring is for Redis clients: a Redis Cluster, one server, or a Redis Cluster whose parts add up.

use annulus::client::{ClusterClient, Operations};
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, wait_until};

use crate::cli::annulus;
use crate::cluster::mirror_operations::{mirror, primary, settle};
use crate::cluster::moves::{assert_full, fill};
use crate::cluster::nodes::Cluster;
use crate::cluster::operating::{exits, status};
use crate::node::info::{assert_is_read_as_redis, names};
use crate::node::messages::says;
use crate::node::programs::{converse, transaction};
use crate::node::redis_settings::REDIS_SETTINGS;

const KEYS: usize = 200;

/// For each thing by which clients recognize Redis Cluster, whether a node shows it.
fn signs(client: &mut Client) -> Vec<bool> {
    let mut signs = vec![
        client.call(&["HELLO", "2"]).items().contains(&Reply::bulk("cluster")),
        client.info_text("redis_mode").unwrap() == "cluster",
        client.info("cluster_enabled") == 1,
    ];
    for word in ["SLOTS", "SHARDS", "NODES", "INFO", "MYID"] {
        let refusal = Reply::Error("ERR This instance has cluster support disabled".into());
        signs.push(client.call(&["CLUSTER", word]) != refusal);
    }
    signs
}

fn set_mode(cluster: &Cluster, mode: &str) {
    exits(cluster, 1, &format!("settings redis-mode {mode}"), 0);
    for node in 0..cluster.nodes.len() {
        let told = || cluster.resp(node).call(&["CONFIG", "GET", "cluster-redis-mode"]).items();
        wait_until("it is set", || told()[1] == Reply::bulk(mode));
    }
}

/// The keys of a whole scan.
fn scanned(client: &mut Client) -> Vec<Reply> {
    let (mut cursor, mut keys) = (b"0".to_vec(), Vec::new());
    loop {
        let [Reply::Bulk(next), page] = &client.call(&[&b"SCAN"[..], &cursor]).items()[..] else {
            panic!("no page")
        };
        keys.extend(page.clone().items());
        if next == b"0" {
            return keys;
        }
        cursor.clone_from(next);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_becomes_one_server_and_stays_so_after_a_restart() {
    let mut cluster = Cluster::start(3);
    assert_eq!(signs(&mut cluster.resp(2)), [true; 8]);
    set_mode(&cluster, "standalone");
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("it is back", || cluster.state(2) == "active");
    for node in 0..3 {
        let client = &mut cluster.resp(node);
        assert_eq!(signs(client), [false; 8]);
        converse(client, &[("ROLE", r#"["master", :0, []]"#), ("READONLY", "+OK"), ("READWRITE", "+OK")]);
    }
    set_mode(&cluster, "cluster");
    assert_eq!(signs(&mut cluster.resp(2)), [true; 8]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_tools_work_with_a_ring_that_is_founded_in_another_mode() {
    for mode in ["standalone", "sharded"] {
        let cluster =
            Cluster::start_with_options(3, &["--redis-mode", mode, "--operation-timeout-ms", "8000"]);
        assert_eq!(signs(&mut cluster.resp(1)), [mode == "sharded"; 8]);
        assert!(exits(&cluster, 1, "settings", 0).contains(&format!("redis-mode {mode}")));
        assert_eq!(status(&cluster, 1)["nodes"][2]["state"], "active");
        fill(&mut cluster.resp(0), KEYS, 10);
        assert_eq!(cluster.native(1, Level::Quorum).scan().count(), KEYS);
        let (target, file) = (cluster.nodes[2].address.to_string(), cluster.directory.join("backup"));
        assert_eq!(ClusterClient::connect(&target).unwrap().scan().count(), KEYS);
        let run = |verb| annulus(&[verb, file.to_str().unwrap(), "--target", &target]).status.success();
        assert!(run("backup"));
        assert_eq!(cluster.resp(0).call(&["FLUSHALL"]), Reply::ok());
        assert!(run("restore"));
        assert_full(&mut cluster.resp(1), KEYS, 10);
    }
}

#[test]
fn the_nodes_of_a_sharded_ring_count_each_key_and_subscriber_once() {
    let cluster = Cluster::start(3);
    let clients = &mut [0, 1, 2].map(|node| cluster.resp(node));
    for client in clients.iter_mut() {
        converse(client, &[("SELECT 2", "+OK"), ("CONSISTENCY all", "+OK")]);
    }
    fill(&mut clients[0], KEYS, 10);
    let mut subscriber = cluster.resp(0);
    says(&mut subscriber, "SUBSCRIBE c;SSUBSCRIBE c", "*3 $9 subscribe $1 c :1 *3 $10 ssubscribe $1 c :1");
    let whole = (r#"["c", :1]"#, r#"["c"]"#);
    converse(&mut clients[1], &[("DBSIZE", ":200"), ("PUBSUB NUMSUB c", whole.0)]);
    set_mode(&cluster, "sharded");
    let (slots, mut listed, mut counted) = (clients[0].call(&["CLUSTER", "SLOTS"]).items(), 0, 0);
    for (node, client) in clients.iter_mut().enumerate() {
        let [Reply::Integer(first), Reply::Integer(last), _] = slots[node].clone().items()[..] else {
            panic!("no slots")
        };
        let keys = scanned(client);
        assert_eq!(client.call(&["KEYS", "*"]).items(), keys);
        for key in &keys {
            let Reply::Bulk(key) = key else { panic!("no key: {key:?}") };
            let slot = client.call(&[&b"CLUSTER"[..], b"KEYSLOT", key]);
            assert!(matches!(slot, Reply::Integer(slot) if (first..=last).contains(&slot)), "{slot:?}");
        }
        let Reply::Integer(size) = client.call(&["DBSIZE"]) else { panic!("no number") };
        (listed, counted) = (listed + keys.len(), counted + size);
        let (count, channels) = if node == 0 { whole } else { (r#"["c", :0]"#, "[]") };
        converse(
            client,
            &[("PUBSUB NUMSUB c", count), ("PUBSUB SHARDNUMSUB c", count), ("PUBSUB CHANNELS", channels)],
        );
        converse(client, &[("PUBLISH c m", ":1"), ("EVAL|return #redis.call('KEYS', '*')|0", ":200")]);
        assert_eq!(transaction(client, &["DBSIZE"]), Reply::List(vec![Reply::Integer(200)]));
    }
    assert_eq!((listed, counted), (KEYS, 200));
}

#[test]
fn a_mirror_is_always_one_server() {
    let cluster = mirror(1, &[]);
    converse(
        &mut cluster.resp(0),
        &[
            ("CONFIG GET cluster-redis-mode", r#"["cluster-redis-mode", "standalone"]"#),
            ("CONFIG SET cluster-redis-mode cluster", "-ERR"),
            ("CONFIG SET cluster-redis-mode sharded", "-ERR"),
            ("CONFIG SET cluster-redis-mode standalone", "+OK"),
        ],
    );
    let refused = annulus(&["local", "--layout", "mirror", "--redis-mode", "sharded"]);
    assert!(String::from_utf8(refused.stderr).unwrap().contains("--redis-mode"));
    assert_eq!(refused.status.code(), Some(2));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_that_is_one_server_has_the_info_and_the_settings_of_one() {
    let ring = Cluster::start(3);
    assert_eq!(names(&mut ring.resp(1), &["keyspace"]), ["dead_cells", "cells"]);
    assert_eq!(names(&mut ring.resp(1), &[]).iter().filter(|name| *name == "cells").count(), 1);
    set_mode(&ring, "standalone");
    let mirror = Cluster::start_with_options(3, &["--layout", "mirror"]);
    settle(&mirror, 0);
    for client in &mut [ring.resp(1), mirror.resp(primary(&mirror, 0))] {
        assert_is_read_as_redis(client);
        converse(client, REDIS_SETTINGS);
    }
}
