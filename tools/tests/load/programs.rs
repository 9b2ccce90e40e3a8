//! Loads that programs make: queues, sessions of a connection, a Redis Cluster, Sentinel, and the shipped run files.

use annulus_protocol::message::topology::ClusterLayout;
use annulus_testbed::free_addresses;
use annulus_tools::servers::{Servers, Setup, Software};
use serde_json::Value;
use support::harness::{program, wait_until};
use support::needs::Need;

use crate::load::processes::{Baseline, complaint, is_done, load, report};
use crate::load::recorder::{Input, Recorder};

#[track_caller]
fn measured(target: &str, arguments: &[&str]) -> Value {
    let output = load(target, &[&["--reply-timeout", "20s"], arguments].concat());
    let is_short = String::from_utf8_lossy(&output.stderr).contains("short of its rate");
    assert!(is_done(&output) || is_short, "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    report(&output)["measured"].take()
}

#[test]
fn each_run_file_runs_in_both_versions_of_the_protocol() {
    let node = Baseline::node(&[]);
    let files = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/runs")).unwrap();
    let mut files: Vec<String> = files.map(|file| file.unwrap().path().display().to_string()).collect();
    // This one outlasts 200 requests, and has a test of its own.
    files.retain(|file| !file.ends_with("disturbances.toml"));
    assert_eq!(files.len(), 5);
    for file in &files {
        for version in ["--database=0", "--resp3"] {
            let measured =
                measured(&node.address, &["--config", file, "--keys", "50", "--requests", "200", version]);
            assert!(measured["operations"] == 200 && measured["errors"] == 0, "{file}: {measured}");
        }
    }
    assert_eq!(node.servers.ask(0, &["ZCARD", "board"]).unwrap(), "50");
}

#[test]
fn a_message_is_timed_from_its_producer_to_each_consumer() {
    let node = Baseline::node(&[]);
    // A job of another run does not count.
    measured(&node.address, &["--command", "LPUSH jobs {time}", "--requests", "9", "--database", "2"]);
    for (produce, consume, received) in
        [("LPUSH jobs a{time}b", "BRPOP jobs 0", 100), ("PUBLISH news {time}", "SUBSCRIBE news", 300)]
    {
        let usual = ["--requests", "100", "--consumers", "3", "--database", "2"];
        let delivery = &measured(
            &node.address,
            &[&usual[..], &["--command", produce, "--consume", consume]].concat(),
        )["delivery"];
        assert!(delivery["produced"] == 100 && delivery["received"] == received, "{delivery}");
        assert!(delivery["latency_us"]["p50"].as_f64() > Some(0.0));
    }
    let lost = ["--command", "LPUSH jobs {time}", "--requests", "5", "--reply-timeout", "1s", "--consume"];
    for (consume, said) in [("BRPOP other 0", "received only 0 of 5"), ("BRPOP", "a consumer has failed")] {
        assert!(complaint(&load(&node.address, &[&lost[..], &[consume]].concat())).contains(said));
    }
    // Each subscriber gets only the messages that are published on its own server.
    let other = Baseline::node(&[]);
    let apart = ["--command", "PUBLISH news {time}", "--consume", "SUBSCRIBE news", "--requests", "50"];
    let output = load(
        &format!("{},{}", node.address, other.address),
        &[&apart[..], &["--consumers", "2", "--reply-timeout", "1s"]].concat(),
    );
    assert!(complaint(&output).contains("received only 50 of 100"), "{output:?}");
}

#[test]
fn connections_come_and_go_with_their_greetings() {
    let recorder = Recorder::start();
    let arguments =
        ["--requests", "40", "--connections", "2", "--reconnect-every", "4", "--resp3", "--database", "3"];
    assert_eq!(measured(&recorder.address, &arguments)["operations"], 40);
    let connections = recorder.by_connection();
    assert!((10..=12).contains(&connections.len()), "{connections:?}");
    assert!(
        connections.iter().all(|it| it.is_empty() || it.len() <= 6 && it[0] == "HELLO 3"),
        "{connections:?}"
    );
    assert_eq!(connections[0][1], "SELECT 3");
}

#[test]
fn a_sentinel_names_the_target() {
    let port = free_addresses(1).unwrap()[0].to_string();
    let setup = Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) };
    let mut nodes = setup.prepare().unwrap();
    nodes.start_with(0, &["--sentinel-listen", &port]).unwrap();
    nodes.start_all().unwrap();
    let output = load(&port, &["--sentinel", "mymaster", "--requests", "9"]);
    assert!(
        output.status.success() && report(&output)["load"]["target"] == nodes.address(0).to_string(),
        "{output:?}"
    );
    assert!(complaint(&load(&Baseline::node(&[]).address, &["--sentinel", "other"])).contains("--sentinel"));
}

