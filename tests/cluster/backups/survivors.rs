//! A cluster that has lost its majority: the procedure of the guide, and how the survivors' keys are merged.

use std::collections::BTreeMap;
use std::process::Command;

use annulus::backup::{CellOrigin, MemberOrigin, Merge};
use annulus::message::peer::{Cell, Content};
use annulus::message::topology::{NodeState, Topology};
use annulus::types::{KeyHash, NodeNumber, Stamp, Version, WallTime, WriterId};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_until};
use support::programs::{annulus_command, outcome};
use support::scratch::Scratch;

use super::{content, run};
use crate::cluster::nodes::{Cluster, name, topology};

const KEYS: usize = 300;

const DURABLE: [&str; 4] = ["--durability", "always", "--operation-timeout-ms", "8000"];

fn keys() -> impl Iterator<Item = (usize, String)> {
    (0..KEYS).map(|number| (number, format!("key:{number}")))
}

/// Writes every key to all of its replicas.
fn fill(cluster: &Cluster) {
    let mut client = cluster.resp(0);
    keys().for_each(|(_, key)| assert_eq!(client.call(&["AT", "all", "SET", &key, "old"]), Reply::ok()));
}

fn values(cluster: &Cluster) -> BTreeMap<String, String> {
    let text = |bytes| String::from_utf8(bytes).expect("text");
    content(cluster).into_iter().map(|(key, (value, _))| (text(key), text(value))).collect()
}

/// Whether the node of this place is a replica of a key.
fn holds(topology: &Topology, node: usize, key: &str) -> bool {
    let (number, _) = topology.nodes.iter().find(|(_, it)| it.name.text() == name(node)).expect("a member");
    topology.ring().preference_list(KeyHash::of(key.as_bytes(), topology.hash_seed).token()).contains(number)
}

/// Runs the command of the guide's procedure that begins with these words, with the first node of the cluster as n1.
#[track_caller]
fn as_in_the_guide(cluster: &Cluster, beginning: &str) -> (Option<i32>, String) {
    let (_, procedure) =
        include_str!("../../../docs/guide/backup.md").split_once("## When most").expect("it has the section");
    let line =
        procedure.lines().map(str::trim).find(|line| line.starts_with(beginning)).expect("it is there");
    let line = line
        .replace("/var/lib/annulus", "n1")
        .replace("n1.example:7400", &cluster.nodes[0].address.to_string());
    let script = format!("annulus() {{ \"$PROGRAM\" \"$@\"; }}; echo yes | {line}");
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).env("PROGRAM", env!("CARGO_BIN_EXE_annulus")).current_dir(&cluster.directory);
    outcome(&mut shell)
}

