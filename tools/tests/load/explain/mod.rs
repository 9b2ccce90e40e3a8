//! `--explain`: every request is found in the trace, however it is sent, and a server without a trace is named.

mod blind;
mod causes;
mod culprits;
mod inferred;

use std::time::Duration;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_protocol::message::trace::{self, ConnectionStep, TraceRecord};
use annulus_testbed::Proxy;
use annulus_tools::report::{Explanation, Report};
use annulus_tools::servers::{Scratch, Setup};
use support::harness::{Client, Reply, call, program, wait_until};
use support::programs::command_of;

use crate::load::processes::{Baseline, load, report};

fn assert_adds_up(explanation: &Explanation) {
    for request in &explanation.slowest {
        let stages = request.stages_us.named().map(|(_, us)| us);
        assert!(stages.iter().all(|us| *us >= 0.0), "{request:?}");
        assert!((stages.iter().sum::<f64>() / request.latency_us - 1.0).abs() < 0.1, "{request:?}");
    }
}

/// The explanation of 600 requests, which agrees with the histogram of the run.
fn explained(target: &str, arguments: &[&str]) -> Explanation {
    let common = ["--slowest", "7", "--requests", "600", "--connections", "6", "--keys", "50"];
    let output = load(target, &[&common, arguments].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let phase = serde_json::from_slice::<Report>(&output.stdout).unwrap().measured.unwrap();
    let explanation = phase.explanation.unwrap();
    assert_eq!((explanation.groups[0].requests, explanation.slowest.len()), (600, 7), "{arguments:?}");
    assert!((explanation.slowest[0].latency_us / phase.latency_us.max - 1.0).abs() < 0.01, "{arguments:?}");
    assert!((explanation.groups[0].latency_us / phase.latency_us.mean - 1.0).abs() < 0.02, "{arguments:?}");
    assert_adds_up(&explanation);
    explanation
}

pub(super) fn assert_is_explained(target: &str, arguments: &[&str]) {
    let Explanation { obstacles, groups, .. } = explained(target, arguments);
    let stages = groups[0].stages_us;
    assert!(obstacles.is_empty() && stages.unexplained == 0.0, "{arguments:?}: {obstacles:?}");
    assert!(
        stages.execution > 0.0 && stages.socket > 0.0 && stages.replicas + stages.disk == 0.0,
        "{stages:?}"
    );
}

fn assert_is_hindered(target: &str, arguments: &[&str], why: &str) {
    let Explanation { obstacles, groups, .. } = explained(target, arguments);
    assert!(
        obstacles.len() == 1 && obstacles[0].contains(why) && obstacles[0].contains(" 600 "),
        "{obstacles:?}"
    );
    assert!(groups[0].stages_us.unexplained > 0.0 && groups[0].stages_us.execution == 0.0);
}

#[test]
fn a_unix_socket_is_loaded_with_short_and_long_values() {
    let scratch = Scratch::new().unwrap();
    let node = scratch.join("node").display().to_string();
    let _node = Baseline::node(&["--unix-listen", &node]);
    let mut echo = Baseline::on_socket();
    // The second baseline replaces the socket that the first has left.
    echo.servers.kill(0).unwrap();
    echo.servers.start_all().unwrap();
    assert_is_explained(&node, &["--preload", "--value-bytes", "1..600000"]);
    assert_is_hindered(&node, &["--protocol", "native"], "Unix socket");
    // The replies of this pipeline do not fit into the socket.
    let long = ["--requests", "20000", "--connections", "1", "-P", "20000", "--read-ratio", "1"];
    assert!(load(&echo.address, &long).status.success());
}

#[test]
fn every_request_is_explained_however_it_is_sent() {
    let nodes = [Baseline::node(&[]), Baseline::node(&[])];
    for arguments in [
        &["--preload", "--warm-up", "20ms", "--probe", "100"][..],
        &["--protocol", "native", "-P", "16", "--send", "window", "--threads", "2"],
        &["--workload", "f", "-P", "4", "--level", "one"],
        &["--command", "MULTI ; SET {key} {value} ; GET {key} ; EXEC", "--command", "INFO server", "-P", "3"],
        &["--preload", "--value-bytes", "1..300000"],
    ] {
        assert_is_explained(&format!("{},{}", nodes[0].address, nodes[1].address), arguments);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn through_a_follower_the_wait_for_the_primary_is_blamed_on_it() {
    let nodes =
        Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) }.start().unwrap();
    let Explanation { groups, slowest, .. } =
        explained(&nodes.address(1).to_string(), &["--command", "BLPOP absent 0.01"]);
    assert!(groups[0].stages_us.replicas > 5_000.0, "{:?}", groups[0]);
    assert!(slowest.iter().all(|request| request.replica == Some(nodes.name(0))), "{slowest:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_primary_traces_every_client_of_a_follower_under_the_same_id() {
    let nodes =
        Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), 3) }.start().unwrap();
    let reader = &mut Client::connect(nodes.address(0));
    call(reader, "LATENCY TRACE");
    let mut clients = [nodes.address(1); 8].map(Client::connect);
    let mut missing = Vec::new();
    for client in &mut clients {
        missing.push(call(client, "CLIENT ID").number() as u64);
        assert_eq!(call(client, "SET k v"), Reply::ok());
    }
    wait_until("the reply to each client is traced", || {
        let Reply::Bulk(reply) = call(reader, "LATENCY TRACE") else { panic!("it is no trace") };
        for record in trace::decode(&reply).unwrap().1 {
            if let TraceRecord::Connection(id, ConnectionStep::Wrote { .. }) = record {
                missing.retain(|other| *other != id);
            }
        }
        missing.is_empty()
    });
}

