//! Backups under transfers, moving jobs and renames: each is a state that has existed, in every layout.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::process::Output;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rustix::process::Signal;
use serde_json::Value;
use support::harness::{Client, Process, Reply, StopOnDrop, call, request, wait_until};

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says, at};
use crate::cluster::mirror_operations::{mirror, roles, settle};
use crate::cluster::nodes::Cluster;
use crate::node::programs::converse;

/// The number of accounts, of queues, and of renamed keys.
const COUNT: usize = 100;

/// How many backups each test makes. `.ci/deep backups` raises it.
fn backups() -> usize {
    std::env::var("BACKUPS").map_or(4, |count| count.parse().expect("a number"))
}

/// Sends commands together, and returns whether all were answered.
fn send(client: &mut Client, lines: &[String]) -> bool {
    let requests = lines.iter().flat_map(|line| request(&line.split(' ').collect::<Vec<_>>()));
    client.try_send(&requests.collect::<Vec<_>>()) && lines.iter().all(|_| client.next_reply().is_some())
}

pub(super) fn open_bank(address: SocketAddr) {
    let client = &mut Client::connect(address);
    for n in 0..COUNT {
        let others = (0..50).map(|other| format!(" other:{n}:{other} x")).collect::<String>();
        let lines = [
            format!("RPUSH queue:{n} job:{n}:0 job:{n}:1"),
            format!("MSET account:{n} 100 file:{n}:0 {n}{others}"),
        ];
        assert!(send(client, &lines));
    }
}

/// Changes the bank through any of these nodes until it is told to stop, and counts its rounds.
pub(super) fn work(addresses: &[SocketAddr], is_over: &AtomicBool, rounds: &AtomicU64) {
    let mut client = None;
    while !is_over.load(Ordering::Relaxed) {
        let mut lines = Vec::new();
        for [from, to, side] in
            std::iter::repeat_with(|| [COUNT, COUNT, 2].map(|it| fastrand::usize(..it))).take(5)
        {
            lines.push(format!("LMOVE queue:{from} queue:{to} LEFT RIGHT"));
            lines.push(format!("RENAME file:{from}:{side} file:{from}:{}", 1 - side));
            lines.extend(["MULTI".into(), format!("DECRBY account:{from} {to}")]);
            lines.extend([format!("INCRBY account:{to} {to}"), "EXEC".into()]);
        }
        client = client.or_else(|| Client::try_connect(addresses[fastrand::usize(..addresses.len())]));
        client = client.and_then(|mut client| send(&mut client, &lines).then_some(client));
        rounds.fetch_add(client.is_some().into(), Ordering::Relaxed);
    }
}

/// The keys that `annulus inspect --dump` prints with these arguments.
pub(super) fn dumped(arguments: &[&str]) -> Vec<Value> {
    let output = annulus(&[&["inspect", "--dump"], arguments].concat());
    assert_says(&output, 0, "");
    output.stdout.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()
}

/// Whether these keys have all the money, and each job and each renamed key once.
pub(super) fn adds_up(keys: &[Value]) -> bool {
    let values = |prefix| {
        keys.iter().filter(move |it| it["key"].as_str().unwrap().starts_with(prefix)).map(|it| &it["value"])
    };
    let sum: i64 = values("account:").map(|it| it.as_str().unwrap().parse::<i64>().unwrap()).sum();
    let is_each_once = |all: Vec<&Value>, count| {
        all.len() == count && all.iter().map(|it| it.as_str()).collect::<BTreeSet<_>>().len() == count
    };
    sum == 100 * COUNT as i64
        && is_each_once(values("queue:").flat_map(|it| it.as_array().unwrap()).collect(), 2 * COUNT)
        && is_each_once(values("file:").collect(), COUNT)
        && values("other:").count() == 50 * COUNT
}

/// Makes backups through `target` beside workers, in turn to a file, to a pipe and incrementally. `beside` runs while
/// each is made, and returns whether it may fail.
pub(super) fn check_backups(
    addresses: &[SocketAddr],
    target: SocketAddr,
    mut beside: impl FnMut(usize) -> bool,
) {
    let (scratch, is_over, rounds) = (Scratch::new(), AtomicBool::new(false), AtomicU64::new(0));
    let (target, mut failed) = (target.to_string(), 0);
    open_bank(addresses[0]);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        (0..2).for_each(|_| _ = scope.spawn(|| work(addresses, &is_over, &rounds)));
        for number in 0.. {
            assert!(failed <= 2 * backups(), "{failed} backups have failed");
            if number == backups() + failed {
                break;
            }
            let before = rounds.load(Ordering::Relaxed);
            wait_until("the workers go on", || rounds.load(Ordering::Relaxed) > before + 2);
            let place = [scratch.path(&number.to_string()), "-".into(), scratch.path("")][number % 3].clone();
            let options = ["--json", "--target", &target, "--incremental"];
            let making = scope.spawn(move || {
                annulus(&[&["backup", &place], &options[..3 + usize::from(number % 3 == 2)]].concat())
            });
            let (may_fail, Output { status, stdout, stderr }) = (beside(number), making.join().unwrap());
            if !status.success() {
                // On a busy machine, the time for which a ring's writes are held can be too short.
                let said = String::from_utf8_lossy(&stderr);
                assert!(may_fail || said.contains("changes too fast"), "{said}");
                failed += 1;
                continue;
            }
            let said: Value =
                serde_json::from_slice(if number % 3 == 1 { &stderr } else { &stdout }).unwrap();
            let file = if number % 3 == 1 {
                scratch.file("piped", stdout)
            } else {
                said["file"].as_str().unwrap().into()
            };
            assert!(said["moment"].is_string() && adds_up(&dumped(&[&file])), "backup {number}: {said}");
        }
    });
    println!("{} backups add up, and {failed} more have failed", backups());
}

