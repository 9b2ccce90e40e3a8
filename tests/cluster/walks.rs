//! What is about all keys of the cluster, through any node, while nodes come and go.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use annulus::client::{Client as NativeClient, Operations};
use annulus::message;
use rustix::process::Signal;
use support::harness::{Client, Reply, StopOnDrop, request, wait_until};

use crate::cluster::nodes::Cluster;

const KEYS: usize = 3_000;

fn fill(client: &mut Client) -> BTreeSet<String> {
    let names: BTreeSet<String> = (0..KEYS).map(|key| format!("walked:{key}")).collect();
    for name in &names {
        assert_eq!(client.call(&["SET", name, "v"]), Reply::ok());
    }
    names
}

/// A page of SCAN: where to go on, and the keys.
fn page(client: &mut Client, cursor: &str) -> (String, Vec<String>) {
    let parts = client.call(&["SCAN", cursor, "COUNT", "100"]).items();
    let [next, keys] = <[Reply; 2]>::try_from(parts).unwrap();
    (next.text(), keys.items().into_iter().map(Reply::text).collect())
}

#[test]
fn a_cursor_that_is_none_finds_nothing_and_harms_no_node() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    let mut native = NativeClient::connect(cluster.nodes[1].address).unwrap();
    for cursor in [1 << 53, u64::MAX - 1, u64::MAX] {
        assert_eq!(page(&mut client, &cursor.to_string()), ("0".into(), Vec::new()));
        let reply = native.call(message::Request::Scan { cursor, count: 10 }).unwrap();
        let message::Reply::Page { cursor: next, keys } = reply else { panic!("{reply:?}") };
        assert_eq!((next, keys.list().count()), (0, 0), "{cursor}");
    }
    assert_eq!(cluster.resp(1).call(&["GET", "k"]), Reply::Bulk(b"v".to_vec()));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn keys_that_stay_are_all_seen_though_a_node_dies_on_the_way() {
    let mut cluster = Cluster::start(3);
    let names = fill(&mut cluster.resp(0));
    // The last replica of a key may be late.
    wait_until("all are counted", || cluster.resp(2).call(&["DBSIZE"]) == Reply::Integer(KEYS as i64));
    let mut client = cluster.resp(0);
    let (mut cursor, mut seen, mut pages) = ("0".to_owned(), BTreeSet::new(), 0);
    loop {
        let (next, keys) = page(&mut client, &cursor);
        seen.extend(keys);
        pages += 1;
        if pages == 5 {
            cluster.nodes[1].end(Signal::KILL);
        }
        if pages == 10 {
            // Any node goes on from any other's cursor.
            client = cluster.resp(2);
        }
        if next == "0" {
            break;
        }
        cursor = next;
    }
    assert_eq!(seen, names);
    assert!(pages > 15, "{pages} pages of about a hundred");
    let mut native = NativeClient::connect(cluster.nodes[0].address).unwrap();
    let listed: BTreeSet<Vec<u8>> = native.scan().map(Result::unwrap).collect();
    assert_eq!(listed.len(), KEYS, "over the native protocol too");
    let keys = cluster.resp(0).call(&["KEYS", "walked:12*"]);
    assert!(matches!(&keys, Reply::List(keys) if keys.len() == 111), "{keys:?}");
    let random = cluster.resp(2).call(&["RANDOMKEY"]);
    assert!(matches!(&random, Reply::Bulk(key) if key.starts_with(b"walked:")), "{random:?}");
    assert_eq!(cluster.resp(2).call(&["DBSIZE"]), Reply::Integer(KEYS as i64));
}

#[test]
fn what_is_flushed_is_gone_everywhere_and_what_was_removed_is_not_listed() {
    let cluster = Cluster::start(3);
    let names = fill(&mut cluster.resp(1));
    let removed: Vec<&str> = names.iter().take(500).map(String::as_str).collect();
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&[&["DEL"], removed.as_slice()].concat()), Reply::Integer(500));
    assert_eq!(client.call(&["SET", "soon", "gone", "PX", "1"]), Reply::ok());
    wait_until("it has expired", || client.call(&["EXISTS", "soon"]) == Reply::Integer(0));
    wait_until("removals have reached all", || {
        cluster.resp(2).call(&["DBSIZE"]) == Reply::Integer(KEYS as i64 - 500)
    });
    let keys = cluster.resp(1).call(&["KEYS", "*"]);
    assert!(matches!(&keys, Reply::List(keys) if keys.len() == KEYS - 500));
    assert_eq!(client.call(&["FLUSHALL", "ASYNC"]), Reply::ok());
    for node in 0..3 {
        let mut client = cluster.resp(node);
        assert_eq!(client.call(&["KEYS", "*"]), Reply::List(vec![]));
        assert_eq!(client.call(&["GET", "walked:1"]), Reply::Null);
        assert_eq!(client.call(&["RANDOMKEY"]), Reply::Null);
    }
    // Through the same connections everything else goes on.
    assert_eq!(client.call(&["SET", "walked:1", "again"]), Reply::ok());
    wait_until("no replica has the others", || client.call(&["DBSIZE"]) == Reply::Integer(1));
}

