//! Values: conditions, the limits of keys and values in both protocols, and versions, of which the newest wins.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::thread;

use annulus::client::{Client as NativeClient, ClientOptions, ConditionalWrite, Error, Operations};
use annulus::config::{KEY_BYTES_MAX, ShardCount, VALUE_BYTES_MAX_DEFAULT};
use annulus::message::Refusal;
use annulus::protocol::FrameLimits;
use annulus::types::Version;
use support::harness::{Client, DEADLINE, Reply, assert_serves, node};

#[test]
fn a_value_is_replaced_only_if_it_is_the_one_expected() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let done = Reply::ok;
    let (one, two) = (|| Reply::bulk("one"), || Reply::bulk("two"));
    let steps: [(&[&str], Reply); 16] = [
        (&["SET", "k", "one", "IFEQ", ""], Reply::Null),
        (&["SET", "k", "one", "IFEQ", "", "GET"], Reply::Null),
        (&["EXISTS", "k"], Reply::Integer(0)),
        (&["SET", "k", "one", "PX", "100000000"], done()),
        (&["SET", "k", "two", "IFEQ", "On"], Reply::Null),
        (&["SET", "k", "two", "ifeq", "two", "get"], one()),
        (&["GET", "k"], one()),
        (
            &["EXPIRETIME", "k", "superfluous"],
            Reply::Error("ERR wrong number of arguments for 'expiretime' command".into()),
        ),
        (&["SET", "k", "two", "KEEPTTL", "IFEQ", "one"], done()),
        (&["PERSIST", "k"], Reply::Integer(1)),
        (&["SET", "k", "one", "GET", "EX", "1000", "IFEQ", "two"], two()),
        (&["PERSIST", "k"], Reply::Integer(1)),
        (&["SET", "k", "two", "IFEQ", "one", "EXAT", "1"], done()),
        (&["EXISTS", "k"], Reply::Integer(0)),
        (&["SET", "k", ""], done()),
        (&["SET", "k", "one", "IFEQ", ""], done()),
    ];
    for (step, expected) in steps {
        assert_eq!(client.call(step), expected, "{step:?}");
    }
    for options in ["IFEQ", "IFEQ one NX", "XX IFEQ one", "NX IFEQ one", "IFEQ one IFEQ one", "IFEQ one XX"] {
        let words: Vec<&str> = ["SET", "k", "two"].into_iter().chain(options.split(' ')).collect();
        assert_eq!(client.call(&words).error(), "ERR syntax error", "{options}");
    }
    assert_eq!(client.call(&["GET", "k"]), one());
}

/// Commands that would make values longer than 100 bytes, or look for bits there.
#[test]
fn no_command_makes_a_value_longer_than_the_limit() {
    let node = node(|config| config.limits.value_bytes_max = 100);
    let mut client = Client::connect(node.address());
    let (most, more) = ("v".repeat(100), "v".repeat(101));
    let long = "ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    let offset = "ERR bit offset is not an integer or out of range";
    assert_eq!(client.call(&["SET", "k", &most]), Reply::ok());
    let refused: [(&[&str], &str); 17] = [
        (&["SET", "new", &more], long),
        (&["SET", "new", &more, "NX"], long),
        (&["SETEX", "new", "100", &more], long),
        (&["PSETEX", "new", "100000", &more], long),
        (&["SETNX", "new", &more], long),
        (&["GETSET", "new", &more], long),
        (&["MSET", "other", "v", "new", &more], long),
        (&["MSETNX", "other", "v", "new", &more], long),
        (&["APPEND", "k", "v"], long),
        (&["SETRANGE", "k", "100", "v"], long),
        (&["SETRANGE", "new", "9223372036854775807", "v"], long),
        (&["SETRANGE", "new", "4294967296", "v"], long),
        (&["SETBIT", "new", "800", "1"], offset),
        (&["SETBIT", "new", "4294967295", "1"], offset),
        (&["SETBIT", "new", "18446744073709551616", "1"], offset),
        (&["GETBIT", "new", "800"], offset),
        (&["INCRBYFLOAT", "new", "1e200"], long),
    ];
    for (command, error) in refused {
        assert_eq!(client.call(command).error(), error, "{command:?}");
    }
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(1));
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk(&most));
    assert_eq!(client.call(&["SETBIT", "new", "799", "1"]), Reply::Integer(0));
    assert_eq!(client.call(&["SETRANGE", "k", "99", "w"]), Reply::Integer(100));
    assert_eq!(client.call(&["BITOP", "OR", "both", "new", "k"]), Reply::Integer(100));
}

