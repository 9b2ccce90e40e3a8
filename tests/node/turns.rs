//! What a turn of a worker does for requests about long values: a part, in order, and short requests go first.
//!
//! A paused process finds everything that was sent meanwhile in one turn, so the order and the number of turns do not
//! depend on how busy the machine is.

use annulus::client::Client as NativeClient;
use annulus::config::{ALL_WRITTEN_BYTES, STEPS_PER_ANSWER, TURN_STEPS, WRITTEN_BYTES, WRITTEN_BYTES_LEAST};
use annulus::message::{Condition, ExpiryChange, Outcome, Refusal, Reply as NativeReply, Request};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, request, wait_until};

/// A value that takes more than a turn's budget to copy, or to count.
const LONG_BYTES: usize = 6 << 20;

fn node_of_long_values(keys: usize) -> (Process, Client) {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    let value = vec![b'x'; LONG_BYTES];
    for key in 0..keys {
        assert_eq!(client.call(&[b"SET", format!("long:{key}").as_bytes(), &value]), Reply::ok());
    }
    (process, client)
}

#[test]
fn a_worker_that_may_spin_looks_for_more_before_it_sleeps() {
    let process = Process::start(&["--workers", "1", "--spin", "100000"]);
    let mut client = Client::connect(process.address);
    let before = client.info("event_loop_turns");
    // Each question takes a turn or two.
    wait_until("it has looked often", || client.info("event_loop_turns") > before + 100_000);
}

#[test]
fn requests_about_long_values_share_a_turn_and_short_requests_do_not_wait_for_them() {
    const CLIENTS: usize = 12;
    let (process, mut observer) = node_of_long_values(CLIENTS + 1);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(process.address)).collect();
    let (mut last, mut neighbour) = (Client::connect(process.address), Client::connect(process.address));
    for client in clients.iter_mut().chain([&mut last, &mut neighbour]) {
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
    }
    let before = observer.info("event_loop_turns");
    process.signal(Signal::STOP);
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&request(&["BITCOUNT", &format!("long:{number}")]));
    }
    let key = format!("long:{CLIENTS}");
    last.send(&request(&["GETDEL", &key]));
    // About two keys: the first is short, and the second is there until `last` has its turn.
    neighbour.send(&request(&["EXISTS", "short", &key]));
    process.signal(Signal::CONT);
    assert_eq!(neighbour.reply(), Reply::Integer(1), "it waited for long values");
    for client in &mut clients {
        assert_eq!(client.reply(), Reply::Integer(4 * LONG_BYTES as i64));
    }
    assert!(matches!(last.reply(), Reply::Bulk(value) if value.len() == LONG_BYTES));
    let turns = observer.info("event_loop_turns") - before;
    // One more begins while anything is left of the budget.
    assert!(turns >= CLIENTS as u64 / 2, "{CLIENTS} long values were counted in {turns} turns");
}

#[test]
fn a_batch_that_copies_much_goes_on_in_later_turns_and_refuses_nothing() {
    const REQUESTS: usize = 8;
    let (process, mut observer) = node_of_long_values(1);
    let before = observer.info("event_loop_turns");
    let mut client = NativeClient::connect(process.address).unwrap();
    let mut batch = client.batch();
    for _ in 0..REQUESTS {
        // Its answer holds the value, which is copied to be changed.
        batch.push(Request::Get { key: b"long:0" }).unwrap();
        batch.push(Request::Append { key: b"long:0", value: b"y" }).unwrap();
        batch.push(Request::Increment { key: b"count", delta: 1 }).unwrap();
    }
    let answers = batch.run().unwrap();
    assert_eq!(answers.len(), 3 * REQUESTS);
    for (number, outcome) in answers.iter().enumerate() {
        let done = number / 3 + 1;
        match outcome {
            Outcome::Done(NativeReply::Value { value, .. }) => assert_eq!(value.len(), LONG_BYTES + done - 1),
            Outcome::Done(NativeReply::Length { bytes, .. }) => assert_eq!(bytes, (LONG_BYTES + done) as u64),
            Outcome::Done(NativeReply::Integer { value, .. }) => assert_eq!(value, done as i64),
            other => panic!("{other:?}"),
        }
    }
    let turns = observer.info("event_loop_turns") - before;
    assert!(turns >= REQUESTS as u64, "{REQUESTS} long values were copied in {turns} turns");
}

