//! What operators may ask of a mirror.

use super::*;
use crate::message::topology::{GroupPosition, MemberReport, Mirror, Standing, Succession};

fn numbers(nodes: &[u16]) -> BTreeSet<NodeNumber> {
    nodes.iter().copied().map(NodeNumber).collect()
}

fn state(topology: &Topology) -> &Mirror {
    topology.mirror.as_ref().unwrap()
}

fn report(topology: &mut Topology, node: u16, standing: Standing, number: u64) {
    let term = state(topology).term;
    let process = topology.process_of(NodeNumber(node)).unwrap();
    let position = GroupPosition { term: u64::from(number > 0), number };
    let report = MemberReport { position, standing, time: WallTime(0) };
    topology.apply(&TopologyChange::Mirror(MirrorChange::Report { term, process, report })).unwrap();
}

/// A mirror of three members whose first term has opened, with the node 1 as its primary.
fn mirror() -> Topology {
    let mut topology = Topology { mirror: Some(Box::default()), ..topology(3) };
    for (name, process_id) in [("a", 1), ("b", 2), ("c", 3)] {
        join(&mut topology, &join_request(name, process_id)).unwrap();
    }
    (1..=3).for_each(|node| report(&mut topology, node, Standing::Recovering, 0));
    topology.apply(&TopologyChange::Mirror(MirrorChange::Opened { term: 1 })).unwrap();
    assert_eq!(state(&topology).primary_node(), Some(NodeNumber(1)));
    topology
}

#[test]
fn a_member_that_is_given_up_is_neither_awaited_nor_chosen_and_the_loss_is_counted() {
    let mut topology = mirror();
    let give_up = TopologyChange::Revoke { nodes: numbers(&[1]) };
    assert!(!topology.has(&give_up));
    topology.apply(&give_up).unwrap();
    assert_eq!((state(&topology).term, state(&topology).primary), (2, None), "its term has ended");
    report(&mut topology, 2, Standing::Recovering, 0);
    topology.apply(&give_up).unwrap();
    assert!(!topology.has(&give_up), "a live member has not reported");
    report(&mut topology, 3, Standing::Recovering, 0);
    // It has died just after its report.
    let mut reported = topology.clone();
    let last = state(&reported).reports[&NodeNumber(2)];
    reported.mirror.as_mut().unwrap().reports.insert(NodeNumber(1), last);
    for mut topology in [topology, reported] {
        assert_eq!(state(&topology).primary, None);
        topology.apply(&give_up).unwrap();
        assert!(topology.has(&give_up));
        assert_eq!((state(&topology).primary_node(), topology.losses), (Some(NodeNumber(2)), 1));
    }
}

#[test]
fn no_live_member_leaves_if_the_dead_ones_would_be_needed_for_a_majority() {
    let topology = mirror();
    assert!(topology.judge_majority(&numbers(&[2]), false, &numbers(&[])).is_ok());
    assert!(topology.judge_majority(&numbers(&[2]), false, &numbers(&[3])).is_err());
    assert!(topology.judge_majority(&numbers(&[3]), true, &numbers(&[3])).is_ok());
    assert!(topology.judge_majority(&numbers(&[2, 3]), true, &numbers(&[2, 3])).is_err());
}

#[test]
fn members_change_only_under_a_primary_and_those_that_go_do_not_vote() {
    let mut topology = mirror();
    let leave = RingChange::Leave(vec!["b".into()]);
    join(&mut topology, &join_request("d", 4)).unwrap();
    let leave = topology.command_for(&leave, &numbers(&[])).unwrap();
    assert!(topology.judge_primary(&leave, &[NodeNumber(1)]).is_err());
    assert!(topology.judge_primary(&leave, &[]).is_ok());
    topology.apply(&leave).unwrap();
    assert_eq!([1, 2, 3, 4].map(|node| topology.may_vote(NodeNumber(node))), [true, false, true, false]);
    let seal = MirrorChange::Seal { term: 1, succession: Succession::default(), toggles: None };
    topology.apply(&TopologyChange::Mirror(seal)).unwrap();
    let [member, spare] =
        [3, 4].map(|node| TopologyChange::Mirror(MirrorChange::Leave { node: NodeNumber(node) }));
    assert!(topology.judge_primary(&member, &[]).is_err());
    assert!(topology.judge_primary(&spare, &[]).is_ok());
}

#[test]
fn the_last_node_of_a_mirror_becomes_its_only_member() {
    let mut topology = mirror();
    topology.nodes.retain(|node, _| node.0 == 2);
    topology.skip_terms(100);
    assert_eq!(topology.fault(), None);
    report(&mut topology, 2, Standing::InSync, 7);
    assert_eq!((state(&topology).primary_node(), state(&topology).term), (Some(NodeNumber(2)), 102));
}

fn toggle(topology: &mut Topology, node: u16) {
    let term = state(topology).term;
    let toggles = Some(NodeNumber(node));
    let seal = MirrorChange::Seal { term, succession: Succession::default(), toggles };
    topology.apply(&TopologyChange::Mirror(seal)).unwrap();
}

#[test]
fn one_whole_member_of_two_has_every_committed_group() {
    let mut topology = mirror();
    toggle(&mut topology, 3);
    (1..=2).for_each(|node| report(&mut topology, node, Standing::InSync, 7));
    topology.apply(&TopologyChange::Mirror(MirrorChange::Opened { term: 2 })).unwrap();
    let seal = MirrorChange::Seal { term: 2, succession: Succession::default(), toggles: None };
    topology.apply(&TopologyChange::Mirror(seal)).unwrap();
    report(&mut topology, 1, Standing::Recovering, 0);
    report(&mut topology, 2, Standing::InSync, 8);
    assert_eq!((state(&topology).primary_node(), topology.losses), (Some(NodeNumber(2)), 0));
}

#[test]
fn a_departure_that_has_not_opened_is_undone_before_a_loss_is_accepted() {
    let mut topology = mirror();
    for _ in 0..2 {
        toggle(&mut topology, 3);
        report(&mut topology, 1, Standing::Recovering, 0);
        report(&mut topology, 2, Standing::InSync, 7);
        assert_eq!(state(&topology).primary, None);
    }
    report(&mut topology, 3, Standing::InSync, 8);
    assert_eq!((state(&topology).primary_node(), topology.losses), (Some(NodeNumber(3)), 0));
}
