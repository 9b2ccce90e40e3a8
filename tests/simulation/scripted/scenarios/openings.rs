//! Rounds whose first phase costs no message: the promises come with the change, or with the acceptances. In most
//! scenarios the proposer's replica has missed a write.

use std::sync::Arc;

use annulus::cluster::coordinator::{Action, Coordinator};
use annulus::cluster::replica::{Cells, Source};
use annulus::config::ACCEPT_REPEATED_AFTER;
use annulus::message::peer::{Cell, ReplicaTask};
use annulus::types::{Epoch, Level, NodeNumber, Stamp, Timestamp, Version};
use support::seeded_bug::SeededBug;

use crate::scripted::stage::{
    KEY, Sink, Stage, WALL, begin, cell, coordinator, decode_request, differs, increment, quick_coordinator,
    replicas, version, view,
};

/// The proposer's replica has 0, and the others have 5.
fn behind() -> Stage {
    let (stage, [n0, n1, n2]) = (Stage::new(3), replicas());
    stage.put(&[n0], KEY, cell(400, b"0"));
    stage.put(&[n1, n2], KEY, cell(300, b"5"));
    stage
}

/// Delivers all messages of a proposer, and returns how many of them ask other nodes for a promise.
fn finish(stage: &Stage, proposer: &mut Coordinator, sink: &mut Sink) -> usize {
    let ([own, ..], mut prepares) = (replicas(), 0);
    while let Some(&(to, _)) = sink.sent.first() {
        let is_prepare = |(node, bytes): &&(NodeNumber, Vec<u8>)| {
            *node == to && to != own && matches!(decode_request(bytes).task, ReplicaTask::Prepare { .. })
        };
        prepares += sink.sent.iter().filter(is_prepare).count();
        stage.deliver(proposer, sink, &[to]);
    }
    prepares
}

/// A client of the proposer's node increments the key. Also returns the number of requests for promises.
fn increment_at_the_proposer(stage: &Stage) -> (Vec<String>, usize) {
    let [n0, ..] = replicas();
    let (mut proposer, mut sink) = quick_coordinator(view(n0, &replicas()), 2, 0);
    increment(&mut proposer, &mut sink, KEY);
    let prepares = finish(stage, &mut proposer, &mut sink);
    (sink.reported, prepares)
}

/// The same for any change, through another replica.
fn forward(stage: &Stage, change: &[u8]) -> (Vec<String>, usize) {
    let [n0, n1, _] = replicas();
    let ((mut proposer, mut sink), (mut other, mut reported)) =
        (quick_coordinator(view(n0, &replicas()), 2, 0), quick_coordinator(view(n1, &replicas()), 3, 0));
    begin((&mut other, &mut reported), KEY, Level::Linearizable, Action::Change { change });
    stage.deliver(&mut other, &mut reported, &[n1]);
    stage.hand_on((&mut other, &mut reported), n0, (&mut proposer, &mut sink));
    let prepares = finish(stage, &mut proposer, &mut sink);
    stage.hand_on((&mut other, &mut reported), n0, (&mut proposer, &mut sink));
    (reported.reported, prepares)
}

/// Has the forwarding node's replica promise a ballot just now, so that it reports its cell without a promise.
fn busy(stage: Stage) -> Stage {
    let ballot = Version { writer: version(1).writer.of_ballots(), ..version(1) };
    assert!(Cells::prepare(stage.store(replicas()[1]), KEY, ballot, |found| found.is_ok()));
    stage
}

#[test]
fn no_other_node_is_asked_for_a_promise_if_the_replicas_agree() {
    let agreeing = || Stage::holding(cell(300, b"5"));
    let reported = |reply: &str| (vec![format!("told {reply}")], 0);
    assert_eq!(increment_at_the_proposer(&Stage::new(3)), reported("1"));
    assert_eq!(increment_at_the_proposer(&agreeing()), reported("6"));
    assert_eq!(forward(&Stage::new(3), b"+"), reported("1"));
    assert_eq!(forward(&Stage::new(3), b"?"), reported("0"));
    for stage in [agreeing, || busy(Stage::new(3))] {
        assert_eq!(forward(&stage(), b"+").1, 0);
    }
    assert_eq!(forward(&busy(agreeing()), b"?"), reported("5"));
    assert_eq!(forward(&busy(Stage::new(3)), b"?").1, 2, "absence needs promises");
}

