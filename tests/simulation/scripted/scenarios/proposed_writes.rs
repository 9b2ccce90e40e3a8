//! Plain writes that reach the proposer of their key while it moves to other replicas, beside another proposer, or
//! after a long wait.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus::cluster::replica::Cells;
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, Proposed};
use annulus::types::{Epoch, NodeNumber, Timestamp, Version, WallTime};
use support::seeded_bug::SeededBug;

use crate::MS;
use crate::scripted::stage::{
    KEY, Stage, WALL, cell, coordinator, differs, increment, plain_cell, propose, replicas, ring, store,
    view, write_above,
};

const REPLACED: [&str; 3] = ["told 1", "written", "holds 7"];
const REPEATED: [&str; 3] = ["told 1", "written", "holds 5"];

/// The newest value that any node holds.
fn newest(stage: &Stage) -> Vec<String> {
    let describe = |cell: Cell<'_>| (cell.version, format!("holds {}", cell.content.value().escape_ascii()));
    let held = stage.stores.iter().filter_map(|store| Cells::inspect(store, KEY, |cell| cell.map(describe)));
    held.max().map(|(_, value)| value).into_iter().collect()
}

/// Only the first of five nodes accepts a write before the epoch ends. Then the nodes at the places `holders` get a
/// plain write. Each of the two `epochs` has the present number of replicas, and the future one if keys move.
fn replace_across(epochs: [(usize, Option<usize>); 2], holders: &[usize]) -> Vec<String> {
    let nodes = ring(5, 5).preference_list(store().hash(KEY).token()).to_vec();
    let view = |epoch, (present, future): (usize, Option<usize>)| {
        let mut view = RoutingView::new(epoch, ring(5, present), nodes[0], nodes.iter().copied());
        view.next_ring = future.map(|future| ring(5, future));
        view
    };
    let (stage, (mut proposer, mut reported)) = (Stage::new(5), coordinator(view(Epoch(1), epochs[0]), 2, 0));
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &nodes.repeat(3));
    propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), b"5"));
    assert!(reported.asks_to_accept(), "the ballot came with the last acceptance");
    stage.deliver(&mut proposer, &mut reported, &nodes[..1]);
    let later = Stage { wall: WallTime(WALL.0 + 2_000), epoch: Epoch(2), ..stage };
    let holders: Vec<NodeNumber> = holders.iter().map(|place| nodes[*place]).collect();
    later.put(&holders, KEY, plain_cell(later.wall, b"7"));
    proposer.observe(Timestamp(2), WallTime(later.wall.0 + 1));
    proposer.adopt(Arc::new(view(Epoch(2), epochs[1])), &mut reported);
    later.deliver(&mut proposer, &mut reported, &[1, 3, 4, 0, 2].map(|place| nodes[place]).repeat(6));
    [reported.reported, newest(&later)].concat()
}

#[test]
fn a_write_counts_as_replaced_although_its_key_has_begun_to_move() {
    let replace = || replace_across([(3, None), (3, Some(5))], &[0, 2]);
    differs(replace, &REPLACED, SeededBug::ShownEndsWithTheEpoch, &REPEATED);
}

#[test]
fn a_write_counts_as_replaced_only_if_the_majorities_of_both_epochs_lacked_the_plain_write() {
    let as_a_move_begins = || replace_across([(3, None), (3, Some(5))], &[0, 2, 3, 4]);
    differs(as_a_move_begins, &REPEATED, SeededBug::FormerReplicasShowAlone, &REPLACED);
    let as_a_move_ends = || replace_across([(5, Some(3)), (3, None)], &[0, 2]);
    differs(as_a_move_ends, &REPEATED, SeededBug::PresentReplicasShowAlone, &REPLACED);
}

