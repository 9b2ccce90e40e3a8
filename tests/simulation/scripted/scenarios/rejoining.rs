//! What becomes of the values that a node has saved, when its processes end at the worst moments: again and again while
//! they join, and just after a revoked one has asked to recover.

use annulus::cluster::kept_values::{KeptValues, Owners};
use annulus::cluster::topology::{RaftEffect, TopologyLog};
use annulus::config::{ENTRIES_MAX, ENTRIES_WHILE_RECOVERING_MAX};
use annulus::message::consensus::{Change, LogEntry};
use annulus::message::topology::{ProtocolVersions, TopologyChange};
use annulus::types::{NodeNumber, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::MS;
use crate::scripted::founding::{founded, join_request};

/// Whether the fourth process of the only voter keeps the values of its first, if the log of a cluster with this
/// version of the protocol had so many entries.
fn keeps_values(protocol: u8, entries: usize) -> bool {
    let (own, mut disk, entries) = (NodeNumber(1), founded(3, 1, 3, 3, 1000), entries as u64);
    let speaks = ProtocolVersions { oldest: protocol, newest: protocol };
    disk.snapshot.topology.protocol = protocol;
    disk.snapshot.topology.nodes.values_mut().for_each(|node| node.protocol = speaks);
    let entry = |index| LogEntry { index: index + 2, term: 1, change: Change::Nothing };
    (disk.entries, disk.commit) = ((0..entries).map(entry).collect(), entries + 1);
    let values = KeptValues::Most(Owners::joined(disk.snapshot.topology.nodes[&own].process_id));
    let mut keeps = false;
    for process in 101..=103 {
        let (mut log, mut orders) = (TopologyLog::new(&disk, own, 1, Timestamp(0)), Vec::new());
        let mut request = join_request(0, process, Some(own));
        request.protocol = speaks;
        for now in (1..20).map(|step| Timestamp(step * 50 * MS)) {
            log.handle_timeout(now, &mut orders);
            log.ask(now, &TopologyChange::Join(request.clone()), &mut orders);
        }
        assert_eq!(log.topology().nodes[&own].process_id, request.process_id, "it has joined");
        keeps = values.outlast(log.topology().predecessors(own));
        for order in orders {
            if let RaftEffect::Persist(state) = order {
                let bytes = postcard::to_vec(&state).expect("it can be written");
                disk = postcard::from_bytes(&bytes).expect("it was written");
            }
        }
    }
    keeps
}

#[test]
fn saved_values_are_kept_wherever_the_log_is_compacted() {
    let lengths = [ENTRIES_MAX, ENTRIES_WHILE_RECOVERING_MAX].into_iter().flat_map(|most| most - 8..=most);
    assert!(lengths.into_iter().all(|entries| keeps_values(ProtocolVersions::V14, entries)));
}

#[test]
fn a_log_without_lineages_is_not_compacted_while_a_node_recovers() {
    let keeps =
        || (ENTRIES_MAX - 8..=ENTRIES_MAX).all(|entries| keeps_values(ProtocolVersions::V13, entries));
    assert!(keeps());
    assert!(!with_bug(SeededBug::CompactedWhileRecovering, keeps));
}

/// Whether the next process of a revoked node keeps its values, if the last one ended when it had asked to recover.
fn keeps_revoked_values() -> bool {
    let (node, mut topology) = (NodeNumber(3), founded(3, 3, 3, 3, 1000).snapshot.topology);
    let (incarnation, process) = (topology.nodes[&node].incarnation, topology.nodes[&node].process_id);
    let (epoch, mut request) = (topology.epoch, join_request(2, 101, Some(node)));
    request.keeps_data = true;
    topology.apply(&TopologyChange::LeaveOut { node, epoch }).expect("the others are active");
    let recover = TopologyChange::Recover { node, incarnation, epoch: topology.epoch };
    for command in [recover, TopologyChange::Join(request)] {
        topology.apply(&command).expect("it is possible");
    }
    KeptValues::All(Owners::joined(process)).outlast(topology.predecessors(node))
}

#[test]
fn values_from_before_a_revocation_are_not_kept() {
    assert!(!keeps_revoked_values());
    assert!(with_bug(SeededBug::RevocationForgotten, keeps_revoked_values));
}

#[test]
fn a_loss_is_not_one_of_all_keys_if_the_replicas_have_kept_their_values() {
    let permille = |keep: bool| {
        let mut topology = founded(3, 3, 3, 3, 1000).snapshot.topology;
        for (index, node) in [1, 2, 3].map(NodeNumber).into_iter().enumerate() {
            let request = join_request(index, 101 + index as u64, Some(node));
            topology.apply(&TopologyChange::Join(request)).expect("it is a member");
        }
        let (node, epoch, latest) = (NodeNumber(1), topology.epoch, WallTime(1));
        let incarnation = topology.nodes[&node].incarnation;
        if keep {
            topology.apply(&TopologyChange::KeepsValues { node, incarnation }).expect("it recovers");
        }
        let report = TopologyChange::Recovered { node, incarnation, epoch, latest, complete: false };
        topology.apply(&report).expect("it recovers");
        (topology.losses, topology.greatest_loss.map(|loss| loss.permille))
    };
    assert_eq!([permille(true), permille(false)], [(1, Some(0)), (1, Some(1000))]);
}