#[test]
fn every_replica_gets_the_cell_without_having_promised() {
    let stage = Stage::new(3);
    forward(&stage, b"+");
    for node in replicas() {
        let value = Cells::inspect(stage.store(node), KEY, |cell| cell.map(|cell| cell.value().to_vec()));
        assert_eq!(value.as_deref(), Some(&b"1"[..]), "{node:?}");
    }
}

#[test]
fn a_replica_that_promises_as_it_accepts_holds_nothing_above_the_base() {
    let scenario = || increment_at_the_proposer(&behind()).0;
    differs(scenario, &["told 6"], SeededBug::AcceptedOverNewerCell, &["told 1"]);
}

#[test]
fn the_replica_that_alone_has_promised_accepts_after_another() {
    let scenario = || increment_at_the_proposer(&behind()).0;
    differs(scenario, &["told 6"], SeededBug::AcceptedAlone, &["told 1"]);
}

#[test]
fn a_report_counts_only_for_the_cell_that_it_names() {
    differs(|| forward(&behind(), b"+").0, &["told 6"], SeededBug::ReportedCellIgnored, &["told 1"]);
    differs(|| forward(&busy(behind()), b"?").0, &["told 5"], SeededBug::ReportedCellIgnored, &["told 0"]);
}

/// The refusals of the other replicas arrive after the increment has timed out. Returns its result and that of a read.
fn refusals_after_the_deadline() -> Vec<String> {
    let (stage, [n0, n1, n2]) = (behind(), replicas());
    let (mut proposer, mut sink) = quick_coordinator(view(n0, &replicas()), 2, 0);
    increment(&mut proposer, &mut sink, KEY);
    stage.deliver(&mut proposer, &mut sink, &[n0, n0]);
    proposer.handle_timeout(Timestamp(2_000_000_000), &mut sink);
    stage.deliver(&mut proposer, &mut sink, &[n1, n2, n1, n2]);
    [sink.reported, stage.read(view(n1, &[n1, n2]), KEY, 0)].concat()
}

#[test]
fn a_cell_that_no_majority_has_backed_is_sent_to_nobody_as_a_repair() {
    let (right, wrong) = (["unknown", "reads 5"], ["unknown", "reads 1"]);
    differs(refusals_after_the_deadline, &right, SeededBug::UnbackedCellRepaired, &wrong);
}

#[test]
fn a_replica_whose_promise_is_not_used_gets_the_cell_under_a_higher_ballot() {
    let (stage, [n0, n1, _]) = (Stage::new(3), replicas());
    let ((mut proposer, mut sink), (mut other, mut reported)) =
        (quick_coordinator(view(n0, &replicas()), 2, 0), quick_coordinator(view(n1, &replicas()), 3, 20));
    increment(&mut proposer, &mut sink, KEY);
    stage.deliver(&mut proposer, &mut sink, &[n0]);
    increment(&mut proposer, &mut sink, KEY);
    begin((&mut other, &mut reported), KEY, Level::Linearizable, Action::Change { change: b"+" });
    stage.deliver(&mut other, &mut reported, &[n1]);
    stage.hand_on((&mut other, &mut reported), n0, (&mut proposer, &mut sink));
    finish(&stage, &mut proposer, &mut sink);
    let value = Cells::inspect(stage.store(n1), KEY, |cell| cell.map(|cell| cell.value().to_vec()));
    assert_eq!(value.as_deref(), Some(&b"3"[..]));
}

/// After one lost race, the requests for an increment of another key are lost. A plain write overtakes their copies.
fn races_of_two_keys() -> Vec<String> {
    let (stage, [n0, n1, n2]) = (behind(), replicas());
    let (mut proposer, mut sink) = quick_coordinator(view(n0, &replicas()), 2, 0);
    increment(&mut proposer, &mut sink, KEY);
    finish(&stage, &mut proposer, &mut sink);
    increment(&mut proposer, &mut sink, b"other");
    stage.deliver(&mut proposer, &mut sink, &[n0]);
    sink.sent.clear();
    let repeated_at = Timestamp(10_000_000).after(ACCEPT_REPEATED_AFTER);
    proposer.handle_timeout(repeated_at, &mut sink);
    let version = Version { stamp: Stamp::last_of(WALL), ..version(0) };
    stage.put(&[n1, n2], b"other", Cell { version, ..cell(0, b"70") });
    finish(&stage, &mut proposer, &mut sink);
    proposer.handle_timeout(repeated_at.after(2 * ACCEPT_REPEATED_AFTER), &mut sink);
    finish(&stage, &mut proposer, &mut sink);
    sink.reported
}

