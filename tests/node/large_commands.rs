//! Commands on many elements: other clients go on meanwhile, and each is still atomic, answered in order, and ends.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use support::harness::{Client, Process, Reply, StopOnDrop, call, request, wait_until};

use crate::node::blocking::Site;

const ELEMENTS: i64 = 80_000;

/// Sends a command with the words of `each` for every element, in which `#` stands for its number.
fn fill(client: &mut Client, command: &str, each: &str) {
    for first in (0..ELEMENTS).step_by(10_000) {
        let words = (first..first + 10_000).map(|number| each.replace('#', &number.to_string()));
        let reply = call(client, &format!("{command} {}", words.collect::<Vec<_>>().join(" ")));
        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    }
}

/// The number that a reply is, or the length of its innermost last array or string.
fn size(reply: &Reply) -> i64 {
    match reply {
        Reply::Integer(number) => *number,
        Reply::List(items) if matches!(items.last(), Some(Reply::List(_))) => size(items.last().unwrap()),
        Reply::List(items) => items.len() as i64,
        Reply::Simple(_) | Reply::Null => 0,
        Reply::Bulk(_) | Reply::Error(_) => panic!("{reply:?}"),
    }
}

/// Runs `act` until a node has answered another client while the work was unfinished. A node with one worker cannot do
/// that if the work runs in its event loop.
fn beside_others(site: Site<'_>, what: &str, mut prepare: impl FnMut(), mut act: impl FnMut() + Send) {
    let mut others = [0, 1, 2].map(site.0);
    wait_until(&format!("others are answered during {what}"), || {
        prepare();
        thread::scope(|scope| {
            let (acting, mut is_seen) = (scope.spawn(&mut act), false);
            while !acting.is_finished() && !is_seen {
                is_seen = others.iter_mut().any(|other| other.info("unfinished_commands") > 0);
            }
            is_seen
        })
    });
}

/// The nodes must have one worker each.
pub(crate) fn assert_others_go_on(site: Site<'_>) {
    let mut client = site.0(0);
    for (command, each) in
        [("RPUSH list", "e#"), ("HSET hash", "f# v"), ("SADD set", "m#"), ("ZADD zset", "# m#")]
    {
        fill(&mut client, command, each);
    }
    call(&mut client, "SADD few a b");
    // A command that changes `copy` gets a fresh one of the first key.
    for (source, command, expected) in [
        ("", "LRANGE list 0 -1", ELEMENTS),
        ("", "LPOS list e79999", ELEMENTS - 1),
        ("", "HGETALL hash", 2 * ELEMENTS),
        ("", "SMEMBERS set", ELEMENTS),
        ("", "SRANDMEMBER few -200000", 200_000),
        ("", "ZRANDMEMBER zset 30000", 30_000),
        ("", "ZRANGE zset 0 -1", ELEMENTS),
        ("", "SUNION set few", ELEMENTS + 2),
        ("", "ZINTERCARD 2 zset set", ELEMENTS),
        ("", "SUNIONSTORE union set few", ELEMENTS + 2),
        ("", "EVAL return#redis.call('lrange',KEYS[1],0,-1) 1 list", ELEMENTS),
        ("list", "LREM copy 0 e79999", 1),
        ("list", "LTRIM copy 0 9", 0),
        ("list", "BLMPOP 0 1 copy LEFT COUNT 70000", 70_000),
        ("set", "SPOP copy 20000", 20_000),
        ("zset", "ZREMRANGEBYRANK copy 0 29999", 30_000),
    ] {
        let prepare = || {
            if !source.is_empty() {
                assert_eq!(site.0(1).call(&["COPY", source, "copy", "REPLACE"]), Reply::Integer(1));
            }
        };
        beside_others(site, command, prepare, || {
            assert_eq!(size(&call(&mut client, command)), expected, "{command}");
        });
    }
    assert_eq!(call(&mut client, "ZCOUNT copy 30000 inf"), Reply::Integer(ELEMENTS - 30_000));
    assert_eq!(call(&mut client, "SINTERCARD 2 union set"), Reply::Integer(ELEMENTS));
}

/// Large pops, while other clients push to the list and renew its expiry time without a pause.
pub(crate) fn assert_a_key_that_never_rests_loses_nothing(site: Site<'_>) {
    let (mut client, stop) = (site.0(0), &AtomicBool::new(false));
    fill(&mut client, "RPUSH queue", "#");
    let (mut pusher, mut renewer, mut popped) = (site.0(1), site.0(2), Vec::new());
    let pushed = thread::scope(|scope| {
        let stopper = StopOnDrop(stop);
        let pushing = scope.spawn(move || {
            let numbers = (ELEMENTS..).take_while(|_| !stop.load(Ordering::Relaxed));
            numbers
                .map(|number| assert!(size(&call(&mut pusher, &format!("RPUSH queue {number}"))) > 0))
                .count()
        });
        for round in 0..3 {
            let Reply::List(elements) = call(&mut client, "LPOP queue 25000") else { panic!("it is a list") };
            popped.extend(elements);
            if round == 0 {
                let renewer = std::mem::replace(&mut renewer, site.0(2));
                scope.spawn(move || renew(renewer, stop));
            }
        }
        drop(stopper);
        pushing.join().unwrap() as i64
    });
    let Reply::List(rest) = call(&mut client, "LRANGE queue 0 -1") else { panic!("it is a list") };
    let expected = (0..ELEMENTS + pushed).map(|number| Reply::bulk(number.to_string()));
    assert!(popped.into_iter().chain(rest).eq(expected), "each element is there once, in its place");
}

