//! The keys of a mirror under failovers, restarts and copies, and what its levels wait for.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use annulus::client::Operations;
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Client, Reply, call, request, threads, wait_until};

use crate::cluster::mirror_operations::{has_all_keys, mirror, primary, roles, settle};
use crate::cluster::nodes::Cluster;
use crate::cluster::rolling::number_in;

/// The sum of a field of INFO over all nodes.
fn total(cluster: &Cluster, field: &str) -> u64 {
    (0..cluster.nodes.len()).map(|node| cluster.resp(node).info(field)).sum()
}

/// Waits until the own store of each node answers this read as the primary does.
#[track_caller]
fn agree(cluster: &Cluster, read: &str) {
    let expected = call(&mut cluster.resp(0), read);
    for node in 0..cluster.nodes.len() {
        wait_until(read, || call(&mut cluster.resp(node), &format!("AT one {read}")) == expected);
    }
}

#[test]
fn a_follower_with_several_workers_applies_long_pipelines_on_several_threads() {
    let cluster = mirror(3, &["--durability", "interval"]);
    let [primary, follower, _] = roles(&cluster);
    let (mut client, mut round) = (cluster.resp(primary), 0);
    wait_until("a second thread applies", || {
        round += 1;
        call(&mut client, "FLUSHALL");
        client.set_all((0..5_000).map(|key| format!("key:{key}")), &[&round.to_string()], 1_000);
        threads(cluster.nodes[follower].child.id()).iter().any(|thread| thread.comm == "apply-1")
    });
    agree(&cluster, "DBSIZE");
    agree(&cluster, "MGET key:0 key:1 key:2 key:2500 key:4998 key:4999");
    assert_eq!(total(&cluster, "mirror_differences"), 0);
}

/// Increments a counter through a node until the connection ends; returns the last value that was acknowledged.
fn count_until_closed(mut client: Client) -> i64 {
    let mut last = 0;
    while client.try_send(&request(&["INCR", "counter"]))
        && let Some(Reply::Integer(value)) = client.next_reply()
    {
        assert!(last == 0 || value == last + 1, "{value} follows {last}");
        last = value;
    }
    last
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_killed_primary_takes_no_acknowledged_write_with_it() {
    for durability in ["none", "interval", "always"] {
        let mut cluster = mirror(3, &["--durability", durability]);
        for _ in 0..2 {
            let [old, follower, _] = roles(&cluster);
            let (client, mut watcher) = (cluster.resp(old), cluster.resp(old));
            call(&mut watcher, "SET counter 0");
            let counting = thread::spawn(move || count_until_closed(client));
            wait_until("it counts", || matches!(call(&mut watcher, "STRLEN counter"), Reply::Integer(2..)));
            cluster.nodes[old].signal(Signal::KILL);
            let acknowledged = counting.join().unwrap();
            let found = call(&mut cluster.resp(follower), "INCRBY counter 0");
            assert!(
                [acknowledged, acknowledged + 1].map(Reply::Integer).contains(&found),
                "{found:?}, {acknowledged}"
            );
            cluster.nodes[old].exit();
            cluster.restart(old);
            settle(&cluster, old);
            agree(&cluster, "GET counter");
        }
        has_all_keys(&cluster, 0);
        assert_eq!(total(&cluster, "mirror_differences"), 0);
    }
}

/// Pushes jobs and pops as many through one node, and connects again whenever it must. Returns the jobs whose push was
/// acknowledged, and those that it has got.
fn push_and_pop(address: SocketAddr, ends: &AtomicBool) -> (Vec<String>, Vec<String>) {
    let (mut pushed, mut popped, mut jobs) =
        (Vec::new(), Vec::new(), (0..).map(|it| format!("{address}:{it}")));
    while !ends.load(Ordering::Relaxed) {
        let Some(mut client) = Client::try_connect(address) else {
            thread::yield_now();
            continue;
        };
        'connected: while !ends.load(Ordering::Relaxed) {
            let sent: Vec<String> = jobs.by_ref().take(4).collect();
            let pair = |job: &String| [request(&["LPUSH", "jobs", job]), request(&["RPOP", "jobs"])].concat();
            client.try_send(&sent.iter().flat_map(pair).collect::<Vec<u8>>());
            for job in sent.iter().flat_map(|job| [job, job]) {
                match client.next_reply() {
                    Some(Reply::Integer(_)) => pushed.push(job.clone()),
                    Some(Reply::Bulk(job)) => popped.push(String::from_utf8(job).unwrap()),
                    Some(_) => {}
                    None => break 'connected,
                }
            }
        }
    }
    (pushed, popped)
}

