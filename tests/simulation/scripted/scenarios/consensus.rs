//! Consensus rounds on one key: scripted interleavings in which an increment is lost or applied twice, or a reported
//! value disappears, if one rule is omitted. They use production stores and coordinators.
//!
//! Invariant: without an injected bug, each scenario has a correct result. Plain writes and reads are not covered.

use annulus::cluster::replica::Cells;
use annulus::cluster::view::RoutingView;
use annulus::config::ACCEPT_REPEATED_AFTER;
use annulus::message::peer::{Cell, Content};
use annulus::types::{Epoch, NodeNumber, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    KEY, Stage, WALL, cell, change, coordinator, differs, former_owners, increment, moving_key, plain_cell,
    replicas, ring, rival_version, store, version, view,
};

/// Both accept requests of an increment arrive, and their responses are lost. Another increment is based on it; then
/// the first accept requests are repeated, and refused. Returns both results.
fn acceptances_that_are_asked_for_again() -> [Vec<String>; 2] {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, _] = replicas();
    let (mut first, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut first, &mut reported, KEY);
    stage.deliver(&mut first, &mut reported, &[n0, n1]);
    for (to, bytes) in std::mem::take(&mut reported.sent) {
        stage.serve(to, &bytes);
    }
    println!("a second increment");
    let (mut second, mut second_told) = coordinator(view(n1, &[n0, n1]), 3, 50);
    increment(&mut second, &mut second_told, KEY);
    stage.deliver(&mut second, &mut second_told, &[n0, n1, n0, n1]);
    println!("the first is asked for again");
    // The second timer ends the wait for the answers that were lost.
    for times in [1, 3] {
        first.handle_timeout(Timestamp(10_000_000).after(times * ACCEPT_REPEATED_AFTER), &mut reported);
        stage.deliver(&mut first, &mut reported, &[n0, n1].repeat(6));
    }
    [reported.reported, second_told.reported]
}

#[test]
fn an_acceptance_that_is_refused_when_asked_for_again_may_have_been_given_before() {
    assert_eq!(acceptances_that_are_asked_for_again(), [["unknown"], ["told 2"]]);
    let reported = with_bug(SeededBug::LaterCopyCountsAsFirst, acceptances_that_are_asked_for_again);
    assert_eq!(reported, [["told 3"], ["told 2"]], "two increments of 0 make 3");
}

/// An accept request arrives twice at n0, which promises a higher ballot in between. n1 has promised that before the
/// request arrives. Returns the results of both increments.
fn an_acceptance_that_is_held_below_a_promise() -> [Vec<String>; 2] {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, _] = replicas();
    let (mut first, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut first, &mut reported, KEY);
    stage.deliver(&mut first, &mut reported, &[n0, n1]);
    let (_, copy) = reported.sent.iter().find(|(to, _)| *to == n0).expect("it has promised");
    stage.serve(n0, copy);
    println!("a second increment is promised by both");
    let (mut second, mut second_told) = coordinator(view(n1, &[n0, n1]), 3, 50);
    increment(&mut second, &mut second_told, KEY);
    stage.deliver(&mut second, &mut second_told, &[n0, n1]);
    println!("the second copy, and what follows");
    stage.deliver(&mut first, &mut reported, &[n0, n1].repeat(6));
    stage.deliver(&mut second, &mut second_told, &[n0, n1].repeat(6));
    [reported.reported, second_told.reported]
}

#[test]
fn a_replica_that_holds_a_version_below_a_promise_has_not_refused_it() {
    let right = an_acceptance_that_is_held_below_a_promise();
    assert_eq!(right, [["told 1"], ["told 2"]]);
    let reported = with_bug(SeededBug::HeldCountsAsRefused, an_acceptance_that_is_held_below_a_promise);
    assert_eq!(reported, [["told 2"], ["told 3"]], "two increments of 0 make 3");
}

/// Only n2 has the removal of a key. A change that requires the key to be absent is accepted there, and refused by the
/// others, which have a value. Returns its result after the others were asked again, and those of two later reads.
fn a_condition_that_held_for_one_replica() -> Vec<String> {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    stage.put(&[n0, n1], KEY, cell(4_000, b"5"));
    stage.put(&[n2], KEY, Cell { version: version(3_000), content: Content::Tombstone });
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    change(&mut proposer, &mut reported, KEY, b"!");
    stage.deliver(&mut proposer, &mut reported, &[n0, n2]);
    println!("a higher ballot comes between");
    stage.promise(&[n0, n1], 1);
    stage.deliver(&mut proposer, &mut reported, &[n2]);
    for hedge_after in 1..20 {
        reported.sent.retain(|(to, _)| *to != n2);
        stage.deliver(&mut proposer, &mut reported, &[n0, n1]);
        proposer.handle_timeout(Timestamp(hedge_after * 20_000_000), &mut reported);
    }
    [reported.reported, look_twice(&stage, [view(n1, &[n1, n2]), view(n0, &[n0, n1])])].concat()
}

