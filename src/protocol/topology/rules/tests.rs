//! The effect of each command on a topology, and the commands that are denied.

mod mirror_changes;
mod ring_changes;

use super::*;
use crate::config::USERS_BYTES_MAX;
use crate::message::topology::UserRules;
use crate::topology::examples::{join, join_request, topology};
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::types::Stamp;
use std::collections::BTreeSet;

/// An open cluster of three nodes.
fn open() -> Topology {
    let mut topology = topology(3);
    for (name, process_id) in [("a", 1), ("b", 2), ("c", 3)] {
        join(&mut topology, &join_request(name, process_id)).unwrap();
    }
    topology
}

fn node(topology: &Topology, number: u16) -> &Node {
    &topology.nodes[&NodeNumber(number)]
}

#[test]
fn a_cluster_opens_with_the_nodes_that_it_was_made_for() {
    let mut topology = topology(2);
    join(&mut topology, &join_request("a", 1)).unwrap();
    assert!(!topology.open && topology.ring().replicas() == 0);
    join(&mut topology, &join_request("b", 2)).unwrap();
    assert!(topology.open);
    assert_eq!((topology.epoch, topology.ring().replicas()), (Epoch(2), 2));
    join(&mut topology, &join_request("c", 3)).unwrap();
    assert_eq!(node(&topology, 3).state, NodeState::Unassigned, "who comes later owns nothing");
    assert_eq!((topology.epoch, topology.ring().replicas()), (Epoch(2), 2));
}

#[test]
fn a_restart_is_another_life_of_the_same_node_and_another_epoch() {
    let mut topology = open();
    let ring = topology.ring();
    let again = JoinRequest {
        previous_number: Some(NodeNumber(2)),
        zone: "west".parse().unwrap(),
        ..join_request("b", 20)
    };
    join(&mut topology, &again).unwrap();
    assert_eq!((topology.epoch, node(&topology, 2).state), (Epoch(3), NodeState::Recovering));
    assert_eq!(node(&topology, 2).incarnation, Incarnation(4));
    assert_eq!(topology.ring(), ring, "what belongs to its places stays, whatever it says now");
    let stranger = JoinRequest { previous_number: Some(NodeNumber(1)), ..join_request("b", 21) };
    assert!(matches!(topology.apply(&TopologyChange::Join(stranger)), Err(Denial::NotThatNode(_))));
}

#[test]
fn a_name_is_taken_until_its_holder_is_replaced_in_its_places() {
    let mut topology = open();
    let before = topology.clone();
    let second = TopologyChange::Join(join_request("c", 30));
    assert!(matches!(topology.apply(&second), Err(Denial::NameTaken(_))));
    let missing = TopologyChange::Join(JoinRequest { replaces: true, ..join_request("d", 4) });
    assert!(matches!(topology.apply(&missing), Err(Denial::NoNodeToReplace(_))));
    assert_eq!(topology, before, "what is denied changes nothing");
    join(&mut topology, &JoinRequest { replaces: true, ..join_request("c", 30) }).unwrap();
    assert!(!topology.nodes.contains_key(&NodeNumber(3)));
    let new = node(&topology, 4);
    assert_eq!((new.token_owner, new.state), (NodeNumber(3), NodeState::Recovering));
    let moved = |number: NodeNumber| if number == NodeNumber(4) { NodeNumber(3) } else { number };
    for ((_, old), (_, new)) in before.ring().arcs().zip(topology.ring().arcs()) {
        assert_eq!(old, new.iter().copied().map(moved).collect::<Vec<_>>(), "it owns what the other did");
    }
}

#[test]
fn who_comes_back_with_its_data_counts_as_it_did() {
    let mut topology = open();
    let returns = |name, process_id, number, keeps_data| {
        let was = Some(NodeNumber(number));
        JoinRequest { previous_number: was, keeps_data, ..join_request(name, process_id) }
    };
    let before = topology.epoch;
    join(&mut topology, &returns("a", 11, 1, true)).unwrap();
    assert_eq!((node(&topology, 1).state, topology.epoch), (NodeState::Active, Epoch(before.0 + 1)));
    join(&mut topology, &returns("b", 12, 2, false)).unwrap();
    join(&mut topology, &returns("b", 13, 2, true)).unwrap();
    assert_eq!(node(&topology, 2).state, NodeState::Recovering, "what it had was not whole");
    let replaces = JoinRequest { keeps_data: true, replaces: true, ..join_request("c", 14) };
    join(&mut topology, &replaces).unwrap();
    assert_eq!(node(&topology, 4).state, NodeState::Recovering, "it has nothing of the other's");
}

