//! Libraries of functions. The conversations serve the tests of clusters and of stored files too.

use std::net::SocketAddr;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, node, request, wait_until};

use crate::cli::targets::{Scratch, assert_says, at};
use crate::node::client_pause::await_held_back;
use crate::node::durability::{Directory, end};
use crate::node::programs::{converse, transaction};

/// Its comment is not UTF-8.
pub(crate) const BILLING: &[u8] = b"#!lua name=billing\n-- \xff
local function amount(arguments) return tonumber(arguments[1]) end
server.register_function('Move', function(keys, arguments)
  return {server.call('DECRBY', keys[1], amount(arguments)), server.call('INCRBY', keys[2], amount(arguments))}
end)
server.register_function{function_name = 'balance', description = 'Reads.', flags = {'no-writes'},
  callback = function(keys) return server.call('GET', keys[1]) end}";

/// Loads or replaces a library whose only function has its name and this body. `top` stands before that.
pub(crate) fn load(client: &mut Client, name: &str, top: &str, body: &str) {
    let source =
        format!("#!lua name={name}\n{top} server.register_function('{name}', function(k, a) {body} end)");
    assert_eq!(client.call(&["FUNCTION", "LOAD", "REPLACE", &source]), Reply::bulk(name));
}

pub(crate) fn load_billing(client: &mut Client) {
    assert_eq!(client.call(&[b"FUNCTION", &b"LOAD"[..], BILLING]), Reply::bulk("billing"));
}

pub(crate) fn assert_billing_works(client: &mut Client) {
    converse(
        client,
        &[
            ("MSET from 70 to 30", "+OK"),
            ("FCALL move 2 from to 10", "[:60, :40]"),
            ("FCALL_RO balance 1 to", "\"40\""),
            ("FCALL_RO move 2 from to 10", "-ERR Can not execute a script with write flag"),
        ],
    );
    let found = client.call(&["FUNCTION", "LIST", "LIBRARYNAME", "bill*", "WITHCODE"]).items();
    assert!(matches!(&found[..], [Reply::List(fields)] if fields[7] == Reply::bulk(BILLING)), "{found:?}");
}

/// Each change is made through another node, and holds at once through all of them.
pub(crate) fn assert_changes_hold_at_once(addresses: &[SocketAddr]) {
    let mut clients: Vec<_> = addresses.iter().map(|address| Client::connect(*address)).collect();
    for round in 0..3 * addresses.len() {
        let (changer, body) = (round % addresses.len(), format!("server.call('INCR', k[1]) return {round}"));
        // Such a source is too long to be sent along with an answer.
        load(&mut clients[changer], "current", &" ".repeat(round % 2 * 200_000), &body);
        for client in &mut clients {
            client.send(&request(&["FCALL", "current", "1", "calls"]).repeat(3));
            (0..3).for_each(|_| assert_eq!(client.reply(), Reply::Integer(round as i64)));
        }
        if round % 3 == 2 {
            converse(&mut clients[changer], &[("FUNCTION DELETE current", "+OK")]);
            clients
                .iter_mut()
                .for_each(|it| converse(it, &[("FCALL current 1 calls", "-ERR Function not found")]));
        }
    }
    let client = &mut clients[0];
    assert_eq!(client.call(&["GET", "calls"]), Reply::bulk((9 * addresses.len().pow(2)).to_string()));
    load_billing(client);
    converse(client, &[("FLUSHALL", "+OK"), ("SCRIPT FLUSH", "+OK"), ("DBSIZE", ":0"), ("KEYS *", "[]")]);
    clients.iter_mut().for_each(assert_billing_works);
}

/// A call that changes a variable of its library leaves nothing for the next one, also if it is evaluated repeatedly.
pub(crate) fn assert_calls_leave_nothing_behind(client: &mut Client) {
    converse(client, &[("SET undeclared found", "+OK")]);
    for (top, body, expected) in [
        ("local n = 0", "n = n + 1 return n", ":1"),
        ("local n = 0 local function add() n = n + 1 return n end", "return add()", ":1"),
        ("local t = {inner = {}}", "table.insert(t.inner, 1) return #t.inner", ":1"),
        ("local t = {7}", "return table.remove(t)", ":7"),
        ("local t = {} t.t = t", "local m = getmetatable(t.t) setmetatable(t, {}) return m or 0", ":0"),
        ("local words = ('a b'):gmatch('%a')", "return words()", "\"a\""),
        ("local n = 0", "n = n + 1 error(n .. ' calls')", "-ERR user_function:2: 1 calls"),
        (
            "local kept",
            "kept = kept or server.call('GET', 'undeclared') or 'absent' return kept",
            "\"found\"",
        ),
    ] {
        load(client, "stateful", top, body);
        converse(client, &[("FCALL stateful 0", expected); 3]);
    }
}

