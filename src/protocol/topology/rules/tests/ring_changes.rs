//! Changes of the ring that operators request: nodes leave, are removed, and get other weights.

use super::*;
use annulus_core::config::REPLICAS_MAX;

/// Starts a change that an operator requests while `dead` are dead.
fn request(topology: &mut Topology, change: &RingChange, dead: &[u16]) -> Result<(), Denial> {
    let command = topology.command_for(change, &numbers(dead))?;
    topology.apply(&command)?;
    assert!(topology.has(&command));
    Ok(())
}

#[test]
fn who_leaves_owns_its_keys_until_the_others_have_them_and_is_gone_then() {
    let mut topology = open();
    join(&mut topology, &join_request("d", 4)).unwrap();
    move_to(&mut topology, &[4]);
    topology.apply(&transferred(&topology, 4)).unwrap();
    let leave = RingChange::Leave(vec!["b".into()]);
    assert!(matches!(request(&mut topology, &leave, &[2]), Err(Denial::IsDead(_))));
    request(&mut topology, &leave, &[]).unwrap();
    assert!(topology.is_leaving(NodeNumber(2)) && !topology.is_leaving(NodeNumber(1)));
    assert!(topology.ring().arcs().any(|(_, list)| list.contains(&NodeNumber(2))));
    assert!(topology.next_ring().unwrap().arcs().all(|(_, list)| !list.contains(&NodeNumber(2))));
    let second = request(&mut topology, &RingChange::Weight("a".into(), 9), &[]);
    assert!(matches!(second, Err(Denial::KeysMove(_))));
    for node in pending(&topology) {
        assert!(topology.nodes.contains_key(&NodeNumber(2)));
        topology.apply(&transferred(&topology, node.0)).unwrap();
    }
    assert!(!topology.nodes.contains_key(&NodeNumber(2)) && topology.rebalance.is_none());
    assert_eq!((topology.ring().replicas(), topology.fault()), (3, None));
}

#[test]
fn dead_nodes_are_removed_while_enough_sources_are_left_and_copies_become_fewer_with_the_nodes() {
    let mut topology = open();
    let remove = |names: &[&str]| RingChange::Remove(names.iter().map(|name| (*name).to_owned()).collect());
    assert!(matches!(request(&mut topology, &remove(&["c"]), &[]), Err(Denial::IsAlive(_))));
    assert!(matches!(request(&mut topology, &remove(&["x"]), &[]), Err(Denial::UnknownNode(..))));
    assert_eq!(request(&mut topology, &remove(&["a", "b", "c"]), &[1, 2, 3]), Err(Denial::NobodyStays));
    let next = |topology: &Topology, names: &[&str], dead: &[u16]| {
        let command = topology.command_for(&remove(names), &numbers(dead)).unwrap();
        let TopologyChange::Rebalance { next, .. } = command else { panic!("it owns keys") };
        next
    };
    let two = next(&topology, &["b", "c"], &[2, 3]);
    assert!(topology.denies_move(&two, &numbers(&[2, 3])).is_some(), "one source is not enough");
    let one = next(&topology, &["c"], &[3]);
    assert_eq!(topology.denies_move(&one, &numbers(&[3])), None);
    let plan = topology.plan(&one, &numbers(&[3]));
    assert_eq!((plan.replicas_before, plan.replicas_after, plan.unavailable), (3, 2, 0.0));
    assert!(plan.waits_for.is_empty() && plan.receives.values().all(|share| *share == 0.0), "{plan:?}");
    request(&mut topology, &remove(&["c"]), &[3]).unwrap();
    for number in [1, 2] {
        topology.apply(&transferred(&topology, number)).unwrap();
    }
    assert_eq!((topology.nodes.len(), topology.ring().replicas(), topology.replicas_per_key), (2, 2, 3));
}

#[test]
fn a_node_gets_another_weight_when_it_has_the_keys_for_it() {
    let mut topology = open();
    topology.replicas_per_key = 1;
    topology.settings.replication_factor = 1;
    let held = |topology: &Topology| {
        let arcs = topology.ring();
        let own = arcs.arcs().filter(|(_, list)| list.contains(&NodeNumber(1)));
        own.map(|(arc, _)| (arc.end() - arc.start()) as f64 / 2f64.powi(64)).sum::<f64>()
    };
    let before = held(&topology);
    request(&mut topology, &RingChange::Weight("a".into(), 160), &[]).unwrap();
    assert_eq!((held(&topology), node(&topology, 1).virtual_nodes), (before, 16));
    assert_eq!(pending(&topology), numbers(&[1]));
    topology.apply(&transferred(&topology, 1)).unwrap();
    assert_eq!(node(&topology, 1).virtual_nodes, 160);
    assert!(held(&topology) > 1.5 * before, "{before} {}", held(&topology));
}

#[test]
fn nothing_moves_while_rebalances_are_paused() {
    let mut topology = open();
    join(&mut topology, &join_request("d", 4)).unwrap();
    topology.apply(&TopologyChange::PauseRebalances(true)).unwrap();
    assert!(topology.wanted_move(&numbers(&[4])).is_none());
    let leave = RingChange::Leave(vec!["a".into()]);
    assert_eq!(request(&mut topology, &leave, &[]), Err(Denial::Paused));
    topology.apply(&TopologyChange::PauseRebalances(false)).unwrap();
    assert!(topology.wanted_move(&numbers(&[4])).is_some());
}

