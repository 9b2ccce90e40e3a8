//! Small replies that programs and the tests of libraries look at. The conversations serve clusters too.

use support::harness::{Client, Process, Reply, node, request, wait_until};

use crate::node::programs::{converse, transaction};

/// Writes that change nothing, each after the command that prepares its key.
const IDLE_WRITES: &[(&str, &str)] = &[
    ("SETBIT k 5 1", "SETBIT k 5 1"),
    ("SETBIT k 5 1", "SETBIT k 6 0"),
    ("SETBIT k 5 1", "BITFIELD k SET u1 5 1"),
    ("SET k v", "PERSIST k"),
    ("SADD k a", "SADD k a"),
    ("ZADD k 1 a", "ZADD k 1 a"),
    ("PFADD k a", "PFADD k a"),
    ("RPUSH k a", "LREM k 0 b"),
];

/// Whether the commands of `other` fail a transaction that watches the key `k`.
fn breaks_watch(client: &mut Client, other: &mut Client, line: &str) -> bool {
    converse(client, &[("WATCH k", "+OK")]);
    let reply = other.call(&line.split(' ').collect::<Vec<_>>());
    assert!(matches!(reply, Reply::Integer(_) | Reply::List(_)), "{line}: {reply:?}");
    !matches!(transaction(client, &["PING"]), Reply::List(_))
}

pub(crate) fn assert_idle_writes_break_no_watch(client: &mut Client, other: &mut Client) {
    for (preparation, line) in IDLE_WRITES {
        assert!(matches!(transaction(other, &["DEL k", preparation]), Reply::List(_)));
        assert!(!breaks_watch(client, other, line), "{line}");
    }
    // A long value is kept as edits, and a bit behind the end lengthens the value.
    converse(other, &[("DEL k", ":1"), ("SETBIT k 8000000 1", ":0"), ("SETBIT k 9 1", ":0")]);
    for (line, changes) in [("SETBIT k 9 1", false), ("SETBIT k 9 0", true), ("SETBIT k 8000008 0", true)] {
        assert_eq!(breaks_watch(client, other, line), changes, "{line}");
    }
    converse(client, &[("STRLEN k", ":1000002"), ("GETBIT k 9", ":0")]);
}

#[test]
fn a_write_that_changes_nothing_breaks_no_watch() {
    let node = node(|_| {});
    let [client, other] = &mut [(); 2].map(|()| Client::connect(node.address()));
    assert_idle_writes_break_no_watch(client, other);
}

#[test]
fn a_node_reports_the_version_that_has_fields_which_expire() {
    for (options, name) in [(&[][..], "annulus"), (&["--extended-redis-compatibility", "yes"], "redis")] {
        let node = Process::start(options);
        let client = &mut Client::connect(node.address);
        let Reply::List(hello) = client.call(&["HELLO"]) else { panic!("a list") };
        assert_eq!(hello[..4], ["server", name, "version", "7.4.0"].map(Reply::bulk));
        assert_eq!(client.info_text("redis_version").as_deref(), Some("7.4.0"));
        converse(
            client,
            &[
                ("EVAL|return redis.REDIS_VERSION|0", "\"7.4.0\""),
                ("EVAL|return redis.REDIS_VERSION_NUM|0", &format!(":{}", 7 << 16 | 4 << 8)),
            ],
        );
    }
}

#[test]
fn the_list_of_modules_is_empty_and_only_for_operators() {
    let node = node(|_| {});
    converse(
        &mut Client::connect(node.address()),
        &[
            ("MODULE LIST", "[]"),
            ("MODULE LOAD none", "-ERR modules are not offered"),
            ("ACL SETUSER app on nopass +@all -@admin", "+OK"),
            ("AUTH app any", "+OK"),
            ("MODULE LIST", "-NOPERM User app has no permissions to run the 'module|list' command"),
        ],
    );
}

#[test]
fn subcommands_have_arities() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    for line in ["OBJECT ENCODING", "CLIENT SETNAME a b", "CONFIG GET", "SCRIPT LOAD", "ACL WHOAMI a"] {
        assert!(transaction(client, &["SET k v", line]).error().starts_with("EXECABORT"), "{line}");
    }
    converse(client, &[("EXISTS k", ":0")]);
    let mut described = |name| format!("{:?}", client.call(&["COMMAND", "INFO", name]));
    let encoding = described("OBJECT|encoding");
    assert!(encoding.starts_with("[[\"object|encoding\", :3, [+readonly], :2, :2, :1, "), "{encoding}");
    assert!(described("object").contains(&encoding[1..encoding.len() - 1]));
    assert!(described("config|get").starts_with("[[\"config|get\", :-3, "));
    assert_eq!(described("config|none"), described("none"));
}

