//! Why streamed cells do not count: three interleavings in which a page contains a cell below a ballot that the replica
//! has promised, and the replica is then counted for an accept request, a write or a read. They use production stores
//! and coordinators.

use std::sync::Arc;
use std::time::Duration;

use annulus::cluster::coordinator::Action;
use annulus::cluster::recovery::{MergedPage, Recovery};
use annulus::cluster::view::RoutingView;
use annulus::types::{Epoch, Level, NodeNumber, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    KEY, Stage, WALL, begin, cell, change, coordinator, former_owners, increment, moving_key, put, ring,
    store,
};

/// The replication factor changes from five to three, and two clients increment the key. Returns their results.
fn increments_around_a_page() -> [Vec<String>; 2] {
    let world = Stage::new(5);
    let (old, new) = (ring(5, 5), ring(5, 3));
    let token = store().hash(KEY).token();
    let list = old.preference_list(token).to_vec();
    let [n0, n1, n2, n3, n4] = list[..] else { panic!("five") };
    assert_eq!(new.preference_list(token), [n0, n1, n2], "they stay");
    world.put(&list, KEY, cell(400, b"0"));
    let view = |own| {
        let mut view = RoutingView::new(Epoch(1), Arc::clone(&old), own, list.iter().copied());
        view.next_ring = Some(Arc::clone(&new));
        // All remaining nodes lack data and are receiving it.
        view.set_streamed([n0, n1, n2].map(|node| (node, WallTime(u64::MAX))));
        view
    };
    let (mut first, mut first_sink) = coordinator(view(n0), 2, 0);
    let (mut second, mut second_sink) = coordinator(view(n2), 3, 1);
    println!("first: promised by n0 n1 n3; accepted at n0 and n3, late at n1");
    increment(&mut first, &mut first_sink, KEY);
    world.deliver(&mut first, &mut first_sink, &[n0, n1, n3]);
    first_sink.sent.retain(|(to, _)| [n0, n1, n3].contains(to));
    world.deliver(&mut first, &mut first_sink, &[n0, n3]);
    println!("second: promised by n1 n2 n4, none of which has the first's");
    increment(&mut second, &mut second_sink, KEY);
    world.deliver(&mut second, &mut second_sink, &[n2, n1, n4]);
    second_sink.sent.retain(|(to, _)| [n1, n2, n4].contains(to));
    println!("the movement's pages");
    world.hand_over(n0, n1);
    println!("first: what was late arrives");
    world.deliver(&mut first, &mut first_sink, &[n1]);
    println!("second: accepted");
    world.deliver(&mut second, &mut second_sink, &[n1, n2, n4]);
    println!("{:?} {:?}", first_sink.reported, second_sink.reported);
    [first_sink.reported, second_sink.reported]
}

#[test]
fn two_increments_are_not_told_the_same_number_though_a_page_comes_between() {
    let same = [["told 1"], ["told 1"]];
    assert_ne!(increments_around_a_page(), same);
    assert_eq!(
        with_bug(SeededBug::HeldIsAccepted, increments_around_a_page),
        same,
        "the seeded bug is found"
    );
}

/// A node joins. A plain write is repeated in each epoch; once acknowledged, it must be read. Returns the results of
/// the write and of a read.
fn a_write_that_was_handed_over_to_a_new_owner() -> Vec<String> {
    let mut world = Stage::new(4);
    let (old, new) = (ring(3, 3), ring(4, 3));
    let key = moving_key(&new, NodeNumber(4));
    let key = key.as_bytes();
    let after = new.preference_list(store().hash(key).token()).to_vec();
    let ([b, a, c], d) = (former_owners(key), NodeNumber(4));
    world.put(&[a, b, c], key, cell(400, b"0"));
    let all = [1, 2, 3, 4].map(NodeNumber);
    let view = |epoch: u64, own: u16| {
        let ring = if epoch < 3 { &old } else { &new };
        let mut view = RoutingView::new(Epoch(epoch), Arc::clone(ring), NodeNumber(own), all);
        view.next_ring = (epoch == 2).then(|| Arc::clone(&new));
        view.set_streamed((epoch == 2).then_some((d, WallTime(u64::MAX))));
        if epoch == 3 {
            view.set_streamed([(d, WallTime(WALL.0 + 1))]);
        }
        view
    };
    let (mut writer, mut written) = coordinator(view(1, 100), 2, 0);
    let (mut proposer, mut proposed) = coordinator(view(1, b.0), 3, 1);
    println!("a put of 100: applied at a; b and c do not answer");
    begin((&mut writer, &mut written), key, Level::Quorum, put(b"100"));
    world.deliver(&mut writer, &mut written, &[a]);
    written.sent.clear();
    println!("an increment: promised by b and c, accepted at c; its proposer ends");
    increment(&mut proposer, &mut proposed, key);
    world.deliver(&mut proposer, &mut proposed, &[b, c]);
    proposed.sent.retain(|(to, _)| *to == c);
    world.deliver(&mut proposer, &mut proposed, &[c]);
    assert!(proposed.reported.is_empty(), "{:?}", proposed.reported);
    println!("keys move: d is to take b's place, and is handed what a and b have");
    world.epoch = Epoch(2);
    writer.adopt(Arc::new(view(2, 100)), &mut written);
    world.deliver(&mut writer, &mut written, &[a]);
    written.sent.clear();
    world.hand_over(a, d);
    world.hand_over(b, d);
    // After the promises of b.
    world.wall = WallTime(WALL.0 + 2);
    world.raise_fence(d, WallTime(WALL.0 + 1));
    println!("they have moved");
    world.epoch = Epoch(3);
    writer.adopt(Arc::new(view(3, 100)), &mut written);
    world.deliver(&mut writer, &mut written, &[a, d]);
    let (mut reader, mut read) = coordinator(view(3, after[0].0), 4, 3);
    begin((&mut reader, &mut read), key, Level::Quorum, Action::Get);
    world.deliver(&mut reader, &mut read, &[a, d, c].repeat(8));
    println!("{:?} {:?}", written.reported, read.reported);
    [written.reported, read.reported].concat()
}