#[test]
fn at_the_memory_limit_writes_of_every_kind_are_refused_and_change_nothing() {
    let node = node(|config| config.store.memory_bytes_max = Some(100_000));
    let mut client = Client::connect(node.address());
    let (value, longer) = ("v".repeat(10_000), "v".repeat(20_000));
    let mut kept = 0;
    while client.call(&["SET", &format!("long {kept}"), &value]) == Reply::ok() {
        kept += 1;
        assert!(kept < 20, "the limit is far below that");
    }
    let state = |client: &mut Client| {
        (
            client.call(&["DBSIZE"]),
            client.call(&["MGET", "long 0", "long 1"]),
            client.call(&["TTL", "long 0"]),
        )
    };
    let before = state(&mut client);
    let commands: [&[&str]; 10] = [
        &["SET", "new", &value],
        &["SETEX", "new", "100", &value],
        &["GETSET", "new", &value],
        &["MSETNX", "new", "v", "newer", &value],
        &["APPEND", "long 0", &value],
        &["SETRANGE", "new", "9999", "v"],
        &["SETBIT", "new", "80000", "1"],
        &["COPY", "long 0", "new"],
        &["BITOP", "NOT", "new", "long 0"],
        &["SET", "long 0", &longer, "GET", "EX", "1000"],
    ];
    for command in commands {
        let error = client.call(command).error();
        assert!(
            error.starts_with("OOM command not allowed when used memory > 'maxmemory'"),
            "{command:?}: {error}"
        );
        assert_eq!(state(&mut client), before, "{command:?}");
    }
    assert_eq!(client.call(&["RENAMENX", "long 0", "newer"]), Reply::Integer(1), "it needs no memory");
    assert_eq!(client.call(&["RENAME", "long 1", "new"]), Reply::ok());
    assert_eq!(client.call(&["STRLEN", "new"]), Reply::Integer(10_000));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_random_key_is_any_key() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["RANDOMKEY"]), Reply::Null);
    for keys in [1, 2, 30, 300] {
        client.call(&["FLUSHALL"]);
        for number in 0..keys {
            assert_eq!(client.call(&["SET", &number.to_string(), "v"]), Reply::ok());
        }
        let draws = 100 * keys;
        let mut drawn = BTreeMap::new();
        for _ in 0..draws {
            let Reply::Bulk(key) = client.call(&["RANDOMKEY"]) else { panic!("a key") };
            *drawn.entry(key).or_insert(0) += 1;
        }
        assert_eq!(drawn.len(), keys, "each key is drawn");
        // 100 on average. Up to 32 keys are equally likely; among more some are likelier by a part, none many times.
        let most = drawn.values().max().expect("some were drawn");
        assert!(*most < 250, "one of {keys} keys was drawn {most} times of {draws}");
    }
}

/// A client that sends what the node will refuse.
fn unlimited(address: std::net::SocketAddr) -> NativeClient {
    let limits = FrameLimits { key_bytes_max: 1 << 20, ..FrameLimits::default() };
    NativeClient::connect_with(address, ClientOptions { limits, ..ClientOptions::default() }).unwrap()
}

