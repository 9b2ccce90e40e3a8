//! Plain writes during consensus rounds: interleavings that lose a write, or a later one, if one rule is omitted. They
//! use production stores and coordinators.

use std::sync::Arc;

use annulus::cluster::coordinator::Action;
use annulus::cluster::view::RoutingView;
use annulus::message::peer::{Cell, Content};
use annulus::types::{Epoch, Level, Stamp, Timestamp, Version, WallTime, WriterId};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    FAR, KEY, LATER_MS, Stage, WALL, begin, cell, changed_cell, coordinator, differs, increment, put,
    replicas, ring, view,
};

/// A proposer's clock is behind that of a writer, whose write meets its promise and is forwarded to it. A late copy of
/// the write arrives after the write and a later change are done. Returns the result of a read.
fn a_late_copy_of_a_write_that_was_handed_over() -> Vec<String> {
    let stage = Stage::holding(changed_cell(400, b"0"));
    let [n0, n1, n2] = replicas();
    println!("an increment: accepted at n0 and n1, which promise the next ballot");
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1]), 2, 0);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
    println!("a put of 100, of a later clock: n0 and n1 have promised, n2's copy is late");
    let (mut writer, mut written) = coordinator(view(FAR, &[n0, n1, n2]), 3, 50);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    let late = written.sent.iter().find(|(to, _)| *to == n2).expect("it is sent to all").1.clone();
    stage.deliver(&mut writer, &mut written, &[n0, n1]);
    stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
    stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
    assert_eq!(written.reported, ["written"]);
    println!("a put of 200, of a clock between the two; then the late copy");
    let (mut other, mut done) = coordinator(view(FAR, &[n0, n1]), 4, 10);
    begin((&mut other, &mut done), KEY, Level::Quorum, put(b"200"));
    stage.deliver(&mut other, &mut done, &[n0, n1]);
    stage.hand_on((&mut other, &mut done), n0, (&mut proposer, &mut reported));
    stage.deliver(&mut proposer, &mut reported, &[n0, n1, n0, n1]);
    stage.hand_on((&mut other, &mut done), n0, (&mut proposer, &mut reported));
    assert_eq!(done.reported, ["written"]);
    stage.serve(n2, &late);
    stage.read(view(n2, &[n1]), KEY, LATER_MS)
}

#[test]
fn a_write_that_is_proposed_below_its_own_copies() {
    let (right, wrong) = (["reads 200"], ["reads 100"]);
    differs(a_late_copy_of_a_write_that_was_handed_over, &right, SeededBug::BallotBelowTheCopies, &wrong);
}

/// The second version of a write is applied at n0, and its copy for n1 is late. Meanwhile n1 accepts a higher ballot,
/// and then applies a later write. Returns the results of the first write and of a read.
fn a_write_below_a_ballot_and_a_later_write() -> Vec<String> {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let all = [n0, n1, n2];
    let stamp = Stamp::at(WallTime(WALL.0 + 20));
    let version = Version { stamp, writer: WriterId::new(1, 0).expect("few") };
    stage.put(&all, KEY, Cell { version, content: Content::string(b"0", None) });
    // A replica that is near its memory limit promises no next ballot with its response.
    stage.store(n1).memory().set_bytes_max(Some(stage.store(n1).memory().used_bytes() + 1000));
    println!("a put of 100: its first version is below what is there, its second is applied at n0");
    let (mut writer, mut written) = coordinator(view(FAR, &all), 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n0, n1, n0]);
    println!("an increment: promised by n1 and n2, accepted at n1");
    let (mut proposer, mut reported) = coordinator(view(n2, &[n1, n2]), 3, 50);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n1, n2, n1]);
    println!("a put of 7, of a later clock, is applied at n1");
    let (mut later, mut later_sink) = coordinator(view(FAR, &all), 4, 100);
    begin((&mut later, &mut later_sink), KEY, Level::Quorum, put(b"7"));
    stage.deliver(&mut later, &mut later_sink, &[n1]);
    println!("the put of 100 reaches n1, then n2 accepts the increment");
    stage.deliver(&mut writer, &mut written, &[n1]);
    stage.deliver(&mut proposer, &mut reported, &[n2]);
    assert_eq!(reported.reported, ["told 1"]);
    println!("the put of 100 reaches n2, and is proposed if it is not done");
    stage.deliver(&mut writer, &mut written, &[n2]);
    stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
    stage.deliver(&mut proposer, &mut reported, &[n1, n2].repeat(4));
    stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
    [written.reported, stage.read(view(n0, &[n2]), KEY, 110)].concat()
}