#[test]
fn a_write_does_not_count_where_it_was_handed_over() {
    let lost = ["written", "reads 1"];
    assert_eq!(a_write_that_was_handed_over_to_a_new_owner(), ["reads 1"], "it is not done");
    for bug in [SeededBug::HeldIsWritten, SeededBug::FenceNotRaised] {
        assert_eq!(with_bug(bug, a_write_that_was_handed_over_to_a_new_owner), lost, "{bug:?} is found");
    }
}

/// A node has received the data of a rebalance, and continues to merge pages until it learns that the rebalance has
/// ended.
#[test]
fn a_page_that_comes_after_it_was_reported_up_to_when_cells_were_streamed() {
    let mut world = Stage::new(4);
    let (old, new) = (ring(3, 3), ring(4, 3));
    let d = NodeNumber(4);
    let key = moving_key(&new, d);
    let key = key.as_bytes();
    let [b, a, c] = former_owners(key);
    world.put(&[a, b, c], key, cell(400, b"0"));
    let view = |epoch: u64, own: NodeNumber, reached: &[NodeNumber], streamed_until: WallTime| {
        let ring = if epoch < 3 { &old } else { &new };
        let mut view = RoutingView::new(Epoch(epoch), Arc::clone(ring), own, reached.iter().copied());
        view.next_ring = (epoch == 2).then(|| Arc::clone(&new));
        view.set_streamed([(d, streamed_until)]);
        view
    };
    let all = [1, 2, 3, 4].map(NodeNumber);
    let for_ever = WallTime(u64::MAX);
    world.epoch = Epoch(2);
    let mut recovery = Recovery::new(Duration::from_millis(500));
    let mut asked = Vec::new();
    // The sources take turns.
    for now in [1, 150_000_000, 300_000_000].map(Timestamp) {
        recovery.resume(now, &view(2, d, &all, for_ever), |node, fetch| asked.push((node, fetch)));
    }
    let page_of = |node| asked.iter().find(|(asked, _)| *asked == node).expect("it was asked").1.operation;
    for node in [a, b] {
        world.hand_over(node, d);
        let received = MergedPage { operation: page_of(node), next: None, latest: WALL };
        recovery.page(Timestamp(2), node, &received);
    }
    let whole = recovery.is_recovered(&view(2, d, &all, for_ever));
    assert!(whole, "the third is slow, and not needed");
    let latest = recovery.latest();
    recovery.report(whole, |_| true);
    world.wall = WallTime(WALL.0 + 2);
    world.raise_fence(d, latest);
    println!("d has said Filled, and has not heard yet that the movement has ended");
    let (mut first, mut first_sink) = coordinator(view(2, c, &all, for_ever), 2, 2);
    let (mut second, mut second_sink) = coordinator(view(2, a, &all, for_ever), 3, 3);
    change(&mut first, &mut first_sink, key, b"+");
    world.deliver(&mut first, &mut first_sink, &[c, a]);
    world.deliver(&mut first, &mut first_sink, &[c]);
    change(&mut second, &mut second_sink, key, b"*");
    world.deliver(&mut second, &mut second_sink, &[a, b, d]);
    world.deliver(&mut second, &mut second_sink, &[a]);
    println!("the slow source's page");
    if recovery.awaits(c, page_of(c)) {
        world.hand_over(c, d);
    }
    println!("the movement has ended; those who proposed have ended too");
    world.epoch = Epoch(3);
    let mut reported = Vec::new();
    for (own, other) in [(d, c), (a, d)] {
        let (mut reader, mut read) = coordinator(view(3, own, &[other], latest), 3 + u32::from(own.0), 4);
        begin((&mut reader, &mut read), key, Level::Quorum, Action::Get);
        world.deliver(&mut reader, &mut read, &[own, other].repeat(8));
        println!("{:?}", read.reported);
        reported.extend(read.reported);
    }
    assert_ne!(reported, ["reads 1", "reads 10"], "10 was made of 0, though 1 had been read");
}