#[test]
fn expiries_of_a_long_batch_are_relative_to_the_moment_in_which_it_came() {
    let (process, mut observer) = node_of_long_values(1);
    let mut client = NativeClient::connect(process.address).unwrap();
    let mut batch = client.batch();
    let (condition, expiry) = (Condition::Always, ExpiryChange::AfterMs(100_000));
    batch.push(Request::Put { key: b"first", value: b"v", condition, expiry }).unwrap();
    for _ in 0..8 {
        // Its answer holds the value, which is copied to be changed.
        batch.push(Request::Get { key: b"long:0" }).unwrap();
        batch.push(Request::Append { key: b"long:0", value: b"y" }).unwrap();
    }
    batch.push(Request::Put { key: b"last", value: b"v", condition, expiry }).unwrap();
    assert_eq!(batch.run().unwrap().len(), 18);
    let first = observer.call(&["PEXPIRETIME", "first"]);
    assert_eq!(observer.call(&["PEXPIRETIME", "last"]), first, "it was set in a later turn");
}

#[test]
fn parts_of_long_values_are_told_as_far_as_the_answer_has_room() {
    let (process, _observer) = node_of_long_values(1);
    let mut client = NativeClient::connect(process.address).unwrap();
    for end in [-1, LONG_BYTES as i64 / 2 - 1] {
        let mut batch = client.batch();
        for _ in 0..100 {
            batch.push(Request::GetRange { key: b"long:0", start: 0, end }).unwrap();
        }
        let answers = batch.run().unwrap();
        let bytes = if end < 0 { LONG_BYTES } else { LONG_BYTES / 2 };
        let told = answers.iter().take_while(|outcome| {
            matches!(outcome, Outcome::Done(NativeReply::Value { value, .. }) if value.len() == bytes)
        });
        let told = told.count();
        assert_eq!(told, (64 << 20) / bytes, "a frame has room for so many");
        let refused = |outcome| matches!(outcome, Outcome::Refused { reason: Refusal::AnswerTooLarge, .. });
        assert!(answers.iter().skip(told).all(refused));
    }
}

#[test]
fn long_arguments_are_kept_and_answered_whole() {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    let values = b"abcd".map(|byte| vec![byte; LONG_BYTES]);
    let words = ["a", "b", "c", "d"].iter().zip(&values).flat_map(|(key, value)| [key.as_bytes(), value]);
    let words: Vec<&[u8]> = [&b"MSET"[..]].into_iter().chain(words).collect();
    client.send(&request(&words));
    assert_eq!(client.reply(), Reply::ok());
    let renamed = [&b"g"[..], b"short", b"h"].into_iter().zip([&values[0][..], b"1", &values[1]]);
    let renamed = renamed.flat_map(|(key, value)| [key, value]);
    let words: Vec<&[u8]> = [&b"MSETNX"[..]].into_iter().chain(renamed).collect();
    assert_eq!([client.call(&words), client.call(&words)], [Reply::Integer(1), Reply::Integer(0)]);
    let [a, b, c, d] = values.map(Reply::Bulk);
    let found = client.call(&["MGET", "g", "short", "h"]);
    assert_eq!(found, Reply::List(vec![a.clone(), Reply::bulk("1"), b.clone()]));
    let found = client.call(&["MGET", "a", "b", "none", "c", "d"]);
    assert_eq!(found, Reply::List(vec![a, b, Reply::Null, c, d]));
    assert_eq!(client.call(&["COPY", "a", "e"]), Reply::Integer(1));
    assert_eq!(client.call(&["EXPIRE", "e", "100"]), Reply::Integer(1));
    assert_eq!(client.call(&["RENAME", "e", "f"]), Reply::ok());
    assert_eq!(client.call(&["SETBIT", "f", "7", "0"]), Reply::Integer(1));
    assert_eq!(client.call(&["GETRANGE", "f", "0", "1"]), Reply::bulk("`a"));
    assert_eq!(client.call(&["GETRANGE", "a", "0", "1"]), Reply::bulk("aa"));
}