#[test]
fn promises_come_first_while_plain_writes_race_with_changes() {
    differs(races_of_two_keys, &["told 6", "told 71"], SeededBug::RacesUnnoticed, &["told 6", "unknown"]);
}

/// A rebalance ends when only the proposer's replica has accepted an increment. A plain write reaches that replica and
/// one that has promised nothing, before the proposer asks again.
fn race_at_the_end_of_a_rebalance() -> Vec<String> {
    let (mut stage, [n0, n1, n2]) = (Stage::holding(cell(400, b"0")), replicas());
    let [mut during, mut after] = [(); 2].map(|()| view(n0, &replicas()));
    during.next_ring = Some(Arc::clone(&during.ring));
    let (mut proposer, mut sink) = coordinator(during, 2, 0);
    increment(&mut proposer, &mut sink, KEY);
    stage.deliver(&mut proposer, &mut sink, &[n0, n1, n0]);
    sink.sent.clear();
    let version = Version { stamp: Stamp::last_of(WALL), ..version(0) };
    for node in [n0, n2] {
        let write = Cell { version, ..cell(0, b"70") };
        Cells::merge(stage.store(node), KEY, write, Source::Client, WALL).expect("there is room");
    }
    (stage.epoch, after.epoch) = (Epoch(2), Epoch(2));
    proposer.adopt(Arc::new(after), &mut sink);
    finish(&stage, &mut proposer, &mut sink);
    sink.reported
}

#[test]
fn a_plain_write_does_not_hide_a_change_that_the_end_of_a_rebalance_has_interrupted() {
    differs(race_at_the_end_of_a_rebalance, &["told 1"], SeededBug::EndOfRebalanceUnexpected, &["unknown"]);
}

/// One replica reports a write that the others lack, and stops before it has sent the value.
fn lose_the_only_holder(ask: impl Fn(&mut Coordinator, &mut Sink)) -> Vec<String> {
    let (stage, [n0, n1, n2]) = (Stage::holding(cell(400, b"0")), replicas());
    stage.put(&[n1], KEY, cell(300, b"5"));
    let (mut node, mut sink) = coordinator(view(n0, &[n0, n1]), 2, 0);
    ask(&mut node, &mut sink);
    stage.deliver(&mut node, &mut sink, &[n0, n1]);
    assert!(sink.sent.iter().any(|(to, _)| *to == n1), "the value is asked for");
    node.adopt(Arc::new(view(n0, &[n0, n2])), &mut sink);
    node.link_lost(n1, &mut sink);
    stage.deliver(&mut node, &mut sink, &[n0, n2].repeat(4));
    node.handle_timeout(Timestamp(2_000_000_000), &mut sink);
    sink.reported
}

#[test]
fn a_request_does_without_a_value_whose_only_holder_has_gone() {
    let read = || lose_the_only_holder(|node, sink| begin((node, sink), KEY, Level::Quorum, Action::Get));
    differs(read, &["reads 0"], SeededBug::GoneHolderAwaited, &["refused"]);
    let change = || lose_the_only_holder(|node, sink| increment(node, sink, KEY));
    differs(change, &["told 1"], SeededBug::GoneHolderAwaited, &["refused"]);
}

/// The holders of the newest value are late, and so are asked twice for their promises.
fn fetch_from_late_holders() -> Vec<String> {
    let (stage, [n0, n1, n2]) = (Stage::holding(cell(400, b"0")), replicas());
    stage.put(&[n1, n2], KEY, cell(300, b"5"));
    let (mut node, mut sink) = coordinator(view(n0, &replicas()), 2, 0);
    increment(&mut node, &mut sink, KEY);
    stage.deliver(&mut node, &mut sink, &[n0]);
    node.handle_timeout(Timestamp(50_000_000), &mut sink);
    stage.deliver(&mut node, &mut sink, &[n1, n2]);
    let fetches = format!("fetches {}", sink.sent.len());
    finish(&stage, &mut node, &mut sink);
    [vec![fetches], sink.reported].concat()
}

#[test]
fn a_value_is_fetched_once_although_its_holder_promises_twice() {
    differs(
        fetch_from_late_holders,
        &["fetches 1", "told 6"],
        SeededBug::RepeatedPromiseEndsFetch,
        &["fetches 2"],
    );
}

