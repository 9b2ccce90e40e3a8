//! Transactions and scripts. The conversations and the checks of isolation serve the tests of a cluster too.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, StopOnDrop, node, request, wait_until};

use crate::node::durability::{Directory, end};

/// Sends each line, whose reply must begin with the text beside it. `|` separates words that contain spaces.
pub(crate) fn converse(client: &mut Client, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let words: Vec<_> = line.split(if line.contains('|') { '|' } else { ' ' }).collect();
        let reply = format!("{:?}", client.call(&words));
        assert!(reply.starts_with(expected), "{line}: {reply} instead of {expected}");
    }
}

/// Sends a transaction at once, and returns the reply to its EXEC.
pub(crate) fn transaction(client: &mut Client, lines: &[&str]) -> Reply {
    let requests = ["MULTI"].iter().chain(lines).chain(&["EXEC"]);
    client.send(&requests.flat_map(|line| request(&line.split(' ').collect::<Vec<_>>())).collect::<Vec<_>>());
    (0..lines.len() + 2).map(|_| client.reply()).last().unwrap()
}

const QUEUED: &str = "+QUEUED";

pub(crate) const TRANSACTIONS: &[(&str, &str)] = &[
    ("EXEC", "-ERR EXEC without MULTI"),
    ("MULTI", "+OK"),
    ("SET a x", QUEUED),
    ("INCR a", QUEUED),
    ("CLIENT SETNAME inside", QUEUED),
    ("AT one INCR b", QUEUED),
    ("ECHO between", QUEUED),
    ("MGET a b", QUEUED),
    ("EXEC", r#"[+OK, -ERR value is not an integer or out of range, +OK, :1, "between", ["x", "1"]]"#),
    // A command that is refused dooms the others, also those of the connection.
    ("MULTI", "+OK"),
    ("CLIENT SETNAME other", QUEUED),
    ("INCR b", QUEUED),
    ("GET", "-ERR wrong number of arguments"),
    ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
    ("CLIENT GETNAME", "\"inside\""),
    ("MULTI", "+OK"),
    ("XGROUP DESTROY s", "-ERR wrong number of arguments for 'xgroup|destroy'"),
    ("XINFO GROUPS s g", "-ERR wrong number of arguments for 'xinfo|groups'"),
    ("EXEC", "-EXECABORT"),
    // SLOWLOG needs the other workers, so the reply to EXEC takes several turns.
    ("MULTI", "+OK"),
    ("SLOWLOG RESET", QUEUED),
    ("INCR b", QUEUED),
    ("SLOWLOG RESET", QUEUED),
    ("EXEC", "[+OK, :2, +OK]"),
    ("MULTI", "+OK"),
    ("SELECT 3", QUEUED),
    ("SET a three", QUEUED),
    ("KEYS *", QUEUED),
    ("DBSIZE", QUEUED),
    ("EXEC", r#"[+OK, +OK, ["a"], :1]"#),
    ("GET a", "\"three\""),
    ("MULTI", "+OK"),
    ("FLUSHDB", QUEUED),
    ("SET c new", QUEUED),
    ("SCAN 0 COUNT 10000", QUEUED),
    ("GETV c", QUEUED),
    ("EXEC", r#"[+OK, +OK, ["0", ["c"]], -ERR the version of a key is not known inside"#),
    ("MGET a c", r#"[null, "new"]"#),
    ("SELECT 0", "+OK"),
    ("RENAME a moved", "+OK"),
    ("MSETNX moved 1 fresh 2", ":0"),
    ("BITOP OR both moved b", ":1"),
    ("COPY both copy", ":1"),
    ("MGET a moved fresh copy", r#"[null, "x", null, "z"]"#),
];

pub(crate) const SCRIPTS: &[(&str, &str)] = &[
    ("EVAL|return {KEYS[1], ARGV[1], redis.call('incr', KEYS[1])}|1|n|arg", r#"["n", "arg", :1]"#),
    // Each key is found in the value of the one before.
    ("MSET link:1 link:2 link:2 link:3 link:3 link:4 link:4 link:5 link:5 end", "+OK"),
    (
        "EVAL|local k = KEYS[1] while k ~= 'end' do k = redis.call('getdel', k) end return k|1|link:1",
        "\"end\"",
    ),
    ("EXISTS link:1 link:2 link:3 link:4 link:5", ":0"),
    // An error does not undo what came before it.
    ("EVAL|redis.call('set', 'kept', 'x') redis.call('incr', 'kept')|0", "-ERR value is not an integer"),
    ("GET kept", "\"x\""),
    // A limit does.
    ("CONFIG SET program-time-max 500", "+OK"),
    ("EVAL|redis.call('set', KEYS[1], 'lost') while true do end|1|kept", "-ERR nothing was changed"),
    ("CONFIG SET program-time-max 30000", "+OK"),
    ("EVAL|redis.call('mset', 'kept', 1, 'n', 9) return #string.rep('x', 2^30)|0", "-ERR"),
    ("MGET kept n", r#"["x", "1"]"#),
    ("EVAL_RO|return redis.call('del', 'kept')|0", "-ERR Write commands are not allowed from read-only"),
    ("EVAL|return redis.call('config', 'get', 'x')|0", "-ERR This Valkey command is not allowed from script"),
    ("MSET p:1 1 p:2 2", "+OK"),
    ("EVAL|return redis.call('del', unpack(redis.call('keys', ARGV[1])))|0|p:*", ":2"),
    ("EVAL|redis.call('select', 5) return redis.call('set', 'n', 'five')|0", "+OK"),
    ("GET n", "\"1\""),
    ("SCRIPT|LOAD|return 1", "\"e0e1f9fabfc9d4800c877a703b823ac0578ff8db\""),
    ("EVALSHA E0E1F9FABFC9D4800C877A703B823AC0578FF8DB 0", ":1"),
    ("FLUSHALL", "+OK"),
    ("DBSIZE", ":0"),
    ("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 k", ":1"),
    ("SCRIPT FLUSH", "+OK"),
    ("SCRIPT EXISTS e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "[:0]"),
    ("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 1 k", "-NOSCRIPT"),
];

#[test]
fn transactions_and_scripts_reply_as_expected() {
    let node = node(|_| {});
    converse(&mut Client::connect(node.address()), TRANSACTIONS);
    converse(&mut Client::connect(node.address()), SCRIPTS);
}

/// EXEC fails exactly if `other` has written a watched key, with one key in the transaction and with two.
pub(crate) fn watches_notice_every_write(client: &mut Client, other: &mut Client) {
    let cases: [(&[&str], &[&str], bool); 7] = [
        (&["SET w 1"], &["GET w"], true),
        (&["SET w 1"], &["SET w 1"], false),
        (&["SET w 1"], &["INCR w", "DECR w"], false),
        (&["SET w 1"], &["DEL w"], false),
        (&["SET w 1", "DEL w"], &["DEL w", "SET unwatched 1"], true),
        (&["DEL w"], &["SET w 1", "DEL w"], false),
        (&["SET w 1 PXAT 1"], &["GET w"], true),
    ];
    for (before, between, commits) in cases {
        for lines in [&["SET w 7"][..], &["SET w 7", "SET beside 7"]] {
            before.iter().for_each(|line| converse(other, &[(&format!("AT all {line}"), "")]));
            converse(client, &[("WATCH w", "+OK")]);
            between.iter().for_each(|line| converse(other, &[(line, "")]));
            let reply = transaction(client, lines);
            assert_eq!(reply != Reply::Null, commits, "{before:?} {between:?} {lines:?}: {reply:?}");
        }
    }
    // Clients send WATCH and the transaction at once, so one that is refused must not leave the key unguarded.
    converse(client, &[("WATCH", "-ERR wrong number")]);
    assert_eq!(transaction(client, &["SET w 8"]), Reply::Null);
}

#[test]
fn a_watch_notices_every_write() {
    let node = node(|_| {});
    watches_notice_every_write(&mut Client::connect(node.address()), &mut Client::connect(node.address()));
}

fn sum(values: Reply) -> i64 {
    let Reply::List(values) = values else { panic!("{values:?}") };
    let number = |value| match value {
        Reply::Bulk(digits) => String::from_utf8(digits).unwrap().parse().unwrap(),
        Reply::Null => 0,
        other => panic!("{other:?}"),
    };
    values.into_iter().map(number).sum::<i64>()
}

/// Moves 1 from one account to another, and counts that. Returns whether it was done.
fn transfer(client: &mut Client, way: usize, [from, to]: [String; 2]) -> bool {
    let reply = match way % 3 {
        0 => transaction(client, &[&format!("DECR {from}"), &format!("INCR {to}"), "INCR transfers"]),
        1 => {
            let script = "redis.call('decr', KEYS[1]) redis.call('incr', ARGV[1]) \
                          return {redis.call('incr', 'transfers')}";
            client.call(&["EVAL", script, "1", &from, &to])
        }
        _ => {
            assert_eq!(client.call(&["WATCH", &from, &to]), Reply::ok());
            let [has, gets] = [&from, &to].map(|key| sum(client.call(&["MGET", key])));
            transaction(
                client,
                &[&format!("SET {from} {}", has - 1), &format!("SET {to} {}", gets + 1), "INCR transfers"],
            )
        }
    };
    // A busy machine may take longer than a transaction is tried.
    assert!(
        matches!(&reply, Reply::List(_) | Reply::Null) || format!("{reply:?}").starts_with("-UNAVAILABLE"),
        "{reply:?}"
    );
    matches!(reply, Reply::List(_))
}

/// Six clients make `count` transfers each between three accounts, in three ways, while another checks the sum.
pub(crate) fn transfers_add_up(addresses: &[SocketAddr], count: usize) {
    let stop = AtomicBool::new(false);
    let audit = ["AT", "linearizable", "MGET", "account:0", "account:1", "account:2"];
    thread::scope(|scope| {
        let _stop = StopOnDrop(&stop);
        scope.spawn(|| {
            let mut client = Client::connect(addresses[0]);
            while !stop.load(Ordering::Relaxed) {
                if let values @ Reply::List(_) = client.call(&audit) {
                    assert_eq!(sum(values), 0);
                }
                // No read at any level sees the bytes of a lock.
                sum(client.call(&["AT", "one", "MGET", "account:0"]));
                sum(Reply::List(vec![client.call(&["AT", "one", "GET", "account:1"])]));
            }
        });
        let run = |way: usize| {
            let mut client = Client::connect(addresses[way / 2 % addresses.len()]);
            for number in way..way + count {
                while !transfer(
                    &mut client,
                    way,
                    [number, number + 1].map(|it| format!("account:{}", it % 3)),
                ) {}
            }
        };
        let clients: Vec<_> = (0..6).map(|way| scope.spawn(move || run(way))).collect();
        clients.into_iter().for_each(|client| client.join().unwrap());
    });
    let mut client = Client::connect(addresses[0]);
    assert_eq!((sum(client.call(&audit)), sum(client.call(&["MGET", "transfers"]))), (0, 6 * count as i64));
}

#[test]
fn transfers_on_several_workers_add_up() {
    let process = Process::start(&["--workers", "3"]);
    transfers_add_up(&[process.address], 300);
}

/// The rules of a user hold inside transactions and scripts.
pub(crate) fn rules_hold_inside(operator: &mut Client, client: &mut Client) {
    let rules = "ACL SETUSER app on >secret ~app:* &news +@string +@transaction +@scripting +publish";
    converse(operator, &[(rules, "+OK")]);
    wait_until("the user is known", || client.call(&["AUTH", "app", "secret"]) == Reply::ok());
    converse(
        client,
        &[
            ("EVAL|return redis.call('get', 'other')|1|app:a", "-ERR ACL failure in script"),
            ("EVAL|return redis.call('del', KEYS[1])|1|app:a", "-ERR ACL failure in script"),
            ("EVAL|return redis.call('publish', 'secrets', 1)|1|app:a", "-ERR ACL failure in script"),
            ("EVAL|return redis.call('publish', 'news', 1)|1|app:a", ":0"),
            ("EVAL|return 1|1|other", "-NOPERM"),
            ("MULTI", "+OK"),
            ("SET app:a 1", QUEUED),
            ("SET other 1", "-NOPERM"),
            ("EXEC", "-EXECABORT"),
            ("GET app:a", "null"),
            ("MULTI", "+OK"),
            ("SET app:a 1", QUEUED),
            ("SET app:b 1", QUEUED),
        ],
    );
    converse(operator, &[("ACL SETUSER app resetkeys ~app:a -multi", "+OK")]);
    converse(
        client,
        &[
            ("EXEC", "[+OK, -NOPERM"),
            // What follows a refused MULTI must not run outside of a transaction.
            ("MULTI", "-NOPERM"),
            ("SET app:a 2", "-ERR not carried out"),
            ("EXEC", "-EXECABORT"),
            ("GET app:a", "\"1\""),
        ],
    );
}

#[test]
fn the_rules_of_a_user_hold_inside_programs() {
    let node = node(|_| {});
    rules_hold_inside(&mut Client::connect(node.address()), &mut Client::connect(node.address()));
}

/// Each message of a program is sent once, after the commit, although a script may be evaluated several times.
pub(crate) fn messages_follow_the_commit(client: &mut Client, subscriber: &mut Client) {
    converse(subscriber, &[("SUBSCRIBE news", r#"["subscribe", "news", :1]"#)]);
    converse(
        client,
        &[
            ("EVAL|redis.call('publish', 'news', 'lost') return #string.rep('x', 2^30)|0", "-ERR"),
            ("EVAL|redis.call('incr', 'undeclared') return redis.call('publish', 'news', 'one')|1|k", ":1"),
            ("MULTI", "+OK"),
            ("PUBLISH news two", QUEUED),
            ("EVAL|return redis.call('publish', 'news', 'three')|0", QUEUED),
            ("INCR k", QUEUED),
            ("PUBLISH news four", QUEUED),
            ("EXEC", "[:1, :1, :1, :1]"),
        ],
    );
    for message in ["one", "two", "three", "four"] {
        assert_eq!(subscriber.reply(), Reply::List(["message", "news", message].map(Reply::bulk).into()));
    }
}

#[test]
fn a_program_publishes_once_and_in_order() {
    let node = node(|_| {});
    messages_follow_the_commit(&mut Client::connect(node.address()), &mut Client::connect(node.address()));
}

#[test]
fn the_list_of_clients_shows_who_is_in_a_transaction() {
    let node = node(|_| {});
    let (mut queuing, mut other) = (Client::connect(node.address()), Client::connect(node.address()));
    converse(&mut queuing, &[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("PING", "+QUEUED")]);
    let list = other.call(&["CLIENT", "LIST"]).text();
    let lines_with =
        |words: [&str; 2]| list.lines().filter(|line| words.iter().all(|it| line.contains(it))).count();
    assert_eq!([[" flags=x ", " multi=2 "], [" flags=N ", " multi=-1 "]].map(lines_with), [1, 1], "{list}");
}

#[test]
fn a_script_is_refused_what_a_client_is_refused() {
    let process = Process::start(&["--value-max", "1KiB"]);
    converse(
        &mut Client::connect(process.address),
        &[
            ("EVAL|return redis.call('publish', 'news', string.rep('m', 1024))|0", ":0"),
            ("EVAL|return redis.call('publish', 'news', string.rep('m', 1025))|0", "-ERR"),
            (
                "EVAL|return redis.call('publish', string.rep('n', 100000), 'm')|0",
                "-ERR the name of a channel",
            ),
            (
                "EVAL|return redis.call('at', 'quorum', 'durable', 'set', 'k', 1)|0",
                "-ERR a script is durable",
            ),
            ("EXISTS k", ":0"),
        ],
    );
}

/// At the memory limit a transaction that grows the data is refused as a whole, and one that shrinks them is not.
pub(crate) fn a_full_store_can_be_emptied(client: &mut Client) {
    let value = "v".repeat(60_000);
    let stored =
        (0..).take_while(|number| client.call(&["SET", &format!("k{number}"), &value]) == Reply::ok());
    assert!(stored.count() > 10);
    let grows = transaction(client, &["DEL k0", &format!("SET new {}", value.repeat(8))]);
    assert!(format!("{grows:?}").starts_with("-OOM"), "{grows:?}");
    converse(client, &[("EXISTS k0 new", ":1")]);
    let shrinks = transaction(client, &["DEL k0 k1", &format!("SET new {value}")]);
    assert_eq!(format!("{shrinks:?}"), "[:2, +OK]");
}

#[test]
fn a_full_node_can_be_emptied_by_a_transaction() {
    let process = Process::start(&["--memory-max", "16MiB"]);
    a_full_store_can_be_emptied(&mut Client::connect(process.address));
}

#[test]
fn a_transaction_beyond_its_limit_is_refused_and_not_kept() {
    let process = Process::start(&["--program-memory-max", "1MiB"]);
    let (mut client, set) = (Client::connect(process.address), ["SET", "k", &"v".repeat(1000)]);
    converse(&mut client, &[("MULTI", "+OK")]);
    let refused = (0..100_000).map(|_| client.call(&set)).find(|reply| matches!(reply, Reply::Error(_)));
    assert!(refused.unwrap().error().starts_with("ERR a transaction takes at most"));
    converse(&mut client, &[("EXEC", "-EXECABORT"), ("EXISTS k", ":0")]);
    let script = "EVAL|for i = 1, 100000 do redis.call('set', i, string.rep('v', 1000)) end|0";
    converse(
        &mut client,
        &[(script, "-ERR nothing was changed: the transaction or script needs more"), ("DBSIZE", ":0")],
    );
}

#[test]
fn a_string_beyond_the_limit_of_a_script_is_refused_before_it_is_built() {
    const LIMIT: usize = 128 << 20;
    let process = Process::start(&["--program-memory-max", &LIMIT.to_string()]);
    let (mut client, before) = (Client::connect(process.address), process.peak_resident_bytes());
    // Lua keeps 25 bytes beside the text of a string.
    for length in [LIMIT + 1, LIMIT, LIMIT - 24] {
        let script = format!("EVAL|return #string.rep('x', {length})|0");
        converse(&mut client, &[(&script, "-ERR nothing was changed")]);
        let grown = process.peak_resident_bytes().saturating_sub(before);
        assert!(grown < LIMIT / 2, "the node grew by {} MiB for {length} bytes", grown >> 20);
    }
    converse(&mut client, &[("EVAL|return #string.rep('x', 100000000)|0", ":100000000")]);
}

#[test]
fn transactions_and_loaded_scripts_survive_a_kill() {
    let directory = Directory::new();
    let process = directory.start("always");
    let mut client = Client::connect(process.address);
    converse(&mut client, &[("SET old 1", "+OK"), ("SCRIPT|LOAD|return 1", "\"e0e1")]);
    transaction(&mut client, &["RENAME old new", "SELECT 2", "SET other 2"]);
    end(process, Signal::KILL);
    let process = directory.start("always");
    let lines = [
        ("MGET old new", r#"[null, "1"]"#),
        ("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", ":1"),
        ("SELECT 2", "+OK"),
        ("GET other", "\"2\""),
    ];
    converse(&mut Client::connect(process.address), &lines);
}