#[test]
fn a_change_that_is_told_to_be_none_does_not_come_later() {
    let (right, wrong) = (["told 5", "told 5", "told 5"], ["told 5", "told 100", "told 100"]);
    differs(a_condition_that_held_for_one_replica, &right, SeededBug::AttemptLeftBehind, &wrong);
}

/// A read by consensus finds no key, and all replicas have promised a ballot for it. Then the key is set at all but
/// the proposer's replica, and another client reads it when the promise is no longer fresh.
fn a_look_behind_a_write_that_one_replica_missed() -> Vec<String> {
    let mut stage = Stage::new(5);
    // Where two replicas are a majority, so old a promise is not used.
    let ring = ring(5, 5);
    let all = ring.preference_list(store().hash(KEY).token()).to_vec();
    let view = RoutingView::new(Epoch(1), ring, all[0], all.iter().copied());
    let (mut proposer, mut reported) = coordinator(view, 2, 0);
    change(&mut proposer, &mut reported, KEY, b"?");
    stage.deliver(&mut proposer, &mut reported, &all);
    stage.put(&all[1..], KEY, plain_cell(WallTime(WALL.0 + 550), b"5"));
    println!("another look");
    stage.wall = WallTime(WALL.0 + 600);
    proposer.observe(Timestamp(600_000_000), stage.wall);
    change(&mut proposer, &mut reported, KEY, b"?");
    stage.deliver(&mut proposer, &mut reported, &all.repeat(4));
    reported.reported
}

#[test]
fn that_a_key_is_not_there_is_told_when_most_replicas_say_so() {
    let (right, wrong) = (["told 0", "told 5"], ["told 0", "told 0"]);
    differs(a_look_behind_a_write_that_one_replica_missed, &right, SeededBug::RecalledWordSuffices, &wrong);
}

/// An increment is accepted only at n0, and its proposer ends. Returns the results of two successive reads by
/// consensus, the second without n0.
fn looks_at_what_one_replica_holds() -> Vec<String> {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0]);
    look_twice(&stage, [view(n0, &[n0, n1]), view(n1, &[n1, n2])])
}

/// Returns the results of two successive reads by consensus with these views.
fn look_twice(stage: &Stage, views: [RoutingView; 2]) -> Vec<String> {
    let mut all = Vec::new();
    for (writer, view) in (10..).zip(views) {
        let list = view.ring.preference_list(store().hash(KEY).token());
        let reached: Vec<NodeNumber> = list.iter().copied().filter(|node| view.is_reachable(*node)).collect();
        println!("a look at {reached:?}");
        let (mut looker, mut reported) = coordinator(view, writer, 10 * u64::from(writer));
        change(&mut looker, &mut reported, KEY, b"?");
        // The looker ends as soon as it has answered.
        for node in reached.repeat(3) {
            if reported.reported.is_empty() {
                stage.deliver(&mut looker, &mut reported, &[node]);
            }
        }
        all.extend(reported.reported);
    }
    all
}

#[test]
fn a_number_that_one_replica_holds_is_settled_before_it_is_told() {
    let (right, wrong) = (["told 1", "told 1"], ["told 1", "told 0"]);
    differs(looks_at_what_one_replica_holds, &right, SeededBug::ConfirmationSkipped, &wrong);
}

/// An increment is accepted only at n0. An addition of 10, promised by n1 and n2, which do not have the increment, is
/// accepted only at n2. Then another node replaces n1, and receives the cells of n0 and n1. Returns the results of two
/// reads by consensus.
fn looks_at_what_was_streamed() -> Vec<String> {
    let mut stage = Stage::new(4);
    let ([n0, n1, n2], new) = (replicas(), NodeNumber(4));
    stage.put(&[n0, n1, n2], KEY, cell(400, b"0"));
    let (mut first, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut first, &mut reported, KEY);
    stage.deliver(&mut first, &mut reported, &[n0, n1, n0]);
    let (mut second, mut reported) = coordinator(view(n2, &[n1, n2]), 3, 50);
    change(&mut second, &mut reported, KEY, b"*");
    stage.deliver(&mut second, &mut reported, &[n1, n2, n2]);
    stage.hand_over(n0, new);
    stage.hand_over(n1, new);
    let promised = WallTime(WALL.0 + 50);
    stage.raise_fence(new, promised);
    stage.stores.swap(usize::from(n1.0), usize::from(new.0));
    let views = [view(n0, &[n0, n1]), view(n1, &[n1, n2])];
    look_twice(
        &stage,
        views.map(|mut view| {
            view.set_streamed([(n1, promised)]);
            view
        }),
    )
}

#[test]
fn a_number_that_was_streamed_is_settled_before_it_is_told() {
    // With the bug, 10 was made of 0.
    let (right, wrong) = (["told 1", "told 1"], ["told 1", "told 10"]);
    differs(looks_at_what_was_streamed, &right, SeededBug::StreamedCountsAsConfirmed, &wrong);
}