#[test]
fn a_node_whose_joining_was_cancelled_stays_out_until_rebalances_continue_and_hinders_no_other_change() {
    let mut topology = open();
    join(&mut topology, &join_request("d", 4)).unwrap();
    move_to(&mut topology, &[4]);
    let since = topology.rebalance.as_ref().unwrap().since;
    topology.apply(&TopologyChange::CancelRebalance { since, keeps_out: true }).unwrap();
    let again = JoinRequest { previous_number: Some(NodeNumber(4)), ..join_request("d", 40) };
    join(&mut topology, &again).unwrap();
    assert_eq!(node(&topology, 4).state, NodeState::Cancelled, "a restart is no order");
    assert_eq!(
        (topology.wanted_move(&numbers(&[4])), topology.fault()),
        (None, None),
        "it would begin again"
    );

    join(&mut topology, &join_request("e", 5)).unwrap();
    move_to(&mut topology, &[4, 5]);
    topology.apply(&transferred(&topology, 5)).unwrap();
    assert_eq!([4, 5].map(|number| node(&topology, number).state), [NodeState::Cancelled, NodeState::Active]);
    request(&mut topology, &RingChange::Leave(vec!["a".into()]), &[]).unwrap();
    let since = topology.rebalance.as_ref().unwrap().since;
    topology.apply(&TopologyChange::CancelRebalance { since, keeps_out: false }).unwrap();

    let both = topology.command_for(&RingChange::Leave(vec!["a".into(), "d".into()]), &numbers(&[]));
    assert!(matches!(both, Err(Denial::OwnsNothing(_))), "{both:?}");
    let mut without = topology.clone();
    request(&mut without, &RingChange::Leave(vec!["d".into()]), &[]).unwrap();
    assert!(!without.nodes.contains_key(&NodeNumber(4)));
    let resume = TopologyChange::PauseRebalances(false);
    assert!(!topology.has(&resume));
    topology.apply(&resume).unwrap();
    assert!(topology.has(&resume) && topology.wanted_move(&numbers(&[4])).is_some());
}

#[test]
fn most_replicas_of_a_key_are_removed_only_when_the_loss_of_what_they_had_was_accepted() {
    let mut topology = open();
    for (name, number) in [("d", 4), ("e", 5)] {
        join(&mut topology, &join_request(name, u64::from(number))).unwrap();
        move_to(&mut topology, &[number]);
        while let Some(node) = topology.rebalance.as_ref().and_then(|it| it.pending.first().copied()) {
            topology.apply(&transferred(&topology, node.0)).unwrap();
        }
    }
    let dead = numbers(&[4, 5]);
    let denial = |topology: &Topology, names: &[&str]| {
        let remove = RingChange::Remove(names.iter().map(|name| (*name).to_owned()).collect());
        let TopologyChange::Rebalance { next, .. } = topology.command_for(&remove, &dead).unwrap() else {
            panic!("it owns keys")
        };
        topology.denies_move(&next, &dead).map(|denial| denial.to_string())
    };
    let said = denial(&topology, &["d", "e"]).expect("one source is not enough");
    assert!(said.contains("recover --accept-loss --confirm-stopped d e`"), "{said}");
    assert!(!said.contains("cluster remove") && !said.contains('%'), "{said}");
    topology.apply(&TopologyChange::Revoke { nodes: dead.clone() }).unwrap();
    let said = denial(&topology, &["d"]).expect("e would get more keys");
    assert!(said.contains("cluster remove d e`"), "{said}");
    assert_eq!((denial(&topology, &["d", "e"]), topology.losses), (None, 0));

    request(&mut topology, &RingChange::Remove(vec!["d".into(), "e".into()]), &[4, 5]).unwrap();
    for node in pending(&topology) {
        assert!(topology.rebalance.is_some());
        topology.apply(&transferred(&topology, node.0)).unwrap();
    }
    assert_eq!((topology.nodes.len(), topology.rebalance.is_none(), topology.losses), (3, true, 1));
    let loss = topology.greatest_loss.clone().unwrap();
    assert!(loss.reopened.is_empty() && loss.permille == 0, "one replica of each key was left: {loss:?}");
}

#[test]
fn who_replaces_an_owner_to_be_takes_its_place_there_too() {
    let mut topology = open();
    request(&mut topology, &RingChange::Leave(vec!["a".into()]), &[]).unwrap();
    join(&mut topology, &JoinRequest { replaces: true, ..join_request("c", 30) }).unwrap();
    let next = &topology.rebalance.as_ref().unwrap().next;
    assert_eq!(next.owners.keys().copied().collect::<BTreeSet<_>>(), numbers(&[2, 4]));
    assert_eq!(topology.fault(), None);
}

#[test]
fn what_is_out_of_bounds_is_denied_before_it_is_planned() {
    let topology = open();
    let name = topology.nodes[&NodeNumber(1)].name.to_string();
    for change in [
        RingChange::Weight(name.clone(), 0),
        RingChange::Weight(name, VIRTUAL_NODES_MAX + 1),
        RingChange::Replicas(0),
        RingChange::Replicas(REPLICAS_MAX as u8 + 1),
    ] {
        let denial = topology.command_for(&change, &BTreeSet::new()).expect_err("out of bounds");
        assert!(matches!(denial, Denial::OutOfBounds(_)), "{change:?}: {denial}");
    }
}
