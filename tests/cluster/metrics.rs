//! What a node tells of the time that its requests take, and of what happens to its cluster.

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Reply, kill, wait_until};

use crate::cluster::mirror_operations::{primary, settle};
use crate::cluster::nodes::Cluster;
use crate::cluster::operating::{console, get};
use crate::node::small_replies::assert_errors_are_counted_once;

/// What stands behind `name=` in a line of INFO.
fn field(line: &str, name: &str) -> f64 {
    let value = line.split(',').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    value.unwrap_or_else(|| panic!("no {name} in {line}")).parse().expect("a number")
}

#[test]
fn the_time_of_each_operation_is_told_by_level_and_stage() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    for (level, number) in [("one", 3), ("quorum", 5), ("all", 7)] {
        for key in 0..number {
            let key = format!("key:{key}");
            assert_eq!(client.call(&["AT", level, "SET", &key, "v"]), Reply::ok());
            assert!(matches!(client.call(&["MGET", &key, "other"]), Reply::List(both) if both.len() == 2));
        }
    }
    // About any key, so that some are proposed here and the others elsewhere.
    (0..30).for_each(|key| _ = client.call(&["INCR", &format!("counter:{key}")]));
    for (operation, calls) in [("set_one", 3.0), ("set_quorum", 5.0), ("set_all", 7.0), ("mget_quorum", 15.0)]
    {
        let line = client.info_text(&format!("levelstat_{operation}")).expect("it is told");
        assert_eq!(field(&line, "calls"), calls, "{line}");
        for stage in ["queue", "replicas", "flush"] {
            let [p50, p999] = ["p50", "p99.9"].map(|share| field(&line, &format!("{stage}_{share}_usec")));
            assert!(p999 >= p50, "{line}");
        }
        // For a write that does not take all, the others' answers may be enough before this node's own is asked.
        let local = ["set_all", "mget_quorum"].contains(&operation);
        assert!(!local || field(&line, "replicas_p50_usec") > field(&line, "local_p50_usec"), "{line}");
    }
    let counted = client.info_text("cmdstat_mget").expect("it was called");
    assert_eq!(field(&counted, "calls"), 15.0, "one call, however many keys");
    let line = client.info_text("levelstat_incr_linearizable").expect("it is told");
    assert!(field(&line, "calls") == 30.0 && field(&line, "local_p50_usec") > 0.0, "{line}");
    let mut native = cluster.native(0, Level::Quorum);
    native.put(b"k", b"v").unwrap();
    let stats = native.stats().unwrap();
    let count = |name: &str| stats.operations.iter().find(|row| row.name == name).map(|row| row.count);
    assert_eq!(count("native:put@quorum:replicas"), Some(1));
    assert_eq!(count("mget@quorum:flush"), Some(15));
    assert!(stats.counters.iter().any(|counter| counter.name == "rounds_fast_path" && counter.value > 0));
    assert_eq!(client.call(&["CONFIG", "RESETSTAT"]), Reply::ok());
    assert_eq!(client.info_text("levelstat_set_one"), None);
    assert_eq!(client.info("rounds_fast_path"), 0);
}

#[test]
fn every_error_is_counted_once() {
    let cluster = Cluster::start(3);
    assert_errors_are_counted_once(&mut cluster.resp(0), &mut cluster.resp(0));
}

