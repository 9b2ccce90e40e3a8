//! What operators are told about a cluster, what keeps them from harming it, and the record of what they did.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

use annulus_testbed::relay;
use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Reply, wait_until};
use support::http::{self, Page};
use support::mocks::serve;
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use crate::cluster::moves::{fill, kill_and_wait};
use crate::cluster::nodes::Cluster;

/// Runs `annulus cluster`; returns its exit code and all that it has printed.
pub(crate) fn run_at(target: SocketAddr, line: &str) -> (i32, String) {
    let (code, said) = outcome(&mut annulus_command(&format!("cluster {line} --target {target}")));
    (code.unwrap(), said)
}

fn run(cluster: &Cluster, node: usize, line: &str) -> (i32, String) {
    run_at(cluster.nodes[node].address, line)
}

#[track_caller]
pub(crate) fn exits(cluster: &Cluster, node: usize, line: &str, code: i32) -> String {
    let (exited, said) = run(cluster, node, line);
    assert_eq!(exited, code, "{line}: {said}");
    said
}

pub(crate) fn status(cluster: &Cluster, node: usize) -> Value {
    serde_json::from_str(&exits(cluster, node, "status --json", 0)).unwrap()
}

pub(crate) fn problems(health: &Value) -> Vec<&str> {
    health["problems"]
        .as_array()
        .unwrap()
        .iter()
        .map(|problem| problem["problem"].as_str().unwrap())
        .collect()
}

/// The reply of a node's HTTP endpoint.
pub(crate) fn get(cluster: &Cluster, node: usize, path: &str) -> Page {
    http::get(http::logged_address(&cluster.log(node)), path)
}