/// A node of a Redis Cluster that knows no other yet, with the port of its `bus`.
pub(crate) fn cluster_node(bus: &str) -> Servers {
    let setup = Setup::new(Software::Redis, "valkey-server", 1);
    setup.with(&["--cluster-enabled", "yes", "--cluster-port", bus]).start().unwrap()
}

/// A Redis Cluster of two primaries.
pub(crate) fn two_shards() -> [Servers; 2] {
    let buses = free_addresses(2).unwrap().iter().map(|it| it.port().to_string()).collect::<Vec<_>>();
    let shards = [cluster_node(&buses[0]), cluster_node(&buses[1])];
    shards[0].ask(0, &["CLUSTER", "ADDSLOTSRANGE", "0", "8191"]).unwrap();
    shards[1].ask(0, &["CLUSTER", "ADDSLOTSRANGE", "8192", "16383"]).unwrap();
    shards[0]
        .ask(0, &["CLUSTER", "MEET", "127.0.0.1", &shards[1].address(0).port().to_string(), &buses[1]])
        .unwrap();
    wait_until("it serves", || {
        shards.iter().all(|it| it.ask(0, &["CLUSTER", "INFO"]).unwrap().contains("state:ok"))
    });
    shards
}

#[test]
fn requests_reach_the_primaries_of_a_redis_cluster() {
    if !Need::Valkey.is_met() {
        return;
    }
    let shards = two_shards();
    let target = shards[1].address(0).to_string();
    let sum = |words: &[&str]| {
        shards.iter().map(|it| it.ask(0, words).unwrap().parse::<u64>().unwrap()).sum::<u64>()
    };
    assert!(complaint(&load(&target, &["--requests", "99", "--read-ratio", "1"])).contains("give --cluster"));
    let usual = ["--cluster", "--requests", "500", "--keys", "301", "--connections", "5"];
    for more in [
        &["--preload", "--workload", "f"][..],
        &["--rate", "5k"],
        &["-P", "8", "--threads", "2"],
        &["--command", "GET {key}"],
    ] {
        let measured = measured(&target, &[&usual[..], more].concat());
        assert!(
            measured["operations"] == 500 && measured["misses"] == 0 && measured["errors"] == 0,
            "{measured}"
        );
    }
    assert_eq!(sum(&["DBSIZE"]), 301);
    for command in [
        "MULTI ; SET own:{number:1..1}{key} 1 ; EXEC",
        "INCR n:{number}",
        "XREAD COUNT 1 STREAMS x:{key} 0",
        "PUBLISH {key} 1 ; GET {key}",
        "EVAL 'return 1' 1 {number:1..9} 1 2 3 4 5 6 7 8 9",
        "BITOP NOT a{{key}} b{{same-key}} ; GET {same-key}",
        "SPUBLISH {key} 1",
    ] {
        assert_eq!(measured(&target, &[&usual[..], &["--command", command]].concat())["errors"], 0);
    }
    // The first run has had its MOVED from the other primary.
    assert!(shards[0].ask(0, &["INFO", "errorstats"]).is_ok_and(|errors| !errors.contains("MOVED")));
    for command in ["INCR a ; GET b", "MULTI ; INCR a ; INCR {key} ; EXEC"] {
        let output = load(&target, &[&usual[..], &["--command", command]].concat());
        assert!(complaint(&output).contains("different primaries") && output.status.code() == Some(2));
    }
    assert_eq!(shards[1].ask(0, &["EXISTS", "a"]).unwrap(), "0");
}