/// Bytes that repeat late, so that a piece at the wrong place shows.
fn pattern(length: usize) -> Vec<u8> {
    (0..length).map(|at| (at % 251) as u8 ^ (at >> 16) as u8).collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn resp_values_from_nothing_to_the_limit() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    for length in [0, 1, 1023, 1024, 1025, 65_535, 65_536, 1 << 20, VALUE_BYTES_MAX_DEFAULT] {
        let value = pattern(length);
        assert_eq!(client.call(&[&b"SET"[..], b"k", &value]), Reply::ok(), "{length}");
        assert!(client.call(&["GET", "k"]) == Reply::Bulk(value), "{length}");
        assert_eq!(client.call(&["STRLEN", "k"]), Reply::Integer(length as i64));
    }
    let beyond = pattern(VALUE_BYTES_MAX_DEFAULT + 1);
    for command in
        [&[&b"SET"[..], b"k", &beyond][..], &[b"SETNX", b"k2", &beyond], &[b"APPEND", b"k2", &beyond]]
    {
        let error = client.call(command).error();
        assert!(error.contains("maximum allowed size (proto-max-bulk-len)"), "{error}");
    }
    assert!(client.call(&["APPEND", "k", "!"]).error().contains("maximum allowed size"));
    assert_eq!(client.call(&["STRLEN", "k"]), Reply::Integer(VALUE_BYTES_MAX_DEFAULT as i64));
    assert_eq!(client.call(&["EXISTS", "k2"]), Reply::Integer(0));
}

#[test]
fn native_values_from_nothing_to_the_limit() {
    let node = node(|_| {});
    let mut client = unlimited(node.address());
    for length in [0, 1, 1024, 1025, 1 << 20, VALUE_BYTES_MAX_DEFAULT] {
        let value = pattern(length);
        let version = client.put(b"k", &value).unwrap();
        let entry = client.get(b"k").unwrap().unwrap();
        assert!(entry.value == value && entry.version == version, "{length}");
    }
    let refused = client.put(b"k", &pattern(VALUE_BYTES_MAX_DEFAULT + 1)).unwrap_err();
    assert!(matches!(refused, Error::Refused { reason: Refusal::ValueTooLarge, .. }), "{refused}");
    let refused = client.append(b"k", b"!").unwrap_err();
    assert!(matches!(refused, Error::Refused { reason: Refusal::ValueTooLarge, .. }), "{refused}");
    assert_eq!(client.get_range(b"k", -3, -1).unwrap().unwrap().value.len(), 3);
}

#[test]
fn keys_to_the_limit_and_one_byte_more() {
    let node = node(|_| {});
    let mut resp = Client::connect(node.address());
    let mut native = unlimited(node.address());
    for length in [0, 1, 255, 256, KEY_BYTES_MAX] {
        let key = pattern(length);
        assert_eq!(resp.call(&[&b"SET"[..], &key, b"resp"]), Reply::ok(), "{length}");
        assert_eq!(native.get(&key).unwrap().unwrap().value, b"resp", "{length}");
        native.put(&key, b"native").unwrap();
        assert_eq!(resp.call(&[&b"GET"[..], &key]), Reply::bulk("native"), "{length}");
        assert_eq!(resp.call(&[&b"DEL"[..], &key]), Reply::Integer(1));
    }
    let key = pattern(KEY_BYTES_MAX + 1);
    let commands: [&[&[u8]]; 9] = [
        &[b"GET", &key],
        &[b"DEL", b"other", &key],
        &[b"EXISTS", &key],
        &[b"SET", &key, b"v"],
        &[b"SETNX", &key, b"v"],
        &[b"APPEND", &key, b"v"],
        &[b"INCR", &key],
        &[b"DECRBY", &key, b"5"],
        &[b"MSET", b"other", b"v", &key, b"v"],
    ];
    for command in commands {
        let error = resp.call(command).error();
        assert_eq!(error, "ERR key is longer than the limit of 65536 bytes", "{}", command[0].escape_ascii());
    }
    let refused = [native.put(&key, b"v").unwrap_err(), native.get(&key).unwrap_err()];
    for error in refused {
        assert!(matches!(error, Error::Refused { reason: Refusal::KeyTooLarge, .. }), "{error}");
    }
    assert_eq!(resp.call(&["DBSIZE"]), Reply::Integer(0));
}

#[test]
fn any_byte_may_stand_in_a_key_and_a_value() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    for byte in 0..=255_u8 {
        let (key, value) = ([byte, b'\r', b'\n', byte], [b'$', byte, 0, byte]);
        assert_eq!(client.call(&[&b"SET"[..], &key, &value]), Reply::ok());
        assert_eq!(client.call(&[&b"GET"[..], &key]), Reply::bulk(value));
    }
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(256));
}