#[test]
fn who_has_recovered_counts_again_and_what_was_lost_is_counted() {
    let mut topology = open();
    for (name, number) in [("a", 1), ("b", 2)] {
        let again = JoinRequest {
            previous_number: Some(NodeNumber(number)),
            ..join_request(name, 10 + u64::from(number))
        };
        join(&mut topology, &again).unwrap();
    }
    join(&mut topology, &JoinRequest { previous_number: Some(NodeNumber(3)), ..join_request("c", 13) })
        .unwrap();
    assert!(topology.nodes.values().all(|node| node.state == NodeState::Recovering));
    let recovered = |topology: &Topology, number: u16| TopologyChange::Recovered {
        epoch: topology.epoch,
        node: NodeNumber(number),
        incarnation: node(topology, number).incarnation,
        latest: WallTime(9),
        complete: false,
    };
    for (number, losses) in [(1, 1), (2, 1), (3, 1)] {
        let command = recovered(&topology, number);
        let before = topology.epoch;
        assert!(!topology.has(&command));
        topology.apply(&command).unwrap();
        assert!(topology.has(&command));
        assert_eq!((topology.losses, topology.epoch), (losses, Epoch(before.0 + 1)));
        let once = topology.clone();
        topology.apply(&command).unwrap();
        assert_eq!(topology, once, "the same command again changes nothing");
    }
    let loss = topology.greatest_loss.clone().unwrap();
    assert_eq!((loss.permille, loss.reopened.len()), (1000, 0), "all was lost, once");
    join(&mut topology, &join_request("late", 50)).unwrap();
    let before = topology.clone();
    let joined = recovered(&topology, 4);
    assert_eq!(topology.apply(&joined), Err(Denial::NothingToRecover(NodeNumber(4))));
    assert_eq!(topology, before, "what is denied changes nothing");
    let over = recovered(&topology, 2);
    join(&mut topology, &JoinRequest { previous_number: Some(NodeNumber(2)), ..join_request("b", 22) })
        .unwrap();
    assert_eq!(topology.apply(&over), Err(Denial::StaleIncarnation(NodeNumber(2))));
    assert_eq!(node(&topology, 2).state, NodeState::Recovering);
}

#[test]
fn what_is_out_of_bounds_is_denied() {
    let mut topology = open();
    for (setting, fits) in [
        (Setting::DriftMaxMs(0), false),
        (Setting::DriftMaxMs(800), true),
        (Setting::OperationTimeoutMs(9), false),
        (Setting::OperationTimeoutMs(60_001), false),
        (Setting::OperationTimeoutMs(60_000), true),
    ] {
        let command = TopologyChange::Set(setting);
        assert_eq!(topology.apply(&command).is_ok(), fits, "{setting:?}");
        assert_eq!(topology.has(&command), fits);
    }
    for virtual_nodes in [0, VIRTUAL_NODES_MAX + 1] {
        let command = TopologyChange::Join(JoinRequest { virtual_nodes, ..join_request("d", 4) });
        assert!(matches!(topology.apply(&command), Err(Denial::OutOfBounds(_))));
    }
    for number in 4..=NODES_MAX {
        join(&mut topology, &join_request(&format!("n{number}"), u64::from(number))).unwrap();
    }
    let command = TopologyChange::Join(join_request("one-more", 1000));
    assert!(matches!(topology.apply(&command), Err(Denial::TooManyNodes(_))));
    topology.apply(&TopologyChange::Remove { node: NodeNumber(9) }).unwrap();
    topology.apply(&TopologyChange::Remove { node: NodeNumber(9) }).unwrap();
    join(&mut topology, &join_request("one-more", 1000)).unwrap();
    assert!(topology.nodes.contains_key(&NodeNumber(NODES_MAX + 1)), "numbers are not given again");
}