/// The first state that a node sends to a console.
pub(crate) fn console(cluster: &Cluster, node: usize) -> Value {
    http::events(http::logged_address(&cluster.log(node)), &[]).next().expect("an event")
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_is_stopped_killed_or_empty_is_not_shown_as_active_by_any_node() {
    let mut cluster = Cluster::start(3);
    fill(&mut cluster.resp(0), 500, 10);
    let shown = |cluster: &Cluster, by: usize| status(cluster, by)["nodes"][2]["state"].clone();
    for signal in [Signal::TERM, Signal::KILL] {
        cluster.nodes[2].end(signal);
        assert_eq!([shown(&cluster, 0), shown(&cluster, 1)], ["unreachable"; 2]);
        assert!(exits(&cluster, 0, "ok-to-stop n2", 3).contains("n3 is unreachable"));
        assert!(exits(&cluster, 0, "wait --timeout 1", 3).contains("n3 is"));
        // It cannot get its keys back while one of the others is paused.
        cluster.nodes[1].signal(Signal::STOP);
        assert_eq!(status(&cluster, 0)["nodes"][1]["state"], "unreachable");
        cluster.restart(2);
        assert!([0, 2].iter().all(|by| shown(&cluster, *by) != "active"));
        exits(&cluster, 2, "ok-to-stop n1", 3);
        cluster.nodes[1].signal(Signal::CONT);
        exits(&cluster, 2, "wait --timeout 60", 0);
        assert_eq!(cluster.resp(2).info("cells"), 500);
        exits(&cluster, 0, "ok-to-stop n2 --wait --timeout 60", 0);
    }
    exits(&cluster, 0, "ok-to-stop n1 n2", 3);
    assert!(exits(&cluster, 0, "ok-to-stop n9 --wait", 1).contains("no node is called n9"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_status_the_console_and_the_metrics_have_one_verdict() {
    let mut cluster =
        Cluster::start_with_options(3, &["--http-listen", "127.0.0.1:0", "--durability", "interval"]);
    let agree = |cluster: &Cluster, code: u8, problem: Option<&str>| {
        wait_until(&format!("all show {problem:?}"), || {
            let (status, console) = (status(cluster, 0), console(cluster, 0));
            let metrics = get(cluster, 0, "/metrics").body;
            let is_set = |problem: &str| {
                let series = format!("annulus_health_problem{{problem=\"{problem}\"");
                metrics.lines().any(|line| line.starts_with(&series) && line.ends_with(" 1"))
            };
            status["health"] == console["health"]
                && problems(&status["health"]).first().copied() == problem
                && metrics.lines().any(|line| line.replace("{}", "") == format!("annulus_health {code}"))
                && problem.is_none_or(is_set)
        });
        exits(cluster, 0, "status --check", if code == 0 { 0 } else { 3 })
    };
    fill(&mut cluster.resp(0), 2000, 10_000);
    assert!(agree(&cluster, 0, None).contains(": open, healthy,"));
    wait_until("all have all keys", || (0..3).all(|node| cluster.resp(node).info("cells") == 2000));
    for view in [status(&cluster, 1), console(&cluster, 1)["cluster"].clone()] {
        for report in view["nodes"].as_array().unwrap().iter().map(|node| &node["report"]) {
            assert!(report["keys"] == 2000 && report["durability"] == "interval", "{report}");
            assert!(report["memory_bytes"]["used"].as_u64() > Some(20_000_000), "{report}");
            assert!(report["disk"]["used_bytes"].as_u64() > Some(0), "{report}");
            assert!(report["release"].as_str().unwrap().starts_with(env!("CARGO_PKG_VERSION")), "{report}");
        }
    }
    // The problem of one node is known to the others, which still serve.
    let limit = |cluster: &Cluster, limit| cluster.resp(2).call(&["CONFIG", "SET", "maxmemory", limit]);
    assert_eq!(limit(&cluster, "16mb"), Reply::ok());
    assert!(agree(&cluster, 2, Some("memory_full")).contains("is full on n3"));
    assert_eq!(get(&cluster, 0, "/readyz").status, 200);
    assert_eq!(limit(&cluster, "100mb"), Reply::ok());
    exits(&cluster, 0, "pause", 0);
    exits(&cluster, 0, "settings replication-factor 2", 0);
    agree(&cluster, 1, Some("rebalance_paused"));
    exits(&cluster, 0, "settings replication-factor 3", 0);
    exits(&cluster, 0, "resume --wait", 0);
    kill_and_wait(&mut cluster, 2, 0);
    let events = console(&cluster, 0)["events"].to_string();
    assert!(events.contains("Rebalances were paused.") && events.contains("n3 is dead."), "{events}");
    agree(&cluster, 1, Some("node_dead"));
    // No dead node is waited for.
    exits(&cluster, 0, "settings durability interval --wait", 0);
    kill_and_wait(&mut cluster, 1, 0);
    let said = agree(&cluster, 2, Some("no_quorum"));
    assert!(said.contains("100% of all keys cannot be written") && !said.contains("open"), "{said}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_loss_of_writes_is_part_of_the_verdict() {
    let mut cluster = Cluster::start(3);
    fill(&mut cluster.resp(0), 10, 10);
    cluster.end(Signal::KILL, 0..cluster.nodes.len());
    (0..3).for_each(|node| cluster.restart(node));
    exits(&cluster, 0, "wait --timeout 60", 0);
    assert_eq!(problems(&status(&cluster, 1)["health"]), ["writes_lost"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_change_of_the_ring_starts_without_room_for_its_keys() {
    let mut cluster =
        Cluster::start_with_options(4, &["--memory-max", "16MiB", "--operation-timeout-ms", "8000"]);
    fill(&mut cluster.resp(0), 1700, 10_000);
    let epoch = cluster.resp(0).info("epoch");
    assert!(exits(&cluster, 0, "plan leave n4", 0).contains("no room"));
    for change in ["leave n4", "weight n1 4096", "zone n1 alone", "settings replication-factor 4"] {
        assert!(exits(&cluster, 0, change, 1).contains("of its memory limit"), "{change}");
    }
    assert!(cluster.resp(1).call(&["CLUSTER", "LEAVE", "n4"]).error().contains("no room"));
    assert_eq!((cluster.resp(0).info("epoch"), cluster.resp(0).info("replication_factor")), (epoch, 3));
    kill_and_wait(&mut cluster, 3, 0);
    assert!(exits(&cluster, 0, "remove n4", 1).contains("no room"));
    let set = |name, value| {
        (0..3).for_each(|node| {
            assert_eq!(cluster.resp(node).call(&["CONFIG", "SET", name, value]), Reply::ok());
        });
    };
    set("remove-dead-after", "1");
    wait_until("the leader declines", || {
        (0..3).any(|node| cluster.log(node).contains("not removed in spite of"))
    });
    set("remove-dead-after", "0");
    assert_eq!(cluster.resp(0).info("nodes"), 4);
    exits(&cluster, 0, "remove n4 --force", 0);
    set("maxmemory", "32mb");
    exits(&cluster, 0, "wait --timeout 60", 0);
    assert_eq!((cluster.resp(0).info("nodes"), cluster.resp(0).info("cells")), (3, 1700));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_change_that_is_cancelled_or_unfinished_is_no_success() {
    let cluster = Cluster::start(4);
    fill(&mut cluster.resp(0), 500, 10);
    exits(&cluster, 0, "wait", 0);
    // The node that is asked ends with the change, so the others have to confirm it.
    exits(&cluster, 3, "leave n4 --wait --timeout 60", 0);
    assert_eq!((cluster.resp(0).info("nodes"), cluster.resp(0).info("cells")), (3, 500));
    exits(&cluster, 0, "pause", 0);
    exits(&cluster, 0, "settings replication-factor 2 --wait --timeout 1", 4);
    std::thread::scope(|scope| {
        let waits = scope.spawn(|| run(&cluster, 0, "settings replication-factor 1 --wait --timeout 60"));
        wait_until("it is set", || cluster.resp(0).info("replication_factor") == 1);
        exits(&cluster, 0, "settings replication-factor 3", 0);
        let (code, said) = waits.join().unwrap();
        assert!(code == 1 && said.contains("cancelled"), "{said}");
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn changes_are_audited_with_their_user_client_and_outcome() {
    let files = Scratch::new();
    let secret = files.file("secret", "s".repeat(32));
    let options = ["--operation-timeout-ms", "8000", "--cluster-secret-file", &secret];
    let mut cluster = Cluster::start_with_options(3, &options);
    let mut client = cluster.resp(1);
    let mut call = |line: &str| client.call(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(call("ACL SETUSER ada on >secret allkeys allcommands"), Reply::ok());
    assert_eq!(call("AUTH ada secret"), Reply::ok());
    let audited = [
        ("CLUSTER PAUSE", "pause", "done"),
        ("CLUSTER WEIGHT n2 80", "weight n2 80", "refused"),
        ("CLUSTER RESUME", "resume", "done"),
        ("CLUSTER LEAVE n9", "leave n9", "refused"),
        ("CLUSTER RECOVER ACCEPT-LOSS", "recover ACCEPT-LOSS", "refused"),
        ("CONFIG SET cluster-drift-max-ms 700", "settings drift-max-ms 700", "done"),
        ("CONFIG SET maxclients 500", "maxclients 500", "done"),
        ("CONFIG SET requirepass hidden", "default", "done"),
        ("ACL SETUSER default nopass", "default", "done"),
        ("FLUSHALL", "flushall", "done"),
        ("ACL SETUSER bob", "bob", "done"),
        ("CLUSTER ZONE n3 rack FORCE", "zone n3 rack (forced)", "done"),
    ];
    audited.iter().for_each(|(line, ..)| _ = call(line));
    let from = format!("client={}", client.stream.local_addr().unwrap());
    for (_, what, outcome) in audited {
        cluster.logs(
            1,
            &["audit: ", "\"ada\"", &from, &format!("what=\"{what}\""), &format!("outcome=\"{outcome}\"")],
        );
    }
    assert!(!cluster.log(1).contains("hidden"), "a password was logged");
    cluster.add(3, &[]);
    cluster.logs(1, &["audit: ", "what=\"join n4\"", &format!("client={}", cluster.peers_at(3))]);
    // Without a majority the outcome is not known, or the change is refused; a client that has left hides neither.
    [0, 2].into_iter().for_each(|node| cluster.nodes[node].signal(Signal::STOP));
    client.send(b"CONFIG SET cluster-drift-max-ms 800\r\n");
    cluster.logs(1, &["drift-max-ms 800", "outcome=\"requested\""]);
    drop(client);
    cluster.logs(1, &["audit: ", "drift-max-ms 800", "reason="]);
}

/// A server that passes the native protocol on to a node, and answers every Redis command with `reply`.
fn impostor(node: SocketAddr, reply: &'static [u8]) -> SocketAddr {
    serve(move |_, mut client| {
        let mut first = [0];
        client.peek(&mut first)?;
        if first == *b"*" {
            return client.read(&mut [0; 4096]).and_then(|_| client.write_all(reply));
        }
        relay(client, node, Duration::ZERO, |_, _| {})
    })
}

#[test]
fn only_the_expected_reply_is_a_success() {
    let cluster = Cluster::start(1);
    for (reply, code) in [
        (&b"+OK\r\n"[..], 0),
        (b"-ERR no\r\n", 1),
        (b"-TIMEOUT not confirmed\r\n", 4),
        (b"+QUEUED\r\n", 4),
        (b":1\r\n", 4),
        (b"\x15\x03\x03\x00\x02\x02\x32", 4),
        (b"", 4),
    ] {
        let target = impostor(cluster.nodes[0].address, reply);
        for change in ["pause", "leave n1", "settings value-max 1MiB", "recover --accept-loss"] {
            let (exited, said) = run_at(target, change);
            assert_eq!(exited, code, "{change}, answered with {}: {said}", reply.escape_ascii());
        }
        assert_eq!(run_at(target, "plan rebalance").0, 1);
    }
}
