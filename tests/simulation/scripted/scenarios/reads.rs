//! Reads during consensus rounds: scripted interleavings in which a read value disappears, or an expired one returns,
//! if one rule is omitted. They use production stores and coordinators.
//!
//! Invariant: without an injected bug, a value that a client has read is not skipped. Reads with level one are not
//! covered.

use std::sync::Arc;

use annulus::cluster::coordinator::{Action, Coordinator, Share};
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, Content};
use annulus::message::topology::{RingMembers, TopologyChange};
use annulus::types::{Epoch, Level, NodeNumber, Stamp, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::founding::founded;
use crate::scripted::stage::{
    FAR, KEY, LATER_MS, Sink, Stage, WALL, begin, cell, change, changed_cell, coordinator, differs,
    increment, put, replicas, ring, store, version, view,
};

/// Two of three replicas hold the newest value; the first sends its version and then does not respond. Returns the
/// result of a get or a change.
fn silent_holder(begins: impl Fn(&mut Coordinator, &mut Sink)) -> Vec<String> {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    stage.put(&[n0], KEY, cell(400, b"0"));
    stage.put(&[n1, n2], KEY, cell(300, b"5"));
    let (mut coordinator, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    begins(&mut coordinator, &mut sink);
    sink.sent.retain(|(to, _)| *to != n2);
    stage.deliver(&mut coordinator, &mut sink, &[n0, n1]);
    for hedge_after in 1..20 {
        sink.sent.retain(|(to, _)| *to != n1);
        stage.deliver(&mut coordinator, &mut sink, &[n0, n2]);
        coordinator.handle_timeout(Timestamp(hedge_after * 20_000_000), &mut sink);
    }
    sink.reported
}

#[test]
fn a_value_is_asked_of_another_holder_when_the_first_is_silent() {
    assert_eq!(silent_holder(|node, sink| begin((node, sink), KEY, Level::Quorum, Action::Get)), ["reads 5"]);
    assert_eq!(silent_holder(|node, sink| increment(node, sink, KEY)), ["told 6"]);
}

/// A value expires after an increment of it was promised, and all replicas free it. Returns the results of a read and
/// of the increment.
fn an_increment_of_a_value_that_expires() -> Vec<String> {
    let mut stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let content = Content::string(b"5", Some(WallTime(WALL.0 + 20)));
    stage.put(&[n0, n1, n2], KEY, Cell { version: version(400), content });
    println!("an increment: promised by n1 and n2 while the value is there");
    let (mut proposer, mut reported) = coordinator(view(n1, &[n1, n2]), 2, 15);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n1, n2]);
    println!("it expires");
    stage.wall = WallTime(WALL.0 + 70);
    for node in [n0, n1, n2] {
        stage.free_expired(node);
    }
    let read = stage.read(view(n0, &[n1]), KEY, 70);
    println!("the acceptances arrive");
    stage.deliver(&mut proposer, &mut reported, &[n1, n2, n1, n2]);
    [read, reported.reported].concat()
}

#[test]
fn a_value_does_not_expire_by_the_clocks_of_replicas() {
    assert_eq!(an_increment_of_a_value_that_expires(), ["absent", "unknown"]);
    let returns = ["absent", "told 6"];
    let bug = SeededBug::ExpiredMarkedByOneClock;
    assert_eq!(with_bug(bug, an_increment_of_a_value_that_expires), returns, "the seeded bug is found");
}

