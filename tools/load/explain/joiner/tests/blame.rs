//! What is named as the cause of one request, which is sent at 10 ms and answered at 412 ms.

use annulus_protocol::message::trace::{RecordedWait, UsedKey, WaitReason, Work};

use super::*;
use crate::report::HeldBy;

fn command(name: &str, key: &str, port: i64) -> Culprit {
    Culprit {
        command: Some(name.into()),
        key: Some(UsedKey { database: 0, name: key.into() }),
        client: Some(format!("app:{port}")),
        ..Work::Command.into()
    }
}

fn absent(ms: Range<i64>, culprit: Culprit) -> TraceRecord {
    TraceRecord::Worker(0, time(ms), WorkerAbsence::Held(culprit))
}

fn task_waited(connection: u64, ms: Range<i64>, reason: WaitReason, culprit: Option<Culprit>) -> TraceRecord {
    TraceRecord::Wait(RecordedWait { connection, reason, time: time(ms), culprit, member: None })
}

fn long_turn(ms: Range<i64>) -> TraceRecord {
    TraceRecord::Turn(0, time(ms.clone()), at(ms.start))
}

/// A sample for each millisecond.
fn sampled(ms: Range<i64>, culprit: impl Fn(i64) -> Culprit) -> Vec<TraceRecord> {
    ms.map(|ms| TraceRecord::Sample(0, time(ms..ms + 1), culprit(ms))).collect()
}

/// A script on a helper, for which another client waits, and a worker that is nearly always busy in short turns.
fn bystanders() -> Vec<TraceRecord> {
    let script = || command("eval", "other", 9);
    let mut records = vec![task_waited(7, 0..500, WaitReason::Helper, Some(script()))];
    records.push(task_waited(8, 0..500, WaitReason::Key, Some(script())));
    records.extend((0..50).map(|turn| absent(turn * 10..turn * 10 + 8, script())));
    records.extend((0..50).map(|turn| long_turn(turn * 10..turn * 10 + 9)));
    records.extend(sampled(0..500, |_| script()));
    records
}

fn cause(records: Vec<TraceRecord>) -> String {
    let request = joined(vec![sample(0, [10, 10, 412, 0])], records, None).remove(0);
    let stage = request.stages.mean_us(1.0).longest().0;
    format!("{stage}: {}", HeldBy::text_of(request.held_by.as_deref()))
}

/// The same if the primary has these records, after a follower has answered a greeting itself.
fn cause_through_follower(of_primary: Vec<TraceRecord>) -> String {
    let records = vec![
        step(ConnectionStep::Proxied { requests_from: 30, replies_from: 5 }),
        read(1, 11, 0),
        waited(11..411, 0, Some(1)),
        wrote(1..2, 411),
    ];
    let request = joined(vec![sample(1, [10, 10, 412, 0])], records, Some(of_primary)).remove(0);
    assert_eq!(request.replica.as_deref(), Some("one"));
    HeldBy::text_of(request.held_by.as_deref()).to_owned()
}

#[test]
fn nothing_is_blamed_for_a_slow_proxy_in_either_direction() {
    for ms in [11, 411] {
        let records = [bystanders(), vec![read(0, ms, 0), wrote(0..1, ms)]].concat();
        assert_eq!(cause(records), "socket: unknown", "it was read at {ms}");
    }
}

#[test]
fn only_what_the_request_has_waited_for_is_named_while_its_worker_does_other_work() {
    let ran = || step(ConnectionStep::Ran(time(11..411)));
    let pause = Culprit { key: None, work: Work::Pause, ..command("client pause", "", 1) };
    for (waits, expected) in [
        (vec![waited(11..411, 0, Some(2))], "replicas: the answer of two"),
        (vec![waited(11..411, 0, None)], "replicas: unknown"),
        (vec![waited(11..411, 400, None)], "disk: a sync of the commit log"),
        (vec![task_waited(1, 11..411, WaitReason::Shard, None), ran()], "execution: a locked shard"),
        (
            vec![task_waited(1, 11..411, WaitReason::Key, Some(command("sort", "k", 1))), ran()],
            r#"execution: SORT on "k" from app:1"#,
        ),
        (
            vec![task_waited(1, 11..411, WaitReason::ClientPause, Some(pause))],
            "execution: CLIENT PAUSE from app:1",
        ),
        (Vec::new(), "reply: unknown"),
    ] {
        let records = [bystanders(), vec![read(0, 11, 0)], waits, vec![wrote(0..1, 411)]].concat();
        assert_eq!(cause(records.clone()), expected);
        if !expected.ends_with("unknown") {
            let on_primary = format!("{}, on the primary", expected.split_once(": ").unwrap().1);
            assert_eq!(cause_through_follower(records), on_primary);
        }
    }
}

#[test]
fn a_culprit_of_a_short_stage_is_not_named() {
    let records = vec![absent(0..160, command("sort", "k", 1)), read(0, 160, 160), wrote(0..1, 160)];
    assert_eq!(cause(records), "socket: unknown");
}