/// n1 promises a ballot of a clock that is ahead, and then so many others that its table evicts it. An increment with a
/// slower clock is applied at n0 and n1, and then n2 accepts the first ballot. Returns the result of the increment and
/// of a read.
fn a_promise_that_is_evicted() -> Vec<String> {
    let mut stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    stage.limit_promises(n1, 8);
    stage.put(&[n0, n1, n2], KEY, cell(400, b"0"));
    println!("an addition of 10 is promised by n1 and n2");
    let (mut first, mut first_told) = coordinator(view(n2, &[n1, n2]), 2, 100);
    change(&mut first, &mut first_told, KEY, b"*");
    stage.deliver(&mut first, &mut first_told, &[n1, n2]);
    let ballot = rival_version(WallTime(WALL.0 + 200));
    for other in 0..8_u8 {
        assert!(Cells::prepare(stage.store(n1), &[other], ballot, |found| found.is_ok()));
    }
    println!("an increment at n0 and n1");
    let (mut second, mut reported) = coordinator(view(n0, &[n0, n1]), 3, 0);
    increment(&mut second, &mut reported, KEY);
    stage.deliver(&mut second, &mut reported, &[n0, n1].repeat(6));
    println!("the addition is accepted at n2, and its proposer ends");
    stage.deliver(&mut first, &mut first_told, &[n1, n2]);
    [reported.reported, stage.read(view(n1, &[n2]), KEY, 300)].concat()
}

#[test]
fn a_promise_that_a_full_table_forgot_still_binds() {
    // With the bug, 10 was made of 0.
    let (right, wrong) = (["told 1", "reads 1"], ["told 1", "reads 10"]);
    differs(a_promise_that_is_evicted, &right, SeededBug::EvictedPromiseForgotten, &wrong);
}

/// A node replaces another. A proposer that is still in the old epoch has its increment accepted, after promises of two
/// old owners; another proposer uses two new ones. Returns both results.
fn acceptances_of_an_old_epoch() -> [Vec<String>; 2] {
    let mut stage = Stage::new(4);
    let (old, new, comes) = (ring(3, 3), ring(4, 3), NodeNumber(4));
    let key = moving_key(&new, comes);
    let key = key.as_bytes();
    let [goes, n0, n1] = former_owners(key);
    stage.put(&[goes, n0, n1], key, cell(400, b"0"));
    let first_view = RoutingView::new(Epoch(1), old.clone(), n0, [n0, goes]);
    let (mut first, mut reported) = coordinator(first_view, 2, 0);
    increment(&mut first, &mut reported, key);
    stage.deliver(&mut first, &mut reported, &[n0, goes]);
    println!("the key has moved");
    stage.epoch = Epoch(3);
    stage.hand_over(goes, comes);
    stage.hand_over(n1, comes);
    stage.raise_fence(comes, WALL);
    stage.deliver(&mut first, &mut reported, &[n0, goes]);
    let second_view = RoutingView::new(Epoch(3), new.clone(), n1, [n1, comes]);
    let (mut second, mut second_told) = coordinator(second_view, 3, 50);
    increment(&mut second, &mut second_told, key);
    stage.deliver(&mut second, &mut second_told, &[n1, comes, n1, comes]);
    println!("the first proposer adopts the epoch");
    first.adopt(RoutingView::new(Epoch(3), new.clone(), n0, [n0, n1]).into(), &mut reported);
    stage.deliver(&mut first, &mut reported, &[n0, n1].repeat(6));
    [reported.reported, second_told.reported]
}

#[test]
fn a_replica_accepts_nothing_of_another_epoch() {
    assert_eq!(acceptances_of_an_old_epoch(), [["told 2"], ["told 1"]]);
    let reported = with_bug(SeededBug::EpochIgnored, acceptances_of_an_old_epoch);
    assert_eq!(reported, [["told 1"], ["told 1"]], "the seeded bug is found");
}

/// A value expires before it is stored, and its client gets a version. Returns how many replicas hold that version.
fn replicas_that_hold_the_version_of_an_expired_value() -> usize {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    change(&mut proposer, &mut reported, KEY, b"e");
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n2].repeat(3));
    let [reported] = reported.reported.try_into().expect("the client is told once");
    let version = |cell: Option<Cell<'_>>| cell.map(|cell| format!("told {}", cell.version));
    let holds =
        |node: &NodeNumber| Cells::inspect(stage.store(*node), KEY, version).as_ref() == Some(&reported);
    [n0, n1, n2].iter().filter(|node| holds(node)).count()
}

#[test]
fn a_version_that_a_client_is_told_is_held_by_most_replicas() {
    assert!(replicas_that_hold_the_version_of_an_expired_value() >= 2);
    let held = with_bug(SeededBug::SeenVersionReused, replicas_that_hold_the_version_of_an_expired_value);
    assert_eq!(held, 0, "the seeded bug is found");
}
