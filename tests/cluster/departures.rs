//! Nodes that leave, are removed or get another share of the keys, while clients work and nodes are killed.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use annulus::client::Operations;
use annulus::message::description::{Cluster as Description, ClusterNode};
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Process, Reply, StopOnDrop, wait_until};

use crate::cluster::load::{judge, work_beside};
use crate::cluster::moves::{KEYS, assert_full, fill, kill_and_wait, operate};
use crate::cluster::nodes::{Cluster, name};

/// The cluster as a node describes it.
fn known(cluster: &Cluster, node: usize) -> Description {
    cluster.native(node, Level::Quorum).cluster().expect("it answers").expect("it belongs to a cluster")
}

/// Asks a node to write and to read, each key once, until `stop`; returns the number of requests. None may fail.
fn ask_once_each(cluster: &Cluster, node: usize, stop: &AtomicBool) -> usize {
    let mut client = cluster.resp(node);
    let mut count = 0;
    while !stop.load(Ordering::Relaxed) {
        let (key, value) = (format!("once:{}", count % 100), count.to_string());
        let begun = Instant::now();
        for (request, reply) in
            [(&["SET", &key, &value][..], Reply::ok()), (&["GET", &key], Reply::bulk(&value))]
        {
            assert_eq!(client.call(request), reply, "{request:?}, {:?} after the SET began", begun.elapsed());
        }
        count += 1;
    }
    count
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn nodes_leave_are_removed_and_get_other_weights_while_no_request_fails() {
    let mut cluster = Cluster::start(4);
    fill(&mut cluster.resp(0), KEYS, 5);
    wait_until("all own keys", || (0..4).all(|node| cluster.state(node) == "active"));
    let leader = cluster.leader(0).expect("a node leads");
    let others: Vec<usize> = (0..4).filter(|node| *node != leader).collect();
    let [stays, weighed, dies] = others[..] else { panic!("three others") };
    let gone = |node: usize| known(&cluster, stays).nodes.iter().all(|known| known.name != name(node));
    let done = |arguments: &[&str]| {
        let (done, said) = operate(&cluster, stays, arguments);
        assert!(done, "{said}");
        said
    };
    let stop = AtomicBool::new(false);
    let asked = std::thread::scope(|scope| {
        let stops = StopOnDrop(&stop);
        let client = scope.spawn(|| ask_once_each(&cluster, stays, &stop));
        // The only node of a zone has a replica of every key.
        done(&["zone", &name(weighed), "other"]);
        wait_until("it is in another zone", || {
            known(&cluster, stays).nodes.iter().any(|node| node.zone == "other")
        });
        assert!(cluster.resp(weighed).info("cells") >= KEYS as u64);
        let said = done(&["plan", "leave", &name(leader)]);
        assert!(
            said.contains(&format!("{} would receive", name(stays)))
                && said.contains("0.0% of the keys would be")
        );
        done(&["leave", &name(leader)]);
        wait_until("it has left", || gone(leader));
        done(&["weight", &name(weighed), "200"]);
        let weighs = |node: &ClusterNode| node.name == name(weighed) && node.virtual_nodes == 200;
        wait_until("it has another weight", || known(&cluster, stays).nodes.iter().any(weighs));
        done(&["rebalance"]);
        wait_until("all weigh the same", || !known(&cluster, stays).nodes.iter().any(weighs));
        assert!(done(&["rebalance"]).contains("nothing moves"));
        drop(stops);
        client.join().expect("no request fails")
    });
    println!("{asked} requests meanwhile");
    assert_eq!(cluster.nodes[leader].exit().0, Some(0));
    cluster.logs(leader, &["INFO", "this node has left its cluster"]);
    kill_and_wait(&mut cluster, dies, stays);
    let (refused, said) = operate(&cluster, stays, &["leave", &name(dies)]);
    assert!(!refused && said.contains("is dead"), "{said}");
    let replace = |node| operate(&cluster, stays, &["replace", &name(node)]).1;
    assert!(
        replace(dies).contains(&format!("--replace --confirm-stopped {}", name(dies)))
            && replace(stays).contains("is not dead")
    );
    let (done, said) = operate(&cluster, stays, &["remove", &name(dies)]);
    assert!(done, "{said}");
    wait_until("it is removed", || known(&cluster, stays).nodes.len() == 2);
    [stays, weighed].into_iter().for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
    assert_eq!(cluster.resp(stays).info("losses"), 0);
}

/// Starts a node again that must not run; returns the last line of its log.
fn refuses_to_run(cluster: &Cluster, node: usize) -> String {
    assert_eq!(Process::launch(cluster.command(node, 0, &[]).stdout(Stdio::null())).exit().0, Some(2));
    cluster.log(node).lines().last().expect("it says why").to_owned()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_has_left_or_was_removed_ends_when_it_is_started_again_and_says_why() {
    let mut cluster = Cluster::start_with_options(6, &["--virtual-nodes", "16"]);
    let done = |cluster: &Cluster, arguments: &[&str]| {
        wait_until("the change is accepted", || operate(cluster, 0, arguments).0);
    };
    // One of the two that go has no vote, so it calls no election that others would answer.
    let learner = (1..6).find(|&node| cluster.described(0, node).get("votes") == "0").expect("five vote");
    let leaves = learner % 5 + 1;
    kill_and_wait(&mut cluster, learner, 0);
    done(&cluster, &["remove", &name(learner)]);
    wait_until("it is removed", || known(&cluster, 0).nodes.len() == 5);
    done(&cluster, &["leave", &name(leaves)]);
    assert_eq!(cluster.nodes[leaves].exit().0, Some(0));
    assert!(refuses_to_run(&cluster, learner).contains("no place in its cluster any more"));
    // A node that has left earlier, under a release that wrote no mark, is told by the others.
    let mark = cluster.directory.join(name(leaves)).join("ended");
    let written = std::fs::read_to_string(&mark).expect("it is marked");
    let id = crate::cluster::nodes::topology(&cluster).cluster.0;
    assert!(written.starts_with(&format!("1 {id:016x} ")) && written.ends_with(" left\n"), "{written}");
    std::fs::remove_file(&mark).unwrap();
    assert!(refuses_to_run(&cluster, leaves).contains("no place in its cluster any more"));
    std::fs::write(&mark, written).unwrap();
    cluster.nodes.iter_mut().for_each(|node| _ = node.child.kill());
    assert!(refuses_to_run(&cluster, leaves).contains("has left its cluster"));
    assert!(refuses_to_run(&cluster, learner).contains("no place in its cluster any more"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_stays_dead_is_removed_by_the_leader_if_enough_others_are_left() {
    let mut cluster = Cluster::start_with_options(4, &["--remove-dead-after", "2"]);
    fill(&mut cluster.resp(0), KEYS, 5);
    wait_until("all own keys", || (0..4).all(|node| cluster.state(node) == "active"));
    kill_and_wait(&mut cluster, 3, 0);
    wait_until("it is removed", || (0..3).all(|node| known(&cluster, node).nodes.len() == 3));
    (0..3).for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
    assert_eq!(cluster.resp(0).info("losses"), 0);
}

#[test]
fn nodes_with_most_replicas_of_some_keys_are_removed_by_the_commands_that_the_refusal_names() {
    let mut cluster = Cluster::start_to_fail(5);
    fill(&mut cluster.resp(0), KEYS, 5);
    wait_until("all own keys", || (0..5).all(|node| cluster.state(node) == "active"));
    (3..5).for_each(|node| kill_and_wait(&mut cluster, node, 0));
    let dead = |node: usize, gone: usize| cluster.described(node, gone).get("liveness") == "dead";
    wait_until("all know it", || (0..3).all(|node| dead(node, 3) && dead(node, 4)));
    let remove = ["remove", "n4", "n5"];
    let (done, said) = operate(&cluster, 0, &remove);
    assert!(!done && !said.contains("annulus cluster remove"), "it advises what it has refused: {said}");
    assert!(said.contains("annulus cluster recover --accept-loss --confirm-stopped n4 n5`"), "{said}");
    let (done, said) = operate(&cluster, 0, &["recover", "--accept-loss", "--confirm-stopped", "n4", "n5"]);
    assert!(done, "{said}");
    wait_until("their removal is accepted", || operate(&cluster, 0, &remove).0);
    wait_until("they are removed", || (0..3).all(|node| known(&cluster, node).nodes.len() == 3));
    (0..3).for_each(|node| assert_full(&mut cluster.resp(node), KEYS, 5));
    assert_eq!(cluster.resp(0).info("losses"), 1);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_leaves_though_the_leader_is_killed_meanwhile_and_stays_if_that_is_cancelled() {
    const MANY: usize = 4000;
    const BYTES: usize = 8 << 10;
    let cluster = Cluster::start_to_fail(4);
    fill(&mut cluster.resp(0), MANY, BYTES);
    wait_until("all own keys", || (0..4).all(|node| cluster.state(node) == "active"));
    let leader = cluster.leader(0).expect("a node leads");
    let (stays, leaves) = ((leader + 1) % 4, (leader + 2) % 4);
    let done = |arguments: &[&str]| {
        let (done, said) = operate(&cluster, stays, arguments);
        assert!(done, "{said}");
        said
    };
    done(&["pause"]);
    let (refused, said) = operate(&cluster, stays, &["leave", &name(leaves)]);
    assert!(!refused && said.contains("annulus cluster resume"), "{said}");
    done(&["resume"]);
    let mut restarted = None;
    let served = work_beside(&cluster, &[stays], || {
        done(&["leave", &name(leaves)]);
        done(&["pause"]);
        let (refused, said) = operate(&cluster, stays, &["weight", &name(stays), "9"]);
        assert!(!refused && said.contains("one change runs at a time"), "{said}");
        assert!(done(&["status"]).contains("rebalances are paused"));
        done(&["cancel"]);
        wait_until("nothing moves", || cluster.resp(stays).info("pending_nodes") == 0);
        assert_eq!(cluster.state(leaves), "active");
        done(&["resume"]);
        done(&["leave", &name(leaves)]);
        cluster.nodes[leader].signal(Signal::KILL);
        wait_until("it is dead", || cluster.described(stays, leader).get("liveness") == "dead");
        restarted = Some(cluster.start_node(leader, 0, &[]));
        wait_until("the other has left", || known(&cluster, stays).nodes.len() == 3);
        let back = || cluster.described(stays, leader).get("state") == "active";
        wait_until("who led is whole again", back);
    });
    println!("{} done meanwhile, longest gap {:?}", served.done, served.longest_gap);
    judge(&served.history);
    assert_full(&mut cluster.resp(stays), MANY, BYTES);
}