#[test]
fn a_write_does_not_count_where_a_ballot_above_it_was_accepted() {
    let right = ["written", "reads 100"];
    assert_eq!(a_write_below_a_ballot_and_a_later_write(), right);
    for bug in [
        SeededBug::BoundCountsAsOvertaken,
        SeededBug::AcceptedPromiseForgotten,
        SeededBug::BallotCountsAsOvertaken,
    ] {
        let lost = ["written", "reads 1"];
        assert_eq!(with_bug(bug, a_write_below_a_ballot_and_a_later_write), lost, "{bug:?} is found");
    }
}

/// Each round of a write finds the cell of a later plain write: the second round counts it, and there is no third.
#[test]
fn a_write_that_is_overtaken_in_both_rounds_is_done_after_two() {
    let stage = Stage::new(3);
    let all = replicas();
    let [n0, n1, _] = all;
    let overtake = |ahead_ms, value| {
        let stamp = Stamp::at(WallTime(WALL.0 + ahead_ms));
        let version = Version { stamp, writer: WriterId::new(1, 0).expect("few") };
        stage.put(&all, KEY, Cell { version, content: Content::string(value, None) });
    };
    overtake(20, b"2");
    let (mut writer, mut written) = coordinator(view(FAR, &all), 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"1"));
    stage.deliver(&mut writer, &mut written, &[n0, n1]);
    assert!(written.reported.is_empty(), "the first version may be below what was done before it");
    overtake(40, b"4");
    stage.deliver(&mut writer, &mut written, &[n0, n1]);
    assert_eq!(written.reported, ["written"]);
}

/// The only replica of a key applies a write, and its response is lost when the epoch changes. The value is read, then
/// overwritten, and there is no memory for it when the write is repeated. Returns the result of the write.
fn a_write_that_is_refused_in_the_next_epoch() -> Vec<String> {
    let mut stage = Stage::new(3);
    let [n0, ..] = replicas();
    let view = |epoch| RoutingView::new(Epoch(epoch), ring(3, 1), FAR, [n0]);
    let (mut writer, mut written) = coordinator(view(1), 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(&[b'1'; 100]));
    stage.serve(n0, &written.sent[0].1);
    written.sent.clear();
    println!("the next epoch: it is read, and a put of 7 takes its place");
    stage.epoch = Epoch(2);
    let (mut other, mut other_sink) = coordinator(view(2), 3, 50);
    for action in [Action::Get, put(b"7")] {
        begin((&mut other, &mut other_sink), KEY, Level::Quorum, action);
        stage.deliver(&mut other, &mut other_sink, &[n0]);
    }
    println!("the writer asks again, and the replica is full");
    stage.store(n0).memory().set_bytes_max(Some(stage.store(n0).memory().used_bytes()));
    writer.adopt(Arc::new(view(2)), &mut written);
    stage.deliver(&mut writer, &mut written, &[n0, n0]);
    assert!(other_sink.reported[0].starts_with("reads 111"));
    written.reported
}

#[test]
fn a_write_that_was_under_way_when_the_epoch_changed_is_not_refused() {
    let (right, wrong) = (["unknown"], ["refused"]);
    differs(a_write_that_is_refused_in_the_next_epoch, &right, SeededBug::PendingForgotten, &wrong);
}

/// One replica applies a write, and the others do not respond until its deadline. Returns the results of the write and
/// of a read.
fn a_write_that_runs_out_of_time() -> Vec<String> {
    let stage = Stage::holding(cell(400, b"0"));
    let [n0, n1, n2] = replicas();
    let (mut writer, mut written) = coordinator(view(FAR, &[n0, n1, n2]), 2, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"100"));
    stage.deliver(&mut writer, &mut written, &[n0]);
    writer.handle_timeout(Timestamp(5_000_000_000), &mut written);
    [written.reported, stage.read(view(n0, &[n1]), KEY, 10)].concat()
}