#[test]
fn long_values_are_combined_by_a_helper() {
    const SOURCES: usize = 8;
    let (process, mut client) = node_of_long_values(SOURCES);
    let mut neighbour = Client::connect(process.address);
    let sources = (0..50 * SOURCES).map(|source| format!("long:{}", source % SOURCES));
    let command = ["BITOP", "OR", "combined"].map(String::from).into_iter().chain(sources);
    client.send(&request(&command.collect::<Vec<_>>()));
    wait_until("another client is answered meanwhile", || neighbour.info("unfinished_commands") == 1);
    assert_eq!(client.reply(), Reply::Integer(LONG_BYTES as i64));
}

#[test]
fn a_long_value_gets_another_name_without_a_copy_also_in_a_transaction() {
    let process = Process::start(&["--workers", "1", "--program-memory-max", "1MiB"]);
    let mut client = Client::connect(process.address);
    assert_eq!(client.call(&[&b"SET"[..], b"a", &vec![b'a'; 2 << 20]]), Reply::ok());
    assert_eq!(client.call(&["RENAME", "a", "b"]), Reply::ok());
    let lines =
        ["MULTI", "COPY b c", "RENAME c d", "EXPIRE d 100", "COPY d e", "SETRANGE e 1 X", "APPEND b Y"];
    lines.iter().for_each(|line| _ = client.call(&line.split(' ').collect::<Vec<_>>()));
    assert!(matches!(client.call(&["EXEC"]), Reply::List(replies) if replies.len() == 6));
    for (key, start, end, expires) in
        [("b", "aa", "aY", false), ("d", "aa", "aa", true), ("e", "aX", "aa", true)]
    {
        assert_eq!(client.call(&["GETRANGE", key, "0", "1"]), Reply::bulk(start), "{key}");
        assert_eq!(client.call(&["GETRANGE", key, "-2", "-1"]), Reply::bulk(end), "{key}");
        assert_eq!(client.call(&["TTL", key]) != Reply::Integer(-1), expires, "{key}");
    }
    assert_eq!(client.call(&["EXISTS", "a", "c"]), Reply::Integer(0));
    assert!(client.call(&["RENAME", "a", "b"]).error().contains("no such key"));
    assert_eq!(client.info("total_error_replies"), 1);
}