#[test]
fn a_replaced_or_deleted_library_is_not_used_by_any_worker() {
    let node = node(|_| {});
    assert_changes_hold_at_once(&[node.address(); 4]);
}

#[test]
fn a_call_finds_its_library_as_it_has_loaded() {
    let node = node(|_| {});
    assert_calls_leave_nothing_behind(&mut Client::connect(node.address()));
}

#[test]
fn a_library_is_not_run_again_for_calls_that_change_none_of_its_variables() {
    let scratch = Scratch::new();
    let node = Process::start_logging(&[], std::fs::File::create(scratch.path("log")).unwrap().into());
    let client = &mut Client::connect(node.address);
    let top = "server.log(server.LOG_WARNING, 'top level') local t = {1, {2}} local function f() return t[2][1] end";
    load(client, "constant", top, "return f()");
    let runs = |client: &mut Client, mark: &str| {
        converse(client, &[("FCALL constant 0", ":2"); 20]);
        client.call(&["EVAL", "server.log(server.LOG_WARNING, ARGV[1])", "0", mark]);
        let log = || std::fs::read_to_string(scratch.path("log")).unwrap();
        wait_until("the mark is logged", || log().contains(mark));
        log().matches("top level").count()
    };
    assert_eq!(runs(client, "first mark"), runs(client, "second mark"));
}

#[test]
fn a_library_whose_top_level_needs_a_helper_is_not_run_for_each_call() {
    let scratch = Scratch::new();
    let log = std::fs::File::create(scratch.path("log")).unwrap();
    let node = Process::start_logging(&["--workers", "1"], log.into());
    let client = &mut Client::connect(node.address);
    let top = "local t = {7} for _ = 1, 4e5 do end server.log(server.LOG_WARNING, 'top level')";
    load(client, "constant", top, "return t[1]");
    converse(client, &[("FCALL constant 0", ":7"); 20]);
    client.call(&["EVAL", "server.log(server.LOG_WARNING, 'the mark')", "0"]);
    let log = || std::fs::read_to_string(scratch.path("log")).unwrap();
    wait_until("the mark is logged", || log().contains("the mark"));
    assert_eq!(log().matches("top level").count(), 2, "it runs for FUNCTION LOAD, and for the first call");
}

#[test]
fn a_library_that_exceeds_a_limit_changes_nothing() {
    let node = node(|_| {});
    let client = &mut Client::connect(node.address());
    load_billing(client);
    let described = "server.register_function{function_name = 'f', callback = function() end, description = ";
    for (top, expected) in [
        ("while true do end", "FUNCTION LOAD timeout"),
        ("local long = ('x'):rep(1e8)", "more than 32 MiB"),
        ("local function f() return 1 + f() end f()", "nested deeper"),
        (
            "for n = 1, 5000 do server.register_function('f' .. n, function() end) end",
            "at most 4096 functions",
        ),
        (&format!("{described}('x'):rep(2e6)}}"), "bytes of names and descriptions"),
        ("server.register_function(('f'):rep(2000), function() end)", "at most 1024 characters"),
        (
            "for n = 1, 2 do server.register_function(n == 1 and 'f' or 'F', function() end) end",
            "already exists",
        ),
        (&" ".repeat(1 << 20), "library is longer"),
    ] {
        let error =
            client.call(&["FUNCTION", "LOAD", "REPLACE", &format!("#!lua name=billing\n{top}")]).error();
        assert!(error.contains(expected), "{error}");
        assert_billing_works(client);
    }
}

