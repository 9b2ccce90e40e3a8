//! Requests whose times are given in milliseconds, on a node whose clock is an hour ahead and a millisecond away.

use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::{Head, Work, WorkerAbsence};

use super::*;

mod blame;

const MS: i64 = 1_000_000;
const CLIENT: Client = Client::Id(1);

fn at(ms: i64) -> Timestamp {
    Timestamp(((ms + 3_600_000) * MS) as u64)
}

fn time(ms: Range<i64>) -> Range<Timestamp> {
    at(ms.start)..at(ms.end)
}

fn step(step: ConnectionStep) -> TraceRecord {
    TraceRecord::Connection(1, step)
}

/// Request `number` is read, after it may have waited for `unseen_ms`.
fn read(number: u64, ms: i64, unseen_ms: u64) -> TraceRecord {
    step(ConnectionStep::Read {
        bytes: number * 30..(number + 1) * 30,
        at: at(ms),
        unseen_ns: unseen_ms * MS as u64,
    })
}

fn waited(ms: Range<i64>, disk_ms: u64, replica: Option<u16>) -> TraceRecord {
    step(ConnectionStep::Waited {
        time: time(ms),
        disk_ns: disk_ms * MS as u64,
        replica: replica.map(NodeNumber),
    })
}

fn wrote(numbers: Range<u64>, ms: i64) -> TraceRecord {
    step(ConnectionStep::Wrote { bytes: numbers.start * 5..numbers.end * 5, time: time(ms..ms) })
}

fn sample(number: u64, [due, sent, received, unseen]: [i64; 4]) -> Sample {
    Sample {
        client: CLIENT,
        request_end: (number + 1) * 30,
        reply_end: (number + 1) * 5,
        due: due * MS,
        write: sent * MS..sent * MS,
        received: received * MS,
        unseen_ns: unseen * MS,
        place: 0,
        counts: true,
        goes_on: false,
    }
}

fn fetched(records: Vec<TraceRecord>) -> Fetched {
    let nodes = vec![(NodeNumber(1), "one".to_owned()), (NodeNumber(2), "two".to_owned())];
    Fetched { time: 0..2 * MS, head: Head { now: at(1), peer: None, nodes }, records }
}

fn opened() -> Joiner {
    let mut joiner = Joiner::new(0, 10);
    joiner.add_trace(fetched(vec![step(ConnectionStep::Opened { worker: 0, peer: None })]));
    joiner
}

/// The requests, the slowest first. The samples come before their records, and those of the primary come last.
fn joined(
    samples: Vec<Sample>,
    records: Vec<TraceRecord>,
    of_primary: Option<Vec<TraceRecord>>,
) -> Vec<Explained> {
    let mut joiner = opened();
    let mut primary = of_primary.is_some().then(opened);
    joiner.open(CLIENT);
    joiner.join(samples, &[], primary.as_mut());
    joiner.add_trace(fetched(records));
    joiner.join(Vec::new(), &[], primary.as_mut());
    if let Some((primary, records)) = primary.as_mut().zip(of_primary) {
        primary.add_trace(fetched(records));
    }
    joiner.give_up(primary.as_mut());
    joiner.tally.into_slowest()
}

/// The stages and causes of the requests, the slowest first.
fn explained(samples: Vec<Sample>, records: Vec<TraceRecord>) -> Vec<String> {
    let text = |request: Explained| {
        let stages = request.stages.mean_us(1e3).named().map(|(name, ms)| (name, ms.round() as i64));
        assert_eq!(stages.iter().map(|(_, ms)| ms * MS).sum::<i64>(), request.latency_ns);
        let stages = stages.iter().filter(|(_, ms)| *ms != 0).map(|(name, ms)| format!("{name} {ms}"));
        stages.chain(request.replica).chain(request.command).collect::<Vec<_>>().join(", ")
    };
    joined(samples, records, None).into_iter().map(text).collect()
}

