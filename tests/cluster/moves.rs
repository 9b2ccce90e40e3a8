//! Keys that move: to nodes that come, to more and to fewer replicas, while nodes are killed; and what is given up.

use annulus::types::{Stamp, WallTime};
use rustix::process::Signal;
use support::harness::{Client, Reply, kill, wait_until};
use support::programs::{annulus_command, outcome};

use crate::cluster::load::{judge, work_beside};
use crate::cluster::nodes::{Cluster, name, topology};

pub(crate) const KEYS: usize = 400;

/// Writes so many keys, with values of so many bytes.
pub(crate) fn fill(client: &mut Client, keys: usize, bytes: usize) {
    client.set_all((0..keys).map(|key| format!("key:{key}")), &[&"v".repeat(bytes)], 100);
}

/// Whether all of them are there, by what a node says.
pub(crate) fn assert_full(client: &mut Client, keys: usize, bytes: usize) {
    let value = "v".repeat(bytes);
    for key in 0..keys {
        assert_eq!(client.call(&["GET", &format!("key:{key}")]), Reply::bulk(&value), "key:{key}");
    }
}

/// Cells that a node has.
pub(crate) fn held(cluster: &Cluster, node: usize) -> i64 {
    cluster.resp(node).info("cells").cast_signed()
}

/// Runs `annulus cluster` through a node; returns whether it was done, and what was said.
pub(crate) fn operate(cluster: &Cluster, node: usize, arguments: &[&str]) -> (bool, String) {
    operate_at(&cluster.nodes[node].address.to_string(), arguments)
}

fn operate_at(target: &str, arguments: &[&str]) -> (bool, String) {
    let (code, said) = outcome(annulus_command("cluster").args(arguments).args(["--target", target]));
    (code == Some(0), said)
}

/// Kills a node, and waits until another takes it for dead.
pub(crate) fn kill_and_wait(cluster: &mut Cluster, node: usize, other: usize) {
    cluster.nodes[node].end(Signal::KILL);
    wait_until("it is dead", || cluster.described(other, node).get("liveness") == "dead");
}

/// Sets the replication factor; returns what is answered.
fn set_factor(cluster: &Cluster, node: usize, factor: &str, more: &[&str]) -> Reply {
    let told = [&["CONFIG", "SET", "cluster-replication-factor", factor], more].concat();
    cluster.resp(node).call(&told)
}