/// Five nodes hold the key. A write is applied at one of them; an increment, promised by three others, is accepted at
/// one. A sixth node replaces a fifth, and receives the write. A read finds the write and repairs the new node without
/// having read from it. Returns the results of this and another read.
fn a_repair_of_what_was_streamed() -> Vec<String> {
    let mut stage = Stage::new(6);
    let (old, new, joining) = (ring(5, 5), ring(6, 5), NodeNumber(6));
    let lists = |key: &str| {
        let token = store().hash(key.as_bytes()).token();
        (old.preference_list(token).to_vec(), new.preference_list(token).to_vec())
    };
    // The reader must be the proposer of the key too.
    let moves = |key: &String| lists(key).1.iter().skip(1).any(|node| *node == joining);
    let key = (0..1000).map(|number| format!("key {number}")).find(moves).expect("most do");
    let (before, after) = lists(&key);
    let key = key.as_bytes();
    let goes = *before.iter().find(|node| !after.contains(node)).expect("one goes");
    let stay: Vec<NodeNumber> = after.into_iter().filter(|node| *node != joining).collect();
    let [n0, n1, n2, n3] = stay[..] else { panic!("four stay") };
    stage.put(&before, key, cell(400, b"0"));
    println!("a put of 100 is applied at n0 = {n0:?}");
    let view =
        |own, reached: &[NodeNumber]| RoutingView::new(Epoch(1), old.clone(), own, reached.iter().copied());
    let (mut writer, mut written) = coordinator(view(FAR, &before), 2, 0);
    begin((&mut writer, &mut written), key, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n0]);
    println!("an increment is promised by three others, and accepted at n3 = {n3:?}");
    let (mut proposer, mut reported) = coordinator(view(goes, &[goes, n1, n3]), 3, 50);
    increment(&mut proposer, &mut reported, key);
    stage.deliver(&mut proposer, &mut reported, &[goes, n1, n3, n3]);
    println!("the key moves");
    for source in [n0, n1, goes] {
        stage.hand_over(source, joining);
    }
    let promised = WallTime(WALL.0 + 50);
    stage.raise_fence(joining, promised);
    stage.epoch = Epoch(3);
    let view = |own, reached: &[NodeNumber]| {
        let mut view = RoutingView::new(Epoch(3), new.clone(), own, reached.iter().copied());
        view.set_streamed([(joining, promised)]);
        view
    };
    let (mut reader, mut read) = coordinator(view(n0, &[n1, n2]), 4, 60);
    begin((&mut reader, &mut read), key, Level::Quorum, Action::Get);
    stage.deliver(&mut reader, &mut read, &[n0, n1, n2, n2]);
    println!("the link to n1 = {n1:?} is lost, and the new node is reached");
    reader.adopt(Arc::new(view(n0, &[n2, joining])), &mut read);
    reader.link_lost(n1, &mut read);
    stage.deliver(&mut reader, &mut read, &[n0, n2, joining].repeat(4));
    [read.reported, stage.read(view(n3, &[n1, n2]), key, LATER_MS)].concat()
}

#[test]
fn a_repair_does_not_count_where_the_cell_was_streamed() {
    let (right, wrong) = (["reads 100", "reads 100"], ["reads 100", "reads 1"]);
    differs(a_repair_of_what_was_streamed, &right, SeededBug::HeldIsRepaired, &wrong);
}

/// While keys move to a fourth replica, a write is applied at n0 and streamed to n1, which has promised an increment
/// that only n2 accepts. Then the rebalance is cancelled. Returns the results of two reads.
fn reads_after_a_movement_was_called_off() -> Vec<String> {
    let mut stage = Stage::new(5);
    let mut topology = founded(5, 5, 5, 3, 1000).snapshot.topology;
    let next = RingMembers { replicas_per_key: 4, ..topology.members() };
    let epoch = topology.epoch;
    let mut apply = |command: &TopologyChange| {
        topology.apply(command).expect("it is possible");
        topology.clone()
    };
    let moving = apply(&TopologyChange::Rebalance { epoch, next });
    let since = moving.rebalance.as_ref().expect("keys move").since;
    let after = apply(&TopologyChange::CancelRebalance { since, keeps_out: false });
    let list = moving.next_ring().expect("keys move").preference_list(store().hash(KEY).token()).to_vec();
    let [n0, n1, n2, n3] = list[..] else { panic!("four") };
    stage.put(&[n0, n1, n2], KEY, cell(400, b"0"));
    stage.epoch = moving.epoch;
    let view = |own, reached: &[NodeNumber]| {
        let mut view = RoutingView::new(moving.epoch, Arc::new(moving.ring()), own, reached.iter().copied());
        view.next_ring = moving.next_ring().map(Arc::new);
        view.set_streamed(moving.streamed());
        view
    };
    let (mut writer, mut written) = coordinator(view(FAR, &list), 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n0]);
    let (mut proposer, mut reported) = coordinator(view(n1, &[n1, n2, n3]), 3, 50);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n1, n2, n3, n2]);
    stage.hand_over(n0, n1);
    println!("the movement is called off");
    stage.epoch = after.epoch;
    let read = |own, other, ahead_ms| {
        let mut view = RoutingView::new(after.epoch, Arc::new(after.ring()), own, [other]);
        view.set_streamed(after.streamed());
        stage.read(view, KEY, ahead_ms)
    };
    [read(n0, n1, 60), read(n1, n2, 70)].concat()
}

