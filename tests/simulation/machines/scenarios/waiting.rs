//! Requests that wait for a key: they never pass a woken client, they get their turn, and they end with their clients.

mod every_command;

use std::rc::Rc;
use std::time::Duration;

use annulus::server::simulated::Kernel;
use support::harness::Reply;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::connection::Connection;

const PASSED: &str = "a command has passed a woken client";

/// It is too long for a worker.
const LARGE_SCRIPT: &str = "for i = 1, 1200000 do end return redis.call('INCRBY', KEYS[1], ARGV[1])";

fn node() -> Layout {
    Layout { is_standalone: true, nodes: 1, workers: 2, ..Layout::default() }
}

fn send(client: &Connection, lines: &[&str]) -> Verdict {
    let commands: Vec<Vec<&str>> = lines.iter().map(|line| line.split(' ').collect()).collect();
    client.post(&commands.iter().map(Vec::as_slice).collect::<Vec<_>>()).map_err(|error| error.to_string())
}

fn post(cluster: &Cluster, lines: &[&str]) -> Verdict<Connection> {
    let client = cluster.connect(0)?;
    send(&client, lines)?;
    Ok(client)
}

/// Sends a command, and gives it the time to block.
fn block(cluster: &Cluster, line: &str) -> Verdict<Connection> {
    let client = post(cluster, &[line])?;
    cluster.sleep_ms(20);
    Ok(client)
}

/// The next replies, one after the other.
fn replies(client: &mut Connection, count: usize) -> Verdict<String> {
    let next = |_| client.reply().map(|reply| format!("{reply:?}")).map_err(|error| error.to_string());
    Ok((0..count).map(next).collect::<Verdict<Vec<_>>>()?.join(" "))
}

fn expect(client: &mut Connection, count: usize, expected: &str, why: &str) -> Verdict {
    let found = replies(client, count)?;
    ensure(found == expected, &format!("{why}: {found} instead of {expected}"))
}

