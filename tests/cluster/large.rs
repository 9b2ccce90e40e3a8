//! Values of every length up to the limit, in every command, through any node: with neighbours that notice nothing,
//! replicas that lack them, and a limit that all nodes share.

use std::sync::atomic::{AtomicBool, Ordering};

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, StopOnDrop, request, wait_until};

use crate::cluster::nodes::Cluster;

const LIMIT: usize = 16 << 20;
const SIZES: [usize; 5] = [64 << 10, 1 << 20, 4 << 20, 8 << 20, LIMIT];

/// A value of so many bytes, which no other `seed` makes.
fn value(bytes: usize, seed: u8) -> Vec<u8> {
    (0..bytes).map(|at| (at / 251) as u8 ^ at as u8 ^ seed).collect()
}

fn call(client: &mut Client, words: &[&[u8]]) -> Reply {
    client.call(words)
}

/// Runs the commands on one key, each through another node.
fn run_commands(cluster: &Cluster, key: &[u8], bytes: usize) {
    let mut clients: Vec<Client> = (0..3).map(|node| cluster.resp(node)).collect();
    let mut turn = bytes;
    let mut ask = |words: &[&[u8]]| {
        turn += 1;
        call(&mut clients[turn % 3], words)
    };
    let mut expected = value(bytes, 1);
    let last = (bytes - 1).to_string();
    assert_eq!(ask(&[b"SET", key, &expected]), Reply::ok());
    assert_eq!(ask(&[b"GET", key]), Reply::bulk(&expected));
    assert_eq!(ask(&[b"STRLEN", key]), Reply::Integer(bytes as i64));
    assert_eq!(ask(&[b"SETRANGE", key, last.as_bytes(), b"!"]), Reply::Integer(bytes as i64));
    expected[bytes - 1] = b'!';
    assert_eq!(ask(&[b"GETRANGE", key, b"-1", b"-1"]), Reply::bulk("!"));
    assert_eq!(ask(&[b"SETBIT", key, b"7", b"0"]), Reply::Integer(i64::from(expected[0] & 1)));
    expected[0] &= !1;
    assert_eq!(ask(&[b"AT", b"all", b"GET", key]), Reply::bulk(&expected));
    assert_eq!(ask(&[b"AT", b"linearizable", b"GET", key]), Reply::bulk(&expected));
    assert_eq!(ask(&[b"MGET", key, b"none"]), Reply::List(vec![Reply::bulk(&expected), Reply::Null]));
    assert_eq!(ask(&[b"EXPIRE", key, b"1000"]), Reply::Integer(1));
    assert_eq!(ask(&[b"SETNX", key, b"1"]), Reply::Integer(0));
    let error = ask(&[b"INCR", key]).error();
    assert!(error.starts_with("ERR value is not an integer"), "{error}");
    let newer = value(bytes, 2);
    assert_eq!(ask(&[b"GETSET", key, &newer]), Reply::bulk(&expected));
    assert_eq!(ask(&[b"GETDEL", key]), Reply::bulk(&newer));
    assert_eq!(ask(&[b"GET", key]), Reply::Null);
    assert_eq!(ask(&[b"SET", key, &newer, b"NX"]), Reply::ok());
    let half = &newer[..bytes / 2];
    assert_eq!(ask(&[b"SET", key, half]), Reply::ok());
    assert_eq!(ask(&[b"APPEND", key, half]), Reply::Integer(2 * half.len() as i64));
    let doubled = [half, half].concat();
    assert_eq!(ask(&[b"GET", key]), Reply::bulk(&doubled));
    assert_eq!(ask(&[b"DEL", key]), Reply::Integer(1));
    assert_eq!(ask(&[b"SETRANGE", key, last.as_bytes(), b"x"]), Reply::Integer(bytes as i64));
    assert_eq!(ask(&[b"MSET", key, &newer, b"other", b"1"]), Reply::ok());
    assert_eq!(ask(&[b"AT", b"quorum", b"DEL", key]), Reply::Integer(1));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_command_on_values_up_to_the_limit_is_done_through_any_node() {
    let cluster = Cluster::start(3);
    for bytes in SIZES {
        run_commands(&cluster, format!("key:{bytes}").as_bytes(), bytes);
    }
    let long_key = vec![b'k'; 64 << 10];
    run_commands(&cluster, &long_key, LIMIT);
    for node in 0..3 {
        assert_eq!(cluster.links(node), 4, "no link was lost");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn native_requests_on_values_up_to_the_limit_are_done_through_any_node() {
    let cluster = Cluster::start(3);
    for (round, level) in [Level::Quorum, Level::All, Level::Linearizable].into_iter().enumerate() {
        for (turn, bytes) in SIZES.into_iter().enumerate() {
            let written = value(bytes, round as u8);
            let (key, writer) = (format!("key:{bytes}"), (turn + round) % 3);
            let version = cluster.native(writer, level).put(key.as_bytes(), &written).unwrap();
            let entry = cluster.native((writer + 1) % 3, level).get(key.as_bytes()).unwrap().unwrap();
            // What not all replicas had yet was agreed on anew, in a later version.
            assert!(entry.version >= version && entry.value == written, "{bytes} at {level:?}");
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_value_beyond_the_limit_is_refused_in_words_and_its_connection_goes_on() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    let longest = value(LIMIT, 1);
    let too_long = value(LIMIT + 1, 1);
    let refused = |reply: Reply| {
        let error = reply.error();
        assert!(error.contains("exceeds") || error.contains("longer"), "{error}");
    };
    refused(call(&mut client, &[b"SET", b"key", &too_long]));
    refused(call(&mut client, &[b"SET", b"key", &too_long, b"NX"]));
    assert_eq!(call(&mut client, &[b"SET", b"key", &longest]), Reply::ok());
    refused(call(&mut client, &[b"APPEND", b"key", b"1"]));
    refused(call(&mut client, &[b"SETRANGE", b"key", LIMIT.to_string().as_bytes(), b"1"]));
    assert_eq!(call(&mut client, &[b"GET", b"key"]), Reply::bulk(&longest));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn neighbours_of_long_values_are_served() {
    write_and_change_long_values("all", 2);
}

// The last copy of a plain write at `quorum` is still under way when its client sends the change.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_change_right_after_a_plain_write_of_a_long_value_is_done() {
    write_and_change_long_values("quorum", 20);
}

/// Four clients each write a long value at `level` and then change it, so many times, while others use small keys.
fn write_and_change_long_values(level: &str, rounds: usize) {
    let cluster = Cluster::start(3);
    let done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        let stops = StopOnDrop(&done);
        let neighbours: Vec<_> = (0..3)
            .map(|node| {
                let (mut client, done) = (cluster.resp(node), &done);
                threads.spawn(move || {
                    let mut asked = 0;
                    while !done.load(Ordering::Relaxed) || asked < 10 {
                        let key = format!("small:{node}:{}", asked % 100);
                        assert_eq!(client.call(&["SET", &key, "value"]), Reply::ok());
                        assert_eq!(client.call(&["GET", &key]), Reply::bulk("value"));
                        asked += 1;
                    }
                    asked
                })
            })
            .collect();
        let writers: Vec<_> = (0..4_usize)
            .map(|writer| {
                let mut client = cluster.resp(writer % 3);
                threads.spawn(move || {
                    let (key, written) = (format!("long:{writer}"), value(LIMIT, writer as u8));
                    for _ in 0..rounds {
                        let set =
                            call(&mut client, &[b"AT", level.as_bytes(), b"SET", key.as_bytes(), &written]);
                        assert_eq!(set, Reply::ok());
                        let reply = call(&mut client, &[b"SETBIT", key.as_bytes(), b"134217727", b"1"]);
                        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
                    }
                })
            })
            .collect();
        // The neighbours end also when a writer has failed.
        let written: Vec<_> = writers.into_iter().map(std::thread::ScopedJoinHandle::join).collect();
        drop(stops);
        written.into_iter().for_each(Result::unwrap);
        let asked: Vec<usize> = neighbours.into_iter().map(|neighbour| neighbour.join().unwrap()).collect();
        println!("neighbours asked {asked:?} times");
    });
    assert!((0..3).all(|node| cluster.links(node) == 4), "no link was lost");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn changes_of_long_values_take_a_few_times_their_length_of_memory() {
    const CHANGES: usize = 4;
    let cluster = Cluster::start(3);
    let mut clients: Vec<Client> = (0..CHANGES).map(|_| cluster.resp(0)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let (key, written) = (format!("long:{number}"), value(LIMIT, number as u8));
        assert_eq!(call(client, &[b"AT", b"all", b"SET", key.as_bytes(), &written]), Reply::ok());
    }
    let process = |node: usize| format!("/proc/{}", cluster.nodes[node].child.id());
    let before: Vec<usize> = cluster.nodes.iter().map(Process::resident_bytes).collect();
    // The greatest resident memory is measured anew from now on.
    (0..3).for_each(|node| std::fs::write(process(node) + "/clear_refs", "5").unwrap());
    for (number, client) in clients.iter_mut().enumerate() {
        client.send(&request(&["SETBIT", &format!("long:{number}"), "134217727", "1"]));
    }
    clients.iter_mut().for_each(|client| assert!(matches!(client.reply(), Reply::Integer(_))));
    for (node, before) in before.into_iter().enumerate() {
        let grown = cluster.nodes[node].peak_resident_bytes().saturating_sub(before);
        println!("node {node}: {} MiB more at most", grown >> 20);
        assert!(grown <= 4 * CHANGES * LIMIT, "node {node}: {} MiB", grown >> 20);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_replica_that_lacks_long_values_is_repaired_and_recovers_them() {
    let mut cluster = Cluster::start_to_fail(3);
    let written = value(LIMIT, 3);
    let keys: Vec<String> = (0..3).map(|key| format!("key:{key}")).collect();
    cluster.nodes[2].signal(Signal::STOP);
    for key in &keys {
        let mut client = cluster.resp(0);
        wait_until("it is written", || call(&mut client, &[b"SET", key.as_bytes(), &written]) == Reply::ok());
    }
    cluster.nodes[2].signal(Signal::CONT);
    let mut client = cluster.resp(2);
    for key in &keys {
        let words: &[&[u8]] = &[b"AT", b"all", b"GET", key.as_bytes()];
        wait_until("all agree", || call(&mut client, words) == Reply::bulk(&written));
    }
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("it has recovered", || cluster.state(2) == "active");
    let mut client = cluster.resp(2);
    for key in &keys {
        assert_eq!(call(&mut client, &[b"AT", b"one", b"GET", key.as_bytes()]), Reply::bulk(&written));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_longest_value_is_the_clusters_whatever_a_node_was_started_with() {
    let mut cluster = Cluster::start(3);
    cluster.nodes[2].end(Signal::KILL);
    cluster.nodes[2] = cluster.start_node(2, 0, &["--value-max", "1MiB"]);
    cluster.logs(2, &["ignored --value-max", "cluster's=16777216"]);
    wait_until("it is back", || cluster.state(2) == "active");
    let written = value(2 << 20, 1);
    assert_eq!(call(&mut cluster.resp(2), &[b"SET", b"key", &written]), Reply::ok());
    assert_eq!(call(&mut cluster.resp(0), &[b"CONFIG", b"SET", b"cluster-value-max", b"1mb"]), Reply::ok());
    for node in 0..3 {
        let mut client = cluster.resp(node);
        wait_until("it is told", || {
            matches!(call(&mut client, &[b"SET", b"key", &written]), Reply::Error(_))
        });
        let told = call(&mut client, &[b"CONFIG", b"GET", b"proto-max-bulk-len"]);
        assert_eq!(told, Reply::List(vec![Reply::bulk("proto-max-bulk-len"), Reply::bulk("1048576")]));
        // What is there stays, and is read as before.
        assert_eq!(call(&mut client, &[b"AT", b"all", b"GET", b"key"]), Reply::bulk(&written));
    }
    assert_eq!(call(&mut cluster.resp(1), &[b"CONFIG", b"SET", b"cluster-value-max", b"32mb"]), Reply::ok());
    let written = value(20 << 20, 1);
    let mut client = cluster.resp(2);
    wait_until("it is told", || call(&mut client, &[b"SET", b"key", &written]) == Reply::ok());
    assert_eq!(call(&mut cluster.resp(0), &[b"GET", b"key"]), Reply::bulk(&written));
}

/// A paused process finds everything that was sent meanwhile in one turn, so the number of turns does not depend on how
/// busy the machine is.
#[test]
fn requests_about_long_values_are_spread_over_turns() {
    const CLIENTS: usize = 12;
    const LONG_BYTES: usize = 6 << 20;
    let cluster = Cluster::start_patient(1, 1);
    let mut observer = cluster.resp(0);
    let mut clients: Vec<Client> = (0..CLIENTS).map(|_| cluster.resp(0)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let set = client.call(&[b"SET", format!("long:{number}").as_bytes(), &vec![b'x'; LONG_BYTES]]);
        assert_eq!(set, Reply::ok());
    }
    // A read and a change that look at every byte. No value has this digest, so none is removed.
    for (edit, reply) in [(&["BITCOUNT"][..], 4 * LONG_BYTES), (&["DELEX", "IFDEQ", "0123456789abcdef"], 0)] {
        let before = observer.info("event_loop_turns");
        cluster.nodes[0].signal(Signal::STOP);
        for (number, client) in clients.iter_mut().enumerate() {
            let key = format!("long:{number}");
            client.send(&request(&[&[edit[0], key.as_str()], &edit[1..]].concat()));
        }
        cluster.nodes[0].signal(Signal::CONT);
        for client in &mut clients {
            assert_eq!(client.reply(), Reply::Integer(reply as i64));
        }
        let turns = observer.info("event_loop_turns") - before;
        // One more begins while anything is left of the budget.
        assert!(turns >= CLIENTS as u64 / 2, "{CLIENTS} requests, {edit:?}, took {turns} turns");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn pipelined_reads_of_long_values_are_all_answered_by_a_node_that_lacks_some() {
    let cluster = Cluster::start_with_options(4, &["--operation-timeout-ms", "20000"]);
    let (long, keys) = (value(256 << 10, 1), (0..400).map(|key| key.to_string()).collect::<Vec<_>>());
    let mut writer = cluster.resp(0);
    keys.iter().for_each(|key| assert_eq!(call(&mut writer, &[b"SET", key.as_bytes(), &long]), Reply::ok()));
    let pipeline: Vec<u8> = keys.iter().flat_map(|key| request(&["GET", key])).collect();
    let mut readers: Vec<Client> = (0..4).map(|_| cluster.resp(0)).collect();
    readers.iter_mut().for_each(|reader| reader.send(&pipeline));
    let expected = Reply::bulk(&long);
    for key in &keys {
        assert!(writer.info("operations_under_way") < 400, "the others wait in their sockets");
        assert!(readers.iter_mut().all(|reader| reader.reply() == expected), "{key}");
    }
}