#[test]
fn what_a_movement_streamed_does_not_count_when_it_is_called_off() {
    let (right, wrong) = (["reads 100", "reads 100"], ["reads 100", "reads 1"]);
    differs(reads_after_a_movement_was_called_off, &right, SeededBug::CalledOffVouched, &wrong);
}

/// An increment is accepted only at n0. A read finds it there. Before it is written back to n1, n1 and n2 accept an
/// addition of 10 that is based on their own values. Returns the result of the read.
fn a_repair_that_comes_too_late() -> Vec<String> {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, n2] = replicas();
    let (mut first, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut first, &mut reported, KEY);
    stage.deliver(&mut first, &mut reported, &[n0, n1, n0]);
    let (mut second, mut reported) = coordinator(view(n1, &[n1, n2]), 3, 50);
    change(&mut second, &mut reported, KEY, b"*");
    stage.deliver(&mut second, &mut reported, &[n1, n2]);
    let (mut reader, mut read) = coordinator(view(n0, &[n1]), 4, LATER_MS.into());
    begin((&mut reader, &mut read), KEY, Level::Quorum, Action::Get);
    stage.deliver(&mut reader, &mut read, &[n0, n1]);
    println!("the addition is accepted before the repair arrives");
    stage.deliver(&mut second, &mut reported, &[n1, n2]);
    stage.deliver(&mut reader, &mut read, &[n0, n1].repeat(4));
    read.reported
}

#[test]
fn a_replica_that_holds_something_newer_has_not_been_repaired() {
    // With the bug, 10 was made without the increment that the read returns.
    differs(a_repair_that_comes_too_late, &["reads 10"], SeededBug::NewerCountsAsRepaired, &["reads 1"]);
}

/// Two replicas differ, and the stale one has promised a ballot, so a read needs consensus. It starts at a worker that
/// is not the proposer of the key. Returns its result before that worker forwards it, and the final one.
fn a_read_at_a_worker_that_does_not_propose(level: Level) -> [Vec<String>; 2] {
    let stage = Stage::new(3);
    let [n0, n1, _] = replicas();
    stage.put(&[n0], KEY, cell(400, b"0"));
    stage.put(&[n1], KEY, cell(300, b"5"));
    stage.promise(&[n0], 1);
    let owner = Share { worker: 0, workers: 2 }.owner(store().hash(KEY));
    let [(mut reader, mut read), (mut proposer, mut proposed)] = [1 - owner, owner].map(|worker| {
        let (mut own, sink) = coordinator(view(n0, &[n0, n1]), 2 + worker, 10);
        own.set_share(Share { worker, workers: 2 });
        (own, sink)
    });
    begin((&mut reader, &mut read), KEY, level, Action::Get);
    stage.deliver(&mut reader, &mut read, &[n0, n1].repeat(6));
    let before = read.reported.clone();
    stage.hand_on((&mut reader, &mut read), n0, (&mut proposer, &mut proposed));
    stage.deliver(&mut proposer, &mut proposed, &[n0, n1].repeat(6));
    stage.hand_on((&mut reader, &mut read), n0, (&mut proposer, &mut proposed));
    [before, read.reported]
}

#[test]
fn a_read_that_takes_agreement_is_proposed_by_the_worker_of_its_key() {
    for level in [Level::Linearizable, Level::Quorum] {
        let [before, after] = a_read_at_a_worker_that_does_not_propose(level);
        assert!(before.is_empty(), "{level:?}: {before:?} without the worker of the key");
        assert_eq!(after, ["reads 5"], "{level:?}");
    }
}

