//! Libraries of functions in a ring and a mirror.

use rustix::process::Signal;
use support::harness::{Reply, wait_until};

use crate::cli::targets::{Scratch, assert_says, at};
use crate::cluster::mirror_operations::{mirror, primary, roles};
use crate::cluster::moves::kill_and_wait;
use crate::cluster::nodes::Cluster;
use crate::node::functions::{
    assert_billing_works, assert_calls_leave_nothing_behind, assert_changes_hold_at_once,
    assert_rights_of_functions, load, load_billing,
};
use crate::node::programs::converse;

fn assert_all_nodes_agree(cluster: &Cluster) {
    assert_changes_hold_at_once(&cluster.nodes.iter().map(|node| node.address).collect::<Vec<_>>());
    assert_calls_leave_nothing_behind(&mut cluster.resp(1));
    assert_rights_of_functions(&mut cluster.resp(2));
}

/// Of four nodes, one is no replica of each cell of a library.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_node_of_a_ring_calls_the_present_functions_also_when_one_is_dead() {
    let mut cluster = Cluster::start(4);
    assert_all_nodes_agree(&cluster);
    let scratch = Scratch::new();
    assert_says(&at(&cluster.nodes[0], &["backup", &scratch.path("all"), "--accept-loss"]), 0, "3 libraries");
    converse(
        &mut cluster.resp(1),
        &[("FUNCTION FLUSH", "+OK"), ("FCALL balance 1 to", "-ERR Function not found")],
    );
    assert_says(&at(&cluster.nodes[2], &["restore", &scratch.path("all")]), 0, "3 libraries restored");
    kill_and_wait(&mut cluster, 0, 1);
    (1..4).for_each(|node| assert_billing_works(&mut cluster.resp(node)));
}

#[test]
fn calls_that_race_replacements_in_a_ring_never_return_to_an_earlier_library() {
    let cluster = Cluster::start_patient(3, 2);
    let replace =
        |number: usize| load(&mut cluster.resp(number % 3), "racing", "", &format!("return {number}"));
    replace(0);
    std::thread::scope(|scope| {
        for mut client in (0..3).map(|node| cluster.resp(node)) {
            scope.spawn(move || {
                let mut last = 0;
                wait_until("the last library is called", || {
                    let reply = client.call(&["FCALL", "racing", "1", "k"]);
                    assert!(
                        matches!(reply, Reply::Integer(number) if number >= last),
                        "{reply:?} after {last}"
                    );
                    last = if let Reply::Integer(number) = reply { number } else { last };
                    last == 30
                });
            });
        }
        (1..=30).for_each(replace);
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_that_saves_its_values_has_its_libraries_after_all_nodes_were_killed() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    load_billing(&mut cluster.resp(0));
    cluster.end(Signal::KILL, 0..cluster.nodes.len());
    let started: Vec<_> = std::thread::scope(|scope| {
        let cluster = &cluster;
        let starts = [0, 1, 2].map(|node| scope.spawn(move || cluster.start_node(node, 0, &[])));
        starts.into_iter().map(|start| start.join().unwrap()).collect()
    });
    cluster.nodes = started;
    wait_until("all serve", || (0..3).all(|node| cluster.state(node) == "active"));
    cluster.serves_again(1);
    assert_billing_works(&mut cluster.resp(1));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_next_primary_of_a_mirror_has_the_functions() {
    let mut cluster = mirror(3, &[]);
    assert_all_nodes_agree(&cluster);
    let [first, second, third] = roles(&cluster);
    kill_and_wait(&mut cluster, first, second);
    wait_until("another is the primary", || primary(&cluster, second) != first);
    for node in [second, third] {
        assert_billing_works(&mut cluster.resp(node));
        converse(&mut cluster.resp(node), &[("FCALL current 1 calls", "-ERR Function not found")]);
    }
}
