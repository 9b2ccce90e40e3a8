//! SAVE and its kin, SHUTDOWN and SWAPDB. The conversations serve the tests of clusters too.

use std::net::SocketAddr;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, node, request, wait_until};

use crate::node::durability::{Directory, end};
use crate::node::programs::{converse, transaction};

/// Each command that asks for a snapshot gets one.
pub(crate) fn assert_snapshots_are_written(client: &mut Client) {
    let before = client.info("rdb_saves");
    converse(client, &[("SAVE", "+OK")]);
    assert!(client.info("rdb_saves") > before);
    for (command, reply, field) in [
        ("BGSAVE SCHEDULE", "+Background saving s", "rdb_bgsave_in_progress"),
        ("BGREWRITEAOF", "+Background append only file rewriting s", "aof_rewrite_in_progress"),
    ] {
        let before = client.info("rdb_saves");
        converse(client, &[(command, reply)]);
        wait_until("it has ended", || client.info(field) == 0);
        assert!(client.info("rdb_saves") > before, "{command}");
    }
    assert_eq!(client.call(&["LASTSAVE"]), Reply::Integer(client.info("snapshot_timestamp_seconds") as i64));
}

pub(crate) fn shut_down(process: &mut Process, command: &str) {
    let mut client = Client::connect(process.address);
    client.send(format!("{command}\r\n").as_bytes());
    assert_eq!(client.rest(), b"");
    assert_eq!(process.exit().0, Some(0));
}

/// Afterwards `assert_swapped` holds.
pub(crate) fn swap_databases(address: SocketAddr) {
    let [client, waiter, watcher] = &mut [(); 3].map(|()| Client::connect(address));
    converse(client, &[("SET both zero", "+OK"), ("SETRANGE long 300000 v", ":300001"), ("SELECT 1", "+OK")]);
    converse(
        client,
        &[("HSET both f one", ":1"), ("PEXPIREAT both 9000000000000", ":1"), ("RPUSH jobs a b", ":2")],
    );
    converse(client, &[("EVAL|for n = 1, 5000 do redis.call('SET', n, n) end|0", "null")]);
    converse(watcher, &[("WATCH jobs", "+OK")]);
    waiter.send(&request(&["BLPOP", "jobs", "0"]));
    wait_until("it waits", || client.info("blocked_clients") == 1);
    converse(
        client,
        &[("SWAPDB 1 x", "-ERR invalid second DB index"), ("SWAPDB 1 16", "-ERR DB index is out")],
    );
    converse(client, &[("SWAPDB 1 1", "+OK"), ("SWAPDB 0 1", "+OK")]);
    assert_eq!(format!("{:?}", waiter.reply()), r#"["jobs", "a"]"#);
    assert!(!matches!(transaction(watcher, &["PING"]), Reply::List(_)));
    let replies = transaction(client, &["SWAPDB 1 2", "DBSIZE", "SWAPDB 2 1", "GET both"]);
    assert_eq!(format!("{replies:?}"), r#"[+OK, :0, +OK, "zero"]"#);
}

pub(crate) fn assert_swapped(client: &mut Client) {
    converse(
        client,
        &[("DBSIZE", ":5002"), ("HGET both f", "\"one\""), ("PEXPIRETIME both", ":9000000000000")],
    );
    converse(client, &[("LLEN jobs", ":1"), ("SELECT 1", "+OK"), ("DBSIZE", ":2"), ("GET both", "\"zero\"")]);
    converse(client, &[("TTL both", ":-1"), ("STRLEN long", ":300001")]);
}

#[test]
fn a_node_without_durability_never_claims_to_have_saved() {
    let mut process = Process::start(&[]);
    let refused = ["SAVE", "BGSAVE", "BGREWRITEAOF"].map(|line| (line, "-ERR this node saves nothing"));
    let client = &mut Client::connect(process.address);
    converse(client, &refused);
    converse(
        client,
        &[
            ("WAITAOF 1 0 0", "-ERR WAITAOF cannot be used when numlocal is set"),
            ("WAITAOF 0 0 0", "[:0, :0]"),
            ("WAITAOF 2 0 0", "-ERR value is out of range"),
            ("SHUTDOWN SAVE", "-ERR Errors trying to SHUTDOWN"),
            ("SHUTDOWN SAVE NOSAVE", "-ERR syntax error"),
            ("SHUTDOWN ABORT", "-ERR No shutdown in progress."),
            ("CLIENT CAPA redirect", "+OK"),
            ("MULTI", "+OK"),
            ("SHUTDOWN", "-ERR Command 'shutdown' not allowed inside a transaction"),
            ("DISCARD", "+OK"),
            ("ACL SETUSER default -@dangerous +acl -save", "+OK"),
            ("SHUTDOWN", "-NOPERM"),
            ("ACL SETUSER default +@all", "+OK"),
        ],
    );
    shut_down(&mut process, "SHUTDOWN SAVE FORCE");
}

#[test]
fn what_was_saved_or_swapped_is_there_after_a_crash_and_after_shutdown() {
    let directory = Directory::new();
    let first = directory.start("interval");
    let client = &mut Client::connect(first.address);
    assert_snapshots_are_written(client);
    swap_databases(first.address);
    converse(client, &[("WAITAOF 1 0 0", "[:1, :0]")]);
    end(first, Signal::KILL);
    let mut second = directory.start("interval");
    let client = &mut Client::connect(second.address);
    assert_swapped(client);
    assert_snapshots_are_written(client);
    shut_down(&mut second, "SHUTDOWN NOSAVE");
    let third = directory.start("interval");
    assert_swapped(&mut Client::connect(third.address));
}

#[test]
fn a_swap_that_cannot_be_completed_changes_nothing() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    converse(client, &[("EVAL|for n = 1, 30000 do redis.call('SET', n, n) end|0", "null")]);
    converse(
        client,
        &[("CONFIG SET program-memory-max 1048576", "+OK"), ("SWAPDB 0 2", "-ERR"), ("DBSIZE", ":30000")],
    );
    converse(client, &[("FLUSHALL", "+OK"), ("SELECT 1", "+OK"), ("SET a 1", "+OK")]);
    // In database 0 this name would be a key of database 3.
    let marked = annulus::space::Space::database(3).unwrap().key(b"k");
    assert_eq!(client.call(&[&b"SET"[..], &marked, b"v"]), Reply::ok());
    converse(client, &[("SWAPDB 0 1", "-ERR"), ("DBSIZE", ":2")]);
}