fn numbers(numbers: &[u16]) -> BTreeSet<NodeNumber> {
    numbers.iter().copied().map(NodeNumber).collect()
}

fn transferred(topology: &Topology, number: u16) -> TopologyChange {
    let (node, incarnation) = (NodeNumber(number), node(topology, number).incarnation);
    let since = topology.rebalance.as_ref().unwrap().since;
    TopologyChange::Transferred { node, incarnation, since, epoch: topology.epoch, latest: WallTime(7) }
}

/// Starts the next rebalance, if the nodes `live` are alive.
fn move_to(topology: &mut Topology, live: &[u16]) {
    let next = topology.wanted_move(&numbers(live)).unwrap();
    topology.apply(&TopologyChange::Rebalance { epoch: topology.epoch, next }).unwrap();
}

#[test]
fn keys_move_to_who_joins_when_it_has_them() {
    let mut topology = topology(1);
    join(&mut topology, &join_request("a", 1)).unwrap();
    join(&mut topology, &join_request("b", 2)).unwrap();
    assert_eq!(topology.wanted_move(&numbers(&[1])), None, "who is not heard gets nothing");
    move_to(&mut topology, &[1, 2]);
    assert_eq!((node(&topology, 2).state, topology.epoch), (NodeState::Joining, Epoch(3)));
    assert_eq!((topology.ring().replicas(), topology.next_ring().unwrap().replicas()), (1, 2));
    assert_eq!(topology.rebalance.as_ref().unwrap().pending, numbers(&[2]));
    let command = transferred(&topology, 2);
    assert!(!topology.has(&command));
    topology.apply(&command).unwrap();
    assert!(topology.has(&command) && topology.rebalance.is_none());
    assert_eq!((node(&topology, 2).state, topology.epoch), (NodeState::Active, Epoch(4)));
    assert_eq!(topology.ring().replicas(), 2);
    assert_eq!(topology.wanted_move(&numbers(&[1, 2])), None);
}

#[test]
fn a_movement_is_called_off_when_who_joins_begins_another_life() {
    let mut topology = open();
    join(&mut topology, &join_request("d", 4)).unwrap();
    let ring = topology.ring();
    move_to(&mut topology, &[4]);
    assert_eq!(topology.rebalance.as_ref().unwrap().pending, numbers(&[4]), "the others hold enough");
    let before = transferred(&topology, 4);
    join(&mut topology, &JoinRequest { previous_number: Some(NodeNumber(4)), ..join_request("d", 40) })
        .unwrap();
    assert_eq!((node(&topology, 4).state, topology.rebalance.is_none()), (NodeState::Unassigned, true));
    assert_eq!(topology.ring(), ring);
    assert!(topology.apply(&before).is_err());
    move_to(&mut topology, &[4]);
    let since = topology.rebalance.as_ref().unwrap().since;
    topology.apply(&cancel(since.0 - 1)).unwrap();
    assert!(topology.rebalance.is_some(), "it was another");
    let restarted = JoinRequest { previous_number: Some(NodeNumber(2)), ..join_request("b", 20) };
    join(&mut topology, &restarted).unwrap();
    assert!(topology.rebalance.is_some(), "what it held is held by enough others");
    topology.apply(&cancel(since.0)).unwrap();
    assert_eq!((topology.ring(), topology.rebalance), (ring, None));
}

fn cancel(since: u64) -> TopologyChange {
    TopologyChange::CancelRebalance { since: Epoch(since), keeps_out: false }
}

#[test]
fn the_longest_value_is_set_within_its_bounds() {
    let mut topology = open();
    for bytes in [0, 1 + VALUE_BYTES_MAX_BOUND as u32] {
        assert!(topology.apply(&TopologyChange::Set(Setting::ValueBytesMax(bytes))).is_err());
    }
    let command = TopologyChange::Set(Setting::ValueBytesMax(1 << 20));
    topology.apply(&command).unwrap();
    assert!(topology.has(&command) && topology.settings.value_bytes_max == 1 << 20);
}

