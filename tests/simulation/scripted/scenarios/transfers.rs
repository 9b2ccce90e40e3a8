//! Keys that move to a new owner: what it must receive before the move ends.

use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::recovery::{MergedPage, Recovery};
use annulus::cluster::replica::Cells;
use annulus::cluster::view::RoutingView;
use annulus::message::peer::Cell;
use annulus::message::topology::TopologyChange;
use annulus::types::{Epoch, NodeNumber, Stamp, Timestamp, Version, WallTime, WriterId};
use support::seeded_bug::{SeededBug, with_bug};

use crate::MS;
use crate::scripted::founding::{founded, join_request};
use crate::scripted::stage::{Stage, WALL, cell, differs, moving_key, ring};

/// A fourth node receives a key whose last write the first source has missed. It has promised a later ballot meanwhile.
/// Returns what it holds when it reports that it has everything.
fn receive_a_key() -> Vec<String> {
    let (stage, new, comes) = (Stage::new(4), ring(4, 3), NodeNumber(4));
    let (sources, key) = ([1, 2, 3].map(NodeNumber), moving_key(&new, comes));
    let key = key.as_bytes();
    stage.put(&sources, key, cell(400, b"0"));
    stage.put(&sources[1..], key, cell(300, b"5"));
    let ballot = Version { stamp: Stamp::at(WallTime(WALL.0 - 200)), writer: WriterId(9) };
    assert!(Cells::prepare(stage.store(comes), key, ballot, |found| found.is_ok()));
    let mut view = RoutingView::new(Epoch(1), ring(3, 3), comes, sources);
    (view.next_ring, view.receiving) = (Some(Arc::clone(&new)), Some(Epoch(1)));
    let (mut recovery, own) = (Recovery::new(Duration::from_secs(1)), stage.store(comes));
    for now in (1..100).map(|step| Timestamp(step * MS)) {
        if recovery.is_recovered(&view) {
            break;
        }
        let mut asked = Vec::new();
        recovery.resume(now, &view, |node, fetch| asked.push((node, fetch)));
        for (node, fetch) in asked {
            let held = own.bulk().span_digests(fetch.from, |_| true);
            let merge = |key: &[u8], cell: Cell<'_>| {
                own.replica().merge_streamed(own.hash(key), key, cell, WALL).is_ok()
            };
            let next = stage.store(node).bulk().stream_missing(fetch.from, &held, |_| true, merge);
            recovery.page(now, node, &MergedPage { operation: fetch.operation, next, latest: WALL });
        }
    }
    assert!(recovery.is_recovered(&view));
    vec![Cells::inspect(own, key, |cell| {
        cell.map_or("nothing".into(), |cell| cell.content.value().escape_ascii().to_string())
    })]
}

#[test]
fn a_new_owner_has_every_acknowledged_write_when_it_reports() {
    differs(receive_a_key, &["5"], SeededBug::BarrierSkipped, &["nothing"]);
    differs(receive_a_key, &["5"], SeededBug::ReceivedFromOne, &["0"]);
    differs(receive_a_key, &["5"], SeededBug::HeldNotCompared, &["0"]);
    differs(receive_a_key, &["5"], SeededBug::PromisesBindStreams, &["nothing"]);
}

/// A node that has lost its data gets more keys. Returns whether the move ends when all other nodes have reported.
fn ends_without_the_recovering_node() -> bool {
    let (mut topology, own) = (founded(4, 3, 4, 3, 1000).snapshot.topology, NodeNumber(1));
    let mut next = topology.members();
    next.owners.insert(own, 16);
    topology.apply(&TopologyChange::Rebalance { epoch: topology.epoch, next }).expect("it is possible");
    topology.apply(&TopologyChange::Join(join_request(0, 100, Some(own)))).expect("it may return");
    topology.apply(&TopologyChange::Revoke { nodes: [own].into() }).expect("it is possible");
    for node in (2..=4).map(NodeNumber) {
        if let Some(since) = topology.receiving(node) {
            let (incarnation, epoch) = (topology.nodes[&node].incarnation, topology.epoch);
            topology
                .apply(&TopologyChange::Transferred { node, incarnation, since, epoch, latest: WALL })
                .expect("it is pending");
        }
    }
    topology.rebalance.is_none()
}

#[test]
fn a_move_waits_for_a_new_owner_that_has_lost_its_data() {
    // Otherwise the old owners drop keys of which the new ones have too few copies.
    assert!(!ends_without_the_recovering_node());
    assert!(with_bug(SeededBug::RecoveringIgnored, ends_without_the_recovering_node));
}
