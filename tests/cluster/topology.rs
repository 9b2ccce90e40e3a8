//! Who belongs to the cluster and who leads it: joins, restarts, elections, replacements, and what is refused.

mod forming;
mod zones;

use std::process::Stdio;
use std::time::{Duration, Instant};

use annulus::message::control::{ChangeResponse, ControlMessage};
use annulus::types::NodeNumber;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, kill, wait_until};
use support::mocks::closed;
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::forged::Forger;
use crate::cluster::nodes::{Cluster, joining, name};

/// How long nobody may lead once a leader has gone: on a busy machine, and with a link that is noticed late.
const LEADERLESS_MAX: Duration = Duration::from_secs(5);

/// Starts a node that is to fail; returns its exit code and what it says.
fn fails(cluster: &Cluster, id: &str, directory: &str, more: &[&str]) -> (Option<i32>, String) {
    let directory = cluster.directory.join(directory);
    let mut command = annulus_command("node --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0");
    command.args(["--id", id, "--data-dir"]).arg(directory).args(more);
    let output = command.stdin(Stdio::null()).output().expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn when_the_leader_is_killed_another_leads_and_the_others_serve_on() {
    let mut cluster = Cluster::start_to_fail(3);
    let leader = cluster.leader(0).expect("a node leads");
    let term = cluster.resp(0).info("term");
    cluster.nodes[leader].end(Signal::KILL);
    let started = Instant::now();
    let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
    for &node in &others {
        assert!(cluster.serves_again(node) < Duration::from_secs(3), "no leader is needed to serve");
        wait_until("another leads", || cluster.leader(node).is_some_and(|other| other != leader));
    }
    println!("another led after {:?}", started.elapsed());
    assert!(started.elapsed() < LEADERLESS_MAX, "{:?}", started.elapsed());
    assert!(cluster.resp(others[0]).info("term") > term);
    wait_until("it is known to be dead", || cluster.described(others[0], leader).get("liveness") == "dead");
    cluster.restart(leader);
    wait_until("it is back", || cluster.described(others[0], leader).get("liveness") == "alive");
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over_first() {
    let mut cluster = Cluster::start_to_fail(3);
    let leader = cluster.leader(0).expect("a node leads");
    assert_eq!(cluster.nodes[leader].end(Signal::TERM), Some(0));
    let other = (leader + 1) % 3;
    // It knows already, or hears within a message's time: no election had to be waited for.
    let started = Instant::now();
    wait_until("another leads", || cluster.leader(other).is_some_and(|other| other != leader));
    println!("another was known to lead {:?} after the end", started.elapsed());
}

#[test]
fn a_node_keeps_its_number_and_gets_another_life() {
    let mut cluster = Cluster::start_to_fail(3);
    let before = cluster.described(0, 2);
    let epoch = cluster.resp(0).info("epoch");
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart_elsewhere(2);
    wait_until("its life is known", || {
        cluster.described(0, 2).number("incarnation") > before.number("incarnation")
    });
    let after = cluster.described(0, 2);
    assert_eq!(after.get("number"), before.get("number"));
    assert_ne!(after.get("peers"), before.get("peers"), "it listens elsewhere, and everybody knows");
    for node in 0..3 {
        wait_until("the epoch has risen", || cluster.resp(node).info("epoch") > epoch);
        wait_until("all are linked", || cluster.links(node) == 4);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_whose_nodes_were_all_killed_begins_again_empty_and_says_so() {
    let mut cluster = Cluster::start_to_fail(3);
    assert_eq!(cluster.resp(0).call(&["SET", "key", "value"]), Reply::ok());
    let id = cluster.resp(0).info_text("cluster_id");
    for node in &mut cluster.nodes {
        node.end(Signal::KILL);
    }
    // Not one after the other: each needs a majority to be let in again.
    (0..3).for_each(|node| cluster.restart(node));
    for node in 0..3 {
        wait_until("it is open", || cluster.state(node) == "active");
        cluster.serves_again(node);
    }
    let mut client = cluster.resp(1);
    assert!(client.info("losses") >= 1);
    assert_eq!(client.info_text("cluster_id"), id);
    assert_eq!(client.call(&["GET", "key"]), Reply::Null);
}

#[test]
fn five_nodes_do_without_two_voters() {
    let mut cluster = Cluster::start_to_fail(5);
    let leader = cluster.leader(0).expect("a node leads");
    for node in [leader, (leader + 1) % 5] {
        cluster.nodes[node].end(Signal::KILL);
    }
    let left = (leader + 2) % 5;
    wait_until("another leads", || cluster.leader(left).is_some_and(|other| other != leader));
    // Three of five nodes hold any key, and some keys were held by both that are gone: those wait.
    let mut client = cluster.resp(left);
    let served = (0..100).filter(|key| client.call(&["SET", &format!("key:{key}"), "v"]) == Reply::ok());
    assert!(served.count() > 30);
}

#[test]
fn a_setting_of_the_cluster_is_set_through_any_node_and_told_by_all() {
    let cluster = Cluster::start_to_fail(3);
    let follower = (cluster.leader(0).expect("a node leads") + 1) % 3;
    let name = "cluster-operation-timeout-ms";
    let error = cluster.resp(follower).call(&["CONFIG", "SET", name, "5"]).error();
    assert!(error.contains("between 10 and 60000"), "{error}");
    for value in ["1500", "700"] {
        assert_eq!(cluster.resp(follower).call(&["CONFIG", "SET", name, value]), Reply::ok());
        let expected = Reply::List(vec![Reply::bulk(name), Reply::bulk(value)]);
        for node in 0..3 {
            wait_until("it is set", || cluster.resp(node).call(&["CONFIG", "GET", name]) == expected);
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_name_is_one_nodes_until_that_one_is_dead_and_replaced() {
    let mut cluster = Cluster::start_to_fail(3);
    let seed = cluster.peer(0).to_string();
    let (code, said) = fails(&cluster, "n3", "other", &["--join", &seed]);
    assert_eq!(code, Some(2));
    assert!(said.contains("another node has the name n3") && said.contains("--replace"), "{said}");
    let (code, said) = fails(&cluster, "n9", "nine", &["--join", &seed, "--replace"]);
    assert!(code == Some(2) && said.contains("--confirm-stopped n9"), "{said}");
    let stopped = |name| ["--join", &seed, "--replace", "--confirm-stopped", name];
    let (code, said) = fails(&cluster, "n9", "nine", &stopped("n3"));
    assert!(code == Some(2) && said.contains("loses writes"), "{said}");
    let (code, said) = fails(&cluster, "n9", "nine", &stopped("n9"));
    assert!(code == Some(2) && said.contains("no node n9 to replace"), "{said}");
    cluster.nodes[2].end(Signal::KILL);
    std::fs::remove_dir_all(cluster.directory.join(name(2))).unwrap();
    // It waits until the one that it replaces is known to be dead.
    cluster.nodes[2] = cluster.start_node(2, 0, &stopped("n3"));
    wait_until("it has the other's place", || cluster.described(0, 2).number("number") == 4);
    wait_until("it has what the other had", || cluster.described(0, 2).get("state") == "active");
    wait_until("it votes", || cluster.described(0, 2).get("votes") == "1");
    // The one that has no place any more is told so, and not what keys are hashed with.
    assert_ne!(crate::cluster::nodes::topology(&cluster).hash_seed, 0);
    let mut removed = Forger::control(&cluster, 0, 3);
    let response = loop {
        removed.send_message(&ControlMessage::Gossip(Vec::new()));
        match removed.receive() {
            Some(ControlMessage::Response { response, .. }) => break response,
            Some(_) => {}
            None => panic!("its link is closed"),
        }
    };
    let ChangeResponse::Done(topology) = *response else { panic!("{response:?}") };
    assert_eq!((topology.hash_seed, topology.nodes.contains_key(&NodeNumber(3))), (0, false));
}

#[test]
fn metadata_are_one_nodes_and_one_processes() {
    let cluster = Cluster::start_to_fail(1);
    let (code, said) = fails(&cluster, "n1", "n1", &[]);
    assert!(code == Some(1) && said.contains("in use by another process"), "{said}");
    let mut cluster = cluster;
    cluster.nodes[0].end(Signal::KILL);
    let (code, said) = fails(&cluster, "n2", "n1", &[]);
    assert!(code == Some(2) && said.contains("are of the node n1"), "{said}");
    for copy in ["n1/metadata", "n1/metadata.copy"] {
        let path = cluster.directory.join(copy);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[40] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
    }
    let (code, said) = fails(&cluster, "n1", "n1", &[]);
    assert!(code == Some(2) && said.contains("it is damaged"), "{said}");
}

#[test]
fn a_node_that_is_to_join_waits_and_can_be_stopped_meanwhile() {
    let directory = Scratch::unused();
    let mut process = Process::launch(joining(closed(), &directory).stderr(Stdio::null()));
    wait_until("it has begun", || directory.join("lock").exists());
    assert_eq!(process.child.try_wait().unwrap(), None);
    assert_eq!(process.end(Signal::TERM), Some(0));
    assert!(!directory.join("metadata").exists(), "it made no cluster of its own");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_was_replaced_while_it_was_paused_ends() {
    let mut cluster = Cluster::start_to_fail(3);
    let seed = cluster.peer(0).to_string();
    let mut clients: Vec<Client> = (0..8).map(|_| cluster.resp(2)).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into())));
    let paused = cluster.nodes[2].child.id();
    kill(paused, Signal::STOP);
    wait_until("it is dead", || cluster.described(0, 2).get("liveness") == "dead");
    // The paused process has its metadata open, wherever they lie.
    std::fs::rename(cluster.directory.join(name(2)), cluster.directory.join("paused")).unwrap();
    let replaces = ["--join", &seed, "--replace", "--confirm-stopped", "n3"];
    let _instead = cluster.start_node(2, 100, &replaces);
    wait_until("another has its place", || {
        (0..2).all(|node| cluster.described(node, 2).get("number") == "4")
            && cluster.described(0, 2).get("state") == "active"
    });
    kill(paused, Signal::CONT);
    clients.iter_mut().for_each(|client| assert!(client.rest().is_empty()));
    cluster.logs(2, &["ERROR", "no place in its cluster any more"]);
    assert_eq!(cluster.nodes[2].exit().0, Some(2));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_survivor_of_two_nodes_is_recovered_with_a_replacement_of_the_other() {
    for (lost, both_died) in [(0, true), (1, true), (0, false)] {
        let mut cluster = Cluster::start_to_fail(2);
        assert_eq!(cluster.resp(0).call(&["SET", "key", "value"]), Reply::ok());
        let left = 1 - lost;
        for node in (0..2).filter(|node| both_died || *node == lost) {
            cluster.nodes[node].end(Signal::KILL);
        }
        std::fs::remove_dir_all(cluster.directory.join(name(lost))).unwrap();
        if both_died {
            cluster.restart(left);
        }
        let seed = cluster.peer(left).to_string();
        let replaces = ["--join", &seed, "--replace", "--confirm-stopped", &name(lost)];
        cluster.nodes[lost] = cluster.start_node(lost, 0, &replaces);
        for node in 0..2 {
            wait_until("it is open", || cluster.state(node) == "active");
            cluster.serves_again(node);
        }
        wait_until("both know each other", || {
            cluster.described(left, lost).get("state") == "active"
                && cluster.resp(left).info("losses") == u64::from(both_died)
        });
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_that_joined_and_died_keep_no_other_from_coming_back() {
    let mut cluster = Cluster::start_to_fail(3);
    for node in 3..6 {
        cluster.add(node, &[]);
        wait_until("it was let in", || cluster.resp(0).info_text(&format!("node_{}", name(node))).is_some());
        cluster.nodes[node].end(Signal::KILL);
    }
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("it takes part", || cluster.state(2) == "active");
    cluster.serves_again(2);
}

#[test]
fn settings_that_differ_between_nodes_are_told_with_the_status() {
    let mut cluster = Cluster::start(2);
    cluster.add(2, &["--connections-max", "100"]);
    let mut response = String::new();
    // A node is alive for the gossip before it answers the request for its report.
    wait_until("the status has the settings of the new node", || {
        let target = cluster.nodes[0].address.to_string();
        let output = annulus_command("cluster status --target").arg(target).output().unwrap();
        response = String::from_utf8(output.stdout).unwrap();
        response.contains("connections-max differs")
    });
    let line = response.lines().find(|line| line.starts_with("connections-max differs")).expect("it is told");
    assert!(
        line.contains("n1 ") && line.ends_with("n3 100") && !response.contains("workers differs"),
        "{response}"
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_user_made_through_one_node_is_known_to_all_and_outlives_the_leader() {
    let mut cluster = Cluster::start_to_fail(3);
    let mut admin = cluster.resp(0);
    assert_eq!(call(&mut admin, "ACL SETUSER app on >secret ~app:* +get +set"), Reply::ok());
    let is_limited = |cluster: &Cluster, node: usize| {
        let mut client = cluster.resp(node);
        // The node that was asked has the user at once, the others a moment later.
        wait_until("the user is known", || call(&mut client, "AUTH app secret") == Reply::ok());
        wait_until("it may write", || call(&mut client, "SET app:1 v") == Reply::ok());
        assert!(call(&mut client, "SET other v").error().starts_with("NOPERM"));
        assert!(call(&mut client, "AT one DBSIZE").error().starts_with("NOPERM"));
    };
    (0..3).for_each(|node| is_limited(&cluster, node));
    let leader = cluster.leader(0).expect("a node leads");
    cluster.nodes[leader].end(Signal::KILL);
    let other = (leader + 1) % 3;
    is_limited(&cluster, other);
    wait_until("another leads", || cluster.leader(other).is_some_and(|now| now != leader));
    let mut admin = cluster.resp(other);
    wait_until("users can be changed", || call(&mut admin, "ACL SETUSER app -set") == Reply::ok());
    // A node that starts anew has the users that it knew, and what changed meanwhile.
    cluster.restart(leader);
    let mut client = cluster.resp(leader);
    wait_until("it is back", || call(&mut client, "AUTH app secret") == Reply::ok());
    wait_until(
        "it knows the change",
        || matches!(call(&mut client, "SET app:1 v"), Reply::Error(text) if text.starts_with("NOPERM")),
    );
    assert_eq!(call(&mut admin, "ACL DELUSER app"), Reply::Integer(1));
    wait_until("it is disconnected", || client.next_reply().is_none());
}

/// The node learns of the deletion and of the new user at once.
#[test]
fn a_client_is_not_taken_for_a_new_user_of_the_same_name() {
    let cluster = Cluster::start_to_fail(3);
    let leader = cluster.leader(0).expect("a node leads");
    let [one, other] = [1, 2].map(|further| (leader + further) % 3);
    let mut admin = cluster.resp(leader);
    let create = "ACL SETUSER app on >secret +ping";
    assert_eq!(call(&mut admin, create), Reply::ok());
    let mut clients = [one, other].map(|node| cluster.resp(node));
    for client in &mut clients {
        wait_until("the user is known", || call(client, "AUTH app secret") == Reply::ok());
    }
    cluster.nodes[one].signal(Signal::STOP);
    assert_eq!(call(&mut admin, "ACL DELUSER app"), Reply::Integer(1));
    assert_eq!(call(&mut admin, create), Reply::ok());
    cluster.nodes[one].signal(Signal::CONT);
    for client in &mut clients {
        wait_until("it is disconnected", || !client.try_send(b"PING\r\n") || client.next_reply().is_none());
    }
}
