//! Commands whose work no single key bounds: they take several turns, delay no neighbour, and end with their client or
//! with the node.

use std::collections::BTreeSet;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, node, request, wait_until};

/// A pattern that is not literal and so long that comparing it with a thousand keys of 60 kB takes far longer than any
/// test waits.
fn slow_pattern() -> Vec<u8> {
    [b"*", &b"?a".repeat(14_000)[..], b"b*"].concat()
}

/// A node of one worker with a thousand keys of 60 kB.
fn node_of_long_keys() -> Process {
    let process = Process::start(&["--workers", "1"]);
    let mut client = Client::connect(process.address);
    for number in 0..1_000 {
        let key = [&b"a".repeat(60_000)[..], format!("{number:04}").as_bytes()].concat();
        client.send(&request(&[b"SET", &key[..], b"v"]));
    }
    for _ in 0..1_000 {
        assert_eq!(client.reply(), Reply::ok());
    }
    process
}

fn begin(process: &Process, command: &[&[u8]]) -> Client {
    let mut client = Client::connect(process.address);
    client.send(&request(command));
    let mut observer = Client::connect(process.address);
    wait_until("the command is under way", || observer.info("unfinished_commands") == 1);
    client
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_slow_pattern_delays_no_neighbour_and_is_given_up_when_its_client_leaves() {
    let process = node_of_long_keys();
    let pattern = slow_pattern();
    for command in
        [&[b"KEYS", &pattern[..]][..], &[b"SCAN", b"0", b"COUNT", b"100000", b"MATCH", &pattern[..]]]
    {
        let client = begin(&process, command);
        let mut neighbour = Client::connect(process.address);
        for _ in 0..20 {
            assert_eq!(neighbour.call(&["SET", "k", "v"]), Reply::ok());
        }
        assert_eq!(neighbour.info("unfinished_commands"), 1, "it takes many turns");
        drop(client);
        wait_until("it is given up", || neighbour.info("unfinished_commands") == 0);
    }
    // A command that is done is logged, if it took so long. So is a SET that has waited for KEYS to copy the names.
    let mut observer = Client::connect(process.address);
    let logged = format!("{:?}", observer.call(&["SLOWLOG", "GET", "128"]));
    assert!(!logged.contains("KEYS") && !logged.contains("SCAN"), "{logged}");
}

#[test]
fn a_slow_pattern_ends_with_the_node_and_with_a_kill() {
    let mut process = node_of_long_keys();
    let mut client = begin(&process, &[b"KEYS", &slow_pattern()]);
    let mut observer = Client::connect(process.address);
    let id = {
        let list = observer.call(&["CLIENT", "LIST"]).text();
        let line = list.lines().find(|line| line.contains("cmd=keys")).expect("it is listed");
        line.strip_prefix("id=").unwrap().split(' ').next().unwrap().to_owned()
    };
    assert_eq!(observer.call(&["CLIENT", "KILL", "ID", &id]), Reply::Integer(1));
    assert_eq!(client.next_reply(), None);
    wait_until("it is given up", || observer.info("unfinished_commands") == 0);
    let _client = begin(&process, &[b"KEYS", &slow_pattern()]);
    assert_eq!(process.end(Signal::TERM), Some(0));
}

#[test]
fn a_client_that_only_closed_its_sending_end_is_answered() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let names: Vec<String> = (0..2_000).map(|number| format!("key:{number}")).collect();
    let pairs: Vec<&str> = names.iter().flat_map(|name| [name.as_str(), "v"]).collect();
    assert_eq!(client.call(&[&["MSET"], pairs.as_slice()].concat()), Reply::ok());
    client.send(&request(&["KEYS", "key:1*9"]));
    client.finish();
    let Reply::List(keys) = client.reply() else { panic!("a list") };
    assert_eq!(
        keys.len(),
        names.iter().filter(|name| name.starts_with("key:1") && name.ends_with('9')).count()
    );
    assert_eq!(client.next_reply(), None);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn commands_on_many_keys_do_the_same_as_on_few() {
    const KEYS: usize = 140_000;
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let names: Vec<String> = (0..KEYS).map(|number| format!("many:{number}")).collect();
    let long = "x".repeat(3_000);
    let value = |number: usize| {
        if number.is_multiple_of(100) { format!("{number}{long}") } else { number.to_string() }
    };
    let values: Vec<String> = (0..KEYS).map(value).collect();
    let pairs: Vec<&str> =
        names.iter().zip(&values).flat_map(|(name, value)| [name.as_str(), value]).collect();
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    let with = |name| [&[name], all.as_slice()].concat();
    // What follows on the connection is answered behind it.
    client.send(&[request(&[&["MSET"], pairs.as_slice()].concat()), request(&["ECHO", "behind"])].concat());
    assert_eq!((client.reply(), client.reply()), (Reply::ok(), Reply::bulk("behind")));
    for name in ["EXISTS", "TOUCH"] {
        assert_eq!(client.call(&with(name)), Reply::Integer(KEYS as i64));
    }
    client.send(&[request(&with("MGET")), request(&["ECHO", "behind"])].concat());
    let Reply::List(found) = client.reply() else { panic!("a list") };
    assert_eq!(client.reply(), Reply::bulk("behind"));
    assert!(found.iter().zip(&values).all(|(found, value)| *found == Reply::bulk(value)));
    let Reply::List(keys) = client.call(&["KEYS", "many:*"]) else { panic!("a list") };
    let keys: BTreeSet<String> = keys.iter().map(|key| format!("{key:?}")).collect();
    assert_eq!(keys.len(), KEYS);
    let page = client.call(&["SCAN", "0", "COUNT", "100000", "TYPE", "list"]).items();
    assert_eq!(page[1], Reply::List(vec![]));
    assert!(matches!(client.call(&["RANDOMKEY"]), Reply::Bulk(key) if key.starts_with(b"many:")));
    // Without an answer as well.
    client.send(&request(&["CLIENT", "REPLY", "OFF"]));
    client.send(&request(&with("DEL")));
    client.send(&request(&["CLIENT", "REPLY", "ON"]));
    assert_eq!(client.reply(), Reply::ok());
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    assert_eq!(client.call(&with("UNLINK")), Reply::Integer(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn long_values_are_combined_over_several_turns_as_at_once() {
    const BYTES: usize = 8 << 20;
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let values: Vec<Vec<u8>> = [(7, BYTES), (11, BYTES - 5), (13, 3)]
        .map(|(step, bytes)| (0..bytes).map(|at| (at * step % 251) as u8).collect())
        .to_vec();
    for (key, value) in ["a", "b", "c"].iter().zip(&values) {
        assert_eq!(client.call(&[b"SET", key.as_bytes(), value]), Reply::ok());
    }
    let at = |value: &[u8], at: usize| value.get(at).copied().unwrap_or(0);
    type How = fn(u8, u8) -> u8;
    let combined = |how: How| -> Vec<u8> {
        (0..BYTES)
            .map(|index| how(how(at(&values[0], index), at(&values[1], index)), at(&values[2], index)))
            .collect()
    };
    let hows: [(&str, How); 3] = [("AND", |a, b| a & b), ("OR", |a, b| a | b), ("XOR", |a, b| a ^ b)];
    for (name, how) in hows {
        let mut neighbour = Client::connect(node.address());
        client.send(&request(&["BITOP", name, "to", "a", "b", "c"]));
        assert_eq!(neighbour.call(&["PING"]), Reply::Simple("PONG".into()));
        assert_eq!(client.reply(), Reply::Integer(BYTES as i64));
        assert_eq!(client.call(&["GET", "to"]), Reply::Bulk(combined(how)), "{name}");
    }
    assert_eq!(client.call(&["BITOP", "NOT", "to", "a"]), Reply::Integer(BYTES as i64));
    let ones: u64 = values[0].iter().map(|byte| u64::from(byte.count_zeros())).sum();
    assert_eq!(client.call(&["BITCOUNT", "to"]), Reply::Integer(ones as i64));
    // Many times the same value.
    let many = [&["BITOP", "OR", "to"], vec!["a"; 9].as_slice()].concat();
    assert_eq!(client.call(&many), Reply::Integer(BYTES as i64));
    assert_eq!(client.call(&["BITOP", "XOR", "to", "to", "a"]), Reply::Integer(BYTES as i64));
    assert_eq!(client.call(&["BITCOUNT", "to"]), Reply::Integer(0));
}

#[test]
fn what_is_atomic_across_keys_takes_a_bounded_number_of_them() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let names: Vec<String> = (0..16_385).map(|number| format!("key:{number}")).collect();
    let pairs: Vec<&str> = names.iter().flat_map(|name| [name.as_str(), "v"]).collect();
    let error = client.call(&[&["MSETNX"], pairs.as_slice()].concat()).error();
    assert!(error.starts_with("ERR a command that is atomic across its keys takes 16384"), "{error}");
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    assert_eq!(client.call(&[&["MSETNX"], &pairs[2..]].concat()), Reply::Integer(1));
    let keys: Vec<&str> = names.iter().map(String::as_str).collect();
    let error = client.call(&[&["BITOP", "OR"], keys.as_slice()].concat()).error();
    assert!(error.starts_with("ERR a command that is atomic across its keys takes 16384"), "{error}");
}

#[test]
fn patterns_and_names_beyond_their_bounds_are_refused() {
    let node = node(|_| {});
    let mut client = Client::connect(node.address());
    let pattern = "*".repeat((128 << 10) + 1);
    for command in [&["KEYS", &pattern][..], &["SCAN", "0", "MATCH", &pattern]] {
        let error = client.call(command).error();
        assert_eq!(error, "ERR the pattern is longer than the limit of 131072 bytes");
    }
    let name = "*".repeat(257);
    for command in [&["CONFIG", "GET", &name][..], &["COMMAND", "LIST", "FILTERBY", "PATTERN", &name]] {
        assert_eq!(client.call(command).error(), "ERR the pattern is longer than the limit of 256 bytes");
    }
    let options = [&["SET", "k", "v"], vec!["GET"; 5_000].as_slice()].concat();
    assert_eq!(client.call(&options).error(), "ERR wrong number of arguments for 'set' command");
    assert_eq!(client.call(&["SET", "k", "v", &"GET".repeat(1 << 20)]).error(), "ERR syntax error");
    for begins in
        [&["CONFIG", "GET"][..], &["COMMAND", "INFO"], &["COMMAND", "DOCS"], &["LATENCY", "HISTOGRAM"]]
    {
        let command = [begins, vec!["get"; 1_025].as_slice()].concat();
        assert_eq!(client.call(&command).error(), "ERR at most 1024 names or patterns at once", "{begins:?}");
    }
    let command = [&["CLIENT", "LIST", "ID"], vec!["1"; 1_025].as_slice()].concat();
    assert_eq!(client.call(&command).error(), "ERR at most 1024 names or patterns at once");
    assert_eq!(client.call(&["CONFIG", "GET", "max*", "MAXMEMORY"]), client.call(&["CONFIG", "GET", "max*"]));
}

#[test]
fn an_mset_that_does_not_fit_sets_nothing() {
    let node = node(|config| config.store.memory_bytes_max = Some(10 << 20));
    let (mut client, value) = (Client::connect(node.address()), "v".repeat(3_000));
    let pairs = (0..5_000).flat_map(|number| [format!("key:{number}"), value.clone()]);
    let error = client.call(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>()).error();
    assert!(error.starts_with("OOM "), "{error}");
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
}