#[test]
fn the_generator_is_blamed_for_a_late_request_and_for_an_unread_reply() {
    let samples = vec![sample(0, [10, 10, 70, 60]), sample(1, [20, 70, 72, 0])];
    let records = vec![read(0, 11, 0), wrote(0..1, 11), read(1, 71, 0), wrote(1..2, 71)];
    assert_eq!(explained(samples, records), ["generator 58, socket 2", "generator 50, socket 2"]);
}

#[test]
fn time_before_the_read_is_the_nodes_only_if_it_was_away() {
    let samples = vec![sample(0, [10, 10, 61, 0]), sample(1, [70, 70, 111, 0])];
    let records = vec![read(0, 60, 55), wrote(0..1, 60), read(1, 110, 3), wrote(1..2, 110)];
    assert_eq!(explained(samples, records), ["socket 2, queue 49", "socket 38, queue 3"]);
}

#[test]
fn a_request_behind_another_is_blamed_on_what_that_one_waits_for() {
    let samples = vec![sample(0, [10, 10, 62, 0]), sample(1, [20, 20, 113, 0])];
    let records = vec![
        read(0, 11, 0),
        waited(11..61, 50, None),
        wrote(0..1, 61),
        read(1, 61, 40),
        step(ConnectionStep::Ran(time(61..62))),
        waited(62..112, 50, None),
        wrote(1..2, 112),
    ];
    assert_eq!(explained(samples, records), ["socket 2, execution 1, disk 90", "socket 2, disk 50"]);
}

#[test]
fn the_oldest_request_names_the_replica_and_a_stall_counts_only_if_it_prolongs_the_wait() {
    let samples = vec![sample(0, [10, 10, 204, 0]), sample(1, [20, 20, 204, 0])];
    let records = vec![
        read(0, 11, 0),
        read(1, 21, 0),
        waited(21..40, 15, Some(3)),
        TraceRecord::Worker(0, time(50..80), WorkerAbsence::Stalled),
        TraceRecord::Worker(0, time(180..200), WorkerAbsence::Stalled),
        waited(11..201, 4, Some(2)),
        wrote(0..2, 203),
    ];
    let expected = [
        "socket 2, queue 20, replicas 166, disk 4, reply 2, two",
        "socket 2, queue 20, replicas 160, reply 2, two",
    ];
    assert_eq!(explained(samples, records), expected);
}

#[test]
fn a_long_command_of_another_client_is_execution_unless_another_worker_runs_it() {
    let script = Culprit { command: Some("eval".to_owned()), ..Work::Command.into() };
    let worked = |worker, ms| TraceRecord::Worker(worker, time(ms), WorkerAbsence::Held(script.clone()));
    let records = vec![worked(0, 5..50), worked(1, 50..60), read(0, 60, 55), wrote(0..1, 60)];
    assert_eq!(
        explained(vec![sample(0, [10, 10, 61, 0])], records),
        ["socket 2, queue 10, execution 39, eval"]
    );
}

#[test]
fn the_two_requests_of_an_operation_are_one() {
    let samples = vec![Sample { goes_on: true, ..sample(0, [10, 10, 22, 0]) }, sample(1, [10, 23, 45, 0])];
    let first = waited(11..21, 0, None);
    let second = waited(24..44, 20, None);
    let records = vec![read(0, 11, 0), first, wrote(0..1, 21), read(1, 24, 0), second, wrote(1..2, 44)];
    assert_eq!(explained(samples, records), ["generator 1, socket 4, replicas 10, disk 20"]);
}

#[test]
fn a_request_without_records_is_unexplained_and_later_ones_are_not() {
    let samples = vec![sample(0, [5, 10, 50, 0]), sample(1, [60, 60, 62, 0]), sample(2, [70, 70, 79, 0])];
    let records = vec![read(0, 11, 0), TraceRecord::Lost, wrote(0..1, 49), read(1, 61, 0), wrote(1..2, 61)];
    assert_eq!(explained(samples, records), ["generator 5, unexplained 40", "unexplained 9", "socket 2"]);
}
