//! `--cluster` while slots move and shards come and go, and with a server that takes keys of any slots.

use annulus_testbed::free_addresses;
use annulus_tools::report::Report;
use annulus_tools::servers::{Probe, Servers, Setup};
use rustix::process::Signal;
use support::harness::{kill, program, wait_until};
use support::needs::Need;
use support::programs::spawn_piped;

use crate::load::keeping_going::run;
use crate::load::processes::{complaint, load, load_command, report};
use crate::load::programs::{cluster_node, two_shards};

fn ask(node: &Servers, line: &str) -> String {
    node.ask(0, &line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn key_count(node: &Servers) -> u64 {
    ask(node, "DBSIZE").parse().unwrap()
}

/// Two shards, and a third node without slots.
fn growing() -> [Servers; 3] {
    let [first, second] = two_shards();
    let bus = free_addresses(1).unwrap()[0].port().to_string();
    let third = cluster_node(&bus);
    for shard in [&first, &second] {
        ask(shard, &format!("CLUSTER MEET 127.0.0.1 {} {bus}", third.address(0).port()));
    }
    let nodes = [first, second, third];
    wait_until("all know each other", || {
        let knows = |it: &Servers| ask(it, "CLUSTER NODES").matches("master").count() == 3;
        nodes.iter().all(|it| knows(it) && ask(it, "CLUSTER INFO").contains("state:ok"))
    });
    nodes
}

/// Leaves the slot of `key` half-way between two nodes.
fn begin_to_move(key: &str, from: &Servers, to: &Servers) {
    let slot = ask(from, &format!("CLUSTER KEYSLOT {key}"));
    ask(to, &format!("CLUSTER SETSLOT {slot} IMPORTING {}", ask(from, "CLUSTER MYID")));
    ask(from, &format!("CLUSTER SETSLOT {slot} MIGRATING {}", ask(to, "CLUSTER MYID")));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn requests_follow_a_slot_that_is_moving_and_run_once() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [first, second, third] = growing();
    let target = first.address(0).to_string();
    let usual = ["--cluster", "--requests", "50", "--connections", "4", "-P", "3", "--reply-timeout", "10m"];
    // The tag `3` belongs to the first shard.
    ask(&first, "SET {3}old 0");
    begin_to_move("3", &first, &third);
    let commands = [
        "INCR {3}new",
        "INCR {3}old ; INCR {3}new",
        "MULTI ; INCR {3}new ; INCR {3}new ; EXEC ; INCR {3}old",
    ];
    for command in commands {
        let output = load(&target, &[&usual[..], &["--command", command]].concat());
        assert!(output.status.success() && report(&output)["measured"]["operations"] == 50, "{output:?}");
    }
    let counted = third.connect(0).unwrap().call(&[vec!["ASKING"], vec!["GET", "{3}new"]]).unwrap();
    assert_eq!((ask(&first, "GET {3}old").as_str(), counted[1].text()), ("100", "200"));

    let mut both = load_command(&target, "");
    let both = spawn_piped(both.args(usual).args(["--command", "MGET {3}old {3}new"]));
    wait_until("it is told to try again", || ask(&first, "INFO errorstats").contains("TRYAGAIN"));
    ask(&first, &format!("MIGRATE 127.0.0.1 {} {{3}}old 0 60000", third.address(0).port()));
    let output = both.wait_with_output().unwrap();
    assert!(output.status.success() && report(&output)["measured"]["hits"] == 50, "{output:?}");

    for key in (0..8).step_by(2).map(|number| format!("key:{number:012}")) {
        let is_of_first = ask(&first, &format!("CLUSTER KEYSLOT {key}")).parse::<u16>().unwrap() < 8192;
        begin_to_move(&key, if is_of_first { &first } else { &second }, &third);
    }
    let line = "--cluster --verify --keys 8 --connections 4 -P 4 --mix get=1,set=1,rmw=1 --requests 400";
    let (code, report, said) = run(&target, &format!("{line} --reply-timeout 10m"));
    let found = report.verification.unwrap();
    assert!(code == 0 && found.unacknowledged == 0 && found.reads > 0, "{said} {found:?}");
    assert_eq!(key_count(&third), 2 + 4);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_grows_and_shrinks_without_an_error_or_a_loss() {
    if !Need::Valkey.is_met() {
        return;
    }
    let [mut first, second, third] = growing();
    let target = first.address(0).to_string();
    let usual =
        "--cluster --verify --mix insert=1 --duration 1h --connections 8 --reply-timeout 10m --rate 300";
    let mut load = spawn_piped(&mut load_command(&target, &format!("{usual} --threads 2")));
    let mut wait_for_writes = |node: &Servers| {
        let before = key_count(node);
        wait_until("the load writes", || load.try_wait().unwrap().is_some() || key_count(node) > before + 30);
    };
    wait_for_writes(&first);
    ask(&first, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 8191 NODE {}", ask(&third, "CLUSTER MYID")));
    wait_until("the first shard is left", || !ask(&first, "CLIENT LIST TYPE normal").contains("cmd=set"));
    first.kill(0).unwrap();
    wait_for_writes(&third);
    wait_for_writes(&second);
    kill(load.id(), Signal::INT);
    let report: Report = serde_json::from_slice(&load.wait_with_output().unwrap().stdout).unwrap();
    let phase = report.measured.unwrap();
    assert!(report.losses.is_empty() && phase.errors == 0 && phase.shard_outages.is_empty(), "{phase:?}");
    assert!(phase.by_target[2].name == third.address(0).to_string() && phase.by_target[2].stored > 0);
    assert!(!report.verification.unwrap().fails());
}

#[test]
fn keys_of_several_slots_are_refused_only_for_a_server_that_refuses_them() {
    let commands = ["MULTI ; DECR a:{key} ; INCR b:{same-key} ; EXEC", "MGET a:{key} b:{key}"];
    let run = |node: &Servers, command| {
        let usual = ["--cluster", "--requests", "9", "--connections", "3", "--reply-timeout", "10m"];
        load(&node.address(0).to_string(), &[&usual[..], &["--command", command]].concat())
    };
    let options = ["--redis-mode", "cluster", "--operation-timeout-ms", "60000"];
    let ring = Setup::annulus(program("annulus"), 3).with(&options).start().unwrap();
    for command in commands {
        let output = run(&ring, command);
        assert!(output.status.success(), "{output:?}");
    }
    if Need::Valkey.is_met() {
        let shards = two_shards();
        for output in commands.map(|command| run(&shards[0], command)) {
            assert!(output.status.code() == Some(2) && complaint(&output).contains("one tag"), "{output:?}");
        }
    }
}
