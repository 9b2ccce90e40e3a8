//! Changes of the ring that the death of another node interrupts, and the removal of nodes whose data is lost.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::config::LEAVE_LASTS_MIN;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, fill, has_all_keys, keys, saving};
use crate::machines::clients::Clients;
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::connection::Connection;
use crate::machines::faults::{Fault, Faults, cuts_off, set_cut};
use crate::machines::operator;

/// While clients work, one node changes the ring, and the leader or another node is killed at some moment of that.
fn interrupt(cluster: &Rc<Cluster>, change: Fault) -> Verdict {
    let (clients, faults) = (Clients::start(cluster, false), Faults::default());
    cluster.sleep_ms(600);
    let (leader, epoch) =
        cluster.describe(0).map(|it| (it.leader, it.epoch)).ok_or("a node does not answer")?;
    let leader = (0..4).find(|node| Some(name(*node)) == leader).ok_or("there is no leader")?;
    let (own, victim) = (Rc::clone(&clients), (leader + 2 * fastrand::usize(..2)) % 4);
    let verdicts = cluster.at_once(2, move |cluster, place| {
        if place == 0 {
            return faults.inject(cluster, Some(&own), change, (leader + 1) % 4);
        }
        let has_begun = || cluster.describe(victim).is_some_and(|it| it.epoch > epoch);
        // A change may be refused or cancelled.
        (0..500).take_while(|_| !has_begun()).for_each(|_| cluster.sleep_ms(10));
        cluster.sleep_ms(fastrand::u64(..1 << fastrand::u32(..10)));
        faults.inject(cluster, Some(&own), Fault::Kill, victim)
    });
    verdicts.into_iter().collect::<Verdict<Vec<bool>>>()?;
    operator::heal(cluster)?;
    clients.stop();
    ensure(cluster.describe(victim).is_some_and(|described| described.losses == 0), "a loss was declared")?;
    clients.judge().map(drop)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_change_of_the_ring_ends_though_a_node_dies_meanwhile() {
    let layout = || Layout { nodes: 4, ..saving(Durability::Always) };
    Scenario(layout(), |cluster| interrupt(cluster, Fault::Leave)).holds();
    Scenario(layout(), |cluster| interrupt(cluster, Fault::Removal)).holds();
    Scenario(layout(), |cluster| interrupt(cluster, Fault::Weight)).holds();
    Scenario(layout(), |cluster| interrupt(cluster, Fault::Replacement)).holds();
}

/// Two of five nodes are gone for good, so that some keys have one replica left.
fn remove_two_dead_nodes(cluster: &Rc<Cluster>) -> Verdict {
    fill(cluster, 0, &["AT", "ALL", "SET"])?;
    (3..5).for_each(|node| cluster.cut_power(node));
    cluster.sleep_ms(5_000);
    let remove = || operator::order(cluster, &["CLUSTER", "REMOVE", "n3", "n4"]);
    ensure(!remove(), "keys move although some have one source")?;
    ensure(operator::accept_loss(cluster, &[3, 4]) && remove(), "the nodes cannot be removed")?;
    cluster.wait_until("the nodes are gone", || cluster.describe(0).is_some_and(|it| it.nodes.len() == 3))?;
    ensure(cluster.describe(0).is_some_and(|it| it.losses == 1), "the possible loss is not counted")?;
    keys().try_for_each(|key| {
        ensure(cluster.served(0, &["AT", "ALL", "GET", &key])? == Reply::bulk("v"), "a key is lost")
    })
}

#[test]
fn two_of_three_replicas_that_are_gone_for_good_are_removed_once_their_loss_is_accepted() {
    Scenario(Layout { nodes: 5, ..Layout::default() }, remove_two_dead_nodes).holds();
}

#[test]
fn two_nodes_that_lose_their_memory_together_count_a_loss_and_serve_again() {
    let restart_two = |cluster: &Rc<Cluster>| {
        fill(cluster, 0, &["AT", "ALL", "SET"])?;
        (1..3).for_each(|node| cluster.start(node));
        cluster.wait_until_healthy()?;
        ensure(cluster.describe(0).is_some_and(|it| it.losses > 0), "the possible loss is not counted")?;
        has_all_keys(cluster, 1, "a key is lost")
    };
    Scenario(Layout::default(), restart_two).holds();
}

#[test]
fn a_node_that_was_removed_while_it_took_all_others_for_dead_learns_that_and_ends() {
    let remove_behind_its_back = |cluster: &Rc<Cluster>| {
        set_cut(cluster, true, cuts_off(3));
        cluster.sleep_ms(6_000);
        cluster.served(0, &["CLUSTER", "REMOVE", "n3"])?;
        cluster.wait_until("the node is removed", || {
            cluster.describe(0).is_some_and(|it| it.nodes.len() == 3)
        })?;
        set_cut(cluster, false, cuts_off(3));
        cluster.wait_until("the node has ended", || cluster.ending(3).is_some())
    };
    Scenario(Layout { nodes: 4, ..Layout::default() }, remove_behind_its_back).holds();
}

/// A voter dies, and the leave of another one ends before that is known.
fn leave_beside_a_dead_voter(cluster: &Rc<Cluster>) -> Verdict {
    cluster.sleep_ms(1_000);
    let described = cluster.describe(0).ok_or("a node does not answer")?;
    let follows = |node: &usize| described.leader != Some(name(*node));
    let votes = |node: &usize| described.nodes.iter().any(|it| it.votes && it.name == name(*node));
    let [dead, leaving] = (0..4).filter(follows).filter(votes).collect::<Vec<_>>()[..] else {
        panic!("three vote")
    };
    let staying = (0..4).find(|node| !follows(node)).expect("one leads");
    // The leader needs this disk to commit a report, so the next one arrives before that.
    cluster.machine(leaving, |machine| machine.disk.sync_time = Duration::from_millis(30));
    cluster.call(staying, &["CLUSTER", "LEAVE", &name(leaving)]);
    cluster.sleep_ms(LEAVE_LASTS_MIN.as_millis() as u64 - 1_000);
    cluster.kill(dead);
    cluster.sleep_ms(4_000);
    ensure(
        cluster.describe(staying).is_some_and(|it| it.leader.is_some()),
        "the leader has lost its majority",
    )
}

#[test]
fn a_node_that_leaves_takes_no_vote_with_it() {
    // The node that dies has a zone of its own, so it receives no keys, and the leave can end without it.
    let layout = Layout { nodes: 4, replicas: 2, zones: [0, 1, 0, 0, 0, 0, 0], ..Layout::default() };
    let scenario = Scenario(layout, leave_beside_a_dead_voter);
    scenario.holds().finds(SeededBug::ReportsEndMoveTogether, "lost its majority");
}

/// While a node leaves, the clients of the others repeat a command, each with keys of its own.
fn ask_while_a_node_leaves(cluster: &Rc<Cluster>, command: fn(&str) -> Vec<&str>) -> Verdict {
    fill(cluster, 0, &["SET"])?;
    let is_gone = Cell::new(false);
    let verdicts = cluster.at_once(13, move |cluster, place| {
        if place == 0 {
            cluster.sleep_ms(20);
            let left = operator::retire(cluster, 3, "LEAVE");
            cluster.sleep_ms(20);
            is_gone.set(true);
            return left;
        }
        let mut connection = Connection::resp(&cluster.system, place % 3).expect("the node runs");
        (0..).take_while(|_| !is_gone.get()).try_for_each(|count| {
            match connection.call(&command(&format!("{place}:{}", count % 8))).expect("the node runs") {
                Reply::Error(why) => Err(format!("a request has failed: {why}")),
                _ => Ok(()),
            }
        })
    });
    verdicts.into_iter().collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_change_and_no_write_at_all_fails_because_a_node_leaves() {
    let layout = || Layout { nodes: 4, ..Layout::default() };
    let changes = Scenario(layout(), |cluster| ask_while_a_node_leaves(cluster, |key| vec!["INCR", key]));
    changes.holds().finds(SeededBug::LeavingNodeProposes, "proposer did not answer");
    let writes = Scenario(layout(), |cluster| {
        ask_while_a_node_leaves(cluster, |key| vec!["AT", "ALL", "SET", key, "v"])
    });
    writes.holds().finds(SeededBug::LinkClosedBeforeEpoch, "too few replicas");
}