/// Kills a node during every fourth backup, and starts it again before the next one.
fn kill_now_and_then(cluster: &mut Cluster, victim: impl Fn(&Cluster) -> usize) -> impl FnMut(usize) -> bool {
    move |number| {
        if number % 4 == 3 {
            let victim = victim(cluster);
            let address = cluster.nodes[victim].address;
            // This chooses how far the backup has come.
            std::thread::sleep(std::time::Duration::from_millis(fastrand::u64(..60)));
            cluster.nodes[victim].end(Signal::KILL);
            cluster.restart_at(victim, address);
            settle(cluster, victim);
        }
        number % 4 == 3
    }
}

fn addresses(cluster: &Cluster) -> Vec<SocketAddr> {
    cluster.nodes.iter().map(|node| node.address).collect()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_backup_of_a_node_is_one_moment() {
    let node = Process::start(&[]);
    check_backups(&[node.address], node.address, |_| false);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_backup_of_a_ring_is_one_moment() {
    let mut cluster = Cluster::start_with_options(4, &["--durability", "interval"]);
    let addresses = addresses(&cluster);
    check_backups(&addresses, addresses[0], kill_now_and_then(&mut cluster, |_| fastrand::usize(1..4)));
}

/// Writes the number of a turn to both ends of a long list and of a long string. A third key is in turn a long string,
/// a short one, and absent.
const TURN: &str = "local turn = redis.call('INCR', 'turn') local text = ('%08d'):format(turn) \
    for _, at in ipairs{0, -1} do redis.call('LSET', 'list', at, text) end \
    for _, at in ipairs{0, 9000000} do redis.call('SETRANGE', 'string', at, text) end \
    if turn % 3 == 0 then redis.call('SETRANGE', 'third', 100000, text) \
    elseif turn % 3 == 1 then redis.call('SET', 'third', text) else redis.call('DEL', 'third') end";

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_sends_only_the_changes_of_long_values_that_never_rest() {
    const BYTES: u64 = 19_000_000;
    let (cluster, is_over) = (Cluster::start(3), AtomicBool::new(false));
    let (mut client, element) = (cluster.resp(0), "v".repeat(10_000));
    (0..100).for_each(|_| _ = client.call(&[&["RPUSH", "list"][..], &[&element[..]; 10]].concat()));
    assert_eq!(client.call(&["SETRANGE", "string", "9000000", "v"]), Reply::Integer(9_000_001));
    let mut turn = || _ = client.call(&["EVAL", TURN, "4", "turn", "list", "string", "third"]);
    turn();
    let sent = || (0..3).map(|node| cluster.resp(node).info("total_net_output_bytes")).sum::<u64>();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                turn();
                // This sets the pace of the load.
                std::thread::sleep(std::time::Duration::from_millis(5));
            }
        });
        for _ in 0..backups() {
            let (scratch, node, mut sent_bytes) = (Scratch::new(), Process::start(&[]), 0);
            wait_until("a backup has held the writes for long enough", || {
                let before = sent();
                let is_made = at(&cluster.nodes[1], &["backup", &scratch.path("file")]).status.success();
                sent_bytes = sent() - before;
                is_made
            });
            assert!(sent_bytes < BYTES * 12 / 5, "{sent_bytes} bytes were sent");
            assert_says(&at(&node, &["restore", &scratch.path("file")]), 0, "keys restored");
            let restored = &mut Client::connect(node.address);
            let Reply::Bulk(turn) = restored.call(&["GET", "turn"]) else { panic!("it is there") };
            let turn: usize = String::from_utf8(turn).unwrap().parse().unwrap();
            for line in ["LINDEX list 0", "LINDEX list -1", "GETRANGE string 0 7", "GETRANGE string -8 -1"] {
                assert_eq!(call(restored, line), Reply::bulk(format!("{turn:08}")), "{line}");
            }
            assert_eq!(call(restored, "STRLEN third"), Reply::Integer([100_008, 8, 0][turn % 3]));
            assert_eq!(call(restored, "LINDEX list 500"), Reply::bulk(&element));
        }
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_backup_of_a_mirror_is_one_moment() {
    let mut cluster = mirror(3, &[]);
    let (addresses, follower) = (addresses(&cluster), roles(&cluster)[1]);
    check_backups(&addresses, addresses[follower], kill_now_and_then(&mut cluster, |it| roles(it)[0]));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_follower_gives_a_backup_with_the_last_acknowledged_write() {
    let (cluster, scratch) = (mirror(3, &[]), Scratch::new());
    let [primary, follower, _] = roles(&cluster);
    converse(&mut cluster.resp(primary), &[("SET last write", "+OK")]);
    let written = || [primary, follower].map(|node| cluster.resp(node).info("total_net_output_bytes"));
    assert_eq!(cluster.resp(primary).call(&["SET", "long", &"v".repeat(5 << 20)]), Reply::ok());
    let before = written();
    assert_says(
        &at(&cluster.nodes[follower], &["backup", &scratch.path("file")]),
        0,
        "it has the state of 20",
    );
    let [by_primary, by_follower] = [0, 1].map(|node| written()[node] - before[node]);
    assert!(by_primary < 1 << 20 && by_follower > 5 << 20, "{by_primary} and {by_follower}");
    assert!(dumped(&[&scratch.path("file")]).iter().any(|key| key["key"] == "last"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_that_cannot_be_held_fails_unless_a_torn_backup_is_allowed() {
    let (cluster, scratch) = (Cluster::start(3), Scratch::new());
    let (is_over, node) = (AtomicBool::new(false), &cluster.nodes[0]);
    let client = &mut cluster.resp(0);
    assert!(send(client, &[format!("HSET hash long {}", "v".repeat(1 << 20))]));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        // Another reader takes each turn to hold the writes, and gives it back at once.
        scope.spawn(|| {
            let mut holder = cluster.resp(0);
            assert!(send(&mut holder, &["CAPTURE BEGIN".into()]));
            while !is_over.load(Ordering::Relaxed) {
                let lines = ["CAPTURE HOLD", "CAPTURE RELEASE", "HINCRBY hash count 1"].map(String::from);
                assert!(send(&mut holder, &lines));
            }
        });
        // A backup rightly succeeds whenever the writer is held up.
        let attempt = |_| {
            let output = at(node, &["backup", &scratch.path("none")]);
            std::fs::remove_file(scratch.path("none")).is_err().then_some(output)
        };
        assert_says(&(0..50).find_map(attempt).expect("one fails"), 1, "--allow-torn");
        assert_eq!(scratch.0.read_dir().unwrap().count(), 0);
        assert_says(
            &at(node, &["backup", &scratch.path("torn"), "--allow-torn"]),
            0,
            "not the state of one moment",
        );
    });
}

#[test]
fn a_hold_of_writes_ends_by_itself_and_needs_the_right_to_read_all_keys() {
    let cluster = Cluster::start(3);
    let (holder, writer) = (&mut cluster.resp(0), &mut cluster.resp(0));
    converse(
        holder,
        &[("CAPTURE HOLD", "-ERR this connection has no such capture"), ("CAPTURE NO", "-ERR syntax")],
    );
    assert!(matches!(holder.call(&["CAPTURE", "BEGIN"]), Reply::Integer(_)));
    converse(holder, &[("CAPTURE HOLD", "+OK")]);
    converse(writer, &[("SET k v", "+OK"), ("ACL SETUSER some on >secret ~some* +@all", "+OK")]);
    converse(
        writer,
        &[("AUTH some secret", "+OK"), ("CAPTURE BEGIN", "-NOPERM"), ("CAPTURE SCRIPTS", "-NOPERM")],
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn scripts_and_settings_return_from_a_backup() {
    let options = ["--default-level", "linearizable", "--notify-keyspace-events", "Ex"];
    let (source, target, scratch) =
        (Cluster::start_with_options(4, &options), Cluster::start(3), Scratch::new());
    let load = |n: usize| source.resp(n % 4).call(&["SCRIPT", "LOAD", &format!("return {n}")]);
    let (shas, file): (Vec<_>, _) = ((0..20).map(load).collect(), scratch.path("file"));
    assert_says(&at(&source.nodes[0], &["backup", &file]), 0, "20 loaded scripts");
    assert_says(
        &at(&target.nodes[0], &["restore", &file]),
        0,
        "--settings restores: default-level \"linearizable\"",
    );
    let client = &mut target.resp(1);
    for (n, sha) in (0..).zip(shas) {
        let Reply::Bulk(sha) = sha else { panic!("{sha:?}") };
        assert_eq!(client.call(&[&b"EVALSHA"[..], &sha, b"0"]), Reply::Integer(n));
    }
    assert_says(&at(&target.nodes[1], &["restore", &file, "--settings"]), 0, "default-level is now");
    converse(
        client,
        &[("CONFIG GET cluster-default-level", "[\"cluster-default-level\", \"linearizable\"]")],
    );
    let node = Process::start(&[]);
    assert_says(&at(&node, &["restore", &file, "--settings"]), 0, "notify-keyspace-events is now");
}