#[test]
fn copies_become_fewer_when_those_that_stay_have_everything() {
    let mut topology = open();
    assert!(topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(0))).is_err());
    topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(2))).unwrap();
    move_to(&mut topology, &[]);
    for number in [1, 2, 3] {
        assert_eq!(topology.ring().replicas(), 3);
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    assert_eq!((topology.replicas_per_key, topology.ring().replicas()), (2, 2));
    let removal = TopologyChange::Remove { node: NodeNumber(1) };
    assert_eq!(topology.apply(&removal), Err(Denial::OwnsRanges(NodeNumber(1))));
}

#[test]
fn a_movement_to_fewer_copies_waits_for_each_owner_and_lets_no_other_begin() {
    let mut topology = open();
    topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(2))).unwrap();
    join(&mut topology, &join_request("d", 4)).unwrap();
    move_to(&mut topology, &[]);
    let since = topology.rebalance.as_ref().unwrap().since;
    assert!(!topology.moves_to_other_factor(), "it moves to what is set");
    let next = RingMembers { replicas_per_key: 1, ..topology.members() };
    let second = TopologyChange::Rebalance { epoch: topology.epoch, next };
    assert_eq!(topology.apply(&second), Err(Denial::KeysMove(since)));
    assert_eq!(
        topology.streamed().collect::<Vec<_>>(),
        [1, 2, 3].map(|node| (NodeNumber(node), Stamp(u64::MAX).wall()))
    );
    let again = JoinRequest { previous_number: Some(NodeNumber(2)), ..join_request("b", 20) };
    join(&mut topology, &again).unwrap();
    assert_eq!(
        topology.rebalance.as_ref().unwrap().pending,
        numbers(&[1, 2, 3]),
        "it has yet to get more now"
    );
    assert_eq!(topology.receiving(NodeNumber(2)), None, "first it recovers");
    let early = transferred(&topology, 2);
    assert_eq!(topology.apply(&early), Err(Denial::StillRecovering(NodeNumber(2))));
    topology.apply(&transferred(&topology, 1)).unwrap();
    let early = TopologyChange::Recovered {
        node: NodeNumber(2),
        incarnation: node(&topology, 2).incarnation,
        epoch: Epoch(topology.epoch.0 - 1),
        latest: WallTime(8),
        complete: true,
    };
    assert!(matches!(topology.apply(&early), Err(Denial::ReportOutdated(_))), "it may have begun anew since");
    let command = recovered(&topology, 2, true);
    topology.apply(&command).unwrap();
    assert_eq!(topology.rebalance.as_ref().unwrap().pending, numbers(&[2, 3]), "what it got is what it had");
    for number in [2, 3] {
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    let streamed: Vec<_> = topology.streamed().collect();
    assert_eq!(streamed, [(1, 7), (2, 9), (3, 7)].map(|(node, until)| (NodeNumber(node), WallTime(until))));
}

#[test]
fn who_is_revoked_counts_for_nothing_until_it_has_recovered() {
    let mut topology = open();
    let command = TopologyChange::Revoke { nodes: numbers(&[3]) };
    assert!(!topology.has(&command));
    topology.apply(&command).unwrap();
    assert!(topology.has(&command));
    assert_eq!((node(&topology, 3).state, topology.epoch), (NodeState::Revoked, Epoch(3)));
    assert!(topology.apply(&recovered(&topology, 3, true)).is_err(), "it has not asked to");
    assert_eq!(topology.receiving(NodeNumber(3)), None);
    let incarnation = node(&topology, 3).incarnation;
    let epoch = topology.epoch;
    let asks = |epoch| TopologyChange::Recover { node: NodeNumber(3), incarnation, epoch };
    assert!(
        matches!(topology.apply(&asks(Epoch(2))), Err(Denial::ReportOutdated(_))),
        "from an earlier time"
    );
    topology.apply(&asks(epoch)).unwrap();
    assert!(topology.has(&asks(epoch)));
    assert_eq!((node(&topology, 3).state, topology.epoch), (NodeState::Recovering, Epoch(4)));
    topology.apply(&command).unwrap();
    assert_eq!(node(&topology, 3).state, NodeState::Revoked, "nor is it awaited when it dies on the way");
    restart(&mut topology, "c", 3);
    assert_eq!(node(&topology, 3).state, NodeState::Recovering);
}