#[test]
fn a_request_beyond_all_limits_is_refused_and_its_sender_learns_why() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$67436545\r\n");
    // Clients that send all before they read: the node must not cut them off before they know.
    client.try_send(&vec![b'v'; 30 << 20]);
    let error = client.reply().error();
    assert!(error.starts_with("ERR Protocol error: the request is longer than the limit"), "{error}");
    drop(client);
    assert_serves(node.address());
}

#[test]
fn an_answer_beyond_the_limit_is_refused() {
    let node = node(|config| config.limits.output_bytes_max = 1 << 20);
    let mut client = Client::connect(node.address());
    assert_eq!(client.call(&["SET", "k", &"v".repeat(1000)]), Reply::ok());
    let mget = |count: usize| [vec!["MGET"], vec!["k"; count]].concat();
    assert!(matches!(client.call(&mget(1000)), Reply::List(items) if items.len() == 1000));
    let error = client.call(&mget(100_000)).error();
    assert!(error.contains("limit"), "{error}");
    assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
}

/// Long keys make long pages: a page ends when it is long, not when it has as many keys as were asked for.
#[test]
fn pages_of_long_keys_stay_short() {
    let node = node(|config| config.store.shards = ShardCount::new(2).unwrap());
    let mut client = Client::connect(node.address());
    for number in 0..300_u16 {
        let mut key = vec![b'k'; KEY_BYTES_MAX];
        key[..2].copy_from_slice(&number.to_be_bytes());
        assert_eq!(client.call(&[&b"SET"[..], &key, b""]), Reply::ok());
    }
    let (mut cursor, mut seen) = (b"0".to_vec(), 0);
    loop {
        let reply = client.call(&[&b"SCAN"[..], &cursor, b"COUNT", b"1000000"]);
        let Reply::List(parts) = reply else { panic!("{reply:?}") };
        let [Reply::Bulk(next), Reply::List(keys)] = &parts[..] else { panic!("{parts:?}") };
        assert!(keys.len() <= 192, "a page of {} keys", keys.len());
        seen += keys.len();
        if next == b"0" {
            break;
        }
        cursor.clone_from(next);
    }
    assert_eq!(seen, 300);
}

/// A batch of scans would answer with the whole keyspace for each of its requests.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_batch_of_scans_is_bounded_by_its_frame() {
    let node = node(|config| config.store.shards = ShardCount::new(2).unwrap());
    let mut resp = Client::connect(node.address());
    for number in 0..200_u16 {
        let mut key = vec![b'k'; KEY_BYTES_MAX];
        key[..2].copy_from_slice(&number.to_be_bytes());
        assert_eq!(resp.call(&[&b"SET"[..], &key, b""]), Reply::ok());
    }
    let limits = FrameLimits { frame_bytes_max: 1 << 30, ..FrameLimits::default() };
    let options = ClientOptions { limits, read_timeout: Some(DEADLINE), ..ClientOptions::default() };
    let mut client = NativeClient::connect_with(node.address(), options).unwrap();
    let mut batch = client.batch();
    for _ in 0..100 {
        batch.push(annulus::message::Request::Scan { cursor: 0, count: u32::MAX }).unwrap();
    }
    let answers = batch.run().unwrap();
    let refused = answers.iter().filter(|outcome| {
        matches!(outcome, annulus::message::Outcome::Refused { reason: Refusal::AnswerTooLarge, .. })
    });
    let refused = refused.count();
    assert!((30..50).contains(&refused), "{refused} of 100 did not fit a frame of 64 MiB");
}

#[test]
fn an_mget_whose_reply_is_too_long_counts_no_miss() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    client.call(&["SET", "key", &"v".repeat(1 << 20)]);
    let words: Vec<&str> = ["MGET"].into_iter().chain(["key"; 3000]).collect();
    assert!(client.call(&words).error().starts_with("ERR"));
    assert_eq!(client.info("keyspace_misses"), 0);
}