#[test]
fn a_command_that_fails_for_several_keys_fails_once() {
    let cluster = Cluster::start(3);
    for node in [1, 2] {
        cluster.nodes[node].signal(Signal::KILL);
    }
    let mut client = cluster.resp(0);
    wait_until("the others are not asked any more", || cluster.links(0) == 0);
    for _ in 0..4 {
        assert!(client.call(&["MSET", "a", "1", "b", "2", "c", "3"]).error().starts_with("UNAVAILABLE "));
    }
    let counted = client.info_text("cmdstat_mset").expect("it was called");
    assert!(
        counted.starts_with("calls=4,") && counted.ends_with(",rejected_calls=4,failed_calls=0"),
        "{counted}"
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_reads_find_different_is_counted() {
    let cluster = Cluster::start_to_fail(3);
    let pid = cluster.nodes[2].child.id();
    kill(pid, Signal::STOP);
    wait_until("its link is given up", || cluster.described(0, 2).number("links") == 0);
    let mut client = cluster.resp(0);
    // The replicas compare their cells as soon as it is back, but not such recent ones.
    for key in 0..20 {
        assert_eq!(client.call(&["SET", &format!("key:{key}"), "v"]), Reply::ok());
    }
    kill(pid, Signal::CONT);
    wait_until("all are linked again", || cluster.links(2) == 4);
    let mut late = cluster.resp(2);
    for key in 0..20 {
        assert_eq!(late.call(&["GET", &format!("key:{key}")]), Reply::bulk("v"));
    }
    let (divergent, written_back) = (late.info("reads_divergent"), late.info("reads_written_back"));
    assert!(divergent >= 15 && written_back <= divergent, "{divergent} of 20, {written_back} written back");
    for key in 0..20 {
        assert_eq!(late.call(&["GET", &format!("key:{key}")]), Reply::bulk("v"));
    }
    assert_eq!(late.info("reads_divergent"), divergent, "they are repaired");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn elections_deaths_and_recovery_are_told() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader(0).expect("a node leads");
    let other = (leader + 1) % 3;
    for key in 0..500 {
        assert_eq!(cluster.resp(other).call(&["SET", &format!("key:{key}"), "v"]), Reply::ok());
    }
    let before = cluster.resp(other).info("leaders_elected");
    let clients = cluster.nodes[leader].address;
    cluster.nodes[leader].end(Signal::KILL);
    wait_until("another leads", || cluster.resp(other).info("leaders_elected") > before);
    wait_until("it is found dead", || cluster.resp(other).info("nodes_dead") == 1);
    assert!(cluster.resp(other).info("nodes_suspected") >= 1);
    assert!(cluster.resp(other).info("links_lost") >= 2, "of each worker");
    cluster.restart_at(leader, clients);
    wait_until("it is whole", || cluster.state(leader) == "active");
    let mut back = cluster.resp(leader);
    assert_eq!(back.info("recovery_permille"), 1000);
    assert!(back.info("recovery_cells") >= 500 && back.info("recovery_pages") >= 2);
}

#[test]
fn slow_commands_hits_and_misses_are_told_by_a_cluster_too() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["SET", "there", "v"]), Reply::ok());
    assert_eq!(client.call(&["CONFIG", "RESETSTAT"]), Reply::ok());
    for command in [
        &["GET", "there"][..],
        &["GET", "not"],
        &["EXISTS", "there", "not"],
        &["STRLEN", "there"],
        &["GETEX", "there"],
        &["GETDEL", "not"],
        &["INCR", "number"],
    ] {
        client.call(command);
    }
    assert_eq!((client.info("keyspace_hits"), client.info("keyspace_misses")), (4, 3));
    assert_eq!(client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]), Reply::ok());
    client.call(&["INCR", "counter"]);
    client.call(&["AT", "one", "GET", "read"]);
    client.call(&["MGET", "first", "second"]);
    client.call(&["SCAN", "0", "MATCH", "pattern*"]);
    cluster.native(0, Level::One).get(b"native").unwrap();
    let Reply::List(entries) = client.call(&["SLOWLOG", "GET", "-1"]) else { panic!("it is a list") };
    for words in [
        ["incr", "counter"],
        ["get", "read"],
        ["mget", "first"],
        ["scan", "pattern*"],
        ["native:get", "native"],
    ] {
        let words = format!("{:?}", words.map(Reply::bulk));
        assert!(entries.iter().any(|entry| format!("{entry:?}").contains(&words)), "{words}: {entries:?}");
    }
}

