//! Which thread writes the log, and that no reply waits for a sync under `interval`.

use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, inspect, request, wait_until};
use support::shortage::FailingCalls;

use super::{Directory, end};

/// The write calls that the threads with this prefix of their name have made. Sends to sockets are not among them.
fn writes_of(node: &Process, prefix: &str) -> u64 {
    let threads = inspect(node.child.id()).tasks().unwrap().flatten();
    let named = threads.filter(|thread| thread.stat().is_ok_and(|stat| stat.comm.starts_with(prefix)));
    named.flat_map(|thread| thread.io()).map(|io| io.syscw).sum()
}

#[test]
fn a_worker_writes_short_groups_without_padding_and_leaves_long_or_synced_ones_to_the_log_writer() {
    let directory = Directory::new();
    let node = directory.start("interval");
    let mut client = Client::connect(node.address);
    let mut left_of_ten = |words: &[&str]| {
        let before = (writes_of(&node, "saver"), client.info("commit_log_bytes"));
        (0..10).for_each(|_| assert_eq!(client.call(words), Reply::ok()));
        (writes_of(&node, "saver") - before.0, client.info("commit_log_bytes") - before.1)
    };
    // On a busy machine a write may be slow, and a sync may come between any two.
    wait_until("no write is handed over", || matches!(left_of_ten(&["SET", "key", "value"]), (0, ..1_500)));
    assert!(left_of_ten(&["SET", "key", &"v".repeat(1 << 20)]).0 >= 10);
    assert_eq!(call(&mut client, "CONFIG SET durability always"), Reply::ok());
    let before = writes_of(&node, "saver");
    assert_eq!(call(&mut client, "SET key value"), Reply::ok());
    assert!(writes_of(&node, "saver") > before);
}

#[test]
fn no_reply_waits_for_the_beginning_of_a_segment_a_snapshot_or_a_check() {
    for command in ["PING", "BGSAVE", "CONFIG SET scrub-interval 1"] {
        let directory = Directory::new();
        let node = directory.start("interval");
        let mut client = Client::connect(node.address);
        let Some(hanging) = FailingCalls::begin(&node, "fsync", "delay_enter=3600000000") else { return };
        assert!(!matches!(call(&mut client, command), Reply::Error(_)));
        let value = "v".repeat(if command == "PING" { 1 << 20 } else { 1 });
        wait_until("the next segment is being created", || {
            assert_eq!(client.call(&["SET", "key", &value]), Reply::ok());
            directory.path().join("values/log-00000002").exists()
        });
        (1..=100).for_each(|count| assert_eq!(call(&mut client, "INCR count"), Reply::Integer(count)));
        drop(hanging);
        end(node, Signal::KILL);
        let node = directory.start("interval");
        assert_eq!(call(&mut Client::connect(node.address), "GET count"), Reply::bulk("100"));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn behind_a_sync_that_hangs_writes_go_on_for_a_segment_and_then_wait() {
    let directory = Directory::new();
    let node = directory.start("interval");
    let mut client = Client::connect(node.address);
    let Some(hanging) = FailingCalls::begin(&node, "fdatasync", "delay_enter=3600000000") else { return };
    assert_eq!(call(&mut client, "SET key value"), Reply::ok());
    // A sync counts as hanging after five seconds.
    std::thread::sleep(Duration::from_secs(7));
    let set = request(&["SET", "key", &"v".repeat(8 << 20)]);
    for _ in 0..7 {
        client.send(&set);
        assert_eq!(client.reply(), Reply::ok());
    }
    client.send(&set);
    client.stream.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    assert!(client.stream.peek(&mut [0]).is_err(), "more than a segment is acknowledged");
    client.stream.set_read_timeout(None).unwrap();
    drop(hanging);
    assert_eq!(client.reply(), Reply::ok());
}
