//! What a cluster answers through any of its nodes, also while one stands still, is slow, or has too much to do.

use std::thread;
use std::time::{Duration, Instant};

use annulus::client::Operations;
use annulus::config::{STEPS_PER_KEY, TURN_STEPS};
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, kill, request, wait_until};

use crate::cluster::nodes::Cluster;

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_is_written_through_one_node_is_read_through_any() {
    let cluster = Cluster::start(3);
    let mut clients: Vec<Client> = (0..3).map(|node| cluster.resp(node)).collect();
    for (round, level) in [Level::Quorum, Level::All].into_iter().enumerate() {
        let mut natives: Vec<_> = (0..3).map(|node| cluster.native(node, level)).collect();
        for writer in 0..3 {
            for key in 0..50 {
                let (key, value) = (format!("key:{key}"), format!("{round}:{writer}:{key}"));
                assert_eq!(clients[writer].call(&["SET", &key, &value]), Reply::ok());
                let reader = (writer + 1) % 3;
                assert_eq!(clients[reader].call(&["GET", &key]), Reply::bulk(&value));
                let entry = natives[reader].get(key.as_bytes()).unwrap().expect("it was written");
                assert_eq!(entry.value, value.as_bytes());
                let newer = natives[reader].put(key.as_bytes(), b"newer").unwrap();
                assert!(newer > entry.version);
                assert_eq!(clients[writer].call(&["GET", &key]), Reply::bulk("newer"));
            }
        }
    }
    let mut one = cluster.native(2, Level::One);
    assert!(one.put(b"one", b"1").is_ok() && one.get(b"one").is_ok());
    assert_eq!(clients[0].call(&["DEL", "key:1", "key:2", "none"]), Reply::Integer(2));
    let gone = Reply::List(vec![Reply::Null, Reply::bulk("newer")]);
    assert_eq!(clients[1].call(&["MGET", "key:1", "key:3"]), gone);
    assert_eq!(clients[2].call(&["EXISTS", "key:1", "key:3", "key:3"]), Reply::Integer(2));
}

#[test]
fn values_expire_everywhere_and_parts_of_them_are_read_anywhere() {
    let cluster = Cluster::start(3);
    let (mut writer, mut reader) = (cluster.resp(0), cluster.resp(2));
    assert_eq!(writer.call(&["SET", "short", "value", "PX", "150"]), Reply::ok());
    assert_eq!(writer.call(&["SETEX", "long", "100", "0123456789"]), Reply::ok());
    assert_eq!(reader.call(&["TTL", "long"]), Reply::Integer(100));
    assert_eq!(reader.call(&["GETRANGE", "long", "-3", "-2"]), Reply::bulk("78"));
    assert_eq!(reader.call(&["STRLEN", "long"]), Reply::Integer(10));
    assert_eq!(reader.call(&["TYPE", "long"]), Reply::Simple("string".into()));
    wait_until("it expires", || reader.call(&["GET", "short"]) == Reply::Null);
    assert_eq!(writer.call(&["TTL", "short"]), Reply::Integer(-2));
    assert_eq!(writer.call(&["MSET", "a", "1", "b", "2"]), Reply::ok());
    assert_eq!(reader.call(&["MGET", "a", "b"]), Reply::List(vec![Reply::bulk("1"), Reply::bulk("2")]));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn one_key_given_twice_is_changed_once_by_what_was_given_last() {
    let cluster = Cluster::start_to_fail(3);
    let mut client = cluster.resp(0);
    // A paused replica is asked again, when the others have gone on.
    cluster.nodes[2].signal(Signal::STOP);
    for round in 0..50 {
        let (first, last) = (format!("{round}:first"), format!("{round}:last"));
        assert_eq!(client.call(&["MSET", "k", &first, "other", "v", "k", &last]), Reply::ok());
        assert_eq!(client.call(&["GET", "k"]), Reply::bulk(&last));
    }
    assert_eq!(client.call(&["EXISTS", "k", "k"]), Reply::Integer(2));
    // Whoever proposes for a key is asked once: the paused one must be known not to answer.
    wait_until("it is given up", || (0..2).all(|node| cluster.described(node, 2).number("links") == 0));
    assert_eq!(client.call(&["DEL", "k", "k", "other", "none"]), Reply::Integer(2));
}

#[test]
fn a_command_that_names_one_key_very_often_is_looked_through_in_many_turns() {
    const TIMES: usize = 200_000;
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    for (name, told) in [("DEL", Reply::Integer(1)), ("MSET", Reply::ok())] {
        let before = client.info("event_loop_turns");
        let words: Vec<&str> = std::iter::once(name).chain(std::iter::repeat_n("k", 2 * TIMES)).collect();
        assert_eq!(client.call(&words), told);
        let turns = client.info("event_loop_turns") - before;
        let keys = if name == "DEL" { 2 * TIMES } else { TIMES };
        let least = (keys * STEPS_PER_KEY) as u64 / TURN_STEPS;
        assert!(turns >= least, "{keys} keys were looked at in {turns} turns, not {least}");
    }
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk("k"));
}