/// `ROLLING_RESTARTS` is how often each node restarts.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn rolling_restarts_lose_no_popped_job() {
    let (mut cluster, ends) = (mirror(3, &[]), AtomicBool::new(false));
    let addresses = [0, 1, 2].map(|node| cluster.nodes[node].address);
    let results = thread::scope(|scope| {
        let clients = addresses.map(|address| (address, &ends));
        let clients = clients.map(|(address, ends)| scope.spawn(move || push_and_pop(address, ends)));
        let restarts = scope.spawn(|| {
            for node in (0..3).cycle().take(3 * number_in("ROLLING_RESTARTS", 1)) {
                assert_eq!(cluster.nodes[node].end(Signal::TERM), Some(0));
                cluster.restart_at(node, addresses[node]);
                settle(&cluster, node);
            }
        });
        let restarted = restarts.join();
        ends.store(true, Ordering::Relaxed);
        restarted.map(|()| clients.map(|client| client.join().unwrap())).unwrap()
    });
    let Reply::List(left) = call(&mut cluster.resp(0), "LRANGE jobs 0 -1") else { panic!("it is a list") };
    let mut popped = BTreeSet::new();
    for job in results.iter().flat_map(|(_, popped)| popped) {
        assert!(popped.insert(job), "{job} was popped twice");
    }
    let is_lost = |job: &&String| !popped.contains(job) && !left.contains(&Reply::bulk(job));
    let lost: Vec<&String> = results.iter().flat_map(|(pushed, _)| pushed).filter(is_lost).collect();
    assert!(lost.is_empty() && popped.len() > 100, "{lost:?} are lost, {} were popped", popped.len());
    println!("{} jobs were popped", popped.len());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_script_without_end_does_not_keep_a_former_primary_from_following() {
    let cluster = mirror(3, &["--program-time-max", "0"]);
    let [old, follower, _] = roles(&cluster);
    let mut looping = cluster.resp(old);
    looping.send(&request(&["EVAL", "redis.call('SET', 'looped', 1) while true do end", "0"]));
    let is_listed =
        |list| matches!(list, Reply::Bulk(text) if String::from_utf8_lossy(&text).contains("cmd=eval"));
    wait_until("it runs", || is_listed(call(&mut cluster.resp(old), "CLIENT LIST")));
    assert_eq!(call(&mut cluster.resp(follower), "CLUSTER SWITCH-OVER"), Reply::ok());
    assert_eq!(looping.next_reply(), None);
    settle(&cluster, follower);
    assert_eq!(call(&mut cluster.resp(old), "AT all GET looped"), Reply::Null);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_backlog_for_a_stalled_follower_takes_no_room_from_values() {
    let cluster = mirror(3, &["--memory-max", "64MiB"]);
    let [primary, stalled, _] = roles(&cluster);
    let (mut client, value) = (cluster.resp(primary), vec![b'v'; 1_000_000]);
    cluster.nodes[stalled].signal(Signal::STOP);
    for round in 0..400 {
        for key in [format!("long:{}", round % 40), "new".into()] {
            assert_eq!(client.call(&[b"SET", key.as_bytes(), &value]), Reply::ok(), "in round {round}");
        }
        call(&mut client, "DEL new");
    }
    cluster.nodes[stalled].signal(Signal::CONT);
}

#[test]
fn a_primary_that_was_stalled_undoes_its_own_writes_without_a_copy() {
    let cluster = mirror(3, &[]);
    let [old, follower, _] = roles(&cluster);
    let (mut stalled, copies) = (cluster.resp(old), total(&cluster, "mirror_copies"));
    call(&mut stalled, "MSET changed before removed before");
    cluster.nodes[old].signal(Signal::STOP);
    stalled.send(
        &[request(&["MSET", "changed", "lost", "added", "lost"]), request(&["DEL", "removed"])].concat(),
    );
    wait_until("another node is the primary", || primary(&cluster, follower) != old);
    assert_eq!(call(&mut cluster.resp(follower), "SET later kept"), Reply::ok());
    cluster.nodes[old].signal(Signal::CONT);
    assert_eq!(stalled.next_reply(), None, "a write that no other member has is acknowledged");
    settle(&cluster, old);
    let kept =
        Reply::List(vec![Reply::bulk("before"), Reply::Null, Reply::bulk("before"), Reply::bulk("kept")]);
    assert_eq!(call(&mut cluster.resp(old), "MGET changed added removed later"), kept);
    agree(&cluster, "MGET changed added removed later");
    assert_eq!(total(&cluster, "mirror_copies"), copies);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_copy_beside_writes_of_all_kinds_ends_with_the_same_store() {
    let mut cluster = mirror(3, &["--durability", "interval"]);
    let mut writer = cluster.resp(primary(&cluster, 0));
    let script = "for i = 1, 20000 do redis.call('SET', 'bulk' .. i, string.rep('v', 500)) end";
    assert_eq!(writer.call(&["EVAL", script, "0"]), Reply::Null);
    cluster.add(3, &[]);
    let mut round = 0;
    while cluster.resp(3).info_text("mirror_standing").as_deref() != Some("whole") {
        round += 1;
        let lines = [
            format!("RPUSH list{} {round:0200}", round % 7),
            format!("HSET hash {round} {round:0100}"),
            format!("DEL bulk{}", round * 13),
            format!("SET brief{round} v PX 20"),
            format!("APPEND bulk{} {round:02000}", round % 50),
        ];
        // The new member's seal may close no connection.
        lines.iter().for_each(|line| assert!(!matches!(call(&mut writer, line), Reply::Error(_)), "{line}"));
    }
    wait_until("it is a member", || cluster.resp(3).info("mirror_members") == 4);
    wait_until("the brief keys are gone", || call(&mut writer, "KEYS brief*") == Reply::List(Vec::new()));
    for read in ["HGETALL hash", "LRANGE list1 0 -1", "MGET bulk1 bulk13 bulk26 bulk20000"] {
        agree(&cluster, read);
    }
    wait_until("all have as many keys", || {
        (0..4).all(|node| call(&mut cluster.resp(node), "AT one DBSIZE") == call(&mut writer, "DBSIZE"))
    });
    assert_eq!(total(&cluster, "mirror_differences"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn all_members_that_die_at_once_come_back_whole_from_their_files() {
    let mut cluster = mirror(3, &["--durability", "always"]);
    let mut client = cluster.resp(0);
    let script = client.call(&["SCRIPT", "LOAD", "return 7"]);
    let Reply::Bulk(hash) = script else { panic!("{script:?}") };
    for line in ["SELECT 3", "SET gone v", "FLUSHDB", "SET kept v"] {
        assert_eq!(call(&mut client, line), Reply::ok());
    }
    cluster.end(Signal::KILL, 0..cluster.nodes.len());
    (0..3).for_each(|node| cluster.restart(node));
    settle(&cluster, 0);
    has_all_keys(&cluster, 0);
    let mut client = cluster.resp(1);
    assert_eq!(client.call(&[&b"EVALSHA"[..], &hash, b"0"]), Reply::Integer(7));
    call(&mut client, "SELECT 3");
    assert_eq!(call(&mut client, "KEYS *"), Reply::List(vec![Reply::bulk("kept")]));
    assert!(!(0..3).any(|node| cluster.log(node).contains("may be lost")));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_level_all_needs_every_member_and_wait_counts_the_followers() {
    let cluster = mirror(3, &[]);
    let [primary, follower, _] = roles(&cluster);
    let (mut client, mut strict) = (cluster.resp(primary), cluster.resp(primary));
    let mut native = cluster.native(primary, Level::All);
    call(&mut strict, "CONSISTENCY all");
    wait_until("all are in step", || call(&mut client, "WAIT 2 0") == Reply::Integer(2));
    assert_eq!(call(&mut strict, "SET k 1"), Reply::ok());
    assert_eq!(call(&mut cluster.resp(follower), "AT one GET k"), Reply::bulk("1"));
    assert!(call(&mut client, "AT quorum DURABLE SET k 2").error().contains("durab"));
    cluster.nodes[follower].signal(Signal::KILL);
    wait_until("all is refused", || {
        let mut client = cluster.resp(primary);
        client.send(&request(&["AT", "all", "GET", "k"]));
        matches!(client.next_reply(), Some(Reply::Error(_)))
    });
    assert!(call(&mut strict, "SET k 2").error().starts_with("UNAVAILABLE"));
    assert!(native.get(b"k").is_err());
    assert_eq!(call(&mut strict, "CONSISTENCY quorum"), Reply::ok());
    assert_eq!(call(&mut client, "AT linearizable GET k"), Reply::bulk("1"));
    assert_eq!(call(&mut client, "WAIT 2 0"), Reply::Integer(1));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_client_of_a_mirror_sees_a_part_of_a_long_write() {
    let cluster = mirror(3, &[]);
    crate::node::atomic_commands::assert_long_writes_are_atomic(&mut cluster.resp(0), &mut cluster.resp(1));
}
