//! Values that have expired by some clocks: interleavings in which one comes back if a rule is omitted.

use annulus::message::peer::{Cell, Content};
use annulus::types::{NodeNumber, WallTime};
use support::seeded_bug::SeededBug;

use crate::scripted::stage::{KEY, Stage, WALL, cell, change, coordinator, differs, replicas, version, view};

/// All replicas have held 0, and these hold 5, which expires in 20 ms.
fn stage(holders: &[NodeNumber]) -> Stage {
    let (stage, expires_at) = (Stage::holding(cell(400, b"0")), Some(WallTime(WALL.0 + 20)));
    stage.put(holders, KEY, Cell { version: version(300), content: Content::string(b"5", expires_at) });
    stage
}

#[test]
fn a_value_that_a_read_has_found_expired_is_gone_for_slower_clocks() {
    let [n0, n1, n2] = replicas();
    let read_by_two_clocks = || {
        let stage = stage(&replicas());
        [stage.read(view(n0, &[n1]), KEY, 70), stage.read(view(n1, &[n2]), KEY, 0)].concat()
    };
    differs(read_by_two_clocks, &["absent", "absent"], SeededBug::MarkSkipped, &["absent", "reads 5"]);
}

#[test]
fn a_value_that_a_change_has_found_expired_is_gone_for_slower_clocks() {
    let [n0, n1, n2] = replicas();
    let look_and_read = || {
        let (stage, (mut proposer, mut reported)) =
            (stage(&replicas()), coordinator(view(n0, &[n0, n1]), 2, 70));
        change(&mut proposer, &mut reported, KEY, b"?");
        stage.deliver(&mut proposer, &mut reported, &[n0, n1].repeat(3));
        [reported.reported, stage.read(view(n1, &[n2]), KEY, 0)].concat()
    };
    differs(look_and_read, &["told 0", "absent"], SeededBug::ExpiryByTwoClocks, &["told 0", "reads 5"]);
}

/// A program reckons with the time at which it was sent, so its value can have expired before the round stores it.
#[test]
fn a_value_that_a_change_has_found_expired_in_the_round_of_its_write_is_gone_for_slower_clocks() {
    let [n0, n1, n2] = replicas();
    let write_look_and_read = || {
        let (stage, (mut proposer, mut reported)) = (stage(&[]), coordinator(view(n0, &[n0, n1]), 2, 70));
        change(&mut proposer, &mut reported, KEY, b"brief");
        change(&mut proposer, &mut reported, KEY, b"?");
        stage.deliver(&mut proposer, &mut reported, &[n0, n1].repeat(5));
        [reported.reported, stage.read(view(n1, &[n2]), KEY, 0)].concat()
    };
    let [right, wrong] = ["absent", "reads 7"].map(|read| ["told 7", "told 0", read]);
    differs(write_look_and_read, &right, SeededBug::ExpiredWithinRound, &wrong);
}

#[test]
fn a_value_that_is_freed_still_replaces_older_ones() {
    let [n0, n1, n2] = replicas();
    let free_and_read = || {
        let stage = Stage { wall: WallTime(WALL.0 + 70), ..stage(&[n0, n1]) };
        [n0, n1].into_iter().for_each(|node| stage.free_expired(node));
        stage.read(view(n1, &[n2]), KEY, 70)
    };
    differs(free_and_read, &["absent"], SeededBug::ExpiredForgotten, &["reads 0"]);
}