#[test]
fn versions_rise_whoever_writes() {
    let node = node(|_| {});
    let mut clients: Vec<_> = (0..4).map(|_| NativeClient::connect(node.address()).unwrap()).collect();
    let mut resp = Client::connect(node.address());
    let mut last = Version::default();
    for round in 0..2_000 {
        let client = &mut clients[round % 4];
        let version = match round % 5 {
            0 | 1 => client.put(b"k", round.to_string().as_bytes()).unwrap(),
            2 => {
                assert_eq!(resp.call(&["SET", "k", "7"]), Reply::ok());
                client.get(b"k").unwrap().unwrap().version
            }
            3 => {
                client.increment(b"k", 1).unwrap();
                client.get(b"k").unwrap().unwrap().version
            }
            _ => match client.compare_and_set(b"k", last, b"0").unwrap() {
                ConditionalWrite::Written(version) => version,
                ConditionalWrite::NotWritten { current } => panic!("{last:?} was the last, not {current:?}"),
            },
        };
        assert!(version > last, "round {round}: {version:?} after {last:?}");
        last = version;
    }
}

#[test]
fn a_stale_version_is_refused_with_the_current_one() {
    let node = node(|_| {});
    let mut client = NativeClient::connect(node.address()).unwrap();
    let old = client.put(b"k", b"1").unwrap();
    let current = client.put(b"k", b"2").unwrap();
    let refused = client.compare_and_set(b"k", old, b"3").unwrap();
    assert_eq!(refused, ConditionalWrite::NotWritten { current: Some(current) });
    assert_eq!(client.get(b"k").unwrap().unwrap().value, b"2");
    assert!(client.remove(b"k").unwrap());
    let refused = client.compare_and_set(b"k", current, b"3").unwrap();
    assert_eq!(refused, ConditionalWrite::NotWritten { current: None });
}

#[test]
fn a_race_to_create_has_one_winner() {
    let node = node(|_| {});
    let (address, barrier) = (node.address(), Barrier::new(16));
    let winners: usize = thread::scope(|scope| {
        let racers = (0..16_u8).map(|racer| {
            let barrier = &barrier;
            scope.spawn(move || {
                let mut client = NativeClient::connect(address).unwrap();
                let mut won = 0;
                for round in 0..100_u8 {
                    barrier.wait();
                    let outcome = client.put_if_absent(&[round], &[racer]).unwrap();
                    if matches!(outcome, ConditionalWrite::Written(_)) {
                        assert_eq!(client.get(&[round]).unwrap().unwrap().value, [racer]);
                        won += 1;
                    }
                }
                won
            })
        });
        let racers: Vec<_> = racers.collect();
        racers.into_iter().map(|racer| racer.join().unwrap()).sum()
    });
    assert_eq!(winners, 100);
}

#[test]
fn increments_add_up() {
    let node = node(|_| {});
    let address = node.address();
    thread::scope(|scope| {
        for racer in 0..8_usize {
            scope.spawn(move || {
                let mut client = NativeClient::connect(address).unwrap();
                for round in 0..50 {
                    let mut pipeline = client.pipeline();
                    for step in 0..100 {
                        let key = [(racer + round + step) as u8 % 3];
                        let request = annulus::message::Request::Increment { key: &key, delta: 1 };
                        pipeline.push(request).unwrap();
                    }
                    assert!(pipeline.run().unwrap().interruption().is_none());
                }
            });
        }
    });
    let mut client = NativeClient::connect(address).unwrap();
    let sum: i64 = (0..3_u8).map(|key| client.increment(&[key], 0).unwrap()).sum();
    assert_eq!(sum, 8 * 50 * 100);
}

#[test]
fn compare_and_set_loses_no_update() {
    let node = node(|_| {});
    let address = node.address();
    NativeClient::connect(address).unwrap().put(b"sum", b"0").unwrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(move || {
                let mut client = NativeClient::connect(address).unwrap();
                for _ in 0..200 {
                    loop {
                        let entry = client.get(b"sum").unwrap().unwrap();
                        let sum: u64 = String::from_utf8(entry.value).unwrap().parse().unwrap();
                        let next = (sum + 1).to_string();
                        let outcome = client.compare_and_set(b"sum", entry.version, next.as_bytes()).unwrap();
                        if matches!(outcome, ConditionalWrite::Written(_)) {
                            break;
                        }
                    }
                }
            });
        }
    });
    assert_eq!(NativeClient::connect(address).unwrap().get(b"sum").unwrap().unwrap().value, b"800");
}