#[test]
fn a_former_proposer_does_not_repeat_a_write_on_which_the_next_one_may_have_built() {
    let [n0, n1, n2] = replicas();
    let replace = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n1, &[n1, n2]), 2, 0));
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(3));
        propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), b"5"));
        stage.deliver(&mut proposer, &mut reported, &[n1]);
        println!("n0 returns and proposes; whatever it has done is replaced by a plain write");
        let later = Stage { wall: WallTime(WALL.0 + 2_000), epoch: Epoch(2), ..stage };
        later.put(&[n0, n2], KEY, plain_cell(later.wall, b"7"));
        proposer.observe(Timestamp(2), WallTime(later.wall.0 + 1));
        proposer.adopt(Arc::new(RoutingView::new(Epoch(2), ring(3, 3), n1, replicas())), &mut reported);
        later.deliver(&mut proposer, &mut reported, &replicas().repeat(6));
        [reported.reported, newest(&later)].concat()
    };
    differs(replace, &["told 1", "unknown", "holds 7"], SeededBug::FormerProposerRepeatsWrites, &REPEATED);
}

#[test]
fn a_write_that_was_built_on_is_not_stored_again_after_its_time_was_extended() {
    let [n0, ..] = replicas();
    let arrive_late = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        let first = cell(100, b"10");
        stage.put(&replicas(), KEY, first);
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &replicas().repeat(4));
        println!(
            "three seconds later a change builds on another plain write, and then the first one arrives"
        );
        let later = Stage { wall: WallTime(WALL.0 + 3_000), ..stage };
        later.put(&replicas(), KEY, plain_cell(later.wall, b"20"));
        proposer.observe(Timestamp(3_000 * MS), WallTime(later.wall.0 + 1));
        increment(&mut proposer, &mut reported, KEY);
        later.deliver(&mut proposer, &mut reported, &replicas().repeat(4));
        let proposed = Proposed::Write { content: first.content, above: first.version };
        propose(&mut proposer, &mut reported, KEY, proposed);
        later.deliver(&mut proposer, &mut reported, &replicas().repeat(4));
        [reported.reported, later.read(view(n0, &replicas()), KEY, 3_001)].concat()
    };
    let [once, twice] = ["reads 21", "reads 10"].map(|last| ["told 11", "told 21", "written", last]);
    differs(arrive_late, &once, SeededBug::ExtendedWriteForgotten, &twice);
}

#[test]
fn replaced_writes_get_versions_above_a_change_that_another_proposer_has_made_without_them() {
    let [n0, n1, n2] = replicas();
    let order = || {
        let (stage, (mut proposer, mut reported)) = (Stage::new(3), coordinator(view(n0, &[n0, n1]), 2, 0));
        for value in [b"4", b"5"] {
            propose(&mut proposer, &mut reported, KEY, write_above(Version::default(), value));
        }
        println!("a new epoch makes n0 prepare for both writes, and only n0 accepts them");
        let stage = Stage { epoch: Epoch(2), ..stage };
        let view = |own, other| RoutingView::new(Epoch(2), ring(3, 3), own, [own, other]);
        proposer.adopt(Arc::new(view(n0, n1)), &mut reported);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0]);
        println!("the others agree on a change, and then get a plain write");
        let (mut other, mut changed) = coordinator(view(n1, n2), 3, 5);
        increment(&mut other, &mut changed, KEY);
        stage.deliver(&mut other, &mut changed, &[n1, n2].repeat(3));
        assert_eq!(changed.reported, ["told 1"]);
        let change = Cells::inspect(stage.store(n1), KEY, |cell| cell.expect("it is stored").version);
        let plain = plain_cell(WallTime(WALL.0 + 100), b"7");
        stage.put(&[n1, n2], KEY, plain);
        stage.deliver(&mut proposer, &mut reported, &[n1, n0].repeat(6));
        let mut order = BTreeMap::from([(change, "change"), (plain.version, "plain")]);
        order.extend(reported.versions.into_iter().zip(["first", "second"]));
        order.into_values().map(String::from).chain(newest(&stage)).collect()
    };
    let right = ["change", "first", "second", "plain", "holds 7"];
    let wrong = ["first", "second", "change", "plain", "holds 7"];
    differs(order, &right, SeededBug::OvertakenWriteKeepsItsBallot, &wrong);
}
