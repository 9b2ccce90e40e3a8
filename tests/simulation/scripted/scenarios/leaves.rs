//! Operations while a node leaves or stops. A write needs a quorum of both the present and the future owners, and a
//! round needs the links to all replicas on which it relies.
//!
//! Invariant: a write that was acknowledged is read afterwards, whether the node has left or stays.

use std::sync::Arc;

use annulus::cluster::view::RoutingView;
use annulus::message::topology::TopologyChange;
use annulus::types::{Epoch, Level, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::MS;
use crate::scripted::founding::founded;
use crate::scripted::stage::{
    FAR, KEY, Stage, WALL, begin, cell, coordinator, differs, increment, put, ring, store,
};

/// A replica leaves, and another node has received the key when a write reaches two nodes: the present owners, if the
/// leaving one `leaves` in the end, or the future owners, if that is cancelled. Returns the results of the write and of
/// a read at the two others.
fn a_write_while_a_node_leaves(leaves: bool) -> Vec<String> {
    let mut stage = Stage::new(4);
    let mut topology = founded(4, 3, 4, 3, 1000).snapshot.topology;
    let token = store().hash(KEY).token();
    let before = topology.ring().preference_list(token).to_vec();
    let [n0, n1, goes] = before[..] else { panic!("three") };
    let mut next = topology.members();
    next.owners.remove(&goes);
    let epoch = topology.epoch;
    let mut apply = |command: &TopologyChange| {
        topology.apply(command).expect("it is possible");
        topology.clone()
    };
    let moving = apply(&TopologyChange::Rebalance { epoch, next });
    let (old, new) = (Arc::new(moving.ring()), Arc::new(moving.next_ring().expect("keys move")));
    let comes = *new.preference_list(token).iter().find(|node| !before.contains(node)).expect("one comes");
    stage.epoch = moving.epoch;
    stage.put(&before, KEY, cell(400, b"0"));
    stage.hand_over(n0, comes);
    stage.hand_over(n1, comes);

    let mut view = RoutingView::new(moving.epoch, old, FAR, [n0, n1, goes, comes]);
    view.next_ring = Some(new);
    let (mut writer, mut written) = coordinator(view, 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n1, if leaves { goes } else { comes }]);

    let rebalance = moving.rebalance.as_ref().expect("keys move");
    let (since, epoch) = (rebalance.since, moving.epoch);
    let mut after = moving.clone();
    if leaves {
        for &node in &rebalance.pending {
            let (incarnation, latest) = (moving.nodes[&node].incarnation, WallTime(WALL.0 - 400));
            after = apply(&TopologyChange::Transferred { node, incarnation, since, epoch, latest });
        }
    } else {
        after = apply(&TopologyChange::CancelRebalance { since, keeps_out: false });
    }
    assert!(after.rebalance.is_none());
    stage.epoch = after.epoch;
    let mut view =
        RoutingView::new(after.epoch, Arc::new(after.ring()), n0, [if leaves { comes } else { goes }]);
    view.set_streamed(after.streamed());
    [written.reported, stage.read(view, KEY, 60)].concat()
}

#[test]
fn a_write_needs_the_present_and_the_future_owners_while_a_node_leaves() {
    for (leaves, bug) in [(true, SeededBug::OldOwnersSuffice), (false, SeededBug::NewOwnersSuffice)] {
        assert_eq!(a_write_while_a_node_leaves(leaves), ["reads 0"], "the write is not acknowledged");
        let lost = with_bug(bug, || a_write_while_a_node_leaves(leaves));
        assert_eq!(lost, ["written", "reads 0"], "the seeded bug is found");
    }
}

#[test]
fn a_round_keeps_the_link_to_a_stopping_node_whose_earlier_promise_it_uses() {
    let recall = || {
        let (mut stage, ring) = (Stage::new(5), ring(5, 5));
        let all = ring.preference_list(store().hash(KEY).token()).to_vec();
        let view = RoutingView::new(Epoch(1), ring, all[0], all.iter().copied());
        let (mut proposer, mut reported) = coordinator(view, 2, 0);
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &all.repeat(3));
        stage.wall = WallTime(WALL.0 + 600);
        proposer.observe(Timestamp(600 * MS), stage.wall);
        increment(&mut proposer, &mut reported, KEY);
        assert!(reported.sent.iter().all(|(to, _)| *to == all[0]), "only the local replica is asked");
        for _ in 0..2 {
            reported.reported.push(if proposer.has_round_with(all[1]) { "needed" } else { "free" }.into());
            stage.deliver(&mut proposer, &mut reported, &all.repeat(3));
        }
        reported.reported
    };
    let [right, wrong] = ["needed", "free"].map(|link| ["told 1", link, "told 2", "free"]);
    differs(recall, &right, SeededBug::GoodbyeCutsOffPromises, &wrong);
}