/// Switches on all that CLIENT INFO shows. In a mirror, the first CLIENT INFO proxies the session.
pub(crate) fn assert_switches_are_shown(client: &mut Client) {
    for line in ["CLIENT NO-TOUCH ON", "CLIENT NO-EVICT ON", "READONLY", "CLIENT CAPA redirect"] {
        converse(client, &[(line, "+OK")]);
    }
    let line = client.call(&["CLIENT", "INFO"]).text();
    assert!(line.contains(" flags=reT capa=r ") && line.contains(" cmd=client|info "), "{line}");
    converse(client, &[("CLIENT NO-EVICT OFF", "+OK"), ("READWRITE", "+OK")]);
    assert!(client.call(&["CLIENT", "INFO"]).text().contains(" flags=T "));
    converse(client, &[("RESET", "+RESET")]);
    assert!(client.call(&["CLIENT", "INFO"]).text().contains(" flags=N "));
}

#[test]
fn a_client_is_described_with_its_switches_and_its_subcommand() {
    let node = node(|_| {});
    assert_switches_are_shown(&mut Client::connect(node.address()));
}

/// Requests that end with one error, and its code. The key `string` has a string, and `list` a list.
const FAILURES: &[(&str, &str)] = &[
    ("GET list", "WRONGTYPE"),
    ("GETV list", "WRONGTYPE"),
    ("STRLEN list", "WRONGTYPE"),
    ("HGET list f", "WRONGTYPE"),
    ("BLPOP string 0", "WRONGTYPE"),
    ("XREADGROUP GROUP g c BLOCK 0 STREAMS none >", "NOGROUP"),
    ("MULTI;LPUSH string a;GET string;EXEC", "WRONGTYPE"),
    ("MULTI;CLIENT ID;GET list;CLIENT GETNAME;EXEC", "WRONGTYPE"),
    ("OBJECT FREQ list", "ERR"),
    ("CLIENT KILL 127.0.0.1:1", "ERR"),
    ("ACL SETUSER app nonsense", "ERR"),
];

#[test]
fn every_error_is_counted_once() {
    let node = node(|_| {});
    let [client, other] = &mut [(); 2].map(|()| Client::connect(node.address()));
    assert_errors_are_counted_once(client, other);
}

/// Both clients are those of one node.
pub(crate) fn assert_errors_are_counted_once(client: &mut Client, other: &mut Client) {
    assert_eq!(client.call(&["SET", "string", "\r\n-ERR only a value\r\n"]), Reply::ok());
    converse(client, &[("RPUSH list a", ":1"), ("XGROUP CREATE stream g $ MKSTREAM", "+OK")]);
    let assert_one = |client: &mut Client, code: &str, lines: &str| {
        let counted = client.info_text(&format!("errorstat_{code}"));
        assert_eq!((client.info("total_error_replies"), counted.as_deref()), (1, Some("count=1")), "{lines}");
    };
    for (lines, code) in FAILURES {
        converse(client, &[("CONFIG RESETSTAT", "+OK")]);
        lines.split(';').for_each(|line| _ = client.call(&line.split(' ').collect::<Vec<_>>()));
        assert_one(client, code, lines);
    }
    converse(client, &[("CONFIG RESETSTAT", "+OK")]);
    other.send(&request(&["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "stream", ">"]));
    wait_until("it blocks", || client.info("blocked_clients") == 1);
    converse(client, &[("XGROUP DESTROY stream g", ":1")]);
    assert!(other.reply().error().starts_with("NOGROUP"));
    assert_one(client, "NOGROUP", "a blocked XREADGROUP");
    converse(client, &[("GET list", "-WRONGTYPE"), ("HGET list f", "-WRONGTYPE")]);
    for name in ["xreadgroup", "get", "hget"] {
        let counted = client.info_text(&format!("cmdstat_{name}")).expect("it was called");
        assert!(counted.ends_with(",rejected_calls=0,failed_calls=1"), "{name}: {counted}");
    }
}