#[test]
fn a_long_function_is_shown_and_killed_and_has_changed_nothing() {
    let node = node(|_| {});
    let (caller, operator) = (&mut Client::connect(node.address()), &mut Client::connect(node.address()));
    load(caller, "endless", "", "server.call('SET', k[1], 1) while true do end");
    for kill in ["FUNCTION KILL", "SCRIPT KILL"] {
        caller.send(&request(&["FCALL", "endless", "1", "k"]));
        let shown = r#"["name", "endless", "command", ["FCALL", "endless", "1", "k"], "duration_ms", :"#;
        let is_long = |stats: &str| {
            stats.split_once(shown).is_some_and(|(_, rest)| rest.find(']').is_some_and(|digits| digits > 2))
        };
        wait_until("it has run for 100 ms", || {
            is_long(&format!("{:?}", operator.call(&["FUNCTION", "STATS"])))
        });
        converse(operator, &[(kill, "+OK")]);
        assert!(caller.reply().error().starts_with("ERR Script killed by user with FUNCTION KILL"));
        converse(operator, &[("EXISTS k", ":0"), ("FUNCTION STATS", r#"["running_script", null"#)]);
    }
    converse(operator, &[("FUNCTION KILL", "-NOTBUSY")]);
}

/// The rules of the caller hold for the commands of a function, and rules that an earlier release has stored are valid.
pub(crate) fn assert_rights_of_functions(client: &mut Client) {
    load(client, "reach", "", "return server.call('GET', a[1])");
    let rules = "ACL SETUSER caller on >secret ~own:* +@scripting -@write +get -function|none -fcall_ro|f";
    assert_eq!(client.call(&rules.split(' ').collect::<Vec<_>>()), Reply::ok());
    converse(
        client,
        &[
            ("AUTH caller secret", "+OK"),
            ("FCALL reach 0 own:a", "null"),
            ("FCALL reach 0 other", "-ERR ACL failure in script"),
            ("FCALL reach 1 other own:a", "-NOPERM"),
            ("FUNCTION LIST LIBRARYNAME none", "[]"),
            ("FUNCTION FLUSH", "-NOPERM"),
        ],
    );
}

#[test]
fn functions_follow_rules_transactions_tracking_and_pauses_as_scripts_do() {
    let node = node(|_| {});
    let [client, other] = &mut [(); 2].map(|()| Client::connect(node.address()));
    load_billing(client);
    let replies =
        transaction(client, &["FCALL move 2 a b 1", "FUNCTION DELETE billing", "FCALL move 2 a b 1"]);
    assert_eq!(format!("{replies:?}"), "[[:-1, :1], +OK, -ERR Function not found]");
    load_billing(client);
    converse(other, &[("CLIENT PAUSE 600000 WRITE", "+OK")]);
    let _writers = ["FCALL move 2 a b 1\r\n", "FUNCTION DELETE none\r\n"].map(|line| {
        let mut writer = Client::connect(node.address());
        writer.send(line.as_bytes());
        writer
    });
    await_held_back(other, 2);
    converse(client, &[("FCALL_RO balance 1 b", "\"1\""), ("FUNCTION LIST", "[[")]);
    assert!(matches!(client.call(&["FUNCTION", "DUMP"]), Reply::Bulk(_)));
    converse(other, &[("CLIENT UNPAUSE", "+OK")]);
    wait_until("the call has run", || client.call(&["GET", "b"]) == Reply::bulk("2"));
    client.call(&["HELLO", "3"]);
    converse(client, &[("CLIENT TRACKING ON", "+OK"), ("FCALL balance 1 b", "\"2\"")]);
    converse(other, &[("SET b 3", "+OK")]);
    assert!(format!("{:?}", client.reply()).contains("invalidate"));
    assert_rights_of_functions(other);
}

#[test]
fn libraries_return_after_a_crash_and_from_every_kind_of_backup() {
    let (directory, scratch) = (Directory::new(), Scratch::new());
    let first = directory.start("always");
    let client = &mut Client::connect(first.address);
    load(client, "deleted", "", "return 1");
    load_billing(client);
    converse(client, &[("FUNCTION DELETE deleted", "+OK"), ("FLUSHALL", "+OK")]);
    assert_says(&at(&first, &["backup", &scratch.path("file")]), 0, "1 libraries");
    scratch.file("piped", at(&first, &["backup", "-"]).stdout);
    std::fs::create_dir(scratch.path("steps")).unwrap();
    assert_says(&at(&first, &["backup", &scratch.path("steps"), "--incremental"]), 0, "1 libraries");
    let step = std::fs::read_dir(scratch.path("steps")).unwrap().next().unwrap().unwrap().path();
    for file in [scratch.0.join("file"), scratch.0.join("piped"), step.join("description")] {
        assert!(std::fs::read(&file).unwrap()[40..].starts_with(b"ANNULUSA"), "{file:?}");
    }
    end(first, Signal::KILL);
    for source in [&scratch.0.join("file"), &scratch.0.join("piped"), &step, directory.path()] {
        let (target, source) = (Process::start(&[]), source.to_str().unwrap());
        let client = &mut Client::connect(target.address);
        load(client, "billing", "", "return 1");
        assert_says(&at(&target, &["restore", source]), 0, "0 libraries restored, 1 exist");
        assert_says(&at(&target, &["restore", source, "--replace"]), 0, "1 libraries restored");
        converse(client, &[("FCALL deleted 0", "-ERR Function not found"), ("DBSIZE", ":0")]);
        assert_billing_works(client);
    }
    let second = directory.start("always");
    let client = &mut Client::connect(second.address);
    converse(client, &[("FCALL deleted 0", "-ERR Function not found")]);
    assert_billing_works(client);
    assert_eq!(client.call(&["ACL", "SETUSER", "default", "-function|dump"]), Reply::ok());
    assert_says(&at(&second, &["backup", &scratch.path("without")]), 5, "needs +function|dump");
}
