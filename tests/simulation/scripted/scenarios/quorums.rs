//! Which answers count for a quorum: interleavings in which a read misses a write, or goes back, without a rule.

use std::sync::Arc;

use annulus::cluster::coordinator::Action;
use annulus::cluster::replica::Cells;
use annulus::types::{Epoch, Level, WallTime};
use support::seeded_bug::SeededBug;

use crate::scripted::stage::{
    FAR, KEY, Stage, WALL, begin, cell, coordinator, decode_answer, differs, increment, put, replicas, view,
};

/// All replicas hold 0.
fn stage() -> Stage {
    Stage::holding(cell(400, b"0"))
}

/// Writes a value through a node whose clock is ahead by so much, and returns what its client is told.
fn write(stage: &Stage, value: &[u8], ahead_ms: u32) -> Vec<String> {
    let (mut writer, mut written) = coordinator(view(FAR, &replicas()), 2 + ahead_ms, ahead_ms.into());
    begin((&mut writer, &mut written), KEY, Level::Quorum, put(value));
    stage.deliver(&mut writer, &mut written, &replicas().repeat(2));
    written.reported
}

#[test]
fn a_read_writes_back_what_only_one_replica_holds() {
    let [n0, n1, n2] = replicas();
    let read_twice = || {
        let stage = stage();
        stage.put(&[n0], KEY, cell(300, b"5"));
        let (mut reader, mut read) = coordinator(view(n0, &[n1]), 2, 0);
        begin((&mut reader, &mut read), KEY, Level::Quorum, Action::Get);
        println!("the reader ends when it has replied");
        while read.reported.is_empty() {
            let next = read.sent[0].0;
            stage.deliver(&mut reader, &mut read, &[next]);
        }
        [read.reported, stage.read(view(n1, &[n2]), KEY, 0)].concat()
    };
    differs(read_twice, &["reads 5", "reads 5"], SeededBug::WriteBackSkipped, &["reads 5", "reads 0"]);
}

#[test]
fn a_read_waits_for_a_majority() {
    let [n0, n1, n2] = replicas();
    let read_at_the_stale_one = || {
        let stage = Stage::new(3);
        stage.put(&[n1, n2], KEY, cell(300, b"5"));
        stage.read(view(n0, &[n1]), KEY, 0)
    };
    differs(read_at_the_stale_one, &["reads 5"], SeededBug::ReadsOne, &["absent"]);
}

#[test]
fn a_write_back_that_a_promise_keeps_out_is_not_done() {
    let [n0, n1, n2] = replicas();
    let read_during_an_increment = || {
        let stage = stage();
        stage.put(&[n0], KEY, cell(300, b"5"));
        println!("an increment of 0 is promised by n1 and n2, and accepted after a read");
        let (mut proposer, mut reported) = coordinator(view(n1, &[n1, n2]), 2, 0);
        increment(&mut proposer, &mut reported, KEY);
        stage.deliver(&mut proposer, &mut reported, &[n1, n2]);
        let read = stage.read(view(n0, &[n1]), KEY, 50);
        stage.deliver(&mut proposer, &mut reported, &[n1, n2].repeat(6));
        [read, reported.reported].concat()
    };
    differs(
        read_during_an_increment,
        &["reads 5", "unknown"],
        SeededBug::PromisedCountsAsRepaired,
        &["reads 5", "told 1"],
    );
}

#[test]
fn a_write_that_is_overtaken_in_its_first_round_is_sent_again() {
    let [n0, n1, _] = replicas();
    let write_by_a_slower_clock = || {
        let stage = stage();
        [write(&stage, b"1", 50), write(&stage, b"2", 0), stage.read(view(n0, &[n1]), KEY, 60)].concat()
    };
    let (right, wrong) = (["written", "written", "reads 2"], ["written", "written", "reads 1"]);
    differs(write_by_a_slower_clock, &right, SeededBug::OvertakenInTheFirstRound, &wrong);
}

#[test]
fn a_replica_of_another_epoch_counts_for_no_write() {
    let write_in_the_last_epoch = || write(&Stage { epoch: Epoch(2), ..stage() }, b"1", 0);
    differs(write_in_the_last_epoch, &[], SeededBug::OldEpochAccepted, &["written"]);
}

#[test]
fn answers_to_an_earlier_operation_count_for_no_later_one() {
    let answer_twice = || {
        let (stage, (mut writer, mut written)) = (stage(), coordinator(view(FAR, &replicas()), 2, 0));
        begin((&mut writer, &mut written), KEY, Level::All, put(b"1"));
        let answers: Vec<_> =
            written.sent.drain(..).map(|(to, bytes)| (to, stage.serve(to, &bytes))).collect();
        for _ in 0..2 {
            answers
                .iter()
                .for_each(|(from, bytes)| writer.answer(*from, &decode_answer(bytes), &mut written));
            begin((&mut writer, &mut written), KEY, Level::All, put(b"reaches no replica"));
        }
        written.reported
    };
    differs(answer_twice, &["written"], SeededBug::OldRoundsCounted, &["written", "written"]);
}

#[test]
fn a_revoked_replica_counts_for_no_read() {
    let [_, n1, n2] = replicas();
    let read_after_a_collection = || {
        println!("n2 has missed a removal, which the others have forgotten since it was revoked");
        let (stage, mut view) = (Stage::new(3), view(n1, &[n2]));
        stage.put(&[n2], KEY, cell(400, b"0"));
        view.set_revoked([n2]);
        stage.read(view, KEY, 0)
    };
    differs(read_after_a_collection, &["refused"], SeededBug::RevokedCounted, &["reads 0"]);
}

#[test]
fn a_write_that_may_have_been_applied_before_a_flush_is_not_sent_again() {
    let [n0, n1, _] = replicas();
    let read_before_and_after = || {
        let (mut stage, (mut writer, mut written)) = (stage(), coordinator(view(FAR, &replicas()), 2, 0));
        begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"1"));
        written.sent.drain(..).for_each(|(to, bytes)| _ = stage.serve(to, &bytes));
        let before = stage.read(view(n0, &[n1]), KEY, 0);
        println!("a flush");
        stage.stores.iter().for_each(|store| {
            _ = store.flush_replica(annulus::space::Spaces::DATABASES, WallTime(WALL.0 + 1));
        });
        let mut flushed = view(FAR, &replicas());
        (flushed.epoch, flushed.flushed, stage.epoch) = (Epoch(2), Epoch(2), Epoch(2));
        writer.adopt(Arc::new(flushed), &mut written);
        stage.deliver(&mut writer, &mut written, &replicas().repeat(2));
        let after =
            Cells::inspect(stage.store(n0), KEY, |cell| if cell.is_some() { "it is back" } else { "absent" });
        [before, written.reported, vec![after.into()]].concat()
    };
    let (right, wrong) = (["reads 1", "unknown", "absent"], ["reads 1", "written", "it is back"]);
    differs(read_before_and_after, &right, SeededBug::WritesOutliveFlush, &wrong);
}
