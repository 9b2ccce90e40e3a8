//! What is sent: mixes, YCSB's workloads, lengths of values, and the password before all of it.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use support::mocks::{serve, serve_one};
use support::scratch::Scratch;

use crate::load::processes::{Baseline, complaint, is_done, load, report};

/// The count of each operation of a run, and all of them.
fn counts(report: &Value) -> (Vec<(String, u64)>, u64) {
    let measured = &report["measured"];
    let parts = measured["by_operation"].as_array().unwrap();
    let part = |part: &Value| {
        assert!(part["latency_us"]["p50"].as_f64().unwrap() > 0.0, "{part}");
        (part["name"].as_str().unwrap().to_owned(), part["operations"].as_u64().unwrap())
    };
    let counts: Vec<(String, u64)> = parts.iter().map(part).collect();
    let all = measured["operations"].as_u64().unwrap();
    assert_eq!(counts.iter().map(|(_, count)| count).sum::<u64>(), all);
    assert_eq!((&measured["misses"], &measured["errors"]), (&0.into(), &0.into()));
    (counts, all)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn workloads_send_their_operations_in_proportion_and_find_every_key() {
    let node = Baseline::node(&[]);
    for (workload, expected) in [
        ("a", &[("get", 0.5), ("set", 0.5)][..]),
        ("b", &[("get", 0.95), ("set", 0.05)]),
        ("c", &[("get", 1.0)]),
        ("d", &[("get", 0.95), ("insert", 0.05)]),
        ("f", &[("get", 0.5), ("rmw", 0.5)]),
    ] {
        for (protocol, sending) in [
            ("resp", &["-P", "16"][..]),
            ("native", &["-P", "16", "--send", "window"]),
            ("resp", &["--rate", "20000"]),
        ] {
            let arguments = ["--workload", workload, "--protocol", protocol, "--preload", "--keys", "5000"];
            let more = ["--requests", "20000", "--threads", "2", "--connections", "6"];
            let output = load(&node.address, &[&arguments[..], &more, sending].concat());
            assert!(is_done(&output), "{}", String::from_utf8_lossy(&output.stderr));
            let report = report(&output);
            assert_eq!(report["load"]["value_bytes"], "1000");
            let (counts, all) = counts(&report);
            assert_eq!(all, 20_000, "a read-modify-write is one operation");
            assert_eq!(counts.len(), expected.len());
            for ((name, count), (expected_name, share)) in counts.iter().zip(expected) {
                assert_eq!(name, expected_name);
                // The standard deviation is 71 at most.
                let error = (*count as f64 - share * 20_000.0).abs();
                assert!(error < 400.0, "{workload} {protocol}: {count} of {name}");
            }
        }
    }
}

#[test]
fn a_read_modify_write_writes_what_it_read() {
    let node = Baseline::node(&[]);
    let arguments =
        ["--mix", "rmw=1", "--keys", "1", "--requests", "100", "--value-bytes", "7", "--connections", "1"];
    // Nothing is there to read at first; the write comes all the same.
    let output = load(&node.address, &[&arguments[..], &["-P", "4"]].concat());
    assert!(output.status.success(), "{output:?}");
    let measured = &report(&output)["measured"];
    assert_eq!(
        (&measured["operations"], &measured["stored"], &measured["hits"]),
        (&100.into(), &100.into(), &0.into())
    );
    let read =
        load(&node.address, &["--mix", "get=1", "--keys", "1", "--requests", "10", "--connections", "1"]);
    assert_eq!(report(&read)["measured"]["hits"], 10, "it was written");
}

/// A target that takes its time for reads, and none for writes.
fn slow_reader(delay: Duration) -> String {
    serve_one(move |mut socket| {
        let mut request = [0; 4096];
        while let Ok(read @ 1..) = socket.read(&mut request) {
            let gets = request[..read].windows(3).any(|part| part == b"GET");
            if gets {
                // The delay that is to be measured.
                std::thread::sleep(delay);
            }
            socket.write_all(if gets { b"$-1\r\n" } else { b"+OK\r\n" }).unwrap();
        }
    })
}

#[test]
fn a_read_modify_write_is_timed_from_its_read() {
    for sending in [&[][..], &["--rate", "20"]] {
        let target = slow_reader(Duration::from_millis(10));
        let arguments = ["--mix", "rmw=1", "--connections", "1", "--requests", "5"];
        let output = load(&target, &[&arguments[..], sending].concat());
        assert!(is_done(&output), "{output:?}");
        let p50_us = report(&output)["measured"]["latency_us"]["p50"].as_f64().unwrap();
        assert!(p50_us >= 10_000.0, "{p50_us}");
    }
}

#[test]
fn a_command_is_sent_as_it_was_given() {
    let node = Baseline::node(&[]);
    let run = |command: &str| {
        let output =
            load(&node.address, &["--command", command, "--requests", "500", "--keys", "5", "-P", "8"]);
        assert!(output.status.success(), "{output:?}");
        report(&output)
    };
    let written = run("SET {key} {value} EX 60");
    assert_eq!(written["measured"]["stored"], 500);
    assert_eq!(written["load"]["mix"], "SET {key} {value} EX 60");
    assert!(written["environment"]["servers"][0].as_str().unwrap().starts_with("annulus "), "{written}");
    assert_eq!(run("MGET {key} {key}")["measured"]["hits"], 500, "an array is one reply");
    assert_eq!(run("PERSIST {key}")["measured"]["stored"], 500);
}

#[test]
fn each_kind_of_read_misses_a_missing_key_and_hits_one_that_is_there() {
    let node = Baseline::node(&[]);
    for write in ["SET s 1", "HSET h f 1", "RPUSH l f", "SADD m f", "ZADD z 1 f", "XADD x 1 f 1"] {
        node.servers.ask(0, &write.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let reads = "MGET s ?s|GETRANGE ?s 0 1|EXISTS ?s|STRLEN ?s|TTL ?s|TYPE ?s|GET ?s ; PERSIST s|MULTI ; GET ?s ; EXEC|\
        HGETALL ?h|HMGET ?h f g|HSCAN ?h 0|HLEN ?h|LRANGE ?l 0 -1|LPOS ?l f|SMEMBERS ?m|SMISMEMBER ?m f|ZRANK ?z f|\
        ZRANGE ?z 0 -1 WITHSCORES|XRANGE ?x - +";
    for version in ["--database=0", "--resp3"] {
        for (prefix, counted) in [("", "hits"), ("no-", "misses")] {
            let commands = reads.split('|').map(|read| format!("--command={}", read.replace('?', prefix)));
            let commands: Vec<String> = commands.collect();
            let mut arguments = vec!["--requests", "1000", "--connections", "2", version];
            arguments.extend(commands.iter().map(String::as_str));
            let report = report(&load(&node.address, &arguments));
            assert_eq!(
                report["measured"][counted], 1000,
                "{version}: {:#}",
                report["measured"]["by_operation"]
            );
        }
    }
}

#[test]
fn invalidations_are_no_replies() {
    let node = Baseline::node(&[]);
    let command = "CLIENT TRACKING ON ; GET city ; SET city {value}";
    let output =
        load(&node.address, &["--resp3", "--connections", "3", "--requests", "300", "--command", command]);
    assert!(output.status.success() && report(&output)["measured"]["operations"] == 300, "{output:?}");
}

#[test]
fn increments_count_in_memcached_with_and_without_a_preload() {
    for (preload, adds) in [("--preload", 0), ("--seed=1", 10)] {
        // The numbers by their keys, and that of the `add` commands.
        let state = Arc::new(Mutex::new((HashMap::<String, u64>::new(), 0)));
        let shared = Arc::clone(&state);
        let address = serve(move |_, socket| {
            let mut lines = BufReader::new(&socket).lines().map_while(Result::ok);
            while let Some(line) = lines.next() {
                let words: Vec<&str> = line.split(' ').collect();
                let (numbers, added) = &mut *shared.lock().unwrap();
                let reply = match words[..] {
                    ["incr", key, "1"] if let Some(number) = numbers.get_mut(key) => {
                        *number += 1;
                        format!("{number}\r\n")
                    }
                    [verb @ ("set" | "add"), key, ..] => {
                        numbers.entry(key.to_owned()).or_insert(lines.next().unwrap().parse().unwrap_or(0));
                        *added += u64::from(verb == "add");
                        if line.ends_with("noreply") { String::new() } else { "STORED\r\n".to_owned() }
                    }
                    _ => "NOT_FOUND\r\n".to_owned(),
                };
                (&socket).write_all(reply.as_bytes())?;
            }
            Ok(())
        });
        let work = ["--protocol", "memcached", "--mix", "incr=1", "--keys", "10", "--requests", "300"];
        let output = load(&address.to_string(), &[&work[..], &["--connections", "1", preload]].concat());
        assert_eq!(report(&output)["measured"]["stored"], 300, "{output:?}");
        let (numbers, added) = &*state.lock().unwrap();
        assert_eq!((numbers.values().sum::<u64>(), *added), (300, adds));
    }
}

#[test]
fn a_free_mix_has_counters_and_removes() {
    let node = Baseline::node(&[]);
    for protocol in ["resp", "native"] {
        let output = load(
            &node.address,
            &[
                "--mix",
                "get=40,set=40,del=10,incr=10",
                "--keys",
                "100",
                "--requests",
                "5000",
                "--protocol",
                protocol,
            ],
        );
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report = report(&output);
        assert_eq!(report["load"]["mix"], "get=40,set=40,del=10,incr=10");
        let parts = report["measured"]["by_operation"].as_array().unwrap();
        let sum: u64 = parts.iter().map(|part| part["operations"].as_u64().unwrap()).sum();
        assert_eq!(sum, 5000);
        let gets = parts.iter().find(|part| part["name"] == "get").unwrap();
        assert!(gets["misses"].as_u64().unwrap() > 0, "some keys were removed");
    }
}

#[test]
fn values_have_the_lengths_that_were_asked_for() {
    let node = Baseline::node(&[]);
    for lengths in ["16..1024", "64:80,1024:15,65536:5"] {
        let output = load(
            &node.address,
            &["--value-bytes", lengths, "--keys", "500", "--preload", "--requests", "3000", "-P", "4"],
        );
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(report(&output)["measured"]["misses"], 0);
        assert_eq!(report(&output)["load"]["value_bytes"], lengths);
    }
}

#[test]
fn the_password_comes_first_and_a_wrong_one_is_one_clear_line() {
    let path = Scratch::unused();
    let path = path.to_str().unwrap();
    std::fs::write(path, "secret\n").unwrap();
    let node = Baseline::node(&["--password-file", path]);
    for protocol in ["resp", "native"] {
        let arguments = ["--requests", "1000", "--keys", "10", "--preload", "--protocol", protocol];
        let given = [&arguments[..], &["--password-file", path]].concat();
        std::fs::write(path, "secret\n").unwrap();
        let output = load(&node.address, &given);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(report(&output)["measured"]["operations"], 1000);
        std::fs::write(path, "guess").unwrap();
        let wrong = load(&node.address, &given);
        let line = complaint(&wrong);
        assert!(line.contains("refused the greeting") && line.contains("password"), "{line}");
        assert_eq!(wrong.status.code(), Some(1));
        let line = complaint(&load(&node.address, &arguments));
        assert!(line.contains("NOAUTH") || line.contains("a password is required"), "{line}");
        assert!(line.contains("--password-file"), "{line}");
    }
}
