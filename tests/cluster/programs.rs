//! Transactions and scripts through a cluster.

use rustix::process::Signal;
use support::harness::{Reply, request, wait_until};

use crate::cluster::nodes::Cluster;
use crate::node::long_programs::{
    a_loop_over_scan_ends, a_queue_is_emptied, the_time_limit_ends_one_long_command,
};
use crate::node::programs::{
    SCRIPTS, TRANSACTIONS, a_full_store_can_be_emptied, converse, messages_follow_the_commit,
    rules_hold_inside, transaction, transfers_add_up, watches_notice_every_write,
};
use crate::node::rights::{refusals_are_logged_with_their_context, select_in_a_transaction_decides};

/// A timeout that a busy machine meets. A script's time is a fifth of it.
const PATIENT: [&str; 2] = ["--operation-timeout-ms", "4000"];

fn wait_until_nothing_is_left(cluster: &Cluster, nodes: impl Iterator<Item = usize>) {
    for mut client in nodes.map(|node| cluster.resp(node)) {
        wait_until("no lock or record is left", || {
            client.info("transaction_locks") + client.info("transaction_records") == 0
        });
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_read_of_a_key_that_was_just_written_fails_no_watch() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    for node in 0..3 {
        let mut client = cluster.resp(node);
        for (write, number) in
            ["SET", "APPEND"].into_iter().flat_map(|write| (0..100).map(move |n| (write, n)))
        {
            let key = format!("{write}:{node}:{number}");
            client.call(&[write, &key, "v"]);
            assert_eq!(client.call(&["WATCH", &key]), Reply::ok());
            assert_eq!(client.call(&["GET", &key]), Reply::bulk("v"));
            assert_eq!(transaction(&mut client, &["SET x y"]), Reply::List(vec![Reply::ok()]), "{key}");
        }
    }
}

#[test]
fn the_node_of_the_client_judges_and_logs_as_a_standalone_node_does() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    select_in_a_transaction_decides(&mut cluster.resp(0), &mut cluster.resp(0));
    refusals_are_logged_with_their_context(&mut cluster.resp(1), &mut cluster.resp(1));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_replies_as_a_standalone_node_does() {
    let cluster = Cluster::start_with_options(5, &PATIENT);
    converse(&mut cluster.resp(0), TRANSACTIONS);
    converse(&mut cluster.resp(1), SCRIPTS);
    watches_notice_every_write(&mut cluster.resp(2), &mut cluster.resp(3));
    messages_follow_the_commit(&mut cluster.resp(3), &mut cluster.resp(4));
    rules_hold_inside(&mut cluster.resp(4), &mut cluster.resp(4));
    wait_until_nothing_is_left(&cluster, 0..5);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn pipelined_scripts_that_are_too_slow_together_run_once_each() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    let mut client = cluster.resp(0);
    let slow = "for i = 1, 3e5 do end return redis.call('incr', KEYS[1])";
    for keys in [&["1", "one"][..], &["2", "first", "second"]] {
        let script = request(&[&["EVAL", slow], keys].concat());
        let endless = request(&[&["EVAL", "redis.call('incr', KEYS[1]) while true do end"], keys].concat());
        client.send(&[script.repeat(30), endless, script.repeat(30)].concat());
        let mut replies: Vec<Reply> = (0..61).filter_map(|_| client.next_reply()).collect();
        assert!(replies.remove(30).error().starts_with("ERR"));
        assert_eq!(replies, (1..=60).map(Reply::Integer).collect::<Vec<_>>());
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn transfers_through_all_nodes_add_up() {
    let cluster = Cluster::start_patient(3, 2);
    transfers_add_up(&[0, 1, 2].map(|node| cluster.nodes[node].address), 30);
    wait_until_nothing_is_left(&cluster, 0..3);
}

#[test]
fn scripts_are_found_through_every_node_after_theirs_has_died() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    let (loaded, evaluated) = ("return redis.call('incr', KEYS[1])", "return 1");
    let Reply::Bulk(sha) = cluster.resp(0).call(&["SCRIPT", "LOAD", loaded]) else { panic!("not loaded") };
    cluster.resp(0).call(&["EVAL", evaluated, "0"]);
    let by_sha = ["EVALSHA", "e0e1f9fabfc9d4800c877a703b823ac0578ff8db", "0"];
    wait_until("the evaluated script is found", || cluster.resp(1).call(&by_sha) == Reply::Integer(1));
    cluster.nodes[0].signal(Signal::KILL);
    wait_until("the others have noticed", || {
        [1, 2].into_iter().all(|node| cluster.described(node, 0).number("links") == 0)
    });
    for (number, node) in (0..20).zip([1, 2].into_iter().cycle()) {
        let key = format!("key:{number}");
        let reply = cluster.resp(node).call(&[b"EVALSHA", &sha[..], b"1", key.as_bytes()]);
        assert_eq!(reply, Reply::Integer(1), "{key}");
    }
}

#[test]
fn a_program_sees_the_pipelined_writes_before_it_and_none_after_it() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    let mut client = cluster.resp(0);
    let round = |number: usize| {
        let read = ["EVAL", "return redis.call('mget', 'a', 'b')", "0"];
        [request(&["SET", "a", &number.to_string()]), request(&["INCR", "b"]), request(&read)].concat()
    };
    client.send(&(1..=30).flat_map(round).collect::<Vec<_>>());
    for number in 1..=30 {
        let [_, _, read] = [(); 3].map(|()| client.reply());
        assert_eq!(read, Reply::List(vec![Reply::bulk(number.to_string()); 2]));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn scripts_clean_up_behind_a_backlog() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    a_queue_is_emptied(&mut cluster.resp(0), 10_000);
    a_loop_over_scan_ends(&mut cluster.resp(1));
    wait_until_nothing_is_left(&cluster, 0..3);
}

#[test]
fn one_long_command_is_ended_only_in_a_transaction_or_script() {
    let cluster =
        Cluster::start_with_options(3, &["--operation-timeout-ms", "20000", "--program-time-max", "1"]);
    the_time_limit_ends_one_long_command(&mut cluster.resp(0));
    wait_until_nothing_is_left(&cluster, 0..3);
}

#[test]
fn the_advice_of_the_limit_of_keys_can_be_followed() {
    let cluster = Cluster::start_with_options(3, &[&PATIENT[..], &["--program-keys-max", "100"]].concat());
    let script = "EVAL|for i = 1, 101 do redis.call('set', i, i) end return 1|0";
    let refusal = "-ERR nothing was changed: a transaction or script uses at most 100 keys";
    converse(&mut cluster.resp(0), &[(script, refusal), ("EXISTS 1", ":0")]);
    (0..3).for_each(|node| converse(&mut cluster.resp(node), &[("CONFIG SET program-keys-max 200", "+OK")]));
    converse(&mut cluster.resp(0), &[(script, ":1"), ("EXISTS 1 101", ":2")]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn large_transactions_commit() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    let mut client = cluster.resp(0);
    let lines: Vec<_> = (0..3000).map(|number| format!("SET k{number} {number}")).collect();
    let reply = transaction(&mut client, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(reply, Reply::List(vec![Reply::ok(); 3000]));
    let long = vec![b'v'; 16 << 20];
    assert_eq!(client.call(&[&b"SET"[..], b"long", &long]), Reply::ok());
    converse(&mut cluster.resp(1), &[("RENAME long k0", "+OK"), ("EXISTS long k2999", ":1")]);
    assert!(cluster.resp(2).call(&["GET", "k0"]) == Reply::Bulk(long));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn scripts_that_are_never_used_again_do_not_fill_a_cluster() {
    let cluster = Cluster::start_with_options(3, &[&PATIENT[..], &["--memory-max", "16MiB"]].concat());
    let (mut client, padding) = (cluster.resp(0), "x".repeat(200_000));
    for number in 0..100 {
        let script = format!("return {number} --{padding}");
        assert_eq!(client.call(&["EVAL", &script, "0"]), Reply::Integer(number));
    }
    assert_eq!(client.call(&["SET", "key", &padding]), Reply::ok());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_full_cluster_can_be_emptied_by_a_transaction() {
    let cluster = Cluster::start_with_options(3, &[&PATIENT[..], &["--memory-max", "16MiB"]].concat());
    a_full_store_can_be_emptied(&mut cluster.resp(0));
    wait_until_nothing_is_left(&cluster, 0..3);
}

#[test]
fn pipelined_commands_of_collections_share_rounds_and_fail_one_by_one() {
    let cluster = Cluster::start_with_options(3, &[PATIENT[0], PATIENT[1], "--collection-max", "64KiB"]);
    let (mut client, long) = (cluster.resp(0), "v".repeat(70_000));
    let commands = |number: usize| match number {
        300 | 650 => (request(&["RPUSH", "queue", &long]), None),
        ..300 => (request(&["RPUSH", "queue", &number.to_string()]), Some(number + 1)),
        301..600 => (request(&["LLEN", "queue"]), Some(300)),
        _ => (request(&["HINCRBY", &format!("hash:{}", number % 100), "field", "1"]), Some(number / 100 - 5)),
    };
    client.send(&(0..700).flat_map(|number| commands(number).0).collect::<Vec<u8>>());
    for number in 0..700 {
        match (client.reply(), commands(number).1) {
            (Reply::Error(text), None) => assert!(text.contains("collection-max"), "{text}"),
            (reply, expected) => {
                assert_eq!(Some(reply), expected.map(|it| Reply::Integer(it as i64)), "{number}");
            }
        }
    }
    let before = client.info("programs_at_proposer");
    client.send(&request(&["LPOP", "queue"]).repeat(300));
    (0..300).for_each(|number| assert_eq!(client.reply(), Reply::Bulk(number.to_string().into())));
    assert!(client.info("programs_at_proposer") - before < 100);
}

#[test]
fn a_long_script_leaves_the_attempt_that_it_shares_and_one_kill_ends_it() {
    let cluster = Cluster::start(3);
    let [mut first, mut running, mut short, mut other] = [(); 4].map(|()| cluster.resp(0));
    let endless = request(&["EVAL", "while true do end", "2", "a", "b"]);
    // The next two wait for the keys of the first, and then begin together.
    first.send(&endless);
    wait_until("the script runs", || other.info("unfinished_commands") > 0);
    short.send(&request(&["EVAL", "return 1", "2", "a", "c"]));
    running.send(&endless);
    std::thread::scope(|scope| {
        let readers = [&mut first, &mut running].map(|client| scope.spawn(|| client.reply().error()));
        let ended = || readers.iter().filter(|reader| reader.is_finished()).count();
        // Two workers may evaluate both scripts at once, and one kill then ends both.
        for kills in 1..=2 {
            wait_until("one is killed", || ended() == 2 || other.call(&["SCRIPT", "KILL"]) == Reply::ok());
            wait_until("it ends", || ended() >= kills);
        }
        for error in readers.map(|reader| reader.join().unwrap()) {
            assert!(error.starts_with("ERR Script killed"), "{error}");
        }
    });
    assert_eq!(short.reply(), Reply::Integer(1));
}

#[test]
fn one_kill_ends_a_script_that_lacks_some_of_its_keys() {
    let cluster = Cluster::start(3);
    let (mut running, mut other) = (cluster.resp(0), cluster.resp(0));
    for keys in [&["0"][..], &["2", "a", "b"]] {
        running.send(&request(&[&["EVAL", "redis.call('SET', 'a', 1) while true do end"], keys].concat()));
        wait_until("the script is killed", || other.call(&["SCRIPT", "KILL"]) == Reply::ok());
        let error = running.reply().error();
        assert!(error.starts_with("ERR Script killed"), "{keys:?}: {error}");
        assert_eq!(other.call(&["GET", "a"]), Reply::Null);
    }
}

#[test]
fn a_script_that_is_killed_in_a_pipeline_does_not_begin_again() {
    let cluster = Cluster::start_with_options(3, &["--operation-timeout-ms", "20000"]);
    let (mut client, mut other) = (cluster.resp(0), cluster.resp(0));
    let writes = (0..8).map(|number| request(&["HSET", &format!("hash:{number}"), "f", "v"]));
    let endless = request(&["EVAL", "redis.call('incr', KEYS[1]) while true do end", "2", "first", "second"]);
    client.send(&writes.chain([endless]).collect::<Vec<_>>().concat());
    wait_until("the script is killed", || other.call(&["SCRIPT", "KILL"]) == Reply::ok());
    (0..8).for_each(|_| assert_eq!(client.reply(), Reply::Integer(1)));
    assert!(client.reply().error().starts_with("ERR Script killed"));
}

#[test]
fn a_function_that_is_killed_in_a_pipeline_does_not_begin_again() {
    let cluster = Cluster::start_with_options(3, &["--operation-timeout-ms", "20000"]);
    let (mut client, mut other) = (cluster.resp(0), cluster.resp(0));
    let library =
        "#!lua name=it\nredis.register_function('f', function(_, n) for i = 1, 0 + n[1] do end return 1 end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", library]), Reply::bulk("it"));
    let call = |turns| request(&["FCALL", "f", "2", "first", "second", turns]);
    client.send(&[call("1").repeat(30), call("1e15")].concat());
    // An earlier kill could meet one of the short calls.
    wait_until("the long call has run for 100 ms", || {
        let stats = format!("{:?}", other.call(&["FUNCTION", "STATS"]));
        let behind = stats.split_once(r#""1e15"], "duration_ms", :"#);
        behind.is_some_and(|(_, rest)| rest.find(']').is_some_and(|digits| digits > 2))
    });
    assert_eq!(other.call(&["FUNCTION", "KILL"]), Reply::ok());
    (0..30).for_each(|_| assert_eq!(client.reply(), Reply::Integer(1)));
    let error = client.reply().error();
    assert!(error.starts_with("ERR Script killed"), "{error}");
}

#[test]
fn a_command_after_at_may_have_as_many_arguments_as_without() {
    let cluster = Cluster::start_with_options(3, &PATIENT);
    let members: Vec<String> = (0..5_000).map(|number| number.to_string()).collect();
    let words = ["AT", "quorum", "SADD", "set"].into_iter().chain(members.iter().map(String::as_str));
    assert_eq!(cluster.resp(0).call(&words.collect::<Vec<_>>()), Reply::Integer(5_000));
}