fn recovered(topology: &Topology, number: u16, complete: bool) -> TopologyChange {
    let (node, incarnation) = (NodeNumber(number), node(topology, number).incarnation);
    TopologyChange::Recovered { node, incarnation, epoch: topology.epoch, latest: WallTime(9), complete }
}

/// Restarts a node without its data.
fn restart(topology: &mut Topology, name: &str, number: u16) {
    let process_id = u64::from(topology.next_incarnation.0) + 100;
    let again = JoinRequest { previous_number: Some(NodeNumber(number)), ..join_request(name, process_id) };
    join(topology, &again).unwrap();
}

fn pending(topology: &Topology) -> BTreeSet<NodeNumber> {
    topology.rebalance.as_ref().map(|rebalance| rebalance.pending.clone()).unwrap_or_default()
}

/// A cluster of three nodes during a rebalance to `replication_factor` replicas.
fn moving_to(replication_factor: u8) -> Topology {
    let mut topology = open();
    topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(replication_factor))).unwrap();
    move_to(&mut topology, &[]);
    topology
}

#[test]
fn a_node_without_its_data_is_awaited_until_it_has_recovered_and_has_what_moves_to_it() {
    let mut topology = moving_to(1);
    topology.apply(&transferred(&topology, 1)).unwrap();
    topology.apply(&transferred(&topology, 2)).unwrap();
    restart(&mut topology, "c", 3);
    assert_eq!(pending(&topology), numbers(&[3]));
    restart(&mut topology, "b", 2);
    assert_eq!(pending(&topology), numbers(&[2, 3]), "what it got is lost too");
    topology.apply(&TopologyChange::Revoke { nodes: numbers(&[1]) }).unwrap();
    assert_eq!(pending(&topology), numbers(&[1, 2, 3]));
    let incarnation = node(&topology, 1).incarnation;
    let epoch = topology.epoch;
    topology.apply(&TopologyChange::Recover { node: NodeNumber(1), incarnation, epoch }).unwrap();
    for number in [3, 2, 1] {
        let command = recovered(&topology, number, true);
        topology.apply(&command).unwrap();
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    assert_eq!((topology.rebalance.is_none(), topology.replicas_per_key), (true, 1));
}

#[test]
fn a_node_that_replaces_one_that_is_awaited_is_awaited_in_its_place() {
    let mut topology = moving_to(1);
    let replaces = JoinRequest { replaces: true, ..join_request("c", 30) };
    join(&mut topology, &replaces).unwrap();
    assert_eq!(pending(&topology), numbers(&[1, 2, 4]));
    for number in [1, 2] {
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    assert!(topology.rebalance.is_some(), "the new node has nothing yet");
}

#[test]
fn a_movement_that_begins_while_an_owner_to_be_recovers_waits_for_it() {
    let mut topology = open();
    restart(&mut topology, "c", 3);
    topology.apply(&TopologyChange::SetForced(Setting::ReplicationFactor(1))).unwrap();
    move_to(&mut topology, &[]);
    assert_eq!(pending(&topology), numbers(&[1, 2, 3]));
}

#[test]
fn one_of_two_owners_confirms_that_it_has_the_data_before_it_alone_owns_it() {
    let mut topology = topology(2);
    join(&mut topology, &join_request("a", 1)).unwrap();
    join(&mut topology, &join_request("b", 2)).unwrap();
    topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(1))).unwrap();
    move_to(&mut topology, &[]);
    assert_eq!(pending(&topology), numbers(&[1, 2]), "either may have died since");
    restart(&mut topology, "a", 1);
    topology.apply(&transferred(&topology, 2)).unwrap();
    assert_eq!(pending(&topology), numbers(&[1]));
}

