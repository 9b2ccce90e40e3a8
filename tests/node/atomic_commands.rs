//! A command is one step however many keys it has: for other clients, at the memory limit, and across a crash.

use std::thread;

use rustix::process::Signal;
use support::harness::{Client, Reply, call, node, request, wait_until};

use crate::node::durability::{Directory, end};

const KEYS: usize = 140_000;

/// A command with all keys, each followed by these words.
fn with_all_keys(name: &str, after: &[&str]) -> Vec<u8> {
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k{number}")).collect();
    let words = keys.iter().flat_map(|key| [key.as_str()].into_iter().chain(after.iter().copied()));
    request(&[name].into_iter().chain(words).collect::<Vec<_>>())
}

fn exchange(client: &mut Client, request: &[u8]) -> Reply {
    client.send(request);
    client.reply()
}

/// The first and the last key are equal in every read beside long writes.
pub(crate) fn assert_long_writes_are_atomic(writer: &mut Client, reader: &mut Client) {
    let writes = [
        (with_all_keys("MSET", &["1"]), Reply::ok()),
        (with_all_keys("UNLINK", &[]), Reply::Integer(KEYS as i64)),
    ];
    let read = format!("MGET k0 k{}", KEYS - 1);
    thread::scope(|scope| {
        let writing = scope
            .spawn(|| writes.iter().for_each(|(write, reply)| assert_eq!(exchange(writer, write), *reply)));
        while !writing.is_finished() {
            let values = call(reader, &read).items();
            assert_eq!(values[0], values[1]);
        }
    });
}

#[test]
fn no_client_sees_a_part_of_a_long_write() {
    let node = node(|_| {});
    assert_long_writes_are_atomic(&mut Client::connect(node.address()), &mut Client::connect(node.address()));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_long_read_sees_no_part_of_a_write() {
    let node = node(|_| {});
    let [mut writer, mut reader] = [(); 2].map(|()| Client::connect(node.address()));
    assert_eq!(exchange(&mut writer, &with_all_keys("MSET", &["1"])), Reply::ok());
    assert_eq!(call(&mut writer, "DEL k0"), Reply::Integer(1));
    let last = format!("k{}", KEYS - 1);
    // All keys but one exist at every moment.
    thread::scope(|scope| {
        let reading = scope.spawn(|| {
            for name in ["EXISTS", "TOUCH"] {
                assert_eq!(
                    exchange(&mut reader, &with_all_keys(name, &[])).number(),
                    KEYS as i64 - 1,
                    "{name}"
                );
            }
            for _ in 0..3 {
                let values = exchange(&mut reader, &with_all_keys("MGET", &[])).items();
                assert_ne!(values[0], values[KEYS - 1]);
                assert_eq!(call(&mut reader, "KEYS k*").items().len(), KEYS - 1);
            }
        });
        while !reading.is_finished() {
            assert_eq!(writer.call(&["RENAME", &last, "k0"]), Reply::ok());
            assert_eq!(writer.call(&["RENAME", "k0", &last]), Reply::ok());
        }
    });
}

#[test]
fn keys_matches_under_its_locks_what_it_cannot_copy_at_once() {
    let node = node(|config| config.limits.buffered_bytes_max = 1 << 20);
    let mut client = Client::connect(node.address());
    let long = "a".repeat(40_000);
    client.set_all((0..40).map(|number| format!("{number}:{long}")), &["v"], 1);
    assert_eq!(call(&mut client, "KEYS ?7:*").items().len(), 3);
    let error = client.call(&["KEYS", &format!("*{}b*", "?a".repeat(14_000))]).error();
    assert!(error.ends_with("for too long: use SCAN"), "{error}");
}

#[test]
fn a_long_mset_that_does_not_fit_sets_nothing() {
    let node = node(|config| config.store.memory_bytes_max = Some(10 << 20));
    let mut client = Client::connect(node.address());
    let error = exchange(&mut client, &with_all_keys("MSET", &[&"v".repeat(100)])).error();
    assert!(error.starts_with("OOM "), "{error}");
    assert_eq!(call(&mut client, "DBSIZE"), Reply::Integer(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_crash_leaves_all_or_nothing_of_a_long_mset() {
    let directory = Directory::new();
    let process = directory.start("interval");
    let [mut writer, mut observer] = [(); 2].map(|()| Client::connect(process.address));
    writer.send(&with_all_keys("MSET", &["1"]));
    // The reply to a read waits until the log has what the read has seen.
    wait_until("the first key is saved", || call(&mut observer, "EXISTS k0") == Reply::Integer(1));
    end(process, Signal::KILL);
    let process = directory.start("interval");
    let keys = call(&mut Client::connect(process.address), "DBSIZE").number();
    assert!(keys == 0 || keys == KEYS as i64, "{keys} keys");
}