#[test]
fn a_pipeline_is_answered_in_its_order() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(1);
    let mut requests = Vec::new();
    let mut expected = Vec::new();
    for round in 0..200 {
        let (key, value) = (format!("key:{}", round % 7), format!("{round}"));
        requests.extend(request(&["SET", &key, &value]));
        requests.extend(request(&["GET", &key]));
        expected.extend([Reply::ok(), Reply::bulk(&value)]);
        if round % 10 == 0 {
            requests.extend(request(&["PING"]));
            requests.extend(request(&["MGET", &key, "none"]));
            expected.push(Reply::Simple("PONG".into()));
            expected.push(Reply::List(vec![Reply::bulk(&value), Reply::Null]));
        }
    }
    client.send(&requests);
    for expected in expected {
        assert_eq!(client.reply(), expected);
    }
}

#[test]
fn a_client_chooses_how_many_replicas_it_waits_for() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk("quorum"));
    assert_eq!(client.call(&["AT", "all", "SET", "k", "v"]), Reply::ok());
    assert_eq!(client.call(&["at", "One", "GET", "k"]), Reply::bulk("v"));
    assert_eq!(client.call(&["AT", "linearizable", "GET", "k"]), Reply::bulk("v"));
    for (command, expected) in WRONG_LEVELS {
        assert_eq!(client.call(command).error(), expected, "{command:?}");
    }

    // Two of three copies are left: enough for a quorum, not for all.
    cluster.nodes[2].signal(Signal::KILL);
    let unmet = |reply: Reply| {
        let Reply::Error(error) = reply else { return false };
        assert!(error.starts_with("UNAVAILABLE ") || error.starts_with("TIMEOUT "), "{error}");
        true
    };
    wait_until("quorum is met", || client.call(&["SET", "k", "w"]) == Reply::ok());
    assert!(unmet(client.call(&["AT", "all", "SET", "k", "x"])));
    assert_eq!(client.call(&["AT", "one", "SET", "k", "y"]), Reply::ok());
    assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk("quorum"), "AT is for one command only");
    assert_eq!(client.call(&["CONSISTENCY", "ALL"]), Reply::ok());
    assert!(unmet(client.call(&["GET", "k"])));
    assert_eq!(client.call(&["AT", "quorum", "GET", "k"]), Reply::bulk("y"));

    // One is left, which is not enough for a quorum.
    cluster.nodes[1].signal(Signal::KILL);
    wait_until("it is not waited for", || {
        client.call(&["AT", "quorum", "GET", "k"]).error().starts_with("UNAVAILABLE ")
    });
    assert_eq!(client.call(&["CONSISTENCY", "one"]), Reply::ok());
    assert_eq!(client.call(&["SET", "k", "z"]), Reply::ok());
    assert_eq!(client.call(&["GET", "k"]), Reply::bulk("z"));
    assert_eq!(client.call(&["RESET"]), Reply::Simple("RESET".into()));
    assert_eq!(client.call(&["CONSISTENCY"]), Reply::bulk("quorum"));
}

