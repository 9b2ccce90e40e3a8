//! Transactions and scripts that use many keys or take long: they end as on one Redis server, other clients go on, and
//! the settings that limit them work. The checks that take a client also run through a cluster.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use support::harness::{Client, Process, Reply, StopOnDrop, request, wait_until};

use crate::node::programs::{converse, transaction};

/// Removes the keys that match a pattern, page by page.
const SCAN_AND_REMOVE: &str = "local at, gone = '0', 0 repeat \
    local page = redis.call('SCAN', at, 'MATCH', ARGV[1]) at = page[1] \
    for _, name in ipairs(page[2]) do gone = gone + redis.call('DEL', name) end \
    until at == '0' return gone";

/// Pops the ids of a queue, and removes the job of each.
const EMPTY_QUEUE: &str = "local count = 0 while true do \
    local id = redis.call('LPOP', KEYS[1]) if not id then return count end \
    redis.call('DEL', 'job:' .. id) count = count + 1 end";

/// Writes its key, and never ends.
const ENDLESS: &str = "redis.call('SET', KEYS[1], 'lost') while true do end";

/// Sets so many keys, whose names are a prefix and a number.
fn fill(client: &mut Client, prefix: &str, count: usize) {
    for first in (0..count).step_by(1_000) {
        let pairs = (first..count.min(first + 1_000)).flat_map(|it| [format!("{prefix}{it}"), "v".into()]);
        assert_eq!(
            client.call(&["MSET".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>()),
            Reply::ok()
        );
    }
}

/// Makes a list `queue` of so many ids, with a key for each.
fn enqueue(client: &mut Client, jobs: usize) {
    fill(client, "job:", jobs);
    for first in (0..jobs).step_by(1_000) {
        let ids = (first..jobs.min(first + 1_000)).map(|id| id.to_string());
        let reply = client.call(&["RPUSH".into(), "queue".into()].into_iter().chain(ids).collect::<Vec<_>>());
        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    }
}

pub(crate) fn a_loop_over_scan_ends(client: &mut Client) {
    fill(client, "other:", 20_000);
    fill(client, "page:", 300);
    assert_eq!(client.call(&["EVAL", SCAN_AND_REMOVE, "0", "page:*"]), Reply::Integer(300));
    converse(client, &[("KEYS page:*", "[]"), ("EXISTS other:0 other:19999", ":2")]);
}

pub(crate) fn a_queue_is_emptied(client: &mut Client, jobs: usize) {
    enqueue(client, jobs);
    assert_eq!(client.call(&["EVAL", EMPTY_QUEUE, "1", "queue"]), Reply::Integer(jobs as i64));
    assert_eq!(client.call(&["KEYS", "*"]), Reply::List(Vec::new()));
}

/// Sends [`ENDLESS`] for the key `k`, and waits until it runs beside the other clients.
fn begin_endless(process: &Process) -> Client {
    let (mut running, mut observer) = (Client::connect(process.address), Client::connect(process.address));
    running.send(&request(&["EVAL", ENDLESS, "1", "k"]));
    wait_until("the script runs", || observer.info("unfinished_commands") > 0);
    running
}

#[test]
fn a_script_that_scans_and_removes_ends() {
    let process = Process::start(&["--workers", "2"]);
    a_loop_over_scan_ends(&mut Client::connect(process.address));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_script_removes_a_large_backlog() {
    let process = Process::start(&["--workers", "2"]);
    a_queue_is_emptied(&mut Client::connect(process.address), 150_000);
}

#[test]
fn a_queue_is_emptied_at_one_moment_while_jobs_are_added() {
    let (process, stop) = (Process::start(&["--workers", "2"]), AtomicBool::new(false));
    let mut client = Client::connect(process.address);
    enqueue(&mut client, 30_000);
    let (added, removed) = thread::scope(|scope| {
        let adding = scope.spawn(|| {
            let mut producer = Client::connect(process.address);
            let ids = (30_000..).take_while(|_| !stop.load(Ordering::Relaxed));
            ids.map(|id| {
                transaction(&mut producer, &[&format!("SET job:{id} v"), &format!("RPUSH queue {id}")])
            })
            .count() as i64
        });
        let stops = StopOnDrop(&stop);
        let removed = client.call(&["EVAL", EMPTY_QUEUE, "1", "queue"]);
        drop(stops);
        (adding.join().unwrap(), removed)
    });
    let Reply::Integer(removed @ 30_000..) = removed else { panic!("{removed:?}") };
    let left = 30_000 + added - removed;
    assert_eq!(client.call(&["LLEN", "queue"]), Reply::Integer(left));
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(left + i64::from(left > 0)));
}

#[test]
fn other_clients_go_on_beside_a_script_and_can_kill_it() {
    let process = Process::start(&["--workers", "1", "--program-time-max", "0"]);
    let mut other = Client::connect(process.address);
    converse(&mut other, &[("SCRIPT KILL", "-NOTBUSY"), ("SET k kept", "+OK")]);
    let mut running = begin_endless(&process);
    converse(&mut other, &[("GET k", "\"kept\""), ("INCR n", ":1"), ("EVAL|return 1|0", ":1")]);
    let mut writer = Client::connect(process.address);
    writer.send(&request(&["APPEND", "k", "!"]));
    wait_until("the script is killed", || other.call(&["SCRIPT", "KILL"]) == Reply::ok());
    assert!(running.reply().error().starts_with("ERR Script killed by user with SCRIPT KILL"));
    assert_eq!(writer.reply(), Reply::Integer(5));
    converse(&mut other, &[("GET k", "\"kept!\""), ("SCRIPT KILL", "-NOTBUSY")]);
}

#[test]
fn a_count_of_keys_waits_for_a_script_that_has_told_the_time() {
    let process = Process::start(&["--workers", "1", "--program-time-max", "0"]);
    let [mut running, mut counter, mut other] = [(); 3].map(|()| Client::connect(process.address));
    running.send(&request(&["EVAL", &format!("redis.call('TIME') {ENDLESS}"), "1", "k"]));
    // A count that passed the script would have it begin again, and at last run on the worker.
    wait_until("a count waits", || {
        counter = Client::connect(process.address);
        counter.send(&request(&["DBSIZE"]));
        other.info("unfinished_commands") > 1
    });
    wait_until("the script is killed", || other.call(&["SCRIPT", "KILL"]) == Reply::ok());
    assert!(running.reply().error().starts_with("ERR Script killed"));
    assert_eq!(counter.reply(), Reply::Integer(0));
}

#[test]
fn a_node_stops_while_a_script_runs() {
    let mut process = Process::start(&["--program-time-max", "0"]);
    let _running = begin_endless(&process);
    assert_eq!(process.end(rustix::process::Signal::TERM), Some(0));
}

#[test]
fn the_limits_of_programs_are_settings_with_the_names_of_redis_too() {
    let process = Process::start(&["--lua-time-limit", "50", "--client-query-buffer-limit", "2mb"]);
    let large = "EVAL|return #string.rep('x', 3e6)|0";
    converse(
        &mut Client::connect(process.address),
        &[
            ("CONFIG GET program-time-max", r#"["program-time-max", "50"]"#),
            (
                &format!("EVAL|{ENDLESS}|1|k"),
                "-ERR nothing was changed: the transaction or script has run for more than 50 ms",
            ),
            (large, "-ERR nothing was changed: the transaction or script needs more than 2097152 bytes"),
            ("CONFIG SET busy-reply-threshold 9000 program-memory-max 64mb", "+OK"),
            ("CONFIG GET lua-time-limit", r#"["lua-time-limit", "9000"]"#),
            ("CONFIG SET lua-time-limit 1 program-time-max 2", "-ERR CONFIG SET failed"),
            (large, ":3000000"),
            ("EXISTS k", ":0"),
        ],
    );
}

/// The time limit ends a transaction and a script in the middle of their last command, but no command outside them.
/// The node's limit must be 1 ms.
pub(crate) fn the_time_limit_ends_one_long_command(client: &mut Client) {
    let places: String = (0..8_000).map(|it| format!(" 13.{it:04} 52 {it}")).collect();
    converse(client, &[(&format!("GEOADD places{places}"), ":8000")]);
    // Each place is compared with each vertex.
    let border: String = (0..3_000)
        .map(|it| (f64::from(it) * std::f64::consts::TAU / 3e3).sin_cos())
        .map(|(north, east)| format!(" {:.5} {:.5}", 13.0 + east, 52.0 + north))
        .collect();
    let search = format!("places BYPOLYGON 3000{border} COUNT 1");
    let script = "redis.call('SET', KEYS[1], 1) return redis.pcall('GEOSEARCH', unpack(ARGV))";
    let in_script: Vec<_> = ["EVAL", script, "1", "k"].into_iter().chain(search.split(' ')).collect();
    let search = format!("GEOSEARCH {search}");
    for reply in [transaction(client, &["SET k 1", &search]), client.call(&in_script)] {
        let error = reply.error();
        assert!(
            error.contains("nothing was changed: the transaction or script has run for more than 1 ms"),
            "{error}"
        );
    }
    converse(client, &[("EXISTS k", ":0"), (&search, "[")]);
}

#[test]
fn one_long_command_is_ended_only_in_a_transaction_or_script() {
    let process = Process::start(&["--program-time-max", "1"]);
    the_time_limit_ends_one_long_command(&mut Client::connect(process.address));
}

#[test]
fn a_script_on_a_helper_counts_with_its_whole_time() {
    let process = Process::start(&["--program-time-max", "200"]);
    let mut client = Client::connect(process.address);
    assert!(client.call(&["EVAL", ENDLESS, "1", "k"]).error().starts_with("ERR nothing was changed"));
    let info = client.call(&["INFO", "commandstats", "latencystats"]).text();
    let figure = |line: &str, name: &str| -> f64 {
        let line = info.lines().find_map(|it| it.strip_prefix(line)).unwrap_or_else(|| panic!("{info}"));
        line.split(',').find_map(|it| it.strip_prefix(name)).unwrap().parse().unwrap()
    };
    assert_eq!(figure("cmdstat_eval:", "calls="), 1.0);
    assert!(figure("cmdstat_eval:", "usec=") >= 200_000.0, "{info}");
    assert!(figure("latency_percentiles_usec_eval:", "p50=") >= 200_000.0, "{info}");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_transaction_takes_more_than_a_hundred_thousand_keys() {
    let process = Process::start(&[]);
    let (mut client, lines) =
        (Client::connect(process.address), (0..140_000).map(|it| format!("SET k{it} v")));
    let lines: Vec<_> = lines.chain(["DBSIZE".into()]).collect();
    let reply = transaction(&mut client, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    let Reply::List(replies) = reply else { panic!("{reply:?}") };
    assert_eq!(replies.last(), Some(&Reply::Integer(140_000)));
}