#[test]
fn a_write_that_one_replica_applied_is_not_refused_at_its_deadline() {
    let (right, wrong) = (["unknown", "reads 100"], ["refused", "reads 100"]);
    differs(a_write_that_runs_out_of_time, &right, SeededBug::UnknownReportedAsRefused, &wrong);
}

/// Some replicas have no memory for a put, and one has. This is unknown before one was tried.
#[test]
fn puts_are_refused_everywhere_once_one_was_applied_where_there_was_room() {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    [n1, n2].iter().for_each(|node| stage.store(*node).memory().set_bytes_max(Some(100)));
    let (mut writer, mut written) = coordinator(view(FAR, &[n0, n1, n2]), 2, 0);
    let (mut proposer, mut reported) = coordinator(view(n0, &[n0, n1, n2]), 3, 0);
    for value in [&b"1"[..], b"2"] {
        begin((&mut writer, &mut written), KEY, Level::Quorum, put(&value.repeat(200)));
        stage.deliver(&mut writer, &mut written, &[n0, n1, n2]);
        stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
        stage.deliver(&mut proposer, &mut reported, &[n0, n1, n2]);
        stage.hand_on((&mut writer, &mut written), n0, (&mut proposer, &mut reported));
    }
    assert_eq!(written.reported, ["unknown", "refused"]);
    begin((&mut writer, &mut written), b"another", Level::One, put(&[b'3'; 200]));
    stage.deliver(&mut writer, &mut written, &[n0, n1, n2]);
    assert_eq!(written.reported[2], "written", "one is enough");
}

/// A put of 200 bytes in a cache that evicts for at most `evicted_bytes_max`. The replicas at the places `full` have no
/// memory until `room_at_ms`. Returns the outcome and its time in milliseconds; the timeout is a second.
fn a_put_in_a_cache(
    level: Level,
    full: &[usize],
    evicted_bytes_max: usize,
    room_at_ms: u64,
) -> (String, u64) {
    let (stage, all) = (Stage::new(3), replicas());
    let (mut writer, mut written) = coordinator(view(all[0], &all), 2, 0);
    writer.set_evicted_bytes_max(Some(evicted_bytes_max));
    begin((&mut writer, &mut written), KEY, level, put(&[b'1'; 200]));
    for ms in (0..2_000).step_by(20) {
        let limit = (ms < room_at_ms).then_some(100);
        full.iter().for_each(|&place| stage.store(all[place]).memory().set_bytes_max(limit));
        writer.handle_timeout(Timestamp(1 + ms * 1_000_000), &mut written);
        stage.deliver(&mut writer, &mut written, &[all[1], all[2], all[0]]);
        if let Some(reported) = written.reported.pop() {
            return (reported, ms);
        }
    }
    panic!("it has no outcome");
}

#[test]
fn a_put_waits_for_the_replicas_of_a_cache_that_it_needs_and_not_until_its_deadline() {
    let never = u64::MAX;
    for (level, full, evicted_bytes_max, room_at_ms, outcome) in [
        (Level::All, &[1][..], 1_000, 100, ("written", 100)),
        (Level::All, &[0], 1_000, 100, ("written", 100)),
        (Level::Quorum, &[1, 2], 1_000, 100, ("written", 100)),
        (Level::One, &[0, 1, 2], 1_000, 100, ("written", 100)),
        (Level::Quorum, &[1], 1_000, never, ("written", 0)),
        (Level::One, &[1, 2], 1_000, never, ("written", 0)),
        (Level::All, &[1], 1_000, never, ("unknown", 760)),
        (Level::Quorum, &[1, 2], 1_000, never, ("refused", 760)),
        (Level::Quorum, &[1, 2], 100, 100, ("refused", 0)),
    ] {
        let (reported, ms) = a_put_in_a_cache(level, full, evicted_bytes_max, room_at_ms);
        assert_eq!((reported.as_str(), ms), outcome, "at {level:?}, with {full:?} full");
    }
}