#[test]
fn what_is_written_in_one_turn_is_bounded_over_all_clients() {
    const CLIENTS: usize = 200;
    const VALUE_BYTES: usize = 512 << 10;
    /// What a turn may write of long answers, and of those that it has no more room for.
    const TURN_BYTES: u64 = (ALL_WRITTEN_BYTES + WRITTEN_BYTES + CLIENTS * WRITTEN_BYTES_LEAST) as u64;
    let process = Process::start(&["--workers", "1"]);
    let mut observer = Client::connect(process.address);
    assert_eq!(observer.call(&[&b"SET"[..], b"k", &vec![b'v'; VALUE_BYTES]]), Reply::ok());
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(process.address)).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into())));
    // Turns, and bytes written, as of one moment.
    let mut counts = || {
        let text = observer.call(&["INFO", "everything"]).text();
        ["event_loop_turns:", "total_net_output_bytes:"].map(|field| {
            let value = text.lines().find_map(|line| line.strip_prefix(field)).expect("it is told");
            value.parse::<u64>().expect("a number")
        })
    };
    let [turns, bytes] = counts();
    process.signal(Signal::STOP);
    clients.iter_mut().for_each(|client| client.send(&request(&["GET", "k"])));
    process.signal(Signal::CONT);
    // Each question is a turn or more.
    for _ in 0..20 {
        let [turns_now, bytes_now] = counts();
        let (turns, bytes) = (turns_now - turns, bytes_now - bytes);
        assert!(bytes <= turns * TURN_BYTES, "{bytes} bytes were written in {turns} turns");
    }
    for client in &mut clients {
        assert!(matches!(client.reply(), Reply::Bulk(value) if value.len() == VALUE_BYTES));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn questions_that_many_ask_at_once_are_answered_over_several_turns() {
    const CLIENTS: usize = 200;
    let process = Process::start(&["--workers", "1"]);
    let mut observer = Client::connect(process.address);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| Client::connect(process.address)).collect();
    clients.iter_mut().for_each(|client| assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into())));
    let id_of = |client: &mut Client| match client.call(&["CLIENT", "ID"]) {
        Reply::Integer(id) => id.to_string(),
        other => panic!("{other:?}"),
    };
    let ids: Vec<String> = clients.iter_mut().map(id_of).collect();
    for question in [&["CLIENT", "LIST"][..], &["INFO"]] {
        let before = observer.info("event_loop_turns");
        process.signal(Signal::STOP);
        clients.iter_mut().for_each(|client| client.send(&request(question)));
        process.signal(Signal::CONT);
        for client in &mut clients {
            let Reply::Bulk(text) = client.reply() else { panic!("it is a text") };
            let lines = text.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"id=")).count();
            assert_eq!(lines, if question.len() > 1 { CLIENTS + 1 } else { 0 });
        }
        let turns = observer.info("event_loop_turns") - before;
        let at_once = (TURN_STEPS as usize).div_ceil(STEPS_PER_ANSWER);
        assert!(turns as usize >= CLIENTS / at_once, "{CLIENTS} times {question:?} took {turns} turns");
    }
    // Each asks for a list of its own.
    for (client, id) in clients.iter_mut().zip(&ids) {
        client.send(&request(&["CLIENT", "LIST", "ID", id]));
    }
    for (client, id) in clients.iter_mut().zip(&ids) {
        let Reply::Bulk(line) = client.reply() else { panic!("it is a text") };
        assert!(line.starts_with(format!("id={id} ").as_bytes()), "{}", line.escape_ascii());
    }
}

/// Runs requests, and fails if the process takes a second of processor time for them: to copy as much takes several,
/// and each takes microseconds, a busy machine or not.
fn assert_cheap(process: &Process, run: impl FnOnce()) {
    let cpu_ms = || 10 * process.cpu_ticks();
    let before = cpu_ms();
    run();
    let spent = cpu_ms() - before;
    assert!(spent < 1_000, "it took {spent} ms");
}

#[test]
fn a_part_of_a_long_value_is_changed_where_it_lies() {
    const EDITS: usize = 2_000;
    let (process, mut client) = node_of_long_values(1);
    let used = client.info("used_memory");
    assert_cheap(&process, || {
        for number in 0..EDITS {
            let reply = client.call(&["SETRANGE", "long:0", &(number * 100).to_string(), "y"]);
            assert_eq!(reply, Reply::Integer(LONG_BYTES as i64));
        }
    });
    assert_eq!(client.info("used_memory"), used);
    assert_eq!(client.call(&["GETRANGE", "long:0", "99", "101"]), Reply::bulk("xyx"));
}

#[test]
fn a_long_value_that_gets_another_name_is_not_copied() {
    let (process, mut client) = node_of_long_values(1);
    assert_cheap(&process, || {
        for _ in 0..1_000 {
            assert_eq!(client.call(&["RENAME", "long:0", "other"]), Reply::ok());
            assert_eq!(client.call(&["RENAME", "other", "long:0"]), Reply::ok());
        }
    });
    assert_eq!(client.call(&["STRLEN", "long:0"]), Reply::Integer(LONG_BYTES as i64));
}
