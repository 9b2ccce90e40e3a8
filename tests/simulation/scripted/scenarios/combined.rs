//! Changes of one key that wait for a consensus round: the next round decides all of them.
//!
//! Invariant: without an injected bug, each scenario has a correct result. Rounds with single changes are in `rounds`.

use annulus::cluster::replica::Cells;
use annulus::message::peer::Cell;
use annulus::types::{Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{KEY, Stage, WALL, cell, change, changed_cell, coordinator, replicas, view};

/// Changes arrive while the first of them waits for promises. Returns the results after one more round trip, and the
/// number of accept requests to each replica.
fn changes_that_wait(changes: &[&[u8]]) -> (Vec<String>, usize) {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, _] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    for wanted in changes {
        change(&mut proposer, &mut reported, KEY, wanted);
    }
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    let accepts = reported.sent.iter().filter(|(to, _)| *to == n0).count();
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    (reported.reported, accepts)
}

#[test]
fn one_round_decides_on_all_changes_that_wait_each_on_what_the_one_before_has_left() {
    let changes: [&[u8]; 4] = [b"+", b"*", b"?", b"+"];
    let right = (["told 1", "told 11", "told 11", "told 12"].map(String::from).to_vec(), 1);
    assert_eq!(changes_that_wait(&changes), right);
    let (lost, _) = with_bug(SeededBug::ChangesOfOneBase, || changes_that_wait(&changes));
    assert_eq!(lost, ["told 1", "told 10", "told 0", "told 1"], "the seeded bug is found");
}

#[test]
fn a_change_whose_client_is_told_the_version_is_the_last_of_its_round() {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    for wanted in [&b"e"[..], b"+"] {
        change(&mut proposer, &mut reported, KEY, wanted);
    }
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    let [version] = &reported.reported[..] else { panic!("{:?} is told after one round", reported.reported) };
    let held = |cell: Option<Cell<'_>>| cell.map(|cell| format!("told {}", cell.version));
    assert_eq!(Cells::inspect(stage.store(n1), KEY, held).as_ref(), Some(version));
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
    assert_eq!(reported.reported.last().map(String::as_str), Some("told 1"));
}

#[test]
fn a_change_that_makes_the_value_long_has_a_round_of_its_own() {
    let (reported, _) = changes_that_wait(&[b"+", b"+", b"l"]);
    assert_eq!(reported, ["told 1", "told 2"]);
    let (reported, _) = changes_that_wait(&[b"l", b"l"]);
    assert_eq!(reported, ["told long"]);
}

#[test]
fn changes_whose_round_is_lost_are_all_unknown_to_their_clients() {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, _] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    for _ in 0..2 {
        change(&mut proposer, &mut reported, KEY, b"+");
    }
    stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
    // Both accept requests are lost, and a third change arrives.
    reported.sent.clear();
    change(&mut proposer, &mut reported, KEY, b"+");
    for step in 1..=110 {
        proposer.handle_timeout(Timestamp(step * 10_000_000), &mut reported);
        reported.sent.clear();
    }
    assert_eq!(reported.reported, ["unknown", "unknown", "refused"]);
}

/// Replicas accept a change under a ballot that was promised long before, but their answers are lost. Then the key is
/// removed, and the tombstone collected. Returns what the client is told.
fn a_change_whose_key_is_collected(bug: SeededBug) -> Vec<String> {
    let mut stage = Stage::holding(changed_cell(400, b"0"));
    let [n0, n1, _] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    change(&mut proposer, &mut reported, KEY, b"+");
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
    stage.wall = WallTime(WALL.0 + 400);
    let begun = 400_000_000;
    proposer.observe(Timestamp(begun), stage.wall);
    change(&mut proposer, &mut reported, KEY, b"+");
    stage.deliver(&mut proposer, &mut reported, &[n0]);
    for (node, bytes) in std::mem::take(&mut reported.sent) {
        stage.serve(node, &bytes);
    }
    (stage.stores, stage.wall) = (Stage::new(3).stores, WallTime(WALL.0 + 5000));
    proposer.observe(Timestamp(begun), stage.wall);
    with_bug(bug, || {
        for step in 1..=110 {
            proposer.handle_timeout(Timestamp(begun + step * 10_000_000), &mut reported);
            stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
        }
    });
    reported.reported
}

#[test]
fn a_change_is_not_repeated_on_a_key_that_was_collected() {
    assert_eq!(a_change_whose_key_is_collected(SeededBug::None), ["told 1", "unknown"]);
    let twice = a_change_whose_key_is_collected(SeededBug::CollectedAttemptRepeated);
    assert_eq!(twice, ["told 1", "told 1"], "the seeded bug is found");
}