/// What is refused before any replica is asked.
const WRONG_LEVELS: [(&[&str], &str); 4] = [
    (&["CONSISTENCY", "two"], "ERR unknown level 'two': use one, quorum, all or linearizable"),
    (&["AT", "any", "GET", "k"], "ERR unknown level 'any': use one, quorum, all or linearizable"),
    (&["AT", "one", "NOSUCH", "k"], "ERR unknown command 'NOSUCH' behind AT level"),
    (&["AT", "one", "GET"], "ERR wrong number of arguments for 'get' command"),
];

#[test]
fn wait_tells_how_many_replicas_surely_have_the_last_write() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(
        client.call(&["WAIT", "2", "100"]),
        Reply::Integer(2),
        "nothing was written, and all have that"
    );
    for (command, replicas) in [
        (&["AT", "one", "SET", "k", "v"][..], 0),
        (&["SET", "k", "v"], 1),
        (&["AT", "all", "SET", "k", "v"], 2),
        (&["GET", "k"], 2),
        (&["INCR", "n"], 1),
        (&["AT", "all", "MSET", "k", "v", "l", "w"], 2),
        (&["INCR", "k"], 2),
    ] {
        client.call(command);
        assert_eq!(client.call(&["WAIT", "2", "100"]), Reply::Integer(replicas), "{command:?}");
    }
}

#[test]
fn commands_that_change_several_keys_at_once_are_done() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["MSETNX", "k", "v", "l", "w"]), Reply::Integer(1));
    assert_eq!(client.call(&["MSETNX", "m", "x", "l", "x"]), Reply::Integer(0));
    assert_eq!(client.call(&["COPY", "l", "m"]), Reply::Integer(1));
    assert_eq!(client.call(&["RENAME", "k", "l"]), Reply::ok());
    assert_eq!(client.call(&["BITOP", "OR", "n", "l", "m"]), Reply::Integer(1));
    let values = vec![Reply::Null, Reply::bulk("v"), Reply::bulk("w"), Reply::bulk("w")];
    assert_eq!(cluster.resp(1).call(&["MGET", "k", "l", "m", "n"]), Reply::List(values));
}