#[test]
fn a_user_needs_the_permission_to_trace() {
    let node = Baseline::node(&[]);
    let mut client = Client::connect(node.address.parse().unwrap());
    assert_eq!(
        client.call(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", "-@admin"]),
        Reply::ok()
    );
    let url = format!("redis://app:secret@{}", node.address);
    assert_is_hindered(&url, &[], "+latency|trace");
    assert_eq!(client.call(&["ACL", "SETUSER", "app", "+latency|trace"]), Reply::ok());
    for protocol in ["resp", "native"] {
        assert_is_explained(&url, &["--protocol", protocol]);
    }
}

#[test]
fn a_server_without_a_trace_is_measured_and_named() {
    assert_is_hindered(&Baseline::start().address, &[], "cannot explain");
}

#[test]
fn behind_a_proxy_connections_are_found_by_their_ids() {
    let node = Baseline::node(&[]);
    let port = Proxy::delaying(node.servers.address(0), Duration::ZERO).unwrap();
    let proxy = port.address().to_string();
    assert_is_explained(&proxy, &[]);
    assert_is_hindered(&proxy, &["--protocol", "native"], "use --protocol resp");
}

#[test]
fn the_table_and_the_page_have_the_stages() {
    let node = Baseline::node(&[]);
    let directory = Scratch::new().unwrap();
    let path = directory.join("page.html");
    let mut command = command_of("annulus-load", "");
    command.args(["--target", &node.address, "--requests", "200", "--explain", "--html"]).arg(&path);
    let table = String::from_utf8(command.output().unwrap().stdout).unwrap();
    for text in [table, std::fs::read_to_string(path).unwrap()] {
        for part in ["Where the time went", "slowest 1%", "The slowest requests", "execution", "in the stage"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        // The causes are the last table in a terminal, and the first one on a page.
        let causes = text.find("What held the 10 slowest requests").unwrap();
        let is_first = text.find("<table").is_some_and(|table| causes < table);
        assert!(
            is_first || !text.contains("<html") && text.find("The slowest requests") < Some(causes),
            "{text}"
        );
    }
}

#[test]
fn the_hottest_keys_are_those_that_the_user_may_read() {
    let node = Baseline::node(&[]);
    let rules = "ACL SETUSER app on >secret ~open %W~secret +@all";
    assert_eq!(call(&mut Client::connect(node.address.parse().unwrap()), rules), Reply::ok());
    let hottest = |target: &str| {
        let commands = ["--command", "4: SET secret 1", "--command", "1: GET open", "--database", "5"];
        let report = report(&load(target, &[&commands[..], &["--explain", "--requests", "3000"]].concat()));
        let keys = report["measured"]["explanation"]["hottest_keys"].as_array().unwrap().clone();
        keys.iter().map(|it| format!("{} {}", it["key"], it["database"])).collect::<Vec<_>>()
    };
    assert_eq!(hottest(&node.address), [r#""secret" 5"#, r#""open" 5"#]);
    assert_eq!(hottest(&format!("redis://app:secret@{}", node.address)), [r#""open" 5"#]);
}