/// Starts the first node, which is a new cluster, and lets the second one join it with an empty directory.
fn start_anew(cluster: &mut Cluster) {
    cluster.restart(0);
    wait_until("it serves alone", || cluster.state(0) == "active");
    std::fs::remove_dir_all(cluster.directory.join(name(1))).expect("it is there");
    cluster.nodes[1] = cluster.start_node(1, 0, &["--join", &cluster.peer(0).to_string()]);
    wait_until("both own keys", || (0..2).all(|node| cluster.described(node, 1).get("state") == "active"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_rescues_the_newest_keys_of_two_durable_survivors_of_five() {
    let mut cluster = Cluster::start_with_options(5, &DURABLE);
    fill(&cluster);
    let before = topology(&cluster);
    // The node that will found the new cluster misses all that follows.
    cluster.end(Signal::KILL, [0]);
    let mut client = cluster.resp(1);
    for (number, key) in keys() {
        let changes: [&[&str]; 3] =
            [&["SET", &key, "new"], &["DEL", &key], &["SET", &key, "brief", "PX", "1"]];
        wait_until("it is changed", || !matches!(client.call(changes[number % 3]), Reply::Error(_)));
    }
    // Where all three replicas ran, the other two may have acknowledged a change without the second node.
    let is_unsure = |key: &str| holds(&before, 1, key) && !holds(&before, 0, key);
    cluster.end(Signal::KILL, 1..5);
    let mut copy = Command::new("sh");
    copy.args(["-c", "mkdir rescued && cp -R n1 n2 rescued"]).current_dir(&cluster.directory);
    assert!(copy.status().expect("it runs").success());
    for step in ["annulus inspect rescued/n1", "annulus inspect rescued/n2", "annulus cluster recover", "mv "]
    {
        let (code, said) = as_in_the_guide(&cluster, step);
        assert_eq!(code, Some(0), "{step}: {said}");
    }
    start_anew(&mut cluster);
    let (code, said) = as_in_the_guide(&cluster, "annulus restore rescued/");
    assert!(code == Some(5) && said.contains("keys are missing"), "{code:?}: {said}");
    let restored = values(&cluster);
    for (number, key) in keys() {
        let (found, changed) = (restored.get(&key).map(String::as_str), (number % 3 == 0).then_some("new"));
        let expected =
            if holds(&before, 1, &key) { changed } else { holds(&before, 0, &key).then_some("old") };
        assert!(
            found == expected || is_unsure(&key) && found == Some("old"),
            "{key}: {found:?}, not {expected:?}"
        );
    }
    assert!(said.starts_with(&format!("{} keys restored", restored.len())), "{said}");
}

#[test]
fn the_directory_of_a_stopped_node_is_later_than_a_copy_from_just_before_its_stop() {
    let mut cluster = Cluster::start_with_options(1, &DURABLE);
    fill(&cluster);
    cluster.nodes[0].signal(Signal::STOP);
    let copied = Command::new("cp").args(["-R", "n1", "copy"]).current_dir(&cluster.directory).status();
    assert!(copied.expect("it runs").success());
    cluster.nodes[0].signal(Signal::CONT);
    assert_eq!(cluster.nodes[0].end(Signal::TERM), Some(0));
    let target = Process::start(&[]);
    let mut restore = annulus_command(&format!("restore copy n1 --target {}", target.address));
    let (_, said) = outcome(restore.current_dir(&cluster.directory));
    assert!(said.contains("copy is outdated") && !said.contains("n1 is outdated"), "{said}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_guide_rescues_what_two_survivors_of_five_have_in_memory() {
    // The cluster gets a user, so a node joins it only with a secret.
    let files = Scratch::new();
    let secret = files.file("secret", "s".repeat(32));
    let options = ["--operation-timeout-ms", "8000", "--cluster-secret-file", &secret];
    let mut cluster = Cluster::start_with_options(5, &options);
    fill(&cluster);
    let mut client = cluster.resp(0);
    for (_, key) in keys().step_by(3) {
        assert_eq!(client.call(&["AT", "all", "SET", &key, "brief", "PX", "1"]), Reply::ok());
    }
    assert_eq!(client.call(&["ACL", "SETUSER", "narrow", "on", "nopass", "~key:1", "+@all"]), Reply::ok());
    wait_until("the user is known", || client.call(&["AUTH", "narrow", "any"]) == Reply::ok());
    assert!(client.call(&["CLUSTER", "CELLS", "0"]).error().starts_with("NOPERM"));
    let before = topology(&cluster);
    cluster.end(Signal::KILL, 2..5);
    let (code, said) = as_in_the_guide(&cluster, "annulus backup");
    assert!(
        code == Some(5) && said.contains("read n1, n2") && said.contains("keys are missing"),
        "{code:?}: {said}"
    );
    cluster.end(Signal::KILL, 0..2);
    assert_eq!(as_in_the_guide(&cluster, "annulus cluster recover").0, Some(0));
    start_anew(&mut cluster);
    let (code, said) = as_in_the_guide(&cluster, "annulus restore rescued.backup");
    assert!(
        code == Some(5) && said.contains(&format!("the cluster {:016x}", before.cluster.0)),
        "{code:?}: {said}"
    );
    let mut export = annulus_command("export rescued.rdb --for valkey9 --from rescued.backup");
    let (code, said) = outcome(export.current_dir(&cluster.directory));
    assert!(code == Some(5) && said.contains("no replica was left"), "{code:?}: {said}");
    let survives =
        |(number, key): &(usize, String)| number % 3 > 0 && (0..2).any(|node| holds(&before, node, key));
    assert_eq!(values(&cluster), keys().filter(survives).map(|(_, key)| (key, "old".into())).collect());
}

/// Restores the directories of these nodes into a standalone node, and returns that node's keys.
#[track_caller]
fn restored_keys(cluster: &Cluster, nodes: &[usize]) -> Reply {
    let target = Process::start(&[]);
    let paths = nodes.iter().map(|node| cluster.directory.join(name(*node)).display().to_string());
    let words: Vec<_> =
        ["restore".into(), format!("--target={}", target.address)].into_iter().chain(paths).collect();
    let (code, said) = run(&words.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(code, Some(0), "{said}");
    Client::connect(target.address).call(&["DBSIZE"])
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_flush_counts_if_a_survivor_has_missed_it_but_not_if_it_was_never_committed() {
    let mut cluster = Cluster::start_with_options(3, &DURABLE);
    fill(&cluster);
    cluster.end(Signal::KILL, [2]);
    let mut client = cluster.resp(0);
    wait_until("it is flushed", || client.call(&["FLUSHALL"]) == Reply::ok());
    wait_until("it serves", || client.call(&["SET", "after", "1"]) == Reply::ok());
    let leader = cluster.leader(0).expect("the flush had one");
    cluster.end(Signal::KILL, [1 - leader]);
    let mut client = cluster.resp(leader);
    client.send(&request(&["FLUSHALL"]));
    client.reply().error();
    cluster.end(Signal::KILL, [leader]);
    assert_eq!(restored_keys(&cluster, &[2]), Reply::Integer(KEYS as i64));
    for nodes in [[leader, 2], [2, 1 - leader], [0, 1]] {
        assert_eq!(restored_keys(&cluster, &nodes), Reply::Integer(1), "{nodes:?}");
    }
}

#[test]
fn a_key_of_an_outdated_node_counts_as_removed_only_if_an_up_to_date_replica_lacks_it() {
    let before = topology(&Cluster::start(3));
    let origin = |number, topology: &Topology| {
        let (committed, latest) = (topology.clone(), topology.clone());
        CellOrigin::Member(Box::new(MemberOrigin {
            number: NodeNumber(number),
            committed,
            latest,
            clock_bound: WallTime(0),
        }))
    };
    let cell = |stamp, value| Cell {
        version: Version { stamp: Stamp(stamp), writer: WriterId(1) },
        content: Content::string(value, None),
    };
    type Change = fn(&mut Topology);
    let changes: [(Change, bool); 4] = [
        (|_| {}, false),
        (|later| later.nodes.get_mut(&NodeNumber(1)).unwrap().state = NodeState::Revoked, true),
        (|later| later.nodes.get_mut(&NodeNumber(1)).unwrap().incarnation.0 += 10, true),
        (|later| _ = later.nodes.remove(&NodeNumber(1)), true),
    ];
    for (change, is_outdated) in changes {
        let mut later = before.clone();
        later.epoch.0 += 1;
        change(&mut later);
        for is_damaged in [false, true] {
            let mut merge = Merge::new(&[origin(1, &before), origin(2, &later)]).expect("one cluster");
            merge.add(0, b"only", cell(1, b"1"));
            merge.add(0, b"both", cell(3, b"newer"));
            merge.add(1, b"both", cell(2, b"older"));
            if is_damaged {
                merge.record_incomplete(1);
            }
            let mut values: Vec<_> =
                merge.finish(WallTime(0)).keys.into_iter().map(|key| key.value).collect();
            values.sort();
            assert_eq!(values, [&b"1"[..], b"newer"][usize::from(is_outdated && !is_damaged)..]);
        }
    }
    let other = Topology { hash_seed: !before.hash_seed, ..before.clone() };
    assert!(Merge::new(&[origin(1, &before), origin(2, &other)]).is_err());
}