/// Each command is pipelined behind the push that wakes a client.
fn follow_a_push(cluster: &Rc<Cluster>) -> Verdict {
    for (line, expected) in [
        ("EXISTS k", ":0"),
        ("TYPE k", "+none"),
        ("GETV k", "null"),
        ("DEL k", ":0"),
        ("DBSIZE", ":0"),
        ("KEYS *", "[]"),
        ("SCAN 0", r#"["0", []]"#),
        ("RANDOMKEY", "null"),
        ("FLUSHALL", "+OK"),
        ("SET k v", "+OK"),
    ] {
        let mut waiter = block(cluster, "BLPOP k 1")?;
        expect(&mut post(cluster, &["RPUSH k a", line])?, 2, &format!(":1 {expected}"), PASSED)?;
        expect(&mut waiter, 1, r#"["k", "a"]"#, PASSED)?;
    }
    // A watch that had seen the element would be broken by the pop.
    let mut waiter = block(cluster, "BLMOVE from to LEFT LEFT 1")?;
    let mut client = post(cluster, &["RPUSH from a", "WATCH to", "MULTI", "LLEN to", "EXEC"])?;
    expect(&mut client, 5, ":1 +OK +OK +QUEUED [:1]", PASSED)?;
    expect(&mut waiter, 1, r#""a""#, PASSED)
}

#[test]
fn no_command_sees_or_changes_a_key_before_its_woken_client_has_tried() {
    Scenario(node(), follow_a_push)
        .holds()
        .finds(SeededBug::ReadPassesKeyLock, PASSED)
        .finds(SeededBug::WritePassesKeyLock, PASSED)
        .finds(SeededBug::ScanSeesOwedKey, PASSED);
}

const LOST: &str = "a client has taken an element that was pushed after it had left";

/// The worker has learnt of a request of the pusher, and is slow to read it. So it may find the later push too.
fn leave_before_a_push(cluster: &Rc<Cluster>) -> Verdict {
    let mut pusher = cluster.connect(0)?;
    for _ in 0..60 {
        let waiter = block(cluster, "BLPOP k 0")?;
        cluster.machine(0, |machine| machine.preemption_odds = 1);
        send(&pusher, &["PING"])?;
        cluster.system.sleep(Duration::from_micros(400));
        drop(waiter);
        cluster.system.sleep(Duration::from_micros(400));
        send(&pusher, &["RPUSH k a", "DEL k"])?;
        expect(&mut pusher, 3, "+PONG :1 :1", LOST)?;
        cluster.machine(0, |machine| machine.preemption_odds = 0);
    }
    Ok(())
}

#[test]
fn a_client_that_has_left_before_a_push_takes_nothing() {
    Scenario(Layout { workers: 1, ..node() }, leave_before_a_push)
        .holds()
        .finds(SeededBug::HangUpUnnoticed, LOST);
}

/// A client blocks while a helper has pipelined pushes, whose shard was taken.
fn block_before_a_waiting_batch(cluster: &Rc<Cluster>) -> Verdict {
    cluster.machine(0, |machine| {
        machine.taken_shards_percent = 100;
        machine.new_threads_wait = Duration::from_millis(300);
    });
    let mut pusher = post(cluster, &["RPUSH k a", "RPUSH k b", "RPUSH k c", "PING"])?;
    cluster.sleep_ms(20);
    cluster.machine(0, |machine| machine.taken_shards_percent = 0);
    let mut waiter = block(cluster, "BLPOP k 0")?;
    expect(&mut pusher, 4, ":1 :1 :2 +PONG", PASSED)?;
    expect(&mut waiter, 1, r#"["k", "a"]"#, PASSED)
}

#[test]
fn pipelined_pushes_serve_a_client_that_has_blocked_while_they_have_waited() {
    Scenario(node(), block_before_a_waiting_batch)
        .holds()
        .finds(SeededBug::BatchPassesBlockedClients, PASSED);
}

const MISORDERED: &str = "a client has not got the element that has woken it";

fn push_to_two_queues(cluster: &Rc<Cluster>) -> Verdict {
    let mut both = block(cluster, "BLPOP high low 1")?;
    let mut one = block(cluster, "BLPOP high 1")?;
    let _pusher = post(cluster, &["RPUSH low first", "RPUSH high second"])?;
    expect(&mut both, 1, r#"["low", "first"]"#, MISORDERED)?;
    expect(&mut one, 1, r#"["high", "second"]"#, MISORDERED)?;
    // As in Valkey, the keys of one commit are tried in the order of the command.
    let mut both = block(cluster, "BLPOP high low 1")?;
    let _pusher = post(cluster, &["MULTI", "RPUSH low first", "RPUSH high second", "EXEC"])?;
    expect(&mut both, 1, r#"["high", "second"]"#, MISORDERED)?;
    let [a, b] = ["a", "b"].map(|key| format!(r#"["{key}", [["1-1", ["f", "v"]]]]"#));
    let mut reader = block(cluster, "XREAD BLOCK 1000 STREAMS a b $ $")?;
    let _writer = post(cluster, &["MULTI", "XADD b 1-1 f v", "XADD a 1-1 f v", "EXEC"])?;
    expect(&mut reader, 1, &format!("[{a}, {b}]"), MISORDERED)?;
    let mut reader = block(cluster, "XREAD BLOCK 1000 STREAMS a b $ $")?;
    let _writer = post(cluster, &["XADD b 2-1 f v", "XADD a 2-1 f v"])?;
    expect(&mut reader, 1, &format!("[{}]", b.replace("1-1", "2-1")), MISORDERED)
}

#[test]
fn a_client_of_several_keys_takes_what_has_woken_it_first() {
    Scenario(node(), push_to_two_queues).holds().finds(SeededBug::WaiterTakesLaterPush, MISORDERED);
}

const STARVED: &str = "a request has waited for most of the pushes";

/// Sends a command while clients of many queues are woken all the time.
fn wait_among_busy_queues(cluster: &Cluster, line: &str) -> Verdict {
    const QUEUES: usize = 12;
    const PUSHES: usize = 40;
    let lines = |command: &str, last: &str| -> Vec<String> {
        (0..QUEUES).map(|queue| format!("{command} q{queue} {last}")).collect()
    };
    let mut waiters = Vec::new();
    for line in lines("BLPOP", "0").iter().flat_map(|line| [line; PUSHES]) {
        waiters.push(post(cluster, &[line])?);
    }
    let mut client = cluster.connect(0)?;
    let mut pushers = (0..QUEUES).map(|_| cluster.connect(0)).collect::<Verdict<Vec<_>>>()?;
    cluster.sleep_ms(20);
    // Threads that lose their cores keep the workers out of step.
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    for (pusher, line) in pushers.iter().zip(lines("RPUSH", "job")) {
        send(pusher, &[&line[..]; PUSHES])?;
    }
    pushers.iter_mut().try_for_each(|pusher| replies(pusher, 1).map(drop))?;
    send(&client, &["INFO clients", line, "INFO clients"])?;
    let mut blocked = || -> Verdict<usize> {
        let info = client.reply().map_err(|error| error.to_string())?;
        let Reply::Bulk(info) = info else { return Ok(0) };
        let mut lines = str::from_utf8(&info).map_err(|error| error.to_string())?.lines();
        Ok(lines.find_map(|line| line.strip_prefix("blocked_clients:")?.parse().ok()).unwrap_or(0))
    };
    let [before, _, after] = [blocked()?, blocked()?, blocked()?];
    ensure(after > before / 2, &format!("{STARVED}: {after} of {before} are left"))
}

#[test]
fn a_request_for_many_busy_keys_gets_its_turn() {
    let exists = |cluster: &Rc<Cluster>| {
        wait_among_busy_queues(cluster, "EXISTS q0 q1 q2 q3 q4 q5 q6 q7 q8 q9 q10 q11")
    };
    Scenario(node(), exists).holds().finds(SeededBug::ProxiedRequestWaitsOn, STARVED);
    Scenario(node(), |cluster| wait_among_busy_queues(cluster, "KEYS *"))
        .holds()
        .finds(SeededBug::ScanNeverGetsItsTurn, STARVED);
}

const LATE: &str = "a request has taken effect after its client was closed";

/// A write waits for the key of a script, and the node closes its client in each of the ways that it has.
fn close_a_waiting_writer(cluster: &Rc<Cluster>) -> Verdict {
    for (round, closing) in (1..).zip(["CLIENT KILL USER app", "ACL DELUSER app"]) {
        let mut operator = post(cluster, &["ACL SETUSER app on nopass ~* +@all"])?;
        replies(&mut operator, 1)?;
        let mut writer = post(cluster, &["AUTH app x"])?;
        replies(&mut writer, 1)?;
        cluster.machine(0, |machine| machine.new_threads_wait = Duration::from_millis(300));
        let mut script = cluster.post(0, &[&["EVAL", LARGE_SCRIPT, "1", "k", "1"]])?;
        cluster.sleep_ms(100);
        send(&writer, &["INCRBY k 100"])?;
        cluster.sleep_ms(20);
        cluster.machine(0, |machine| machine.new_threads_wait = Duration::ZERO);
        send(&operator, &[closing])?;
        expect(&mut operator, 1, ":1", "the client is not closed")?;
        expect(&mut script, 1, &format!(":{round}"), LATE)?;
        cluster.sleep_ms(100);
        expect(&mut post(cluster, &["GET k"])?, 1, &format!("\"{round}\""), LATE)?;
        ensure(writer.reply().is_err(), "a write without an effect has got a reply")?;
    }
    Ok(())
}

#[test]
fn a_write_that_waits_ends_with_its_client() {
    Scenario(node(), close_a_waiting_writer).holds().finds(SeededBug::ClosedClientKeepsTask, LATE);
}

/// Clients are killed while helpers make their writes. Either the killer finds such a write, or nobody does.
fn kill_during_commits(cluster: &Rc<Cluster>) -> Verdict {
    const READ: &str = "MGET k 1 2";
    let mut operator = post(cluster, &["ACL SETUSER app on nopass ~* +@all"])?;
    replies(&mut operator, 1)?;
    let set = |taken_shards_percent, preemption_odds| {
        cluster.machine(0, |machine| {
            machine.taken_shards_percent = taken_shards_percent;
            machine.preemption_odds = preemption_odds;
            machine.new_threads_wait = Duration::from_millis(50);
        });
    };
    for _ in 0..12 {
        let mut writers = (0..30).map(|_| post(cluster, &["AUTH app x"])).collect::<Verdict<Vec<_>>>()?;
        writers.iter_mut().try_for_each(|writer| replies(writer, 1).map(drop))?;
        set(0, 0);
        let began = cluster.system.elapsed();
        for (writer, key) in writers.iter().zip(["1", "2"]) {
            writer.post(&[&["EVAL", LARGE_SCRIPT, "1", key, "1"]]).map_err(|error| error.to_string())?;
        }
        cluster.sleep_ms(1);
        set(100, 0);
        writers[2..].iter().try_for_each(|writer| send(writer, &["INCR k"]))?;
        cluster.sleep_ms(30);
        set(0, 1);
        cluster.sleep_ms(
            (49 + fastrand::u64(0..5)).saturating_sub((cluster.system.elapsed() - began).as_millis() as u64),
        );
        send(&operator, &["CLIENT KILL USER app", READ])?;
        let seen = replies(&mut operator, 2)?;
        cluster.sleep_ms(200);
        send(&operator, &[READ])?;
        expect(&mut operator, 1, seen.trim_start_matches(":30 "), LATE)?;
    }
    Ok(())
}

#[test]
fn a_kill_and_a_commit_have_one_order() {
    Scenario(node(), kill_during_commits)
        .holds()
        .finds(SeededBug::KillOvertakesCommit, LATE)
        .finds(SeededBug::CancelledJobCommits, LATE);
}