#[test]
fn a_proposer_checks_its_promised_ballot_after_a_deputy_may_have_proposed() {
    let [n0, n1, n2] = replicas();
    let come_back = || {
        let (stage, (mut proposer, mut sink)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        increment(&mut proposer, &mut sink, KEY);
        finish(&stage, &mut proposer, &mut sink);
        proposer.adopt(Arc::new(view(n0, &replicas())), &mut sink);
        let (mut deputy, mut reported) = coordinator(view(n1, &[n0, n1]), 3, 20);
        increment(&mut deputy, &mut reported, KEY);
        stage.deliver(&mut deputy, &mut reported, &[n0, n1].repeat(3));
        increment(&mut proposer, &mut sink, KEY);
        stage.deliver(&mut proposer, &mut sink, &[n0, n1, n2].repeat(6));
        sink.reported
    };
    differs(come_back, &["told 1", "told 3"], SeededBug::BallotOutlastsDeputy, &["told 1", "unknown"]);
}

/// The third replica lacks a write of a moment ago when it promises the ballot of a request that keeps the key. The
/// replica at the place `second` answers after the proposer's. Returns the reply, and what each one holds afterwards.
fn promise_before_the_copy(action: Action<'_>, second: usize) -> Vec<String> {
    let (stage, [n0, n1, n2]) = (Stage::new(3), replicas());
    stage.put(&[n0, n1], KEY, cell(1, b"5"));
    let (mut proposer, mut sink) = quick_coordinator(view(n0, &replicas()), 2, 0);
    begin((&mut proposer, &mut sink), KEY, Level::Linearizable, action);
    stage.deliver(&mut proposer, &mut sink, &[n0, n0, n0, replicas()[second], n0, n1, n2]);
    finish(&stage, &mut proposer, &mut sink);
    let held = replicas().map(|node| {
        Cells::inspect(stage.store(node), KEY, |cell| match cell {
            Some(cell) if cell.version == version(1) => "the write".to_string(),
            Some(_) => "a new version".to_string(),
            None => "nothing".to_string(),
        })
    });
    [&sink.reported[..], &held].concat()
}

#[test]
fn a_write_that_a_promise_has_overtaken_arrives_in_its_own_version() {
    let (bug, same, anew) = (SeededBug::OvertakenWriteStoredAnew, "the write", "a new version");
    let watch = |second| promise_before_the_copy(Action::Change { change: b"?" }, second);
    differs(|| watch(1), &["told 5", same, same, same], bug, &["told 5", same, same, "nothing"]);
    differs(|| watch(2), &["told 5", same, same, same], bug, &["told 5", anew, anew, anew]);
    let read = || promise_before_the_copy(Action::Confirm, 1);
    differs(read, &["reads 5", same, same, same], bug, &["reads 5", anew, anew, anew]);
}

/// The proposer stands still when one replica has accepted its change, and that replica's node proposes in its place.
#[test]
fn a_deputy_leaves_an_unfinished_attempt_to_its_proposer() {
    let [n0, n1, n2] = replicas();
    let stand_still = || {
        let (stage, (mut proposer, mut sink)) = (Stage::new(3), coordinator(view(n0, &replicas()), 2, 0));
        increment(&mut proposer, &mut sink, KEY);
        stage.deliver(&mut proposer, &mut sink, &[n0, n1, n1]);
        let mut without = view(n1, &replicas());
        without.set_silent(n0, true);
        let (mut deputy, mut reported) = coordinator(without, 3, 20);
        increment(&mut deputy, &mut reported, KEY);
        stage.deliver(&mut deputy, &mut reported, &[n1, n2]);
        deputy.handle_timeout(Timestamp(20_000_000), &mut reported);
        stage.deliver(&mut deputy, &mut reported, &[n1, n2].repeat(4));
        stage.deliver(&mut deputy, &mut reported, &[n0]);
        stage.deliver(&mut proposer, &mut sink, &[n0, n1, n2].repeat(6));
        for ms in [300, 600, 900] {
            let now = Timestamp(ms * 1_000_000);
            deputy.handle_timeout(now, &mut reported);
            stage.deliver(&mut deputy, &mut reported, &[n0, n1, n2].repeat(3));
        }
        [sink.reported, reported.reported].concat()
    };
    differs(stand_still, &["told 1", "told 2"], SeededBug::RivalAttemptHidden, &["unknown", "told 2"]);
}