#[test]
fn a_key_beyond_the_limit_is_refused_by_every_command_and_ends_no_node() {
    let cluster = Cluster::start(3);
    let long = "k".repeat(70_000);
    for words in [
        &["GET", &long][..],
        &["AT", "one", "GET", &long],
        &["TTL", &long],
        &["OBJECT", "ENCODING", &long],
        &["SET", &long, "v"],
        &["INCR", &long],
        &["GETDEL", &long],
        &["DEL", "a", &long],
        &["AT", "one", "DEL", &long],
        &["EXISTS", &long],
        &["MGET", "a", &long],
        &["MSET", "a", "1", &long, "v"],
        &["MSETNX", "a", "1", &long, "v"],
        &["RENAME", "a", &long],
        &["BITOP", "AND", "a", "b", &long],
    ] {
        let error = cluster.resp(0).call(words).error();
        assert!(error.starts_with("ERR key is longer than the limit"), "{:.20?}: {error}", words[0]);
    }
    for node in 0..3 {
        cluster.serves_again(node);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_command_on_very_many_keys_is_done_in_whole_and_delays_nobody_for_long() {
    let cluster = Cluster::start(3);
    let names: Vec<String> = (0..100_000).map(|number| format!("k{number}")).collect();
    let mut client = cluster.resp(0);
    let words = |first: &'static str| [first].into_iter().chain(names.iter().map(String::as_str));
    let pairs = names.iter().flat_map(|name| [name.as_str(), "v"]);
    assert_eq!(client.call(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()), Reply::ok());
    let count = Reply::Integer(names.len() as i64);
    assert_eq!(client.call(&words("EXISTS").collect::<Vec<_>>()), count);
    let twice: Vec<&str> = words("DEL").chain(words("k0").take(50_000)).collect();
    assert_eq!(client.call(&twice), count, "each is removed once");
    assert_eq!(client.call(&words("EXISTS").collect::<Vec<_>>()), Reply::Integer(0));
    // The third replica may be a little behind the majority that has answered.
    wait_until("every replica has removed them", || client.call(&["DBSIZE"]) == Reply::Integer(0));
}

const CONNECTIONS: usize = 16;
const PIPELINE: usize = 16;
const ROUNDS: usize = 40;

/// Lets connections to a node with four workers each send `ROUNDS` pipelines of what `ask` says for a number; returns
/// the errors.
fn race(ask: fn(usize) -> Vec<String>) -> Vec<String> {
    let cluster = Cluster::start_patient(3, 4);
    let run = |connection: usize| {
        let mut client: Client = cluster.resp(0);
        let mut errors = Vec::new();
        for round in 0..ROUNDS {
            let numbers = (0..PIPELINE).map(|place| (connection * ROUNDS + round) * PIPELINE + place);
            let bytes: Vec<u8> = numbers.flat_map(|number| request(&ask(number))).collect();
            client.send(&bytes);
            let replies = (0..PIPELINE).map(|_| client.reply());
            errors.extend(replies.filter_map(|reply| match reply {
                Reply::Error(error) => Some(error),
                _ => None,
            }));
        }
        errors
    };
    thread::scope(|scope| {
        let run = &run;
        let racers: Vec<_> =
            (0..CONNECTIONS).map(|connection| scope.spawn(move || run(connection))).collect();
        racers.into_iter().flat_map(|racer| racer.join().expect("a racer ends")).collect()
    })
}

#[test]
fn plain_writes_of_one_key_race_and_all_are_done() {
    let errors = race(|number| vec!["SET".into(), "key".into(), number.to_string()]);
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
fn writes_changes_removals_and_expiries_of_five_keys_race_and_are_answered() {
    let errors = race(|number| {
        let key = format!("key:{}", number % 5);
        match number / 5 % 4 {
            0 => vec!["SET".into(), key, number.to_string()],
            1 => vec!["INCR".into(), key],
            2 => vec!["DEL".into(), key],
            _ => vec!["EXPIRE".into(), key, "100".into()],
        }
    });
    // One in a thousand may not be known to be done.
    assert!(errors.len() * 1000 <= CONNECTIONS * ROUNDS * PIPELINE, "{} errors: {errors:?}", errors.len());
}

/// An idle link is asked after half a second and given up after two more; the rest is for a busy machine.
const NOTICED_MAX: Duration = Duration::from_secs(5);

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_stands_still_is_known_before_anything_is_asked_of_it() {
    let cluster = Cluster::start_to_fail(3);
    let pid = cluster.nodes[2].child.id();
    kill(pid, Signal::STOP);
    let stopped = Instant::now();
    let mut client = cluster.resp(0);
    let links = |node| cluster.described(0, node).number("links");
    wait_until("its links are given up", || links(2) == 0);
    let noticed = stopped.elapsed();
    println!("noticed after {noticed:?}");
    assert!(noticed < NOTICED_MAX, "{noticed:?}");
    assert_eq!(links(1), 2, "who answers is not given up");
    let asked = Instant::now();
    let error = client.call(&["AT", "all", "SET", "key", "value"]).error();
    assert!(error.starts_with("UNAVAILABLE "), "surely not applied: {error}");
    // What waits is told after a second that the outcome is unknown.
    println!("refused after {:?}", asked.elapsed());
    kill(pid, Signal::CONT);
    wait_until("all are linked again", || cluster.links(0) == 4);
    assert_eq!(client.call(&["AT", "all", "SET", "key", "value"]), Reply::ok());
}

#[test]
fn a_read_overtakes_a_replica_that_is_slow() {
    const KEYS: usize = 60;
    let cluster = Cluster::start_to_fail(3);
    let mut client = cluster.resp(0);
    let keys: Vec<String> = (0..KEYS).map(|key| format!("key:{key}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["AT", "all", "SET", key, "value"]), Reply::ok());
    }
    cluster.nodes[2].signal(Signal::STOP);
    let mut elapsed: Vec<Duration> = keys
        .iter()
        .map(|key| {
            let started = Instant::now();
            assert_eq!(client.call(&["GET", key]), Reply::bulk("value"));
            started.elapsed()
        })
        .collect();
    elapsed.sort_unstable();
    let overtaken = elapsed.iter().filter(|elapsed| **elapsed >= Duration::from_millis(9)).count();
    println!(
        "{overtaken} of {KEYS} overtook; median {:?}, longest {:?}",
        elapsed[KEYS / 2],
        elapsed[KEYS - 1]
    );
    assert!(overtaken > 0, "nothing was asked of the replica that stands still");
    // Without a second replica asked, it would be a second, and an error.
    assert!(elapsed[KEYS * 9 / 10] < Duration::from_millis(200), "{elapsed:?}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_is_too_much_at_once_waits_for_its_turn_and_is_not_refused() {
    /// More than a worker may have under way, which is 16 Ki.
    const CONNECTIONS: usize = 40;
    const REQUESTS: usize = 512;
    let cluster = Cluster::start_with_workers(3, 1);
    for node in [1, 2] {
        cluster.nodes[node].signal(Signal::STOP);
    }
    let mut clients: Vec<Client> = (0..CONNECTIONS).map(|_| cluster.resp(0)).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let set = |key: usize| request(&["SET", &format!("{number}:{key}"), "value"]);
        client.send(&(0..REQUESTS).flat_map(set).collect::<Vec<u8>>());
    }
    // One that comes later finds room beside them.
    let mut late = cluster.resp(0);
    late.send(&request(&["SET", "late", "value"]));
    let begun = |reply: Reply| match reply {
        Reply::Error(error) => {
            assert!(error.starts_with("TIMEOUT ") || error.starts_with("UNAVAILABLE "), "{error}");
        }
        // A signal takes its time.
        done => assert_eq!(done, Reply::ok()),
    };
    begun(late.reply());
    for client in &mut clients {
        (0..REQUESTS).for_each(|_| begun(client.reply()));
    }
    for node in [1, 2] {
        cluster.nodes[node].signal(Signal::CONT);
    }
    cluster.serves_again(0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_waited_longer_than_its_operation_is_not_done() {
    const KEYS: usize = 20;
    /// Longer than an operation may take, which is a second, and shorter than it takes for a link to be given up: what
    /// was sent is still there to be read.
    const STOPPED_FOR: Duration = Duration::from_millis(1600);
    let cluster = Cluster::start_to_fail(3);
    let mut client = cluster.resp(0);
    let stopped = cluster.nodes[2].child.id();
    kill(stopped, Signal::STOP);
    let since = Instant::now();
    let keys: Vec<String> = (0..KEYS).map(|key| format!("key:{key}")).collect();
    for key in &keys {
        assert_eq!(client.call(&["SET", key, "value"]), Reply::ok(), "a majority has it");
    }
    wait_until("it was stopped for longer than they had", || since.elapsed() > STOPPED_FOR);
    kill(stopped, Signal::CONT);
    let mut there = cluster.resp(2);
    // Requests of a link are carried out in their order: behind this one none of them waits any more.
    wait_until("it does what is asked now", || {
        client.call(&["AT", "all", "SET", "last", "value"]) == Reply::ok()
    });
    // It counts what its own replica holds; a read would ask others too.
    assert_eq!(there.info("cells"), 1, "it was done late");
    for key in &keys {
        assert_eq!(there.call(&["GET", key]), Reply::bulk("value"));
    }
}

#[test]
fn a_monitor_is_shown_each_command_of_its_node_once() {
    let cluster = Cluster::start_patient(3, 2);
    crate::node::monitor::assert_commands_are_shown(cluster.nodes[1].address);
}
