//! The fields of INFO that programs for Redis read.

use std::time::SystemTime;

use support::harness::{Client, Process, Reply, node, wait_until};
use support::scratch::Scratch;

use crate::node::programs::converse;

/// The names of the fields that INFO has for these sections.
pub(crate) fn names(client: &mut Client, sections: &[&str]) -> Vec<String> {
    let Reply::Bulk(text) = client.call(&[&["INFO"], sections].concat()) else { panic!("no text") };
    String::from_utf8(text).unwrap().lines().filter_map(|line| Some(line.split_once(':')?.0.into())).collect()
}

/// Checks an empty node that presents itself as one server.
pub(crate) fn assert_is_read_as_redis(client: &mut Client) {
    assert_eq!(client.call(&["AT", "all", "SET", "long", &"v".repeat(3 << 20)]), Reply::ok());
    assert_eq!(names(client, &["keyspace"]), ["db0"]);
    assert_eq!(names(client, &["cells"]), ["dead_cells", "cells"]);
    let all = names(client, &[]);
    for name in ["cells", "run_id", "uptime_in_days", "mem_fragmentation_ratio", "master_repl_offset"] {
        assert_eq!(all.iter().filter(|it| *it == name).count(), 1, "{name}");
    }
    let (used, peak) = (client.info("used_memory"), client.info("used_memory_peak"));
    assert!(peak >= used && used > 3 << 20, "{peak}, {used}");
    assert!(client.info("total_system_memory") > client.info("maxmemory"));
    assert_eq!(client.call(&["DEL", "long"]), Reply::Integer(1));
    wait_until("the value is freed", || client.info("used_memory") < used - (2 << 20));
    assert!(client.info("used_memory_peak") >= peak);
    assert_eq!(client.info("rdb_changes_since_last_save"), 2);
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "1536mb"]), Reply::ok());
    assert_eq!(client.info_text("maxmemory_human").as_deref(), Some("1.50G"));
}

#[test]
fn a_node_has_the_fields_that_dashboards_read() {
    let nodes = [node(|_| {}), node(|_| {})];
    let [client, other] = &mut nodes.each_ref().map(|node| Client::connect(node.address()));
    assert_is_read_as_redis(client);
    let id = client.info_text("run_id").unwrap();
    assert!(id.len() == 40 && other.info_text("run_id") != Some(id));
    assert_ne!(client.info_text("instantaneous_input_kbps").as_deref(), Some("0.00"));
}

#[test]
fn the_writes_of_all_workers_count_until_a_snapshot() {
    let directory = Scratch::unused();
    let now_s = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let (before_s, process) = (now_s(), Process::start(&["--data-dir", directory.to_str().unwrap()]));
    let clients = &mut [(); 4].map(|()| Client::connect(process.address));
    for client in clients.iter_mut() {
        assert_eq!(client.call(&["SET", "key", "word"]), Reply::ok());
        assert_eq!(client.call(&["GET", "key"]), Reply::bulk("word"));
        client.call(&["INCR", "key"]).error();
    }
    let [client, ..] = clients;
    assert_eq!(client.call(&["CONFIG", "RESETSTAT"]), Reply::ok());
    assert_eq!(["rdb_changes_since_last_save", "rdb_saves"].map(|field| client.info(field)), [4, 0]);
    assert!((before_s - 1..=now_s()).contains(&client.info("rdb_last_save_time")));
    assert_eq!(client.call(&["CONFIG", "SET", "appendonly", "yes"]), Reply::ok());
    wait_until("it has saved", || {
        client.info("rdb_saves") == 1 && client.info("rdb_bgsave_in_progress") == 0
    });
    assert_eq!(client.info("rdb_changes_since_last_save"), 0);
    assert_eq!(client.info("rdb_last_save_time"), client.info("snapshot_timestamp_seconds"));
    assert_eq!(client.info_text("rdb_last_bgsave_status").as_deref(), Some("ok"));
    drop(process);
}

#[test]
fn errors_are_counted_by_their_codes() {
    let node = Process::start(&["--workers", "2"]);
    let client = &mut Client::connect(node.address);
    converse(
        client,
        &[
            ("SET string v", "+OK"),
            ("LPUSH string v", "-WRONGTYPE"),
            ("INCR string", "-ERR"),
            ("EVAL|return redis.error_reply('MY:CODE oops')|0", "-MY:CODE"),
        ],
    );
    let Reply::Bulk(text) = client.call(&["INFO", "errorstats"]) else { panic!("it is a text") };
    for code in ["WRONGTYPE", "ERR", "MY_CODE"] {
        assert!(text.escape_ascii().to_string().contains(&format!("errorstat_{code}:count=1\\r")), "{code}");
    }
    (0..1000).for_each(|code| _ = client.call(&["EVAL", &format!("return {{err='C{code} x'}}"), "0"]));
    assert!(names(client, &["errorstats"]).len() < 140);
    assert_eq!(client.info("total_error_replies"), 1003);
}

#[test]
fn memory_and_the_log_of_commands_are_described() {
    let node = Process::start(&[]);
    converse(
        &mut Client::connect(node.address),
        &[
            ("MEMORY STATS", "[\"peak.allocated\", :"),
            ("MEMORY PURGE", "+OK"),
            ("MULTI", "+OK"),
            ("MEMORY DOCTOR", "+QUEUED"),
            ("EXEC", "[\"This node"),
            ("LOLWUT", "\"Annulus ver. "),
            ("CONFIG SET extended-redis-compatibility yes", "+OK"),
            ("LOLWUT", "\"Redis ver. 7."),
            ("COMMAND LIST FILTERBY PATTERN memory?us*", "[\"memory|usage\"]"),
            ("CONFIG SET commandlog-execution-slower-than 0", "+OK"),
            ("COMMANDLOG RESET slow", "+OK"),
            ("SLOWLOG LEN", ":1"),
            ("COMMANDLOG LEN slow", ":2"),
            ("COMMANDLOG GET -1 large-reply", "[]"),
            ("COMMANDLOG LEN other", "-ERR type should be"),
        ],
    );
}