#[test]
fn only_the_commands_that_have_not_run_are_redirected() {
    if !Need::Valkey.is_met() {
        return;
    }
    let shards = two_shards();
    // This user cannot ask which arguments are keys, so the generator learns it from MOVED.
    for shard in &shards {
        shard.ask(0, &["ACL", "SETUSER", "blind", "on", ">secret", "~*", "+@all", "-command"]).unwrap();
    }
    let target = format!("redis://blind:secret@{}", shards[0].address(0));
    let run = |command| load(&target, &["--cluster", "--requests", "20", "--command", command]);
    // The key `a` belongs to the second primary, and `b` to the first.
    assert!(run("WAIT 0 1 ; MULTI ; INCR a ; EXEC").status.success());
    assert!(run("SELECT 0 ; INCR b").status.success());
    assert!(run("INCR a ; GET b").status.success());
    assert_eq!(
        [shards[1].ask(0, &["GET", "a"]).unwrap(), shards[0].ask(0, &["GET", "b"]).unwrap()],
        ["40", "20"]
    );
}

#[test]
fn the_clients_of_a_unix_socket_do_not_wait_for_each_other_and_lose_no_command() {
    let node = Baseline::node(&[]);
    let lines = ["BRPOP never 0", "MULTI", "INCR n", "BRPOP never 0", "MULTI", "DISCARD", "INCR n", "EXEC"];
    let line = |(number, words): (usize, &&str)| {
        format!("1.{number:03} [0 unix:/run/store.sock] \"{}\"\n", words.replace(' ', "\" \""))
    };
    let file = Input::of(lines.iter().enumerate().map(line).collect::<String>());
    let output = load(&node.address, &["--replay", file.path(), "--reply-timeout", "20s"]);
    assert_eq!(report(&output)["replay"]["unix_clients"], true);
    assert_eq!(node.servers.ask(0, &["GET", "n"]).unwrap(), "2", "{output:?}");
}

#[test]
fn the_waits_of_a_recorded_queue_are_no_latency_and_its_transactions_commit() {
    let node = Baseline::node(&[]);
    let lines = [
        "1.0 [0 a] BRPOP jobs 0",
        "1.0 [0 b] WATCH count",
        "1.1 [0 c] INCR count",
        "1.2 [0 b] MULTI",
        "1.2 [0 b] INCR count",
        "1.2 [0 b] EXEC",
        "1.2 [0 b] BLPOP none 2",
        "4.0 [0 c] LPUSH jobs one",
        "4.0 [0 a] SET done 1",
        "4.0 [0 a] BRPOP jobs 0",
    ];
    let quoted = |line: &str| {
        line.split_once("] ")
            .map(|(head, words)| format!("{head}] \"{}\"\n", words.replace(' ', "\" \"")))
            .unwrap()
    };
    let file = Input::of(lines.map(quoted).concat());
    for speed in ["1", "max"] {
        node.servers.ask(0, &["FLUSHALL"]).unwrap();
        let output =
            load(&node.address, &["--replay", file.path(), "--speed", speed, "--reply-timeout", "2s"]);
        let measured = &report(&output)["measured"];
        assert!(is_done(&output) && measured["unanswered"] == 0, "{output:?}");
        assert!(measured["operations"] == 7 && measured["latency_us"]["samples"] == 5, "{measured}");
        assert_eq!(["count", "done"].map(|key| node.servers.ask(0, &["GET", key]).unwrap()), ["2", "1"]);
    }
}

#[test]
fn waits_for_other_transactions_are_not_blamed_on_replicas() {
    let setup = Setup { delay: std::time::Duration::from_millis(5), ..Setup::annulus(program("annulus"), 3) };
    let nodes = setup.with(&["--operation-timeout-ms", "8000"]).start().unwrap();
    let targets = (0..3).map(|node| nodes.address(node).to_string()).collect::<Vec<_>>().join(",");
    let explained = |commands| {
        let arguments = ["--explain", "--connections", "9", "--requests", "150", "--command", commands];
        measured(&targets, &arguments)["explanation"].take()
    };
    let [apart, together] =
        ["MULTI ; INCR a{key} ; INCR b{key} ; EXEC", "MULTI ; INCR a ; INCR b ; EXEC"].map(explained);
    assert!(
        apart["groups"][0]["stages_us"]["contention"] == 0.0
            && apart["groups"][0]["stages_us"]["replicas"] != 0.0
    );
    let is_named = |it: &Value| it["blamed"] == "contention" && (it["key"] == "a" || it["key"] == "b");
    assert!(together["slowest"].as_array().unwrap().iter().any(is_named), "{together}");
}