/// A value with only one copy expires by the clock of a reader with `level`, but not by that of a later quorum read.
/// Returns both results.
fn reads_of_an_only_copy_that_expires(level: Level) -> Vec<String> {
    let stage = Stage::new(3);
    let [n0, ..] = replicas();
    let content = Content::string(b"5", Some(WallTime(WALL.0 + 20)));
    stage.put(&[n0], KEY, Cell { version: version(400), content });
    let view = || RoutingView::new(Epoch(1), ring(3, 1), n0, [n0]);
    let (mut reader, mut read) = coordinator(view(), 2, 70);
    begin((&mut reader, &mut read), KEY, level, Action::Get);
    stage.deliver(&mut reader, &mut read, &[n0].repeat(4));
    [read.reported, stage.read(view(), KEY, 10)].concat()
}

#[test]
fn an_only_copy_that_was_read_as_expired_does_not_return() {
    for level in [Level::Quorum, Level::All, Level::Linearizable] {
        assert_eq!(reads_of_an_only_copy_that_expires(level), ["absent", "absent"], "{level:?}");
    }
    let returns = ["absent", "reads 5"];
    assert_eq!(reads_of_an_only_copy_that_expires(Level::One), returns, "level one leaves no mark");
}

/// All replicas have a cell that does not count, because it was streamed. A read at level `all` has it confirmed, and
/// the third replica does not get the result. Returns the results of the read, and the stamps that replicas hold then.
fn a_confirmed_value_that_one_replica_missed() -> (Vec<String>, Vec<Stamp>) {
    let stage = Stage::new(3);
    let nodes @ [n0, n1, _] = replicas();
    stage.put(&nodes, KEY, cell(400, b"5"));
    let streamed = |own| {
        let mut view = view(own, &nodes);
        view.set_streamed(nodes.map(|node| (node, WALL)));
        view
    };
    let (mut reader, mut read) = coordinator(streamed(FAR), 2, 10);
    let (mut proposer, mut proposed) = coordinator(streamed(n0), 3, 10);
    begin((&mut reader, &mut read), KEY, Level::All, Action::Get);
    for _ in 0..4 {
        stage.deliver(&mut reader, &mut read, &nodes);
        stage.hand_on((&mut reader, &mut read), n0, (&mut proposer, &mut proposed));
        stage.deliver(&mut proposer, &mut proposed, &nodes);
        stage.deliver(&mut proposer, &mut proposed, &[n0, n1]);
        proposed.sent.clear();
        stage.hand_on((&mut reader, &mut read), n0, (&mut proposer, &mut proposed));
    }
    let held = |node| {
        let hash = store().hash(KEY);
        stage.store(node).get(hash, KEY, WALL, |cell| cell.map(|cell| cell.version().stamp))
    };
    (read.reported, nodes.into_iter().filter_map(held).collect())
}

#[test]
fn all_replicas_have_what_a_read_at_level_all_returns() {
    let (reported, held) = a_confirmed_value_that_one_replica_missed();
    assert_eq!(reported, ["reads 5"]);
    assert!(held.iter().all(|stamp| *stamp == held[0] && *stamp > version(400).stamp), "{held:?}");
}

/// An increment is accepted at the proposer only. A plain write reaches the third replica, which has promised nothing.
/// A reader of the second one finds the write if it `meets_write`, and otherwise the increment.
fn a_read_during_a_round(meets_write: bool) -> Vec<String> {
    let stage = Stage::holding(changed_cell(400, b"0"));
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    for nodes in [&[n0, n1, n0, n1][..], &[n0]] {
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, nodes);
    }
    let (mut writer, mut written) = coordinator(view(FAR, &[n0, n1, n2]), 3, 50);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n2]);
    let pair = [n1, if meets_write { n2 } else { n0 }];
    let (mut reader, mut read) = coordinator(view(FAR, &pair), 4, 60);
    begin((&mut reader, &mut read), KEY, Level::Quorum, Action::Get);
    stage.deliver(&mut reader, &mut read, &pair.repeat(4));
    stage.deliver(&mut writer, &mut written, &[n1]);
    stage.deliver(&mut proposer, &mut reported, &[n1, n0].repeat(4));
    reported.reported
}

#[test]
fn a_reader_lets_no_plain_write_pass_a_round() {
    for meets_write in [false, true] {
        let read = || a_read_during_a_round(meets_write);
        println!("the reader meets the write: {meets_write}");
        differs(read, &["told 1", "told 2"], SeededBug::ReaderPassesPromise, &["told 1", "unknown"]);
    }
}