fn copies(cluster: &Cluster) -> i64 {
    (0..cluster.nodes.len()).map(|node| held(cluster, node)).sum()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn keys_move_to_a_node_that_comes_late() {
    let mut cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    cluster.add(3, &[]);
    wait_until("it owns keys", || cluster.state(3) == "active");
    assert!(held(&cluster, 3) > 200, "three of four nodes hold each key: {}", held(&cluster, 3));
    wait_until("what is not theirs is dropped", || copies(&cluster) == 3 * KEYS as i64);
    (0..4).for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
    wait_until("all know it", || (0..3).all(|node| cluster.described(node, 3).get("state") == "active"));
    assert_eq!(cluster.described(0, 3).get("votes"), "0", "four nodes have three voters");
    cluster.serves_again(3);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn replicas_become_more_as_nodes_come_and_fewer_or_more_as_is_said() {
    let mut cluster = Cluster::found();
    fill(&mut cluster.resp(0), KEYS, 5);
    for count in 2..=3 {
        cluster.add(count - 1, &[]);
        wait_until("it owns keys", || cluster.state(count - 1) == "active");
        assert_eq!(copies(&cluster), (count * KEYS) as i64, "each node holds each key");
    }
    cluster.nodes[0].end(Signal::KILL);
    wait_until("the others are linked", || cluster.links(1) == 2);
    assert_full(&mut cluster.resp(1), KEYS, 5);
    cluster.restart(0);
    wait_until("it is whole again", || cluster.state(0) == "active");
    wait_until("all are linked", || (0..3).all(|node| cluster.links(node) == 4));
    for factor in [2, 1, 3] {
        let mut client = cluster.resp(factor % 3);
        let told = ["CONFIG", "SET", "cluster-replication-factor", &factor.to_string()];
        assert_eq!(client.call(&told), Reply::ok());
        wait_until("each key has so many replicas", || copies(&cluster) == (factor * KEYS) as i64);
        (0..3).for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
    }
    let error = cluster.resp(0).call(&["CONFIG", "SET", "cluster-replication-factor", "10"]).error();
    assert!(error.contains("between 1 and 9"), "{error}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_joins_though_it_and_the_leader_are_killed_meanwhile() {
    const MANY: usize = 8000;
    const BYTES: usize = 8 << 10;
    let cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), MANY, BYTES);
    let leader = cluster.leader(0).expect("a node leads");
    let (stays, seed) = ((leader + 1) % 3, cluster.peer(leader).to_string());
    let state = || cluster.described(stays, 3).get("state").to_string();
    let mut processes = Vec::new();
    let served = work_beside(&cluster, &[stays], || {
        processes.push(cluster.start_node(3, 0, &["--join", &seed]));
        wait_until("keys begin to move to it", || state() == "joining");
        processes[0].end(Signal::KILL);
        wait_until("nothing moves to it", || state() == "unassigned");
        processes.push(cluster.start_node(3, 0, &[]));
        wait_until("keys begin to move to it again", || state() == "joining");
        processes[1].signal(Signal::STOP);
        wait_until("nothing moves to it", || state() == "unassigned");
        processes[1].signal(Signal::CONT);
        wait_until("keys begin to move to it once more", || state() == "joining");
        cluster.nodes[leader].signal(Signal::KILL);
        wait_until("it owns keys", || state() == "active");
        processes.push(cluster.start_node(leader, 0, &[]));
        let back = || cluster.described(stays, leader).get("state") == "active";
        wait_until("who led is whole again", back);
    });
    println!("{} done meanwhile, longest gap {:?}", served.done, served.longest_gap);
    assert!(served.done > 100);
    judge(&served.history);
    assert_full(&mut Client::connect(processes[1].address), MANY, BYTES);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_only_a_dead_node_has_is_given_up_when_somebody_says_so() {
    let mut cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss"]);
    assert!(!done && said.contains("no node is dead"), "{said}");
    let (done, said) = operate_at("127.0.0.1:1", &["recover", "--accept-loss"]);
    assert!(!done && said.contains("127.0.0.1:1 refused the connection"), "{said}");
    for node in &mut cluster.nodes[..3] {
        node.end(Signal::KILL);
    }
    (0..2).for_each(|node| cluster.restart(node));
    for node in 0..2 {
        wait_until("it is let in", || cluster.state(node) == "recovering");
        wait_until("the third is dead", || cluster.described(node, 2).get("liveness") == "dead");
    }
    assert!(cluster.resp(0).call(&["GET", "key:1"]).error().starts_with("UNAVAILABLE "));
    assert_eq!(cluster.state(0), "recovering", "it waits for the third");
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss"]);
    assert!(!done && said.contains("(n3) would be lost") && said.contains("--confirm-stopped n3"), "{said}");
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss", "--confirm-stopped", "n2"]);
    assert!(!done && said.contains("n2 is not a dead node"), "{said}");
    assert_eq!(cluster.state(0), "recovering", "nothing was given up");
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss", "--confirm-stopped", "n3"]);
    assert!(done, "{said}");
    for node in 0..2 {
        wait_until("it goes on without", || cluster.state(node) == "active");
    }
    cluster.serves_again(0);
    let mut client = cluster.resp(1);
    assert_eq!(client.call(&["GET", "key:1"]), Reply::Null);
    assert_eq!((client.info("losses"), client.info("greatest_loss_permille")), (1, 1000));
    cluster.logs(0, &["ERROR", "lost all data"]);
    cluster.logs(1, &["ERROR", "lost all data"]);
    assert_eq!(cluster.described(1, 2).get("state"), "revoked", "{}", name(2));
    cluster.restart(2);
    wait_until("it is back", || cluster.state(2) == "active");
}

#[test]
fn a_node_whose_data_was_given_up_gets_it_back_when_it_turns_out_to_be_alive() {
    let cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    cluster.nodes[2].signal(Signal::STOP);
    wait_until("it is taken for dead", || cluster.described(0, 2).get("liveness") == "dead");
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss", "--confirm-stopped", "n3"]);
    assert!(done, "{said}");
    wait_until("all know it", || (0..2).all(|node| cluster.described(node, 2).get("state") == "revoked"));
    assert_eq!(cluster.resp(1).call(&["SET", "key:1", "new"]), Reply::ok());
    cluster.nodes[2].signal(Signal::CONT);
    wait_until("it counts again", || (0..3).all(|node| cluster.described(node, 2).get("state") == "active"));
    assert_eq!(cluster.resp(2).call(&["GET", "key:1"]), Reply::bulk("new"));
    assert_eq!(cluster.resp(0).info("losses"), 0, "the others had everything");
    cluster.logs(2, &["WARN", "taken for dead"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_movement_waits_for_a_node_that_comes_back_without_its_data() {
    for factors in [&["1"][..], &["2", "1"]] {
        let mut cluster = Cluster::start_to_fail(3);
        fill(&mut cluster.resp(0), KEYS, 5);
        let (last, before) = factors.split_last().expect("there is one");
        for (factor, copies_each) in before.iter().zip([2]) {
            assert_eq!(set_factor(&cluster, 0, factor, &[]), Reply::ok());
            wait_until("each key has so many replicas", || copies(&cluster) == copies_each * KEYS as i64);
        }
        kill_and_wait(&mut cluster, 2, 0);
        wait_until("the leader knows", || {
            let error = set_factor(&cluster, 0, last, &[]).error();
            error.contains("dead or recovering: n3.") && error.contains("% of the keys")
        });
        assert_eq!(set_factor(&cluster, 0, last, &["FORCE"]), Reply::ok());
        wait_until("it waits", || {
            let (done, said) = operate(&cluster, 1, &["status"]);
            done && said.contains("n3 is dead: start it")
                && said.contains("to cancel: annulus cluster cancel")
        });
        cluster.restart(2);
        wait_until("each key has one replica", || {
            (0..3).all(|node| cluster.resp(node).info("pending_nodes") == 0)
                && cluster.state(2) == "active"
                && copies(&cluster) == KEYS as i64
        });
        (0..3).for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
        assert_eq!(cluster.resp(0).info("losses"), 0);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_movement_that_waits_ends_at_the_present_owners_when_the_factor_is_set_back() {
    let mut cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    kill_and_wait(&mut cluster, 2, 0);
    let (done, said) = operate(&cluster, 0, &["settings", "replication-factor", "1", "--force"]);
    assert!(done, "{said}");
    wait_until("it waits", || cluster.resp(0).info("pending_nodes") > 0);
    let error = (0..KEYS).map(|key| cluster.resp(0).call(&["GET", &format!("key:{key}")]));
    let unavailable = error.filter(|reply| matches!(reply, Reply::Error(_))).count();
    assert!((1..KEYS).contains(&unavailable), "what the third is to own alone: {unavailable}");
    let (done, said) = operate(&cluster, 1, &["settings", "replication-factor", "3"]);
    assert!(done && said.contains("replication-factor is 3"), "{said}");
    wait_until("nothing moves", || (0..2).all(|node| cluster.resp(node).info("pending_nodes") == 0));
    (0..2).for_each(|node| {
        wait_until("it is served again", || {
            cluster.resp(node).call(&["GET", "key:1"]) == Reply::bulk("v".repeat(5))
        });
        assert_full(&mut cluster.resp(node), KEYS, 5);
    });
    cluster.restart(2);
    wait_until("it is back", || cluster.state(2) == "active");
    assert_full(&mut cluster.resp(2), KEYS, 5);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_bound_what_was_streamed_to_them_when_a_movement_is_called_off() {
    let mut cluster = Cluster::start_to_fail(5);
    fill(&mut cluster.resp(0), KEYS, 5);
    (3..5).for_each(|node| kill_and_wait(&mut cluster, node, 0));
    assert_eq!(set_factor(&cluster, 0, "1", &["FORCE"]), Reply::ok());
    // Of some keys, one of the others alone has a copy: none of them can get all that it is to own.
    wait_until("it waits", || cluster.resp(0).info("pending_nodes") >= 3);
    assert_eq!(set_factor(&cluster, 0, "3", &[]), Reply::ok());
    wait_until("nothing moves", || (0..3).all(|node| cluster.resp(node).info("pending_nodes") == 0));
    wait_until("each tells up to when it may hold streamed cells", || {
        let known = topology(&cluster);
        let until = |node: usize| known.node_named(&name(node).parse().unwrap()).unwrap().1.streamed_until;
        (0..3).all(|node| (WallTime(1)..Stamp(u64::MAX).wall()).contains(&until(node)))
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_order_that_a_leader_cannot_confirm_is_told_to_be_unknown() {
    let cluster = Cluster::start_to_fail(3);
    let mut tried = 0;
    wait_until("a leader has taken an order that it cannot confirm", || {
        let Some(leader) = (0..3).find(|&node| cluster.leader(node) == Some(node)) else { return false };
        let others = || (0..3).filter(|node| *node != leader).map(|node| cluster.nodes[node].child.id());
        others().for_each(|other| kill(other, Signal::STOP));
        tried += 1;
        let milliseconds = (700 + tried).to_string();
        let told =
            cluster.resp(leader).call(&["CONFIG", "SET", "cluster-operation-timeout-ms", &milliseconds]);
        others().for_each(|other| kill(other, Signal::CONT));
        let error = told.error();
        // It may have ceased to lead before it was asked.
        assert!(error.starts_with("TIMEOUT ") || error.contains("nothing was changed: no leader"), "{error}");
        error.starts_with("TIMEOUT ")
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn without_a_leader_nothing_is_set_or_given_up_and_nothing_happens_later() {
    let mut cluster = Cluster::start_to_fail(3);
    for node in &mut cluster.nodes[..2] {
        node.end(Signal::KILL);
    }
    wait_until("the others are dead", || {
        (0..2).all(|node| cluster.described(2, node).get("liveness") == "dead") && cluster.leader(2).is_none()
    });
    let (done, said) = operate(&cluster, 2, &["settings", "operation-timeout-ms", "700"]);
    assert!(!done && said.contains("nothing was changed: no leader can be reached"), "{said}");
    assert!(said.contains("n1, n2, n3"), "those have to run: {said}");
    let stopped = ["recover", "--accept-loss", "--confirm-stopped", "n1", "n2"];
    let (done, said) = operate(&cluster, 2, &stopped);
    assert!(!done && said.contains("nothing was changed: no leader can be reached"), "{said}");
    (0..2).for_each(|node| cluster.restart(node));
    (0..2).for_each(|node| wait_until("it is back", || cluster.state(node) == "active"));
    let settings = cluster.resp(2).call(&["CONFIG", "GET", "cluster-operation-timeout-ms"]);
    assert_eq!(settings, Reply::List(vec![Reply::bulk("cluster-operation-timeout-ms"), Reply::bulk("1000")]));
}

/// Makes a stopped node a new cluster; returns whether it was done, and what was said.
pub(crate) fn force_new_cluster(cluster: &Cluster, node: usize, more: &[&str]) -> (bool, String) {
    let mut command = annulus_command("cluster recover --force-new-cluster --data-dir");
    let (code, said) = outcome(command.arg(cluster.directory.join(name(node))).args(more));
    (code == Some(0), said)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_last_of_three_makes_a_new_cluster_which_others_join_anew_and_old_ones_do_not() {
    let mut cluster = Cluster::start_to_fail(3);
    fill(&mut cluster.resp(0), KEYS, 5);
    assert_eq!(cluster.resp(0).call(&["CONFIG", "SET", "cluster-operation-timeout-ms", "700"]), Reply::ok());
    let timeout = |cluster: &Cluster, node| cluster.resp(node).info("operation_timeout_ms");
    wait_until("it is known", || timeout(&cluster, 2) == 700);
    let id = |cluster: &Cluster, node: usize| cluster.resp(node).info_text("cluster_id");
    let before = id(&cluster, 2);
    let (done, said) = force_new_cluster(&cluster, 2, &["--yes"]);
    assert!(!done && said.contains("in use by another process"), "{said}");
    for node in &mut cluster.nodes[..3] {
        node.end(Signal::KILL);
    }
    let (done, said) = force_new_cluster(&cluster, 2, &[]);
    assert!(!done && said.contains("Keys are lost") && said.contains("nothing was changed"), "{said}");
    let (done, said) = force_new_cluster(&cluster, 2, &["--yes"]);
    assert!(done && said.contains("n3 is the only member of the new cluster"), "{said}");
    cluster.restart(2);
    wait_until("it serves alone", || cluster.state(2) == "active");
    cluster.serves_again(2);
    let mut client = cluster.resp(2);
    assert_eq!(client.call(&["GET", "key:1"]), Reply::Null);
    // The data of the others and its own were lost in one event.
    assert_eq!((client.info("losses"), client.info("greatest_loss_permille")), (1, 1000));
    assert_eq!((client.info("nodes"), timeout(&cluster, 2)), (1, 700));
    assert_ne!(id(&cluster, 2), before);

    // With its old metadata a node stays apart.
    cluster.restart(0);
    cluster.logs(0, &["another cluster"]);
    assert_eq!((id(&cluster, 0), cluster.resp(2).info("nodes")), (before, 1));
    cluster.nodes[0].end(Signal::KILL);
    let seed = cluster.peer(2).to_string();
    for node in 0..2 {
        std::fs::remove_dir_all(cluster.directory.join(name(node))).expect("it is there");
        cluster.nodes[node] = cluster.start_node(node, 0, &["--join", &seed]);
        wait_until("it owns keys", || cluster.state(node) == "active");
    }
    assert_eq!(id(&cluster, 0), id(&cluster, 2));
    fill(&mut cluster.resp(0), KEYS, 5);
    wait_until("each node holds each key", || (0..3).all(|node| held(&cluster, node) >= KEYS as i64));
    assert_full(&mut cluster.resp(1), KEYS, 5);
}