/// A page of JSON that a node has for an operator.
fn ask(cluster: &Cluster, node: usize, path: &str) -> Value {
    serde_json::from_str(&get(cluster, node, path).body).expect("the page is JSON")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_operator_sees_every_copy_of_a_key_and_the_recovery_of_other_nodes() {
    let mut cluster = Cluster::start_with_options(3, &["--http-listen", "127.0.0.1:0"]);
    assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", "k", "value"]), Reply::ok());
    let replicas = || {
        let mut replicas = ask(&cluster, 0, "/key?key=k")["replicas"].as_array().expect("a list").clone();
        replicas.sort_by_key(|replica| replica["node"].to_string());
        replicas
    };
    let all = replicas();
    assert_eq!(all.len(), 3);
    for replica in &all {
        assert!(replica["answers"] == true && replica["stores"]["bytes"] == 5, "{replica}");
        assert_eq!(replica["stores"]["version"], all[0]["stores"]["version"]);
    }
    let requests: [&[&str]; 2] = [&["SELECT", "2"], &["AT", "all", "SADD", "k&", "member"]];
    let mut client = cluster.resp(0);
    assert_eq!(requests.map(|request| client.call(request)), [Reply::ok(), Reply::Integer(1)]);
    let types = |path| {
        let replicas = ask(&cluster, 0, path)["replicas"].as_array().expect("a list").clone();
        replicas.iter().map(|replica| replica["stores"]["type"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(types("/key?key=k"), ["string"; 3]);
    assert_eq!(types("/key?database=2&key=k&"), ["set"; 3]);
    assert_eq!(types("/key?database=2&key=k"), [Value::Null, Value::Null, Value::Null]);
    cluster.nodes[2].signal(Signal::STOP);
    let rest = replicas();
    cluster.nodes[2].signal(Signal::CONT);
    assert!(rest[1]["answers"] == true && rest[1]["stores"] == all[1]["stores"], "{}", rest[1]);
    assert!(rest[2]["answers"] == false && rest[2]["stores"].is_null(), "{}", rest[2]);
    let received = |cluster: &Cluster| console(cluster, 0)["received_permille"]["n3"].clone();
    assert!(received(&cluster).is_null(), "it has lacked nothing");
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("its recovery is known to others", || received(&cluster) == 1000);
}

#[test]
fn an_operator_sees_the_slow_commands_of_all_nodes() {
    let cluster = Cluster::start_with_options(3, &["--http-listen", "127.0.0.1:0"]);
    let mut client = cluster.resp(1);
    assert_eq!(client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]), Reply::ok());
    cluster.nodes[2].signal(Signal::STOP);
    wait_until("the first node shows it", || {
        client.call(&["ECHO", "slowly"]);
        let logs = &ask(&cluster, 0, "/debug")["slow_logs_of_other_nodes"];
        logs["n2"][0]["command"][1] == "slowly" && logs["n3"].is_null()
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_operator_sees_what_rounds_wait_for_and_what_they_repair() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "interval"]);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["AT", "all", "SET", "first", "1"]), Reply::ok());
    let shows = |cluster: &Cluster, words: &str| {
        cluster.resp(0).info_text("replica_set_0").is_some_and(|set| set.contains(words))
    };
    wait_until("they have agreed", || shows(&cluster, "nodes=n1+") && !shows(&cluster, "ago=-1"));
    crate::cluster::moves::kill_and_wait(&mut cluster, 2, 0);
    assert_eq!(client.call(&["DEL", "first"]), Reply::Integer(1));
    wait_until("the round waits", || shows(&cluster, "dead_cells=1,waits_for=n3"));
    let (_, said) = crate::cluster::moves::operate(&cluster, 1, &["status"]);
    assert!(said.lines().any(|line| line.starts_with("n1+") && line.trim_end().ends_with(" n3")), "{said}");
    assert_eq!(client.call(&["CONFIG", "SET", "anti-entropy-interval", "2"]), Reply::ok());
    cluster.restart(2);
    wait_until("the removal is repaired and collected", || {
        shows(&cluster, "dead_cells=0") && !shows(&cluster, "waits_for=n3")
    });
}

/// Asserts that the seconds of the stages of `SET` are those of its latency, and that it has waited in this stage.
pub(crate) fn assert_stages_add_up(metrics: &str, waited_in: &str) {
    let seconds = |stage: &str| -> f64 {
        let sums = metrics.lines().filter(|line| line.starts_with("annulus_operation_duration_seconds_sum"));
        let sums =
            sums.filter(|it| it.contains("operation=\"set\"") && it.contains(&format!("stage=\"{stage}\"")));
        sums.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
    };
    let sum: f64 = ["queue", "execution", "replicas", "disk", "flush"].map(seconds).iter().sum();
    assert!(seconds(waited_in) > 0.0 && (sum / seconds("total") - 1.0).abs() < 0.02, "{metrics}");
}

#[test]
fn the_stages_in_the_metrics_of_a_mirror_and_of_a_ring_add_up_to_the_latency() {
    for layout in ["mirror", "ring"] {
        let cluster = Cluster::start_with_options(3, &["--layout", layout, "--http-listen", "127.0.0.1:0"]);
        settle(&cluster, 0);
        let node = if layout == "mirror" { primary(&cluster, 0) } else { 0 };
        let mut client = cluster.resp(node);
        (0..50).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), "v"]), Reply::ok()));
        assert_stages_add_up(&get(&cluster, node, "/metrics").body, "replicas");
    }
}