#[test]
fn a_put_in_a_cache_asks_a_full_replica_again_while_another_is_silent() {
    let stage = Stage::new(3);
    let [n0, n1, n2] = replicas();
    let (mut writer, mut written) = coordinator(view(n0, &[n0, n1, n2]), 2, 0);
    writer.set_evicted_bytes_max(Some(1_000));
    stage.store(n1).memory().set_bytes_max(Some(100));
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(&[b'1'; 200]));
    stage.deliver(&mut writer, &mut written, &[n1]);
    stage.store(n1).memory().set_bytes_max(None);
    writer.handle_timeout(Timestamp(20_000_000), &mut written);
    stage.deliver(&mut writer, &mut written, &[n1, n0]);
    assert_eq!(written.reported, ["written"]);
}

/// A put at `all` in a cache meets a ballot, and is proposed. Each replica has no memory until its time in
/// `room_at_ms`. Returns the outcome and its time in milliseconds.
fn a_proposed_put_in_a_cache(room_at_ms: [u64; 3]) -> (String, u64) {
    let (stage, all) = (Stage::new(3), replicas());
    stage.put(&all, KEY, changed_cell(400, b"0"));
    let (mut proposer, mut reported) = coordinator(view(all[0], &all), 3, 50);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &all.repeat(3));
    let (mut writer, mut written) = coordinator(view(FAR, &all), 2, 0);
    writer.set_evicted_bytes_max(Some(1 << 20));
    proposer.set_evicted_bytes_max(Some(1 << 20));
    begin((&mut writer, &mut written), KEY, Level::All, put(&[b'1'; 2_000]));
    for ms in (0..2_000).step_by(20) {
        for (node, room_at_ms) in all.into_iter().zip(room_at_ms) {
            stage.store(node).memory().set_bytes_max((ms < room_at_ms).then_some(100));
        }
        let now = Timestamp(1 + ms * 1_000_000);
        writer.handle_timeout(now, &mut written);
        proposer.handle_timeout(now, &mut reported);
        for _ in 0..4 {
            stage.deliver(&mut writer, &mut written, &all);
            stage.hand_on((&mut writer, &mut written), all[0], (&mut proposer, &mut reported));
            stage.deliver(&mut proposer, &mut reported, &all);
        }
        if let Some(outcome) = written.reported.pop() {
            assert_eq!(reported.wanted_bytes, 2_000, "the proposer's replica evicts for it");
            return (outcome, ms);
        }
    }
    panic!("it has no outcome");
}

#[test]
fn a_proposed_put_waits_for_the_replicas_of_a_cache_and_not_until_its_deadline() {
    let never = u64::MAX;
    assert_eq!(a_proposed_put_in_a_cache([100, 100, 100]), ("written".into(), 100));
    assert_eq!(a_proposed_put_in_a_cache([100, 100, 200]), ("written".into(), 200));
    assert_eq!(a_proposed_put_in_a_cache([100, 100, never]), ("unknown".into(), 760));
    assert_eq!(a_proposed_put_in_a_cache([never; 3]).1, 760);
}

/// A removal is applied at n0 and meets a promise at the others, so it is proposed. Its result includes the removed
/// value.
#[test]
fn a_removal_that_is_handed_over_tells_what_it_had_removed() {
    let stage = Stage::holding(cell(400, b"5"));
    let [n0, n1, n2] = replicas();
    let (mut proposer, mut reported) = coordinator(view(n1, &[n1, n2]), 2, 50);
    increment(&mut proposer, &mut reported, KEY);
    stage.deliver(&mut proposer, &mut reported, &[n1, n2]);
    let (mut writer, mut written) = coordinator(view(FAR, &[n0, n1, n2]), 3, 0);
    begin((&mut writer, &mut written), KEY, Level::Quorum, Action::Remove);
    stage.deliver(&mut writer, &mut written, &[n0, n1, n2]);
    let (mut other, mut sink) = coordinator(view(n0, &[n0, n1, n2]), 4, 60);
    stage.hand_on((&mut writer, &mut written), n0, (&mut other, &mut sink));
    stage.deliver(&mut other, &mut sink, &[n0, n1, n2, n0, n1, n2]);
    stage.hand_on((&mut writer, &mut written), n0, (&mut other, &mut sink));
    assert_eq!(written.reported, ["Ok(Removed { existed: true })"]);
}