#[test]
fn when_the_factor_is_set_back_the_movement_ends_at_the_present_owners_which_bound_what_was_streamed() {
    let mut topology = moving_to(1);
    let ring = topology.ring();
    topology.apply(&transferred(&topology, 1)).unwrap();
    restart(&mut topology, "c", 3);
    assert!(!topology.moves_to_other_factor());
    topology.apply(&TopologyChange::Set(Setting::ReplicationFactor(3))).unwrap();
    assert!(topology.moves_to_other_factor());
    let since = topology.rebalance.as_ref().unwrap().since;
    topology.apply(&cancel(since.0)).unwrap();
    assert_eq!(
        (topology.rebalance.is_none(), topology.replicas_per_key, topology.ring() == ring),
        (true, 3, true)
    );
    assert_eq!(topology.wanted_move(&numbers(&[1, 2, 3])), None);
    assert_eq!(topology.fault(), None, "a restart goes on from it");
    let streamed = |topology: &Topology| topology.streamed().collect::<Vec<_>>();
    let unbounded = (NodeNumber(2), Stamp(u64::MAX).wall());
    assert_eq!(streamed(&topology), [(NodeNumber(1), WallTime(7)), unbounded], "the third has lost all");
    assert!(!topology.is_to_bound_streamed(NodeNumber(1)) && topology.is_to_bound_streamed(NodeNumber(2)));
    let (node, incarnation) = (NodeNumber(2), node(&topology, 2).incarnation);
    let bound = |incarnation| TopologyChange::BoundStreamed { node, incarnation, until: WallTime(50) };
    assert!(topology.apply(&bound(Incarnation(77))).is_err());
    topology.apply(&bound(incarnation)).unwrap();
    assert!(topology.has(&bound(incarnation)));
    assert_eq!(streamed(&topology), [(NodeNumber(1), WallTime(7)), (NodeNumber(2), WallTime(50))]);
}

#[test]
fn what_would_be_unavailable_while_keys_move_is_known_before() {
    let mut topology = topology(5);
    for (name, process_id) in [("a", 1), ("b", 2), ("c", 3), ("d", 4), ("e", 5)] {
        join(&mut topology, &join_request(name, process_id)).unwrap();
    }
    let during = |topology: &Topology, replicas_per_key, dead: &[u16]| {
        let next = RingMembers { replicas_per_key, ..topology.members() };
        topology.unavailable_during_move(&next, &numbers(dead))
    };
    let (missing, share) = during(&topology, 2, &[]);
    assert!(missing.is_empty() && share == 0.0);
    let (missing, share) = during(&topology, 2, &[5]);
    assert_eq!(missing, [NodeNumber(5)]);
    assert!((0.3..0.5).contains(&share), "two of five hold each key then: {share}");
    assert_eq!(during(&topology, 5, &[5]).1, 0.0, "four of five are enough");
    restart(&mut topology, "e", 5);
    let (missing, recovering) = during(&topology, 2, &[]);
    assert_eq!((missing, recovering), (vec![NodeNumber(5)], share));
}

#[test]
fn a_loss_is_counted_once_and_only_if_something_is_lost() {
    let mut topology = open();
    restart(&mut topology, "a", 1);
    restart(&mut topology, "b", 2);
    let complete = recovered(&topology, 1, true);
    topology.apply(&complete).unwrap();
    assert_eq!(topology.losses, 0, "the second lost its data after it had handed it over");
    restart(&mut topology, "a", 1);
    let lossy = recovered(&topology, 2, false);
    topology.apply(&lossy).unwrap();
    assert_eq!(
        (topology.losses, topology.greatest_loss.as_ref().unwrap().permille),
        (1, 0),
        "the third had kept some"
    );
    let last = recovered(&topology, 1, true);
    topology.apply(&last).unwrap();
    for (name, number) in [("a", 1), ("b", 2), ("c", 3)] {
        restart(&mut topology, name, number);
    }
    for number in [3, 1, 2] {
        let command = recovered(&topology, number, number == 2);
        topology.apply(&command).unwrap();
    }
    assert_eq!((topology.losses, topology.greatest_loss.unwrap().permille), (2, 1000));
}