fn renew(mut client: Client, stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        assert_eq!(call(&mut client, "EXPIRE queue 100000"), Reply::Integer(1));
    }
}

pub(crate) fn assert_replies_keep_their_order(site: Site<'_>) {
    let mut client = site.0(0);
    call(&mut client, "SELECT 3");
    fill(&mut client, "RPUSH list", "#");
    client.send(b"LRANGE list 0 -1\r\nRPUSH list x\r\nPING\r\nLPOS list x\r\nLPOP list\r\nLLEN list\r\n");
    assert_eq!(size(&client.reply()), ELEMENTS);
    let replies = [(); 5].map(|()| format!("{:?}", client.reply()));
    assert_eq!(replies, [":80001", "+PONG", ":80000", "\"0\"", ":80000"]);

    let block = "WATCH list;MULTI;LREM list 0 x;ECHO between;LPOS list x;SELECT 4;SET k v;EXEC;GET k;";
    client.send(block.replace(';', "\r\n").as_bytes());
    let replies = [(); 9].map(|()| format!("{:?}", client.reply()));
    assert_eq!(replies[7..], [r#"[:1, "between", null, +OK, +OK]"#, "\"v\""]);
}

fn on_one_worker(check: fn(Site<'_>)) {
    let process = Process::start(&["--workers", "1"]);
    check(Site(&|_| Client::connect(process.address)));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn other_clients_are_answered_during_a_large_command() {
    on_one_worker(assert_others_go_on);
}

#[test]
fn large_pops_end_and_lose_nothing_although_their_key_never_rests() {
    on_one_worker(assert_a_key_that_never_rests_loses_nothing);
    let process = Process::start(&["--workers", "3"]);
    assert_a_key_that_never_rests_loses_nothing(Site(&|_| Client::connect(process.address)));
}

#[test]
fn the_reply_to_a_large_command_keeps_its_place() {
    on_one_worker(assert_replies_keep_their_order);
}

#[test]
fn other_clients_are_answered_during_a_large_dump_or_restore() {
    on_one_worker(|site| {
        let mut client = site.0(0);
        fill(&mut client, "HSET hash", "field:# value:#");
        let mut payload = Vec::new();
        beside_others(
            site,
            "DUMP",
            || (),
            || {
                let Reply::Bulk(bytes) = call(&mut client, "DUMP hash") else { panic!("it is a payload") };
                payload = bytes;
            },
        );
        let restore = [&b"RESTORE"[..], b"copy", b"0", &payload, b"REPLACE"];
        beside_others(site, "RESTORE", || (), || assert_eq!(client.call(&restore), Reply::ok()));
        assert_eq!(call(&mut client, "HGET copy field:79999"), Reply::bulk("value:79999"));
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn other_clients_are_answered_while_a_long_string_is_filled_examined_or_copied() {
    const BYTES: i64 = 60_000_001;
    let process = Process::start(&["--workers", "1", "--value-max", "64MiB"]);
    let site = Site(&|_| Client::connect(process.address));
    let mut client = site.0(0);
    assert_eq!(call(&mut client, "SETRANGE string 60000000 a"), Reply::Integer(BYTES));
    let element = "v".repeat(1 << 20);
    (0..50).for_each(|_| _ = client.call(&["RPUSH", "list", &element]));
    for (preparation, command, expected) in [
        ("DEL new", "SETRANGE new 60000000 a", BYTES),
        ("SET new v", "SETBIT new 480000000 1", 0),
        ("SET new v", "EVAL return#redis.call('bitfield',KEYS[1],'set','u8',480000000,1) 1 new", 1),
        ("PING", "BITCOUNT string", 3),
        ("PING", "BITPOS string 1", 480_000_001),
        ("PING", "EVAL return#redis.call('digest',KEYS[1]) 1 string", 16),
        ("PING", "DELEX string IFDEQ 0000000000000000", 0),
        ("COPY string new REPLACE", "APPEND new a", BYTES + 1),
        ("COPY list new REPLACE", "RPUSH new a", 51),
    ] {
        let script = format!("return redis.call('{}')", command.replace(' ', "','"));
        let in_script = (!command.starts_with("EVAL")).then(|| vec!["EVAL", &script, "0"]);
        for words in [command.split(' ').collect()].into_iter().chain(in_script) {
            let prepare = || _ = call(&mut site.0(0), preparation);
            beside_others(site, &words.join(" "), prepare, || {
                assert_eq!(client.call(&words), Reply::Integer(expected), "{words:?}");
            });
        }
    }
    assert_eq!(call(&mut client, "STRLEN string"), Reply::Integer(BYTES));
    assert_eq!(call(&mut client, "LLEN list"), Reply::Integer(50));
}

#[test]
fn a_large_write_is_carried_out_although_its_client_has_left() {
    on_one_worker(|site| {
        let (mut client, mut leaving) = (site.0(0), site.0(0));
        fill(&mut client, "SADD set", "m#");
        leaving.send(&request(&["SUNIONSTORE", "union", "set"]));
        drop(leaving);
        wait_until("it is stored", || call(&mut client, "SCARD union") == Reply::Integer(ELEMENTS));
        assert_eq!(client.info("unfinished_commands"), 0);
    });
}