/// What was there when FLUSHALL began is gone when it has ended, though other clients go on writing; what they write
/// meanwhile may stay or go.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn flushall_beside_writers_removes_what_was_there_before() {
    const ROUNDS: usize = 5;
    const NAMES: usize = 50;
    let cluster = Cluster::start(3);
    let names: Vec<String> = (0..NAMES).map(|name| format!("written:{name}")).collect();
    let mut client = cluster.resp(0);
    for round in 0..ROUNDS {
        for name in &names {
            assert_eq!(client.call(&["SET", name, &format!("old:{round}")]), Reply::ok());
        }
        let old: Vec<String> = (0..500).map(|key| format!("old:{round}:{key}")).collect();
        let pairs: Vec<&str> = old.iter().flat_map(|name| [name.as_str(), "old"]).collect();
        assert_eq!(client.call(&[&["MSET"], pairs.as_slice()].concat()), Reply::ok());
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let stops = StopOnDrop(&done);
            for node in [1, 2] {
                let (names, done, cluster) = (&names, &done, &cluster);
                scope.spawn(move || {
                    let mut writer = cluster.resp(node);
                    for name in names.iter().cycle() {
                        if done.load(Ordering::Relaxed) {
                            return;
                        }
                        // Racing writes may be told anything.
                        writer.call(&["SET", name, "new"]);
                    }
                });
            }
            let flushed = client.call(&["FLUSHALL"]);
            drop(stops);
            assert_eq!(flushed, Reply::ok(), "round {round}");
        });
        let mut asks = cluster.resp(1);
        for name in &names {
            let found = asks.call(&["GET", name]);
            assert!(
                found == Reply::Null || found == Reply::bulk("new"),
                "round {round}: {name} is {found:?}"
            );
        }
        for name in &old {
            assert_eq!(asks.call(&["GET", name]), Reply::Null, "round {round}: {name}");
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_walk_is_given_up_when_its_client_leaves() {
    let cluster = Cluster::start_with_workers(3, 1);
    let mut client = cluster.resp(0);
    for number in 0..300 {
        let key = [&b"a".repeat(60_000)[..], format!("{number:04}").as_bytes()].concat();
        assert_eq!(client.call(&[b"SET", &key[..], b"v"]), Reply::ok());
    }
    let pattern = [b"*", &b"?a".repeat(14_000)[..], b"b*"].concat();
    client.send(&request(&[b"KEYS", &pattern[..]]));
    let mut observer = cluster.resp(0);
    wait_until("it is under way", || observer.info("unfinished_commands") == 1);
    for _ in 0..5 {
        assert_eq!(observer.call(&["SET", "k", "v"]), Reply::ok());
    }
    drop(client);
    wait_until("it is given up", || observer.info("unfinished_commands") == 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_command_on_many_keys_is_given_up_when_its_client_leaves() {
    const KEYS: u64 = 900_000;
    let cluster = Cluster::start_with_workers(3, 1);
    let names: Vec<String> = (0..KEYS).map(|number| format!("k{number}")).collect();
    let command =
        request(&[&["EXISTS"], names.iter().map(String::as_str).collect::<Vec<_>>().as_slice()].concat());
    let mut observer = cluster.resp(0);
    // Three clients, because a fast machine does the command of one in the second until it counts as gone. On a busy
    // one all may be done before they leave: then others try.
    wait_until("some are given up", || {
        let (mut clients, before) = ([0; 3].map(|node| cluster.resp(node)), observer.info("keyspace_misses"));
        clients.iter_mut().for_each(|client| client.send(&command));
        wait_until("they are under way", || observer.info("keyspace_misses") > before);
        drop(clients);
        wait_until("their connections are closed", || observer.info("connected_clients") == 1);
        observer.info("keyspace_misses") - before < 3 * KEYS
    });
}

#[test]
fn nothing_behind_a_refused_multi_is_carried_out_in_a_cluster_either() {
    let cluster = Cluster::start(3);
    let mut client = crate::node::commands::without_multi(cluster.resp(0));
    let commands =
        [&["SET", "a", "1"][..], &["MULTI"], &["SET", "a", "2"], &["INCR", "n"], &["EXEC"], &["GET", "a"]];
    client.send(&commands.iter().flat_map(|command| request(command)).collect::<Vec<u8>>());
    assert_eq!(client.reply(), Reply::ok());
    for command in &commands[1..5] {
        assert!(matches!(client.reply(), Reply::Error(_)), "{command:?}");
    }
    assert_eq!(client.reply(), Reply::bulk("1"));
    assert_eq!(client.call(&["EXISTS", "n"]), Reply::Integer(0));
}

/// With one node's worth of operations there is no room for so many keys at once.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_mset_that_is_done_in_part_says_so() {
    const KEYS: usize = 30_000;
    let cluster = Cluster::start_with_workers(3, 1);
    let mut client = cluster.resp(0);
    let names: Vec<String> = (0..KEYS).map(|number| format!("part:{number}")).collect();
    let pairs: Vec<&str> = names.iter().flat_map(|name| [name.as_str(), "v"]).collect();
    let reply = client.call(&[&["MSET"], pairs.as_slice()].concat());
    let found = || {
        let mut client = cluster.resp(1);
        let exist = |part: &[String]| {
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            client.call(&[&["EXISTS"], part.as_slice()].concat()).number()
        };
        names.chunks(100).map(exist).sum::<i64>()
    };
    match reply {
        Reply::Error(error) => {
            let numbers: Vec<i64> = error.split([' ', ',']).filter_map(|word| word.parse().ok()).collect();
            let [done, all, refused, unknown, ..] = numbers[..] else { panic!("{error}") };
            assert!(error.starts_with("TIMEOUT "), "{error}");
            assert_eq!((all, done + refused + unknown), (KEYS as i64, KEYS as i64), "{error}");
            let found = found();
            assert!((done..=done + unknown).contains(&found), "{found} of {error}");
        }
        reply => assert_eq!((reply, found()), (Reply::ok(), KEYS as i64)),
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn without_a_majority_walks_are_refused() {
    let cluster = Cluster::start_to_fail(3);
    for node in [1, 2] {
        cluster.nodes[node].signal(Signal::STOP);
    }
    let mut client = cluster.resp(0);
    for command in [&["SCAN", "0"][..], &["DBSIZE"], &["KEYS", "*"], &["FLUSHALL"], &["RANDOMKEY"]] {
        let error = client.call(command).error();
        assert!(error.starts_with("UNAVAILABLE "), "{command:?}: {error}");
    }
    for node in [1, 2] {
        cluster.nodes[node].signal(Signal::CONT);
    }
    wait_until("it serves again", || client.call(&["DBSIZE"]) == Reply::Integer(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn every_command_with_any_number_of_words_is_answered() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    let Reply::List(commands) = client.call(&["COMMAND", "LIST"]) else { panic!("a list") };
    let mut asked = 0;
    for command in &commands {
        let Reply::Bulk(name) = command else { panic!("{command:?}") };
        let name = std::str::from_utf8(name).unwrap();
        if ["quit", "shutdown", "client", "auth", "hello", "reset"].contains(&name) {
            continue;
        }
        for words in 0..6 {
            for word in ["1", "*", "k", ""] {
                let request = [vec![name], vec![word; words]].concat();
                client.call(&request);
                client.call(&[&["AT", "quorum"], request.as_slice()].concat());
                asked += 2;
            }
        }
    }
    assert!(asked > 1_000, "{asked}");
    assert_eq!(cluster.resp(0).call(&["PING"]), Reply::Simple("PONG".into()));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_page_but_the_last_is_empty_however_many_keys_were_removed() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    let names = fill(&mut client);
    let removed: Vec<&str> = names.iter().skip(3).map(String::as_str).collect();
    assert_eq!(client.call(&[&["DEL"], removed.as_slice()].concat()), Reply::Integer(KEYS as i64 - 3));
    let (mut cursor, mut found) = (b"0".to_vec(), 0);
    while found < 3 {
        let Reply::List(page) = client.call(&[&b"SCAN"[..], &cursor]) else { panic!("a page") };
        let [Reply::Bulk(next), Reply::List(keys)] = &page[..] else { panic!("a cursor and keys") };
        assert!(!keys.is_empty(), "after {found} keys");
        (cursor, found) = (next.clone(), found + keys.len());
    }
}