#[test]
fn a_smaller_loss_does_not_hide_a_greater_one() {
    let mut topology = open();
    for (name, number) in [("a", 1), ("b", 2), ("c", 3)] {
        restart(&mut topology, name, number);
    }
    for number in [1, 2, 3] {
        let command = recovered(&topology, number, false);
        topology.apply(&command).unwrap();
    }
    let all = topology.greatest_loss.clone().unwrap();
    assert_eq!((topology.losses, all.permille), (1, 1000));
    restart(&mut topology, "a", 1);
    restart(&mut topology, "b", 2);
    let lossy = recovered(&topology, 2, false);
    topology.apply(&lossy).unwrap();
    let greatest = topology.greatest_loss.clone().unwrap();
    assert_eq!((topology.losses, greatest.permille, greatest.epoch), (2, 1000, all.epoch));
}

#[test]
fn what_a_node_got_under_another_epoch_ends_no_movement() {
    let mut topology = moving_to(1);
    let current = transferred(&topology, 1);
    let mut early = current.clone();
    let before = Epoch(topology.epoch.0 - 1);
    if let TopologyChange::Transferred { epoch, .. } = &mut early {
        *epoch = before;
    }
    assert_eq!(topology.apply(&early), Err(Denial::ReportOutdated(before)));
    assert_eq!(pending(&topology), numbers(&[1, 2, 3]));
    topology.apply(&current).unwrap();
    assert_eq!(pending(&topology), numbers(&[2, 3]));
}

#[test]
fn a_movement_does_not_end_while_most_owners_to_be_of_some_key_are_dead() {
    let mut topology = moving_to(1);
    for number in [1, 2] {
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    let all = numbers(&[1, 2, 3]);
    let dead = numbers(&[2]);
    let ends = |topology: &Topology, dead: &BTreeSet<NodeNumber>| {
        topology.ends_too_early(NodeNumber(3), |node| all.contains(node) && !dead.contains(node))
    };
    assert!(ends(&topology, &dead), "what it alone is to own went with it");
    assert!(!ends(&topology, &numbers(&[])));
    let mut topology = moving_to(2);
    assert!(!ends(&topology, &dead), "others are awaited besides");
    for number in [1, 2] {
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    assert!(ends(&topology, &dead), "one of two is no majority");
}

#[test]
fn nodes_that_join_and_die_are_given_up_whatever_they_got() {
    let mut topology = open();
    join(&mut topology, &join_request("d", 4)).unwrap();
    join(&mut topology, &join_request("e", 5)).unwrap();
    move_to(&mut topology, &[4, 5]);
    topology.apply(&transferred(&topology, 4)).unwrap();
    assert!(topology.joins_while_dead(&numbers(&[4])), "it has reported, and has nothing any more");
    assert!(topology.joins_while_dead(&numbers(&[5])) && !topology.joins_while_dead(&numbers(&[1])));
}

#[test]
fn a_change_of_users_is_applied_once_and_not_after_another_one() {
    let mut topology = open();
    let change = |since, rules: Option<&str>| {
        let rules = rules.map(|rules| UserRules(rules.into()));
        TopologyChange::Users { since, changes: vec![UserChange { name: "a".into(), rules }] }
    };
    let denied = Err(Denial::UserChanged("a".into()));
    let creation = change(0, Some("on"));
    let deletion = change(1, None);
    topology.apply(&creation).unwrap();
    let created = topology.clone();
    topology.apply(&creation).unwrap();
    assert!(topology == created && topology.has(&creation), "the same command again changes nothing");
    assert_eq!(topology.apply(&change(0, Some("off"))), denied, "it was made from an older state");
    topology.apply(&deletion).unwrap();
    // A node that has not seen the deletion repeats its request.
    assert_eq!(topology.apply(&creation), denied);
    assert!(topology.users.users.is_empty() && topology.has(&deletion));
    topology.apply(&change(2, Some("on"))).unwrap();
    assert!(topology.fault().is_none());
    let long = "x".repeat(USERS_BYTES_MAX);
    assert!(matches!(topology.apply(&change(3, Some(&long))), Err(Denial::OutOfBounds(_))));
}