#[test]
fn a_pool_or_a_channel_is_named_for_the_time_in_which_the_request_lay_unread() {
    let unread = |samples| cause([samples, vec![read(0, 411, 400), wrote(0..1, 411)]].concat());
    let pool = sampled(0..500, |ms| command("hgetall", "report", ms));
    assert_eq!(unread(pool), r#"queue: HGETALL on "report" from a pool of clients at app"#);
    let one = sampled(0..500, |ms| command("get", &ms.to_string(), 1));
    assert_eq!(unread(one), "queue: GET from app:1");
    let mixed = sampled(0..500, |ms| command(&format!("command{}", ms % 5), "k", ms));
    assert_eq!(unread(mixed), "queue: many short requests from a pool of clients at app");
    let key = Some(UsedKey { database: 0, name: "news".into() });
    let channel = sampled(0..500, |_| Culprit { key: key.clone(), ..Work::Delivery.into() });
    assert_eq!(unread(channel), r#"queue: the delivery of messages on "news""#);
    assert_eq!(unread(sampled(0..150, |_| command("get", "k", 1))), "queue: unknown");
    assert_eq!(unread(vec![absent(0..411, Work::Other.into())]), "execution: unknown");
}

#[test]
fn work_is_named_although_its_worker_often_loses_the_core_unless_it_hardly_runs() {
    let preempted = |period: i64, absent_ms: i64| {
        let mut records = Vec::new();
        for start in (0..411).step_by(period as usize) {
            records.push(absent(start..start + absent_ms, Work::NotRunning.into()));
            records.extend(sampled(start + absent_ms..start + period, |_| command("get", "k", 1)));
        }
        cause([records, vec![read(0, 411, 400), wrote(0..1, 411)]].concat())
    };
    assert_eq!(preempted(11, 7), r#"queue: GET on "k" from app:1"#);
    assert_eq!(preempted(100, 90), "queue: a worker that did not run");
    assert_eq!(preempted(420, 280), "queue: a worker that did not run");
}

#[test]
fn new_connections_are_named_together_with_requests_if_neither_has_taken_half_of_the_time() {
    let storm = |accepting_ms: i64, serving_ms: i64| {
        let accepted_at = 11 + accepting_ms;
        let accepting = sampled(11..accepted_at, |_| Work::Connections.into());
        let serving = sampled(accepted_at..accepted_at + serving_ms, |ms| command("ping", "", ms));
        cause([accepting, serving, vec![read(0, 411, 400), wrote(0..1, 411)]].concat())
    };
    assert_eq!(storm(160, 160), "queue: new connections and other requests");
    assert_eq!([storm(80, 80), storm(30, 185)], ["queue: unknown"; 2]);
}

#[test]
fn a_large_write_is_named_instead_of_the_follower_that_had_to_take_it_first() {
    let steps = || vec![read(0, 11, 0), waited(11..411, 0, Some(1)), wrote(0..1, 411)];
    let behind = |ms| vec![task_waited(1, ms, WaitReason::Replicas, Some(command("set", "blob", 1)))];
    assert_eq!(cause([behind(11..411), steps()].concat()), r#"replicas: SET on "blob" from app:1"#);
    assert_eq!(cause([behind(2..9), steps()].concat()), "replicas: the answer of one");
}

#[test]
fn a_follower_is_not_blamed_for_the_long_turns_around_its_answer() {
    let mut records = sampled(0..500, |ms| command("hgetall", "report", ms));
    records.extend([10..210, 210..411].map(long_turn));
    records.extend([read(0, 11, 0), waited(11..411, 0, Some(2)), wrote(0..1, 411)]);
    assert_eq!(cause(records), r#"queue: HGETALL on "report" from a pool of clients at app"#);
}

#[test]
fn a_follower_is_not_blamed_while_its_answer_may_lie_behind_other_sockets() {
    let waits =
        |last_turn| cause(vec![last_turn, read(0, 11, 0), waited(11..411, 0, Some(2)), wrote(0..1, 411)]);
    assert_eq!(waits(long_turn(350..410)), "replicas: the answer of two");
    assert_eq!(waits(TraceRecord::Turn(0, time(350..410), at(20))), "replicas: unknown");
}

#[test]
fn through_a_follower_the_link_is_named_only_for_time_that_the_primary_has_not_taken() {
    let at_once = vec![read(0, 211, 0), wrote(0..1, 211)];
    assert_eq!(cause_through_follower(at_once), "the way to the primary one and back");
    let stopped = vec![absent(5..411, Work::NotRunning.into()), read(0, 411, 406), wrote(0..1, 411)];
    assert_eq!(cause_through_follower(stopped), "a worker that did not run, on the primary");
    let mut unsent = sampled(0..500, |_| command("get", "k", 1));
    unsent.extend([read(0, 11, 0), wrote(0..1, 11), long_turn(10..411)]);
    assert_eq!(cause_through_follower(unsent), r#"GET on "k" from app:1, on the primary"#);
    assert_eq!(cause_through_follower(bystanders()), "unknown", "the primary has not traced it");
}
