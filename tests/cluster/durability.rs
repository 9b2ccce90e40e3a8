//! Clusters whose nodes save their values: all of them may end at once, and nothing that was acknowledged is lost.

pub(crate) mod damage;
mod full_disk;
mod memory;
mod shortage;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use annulus::client::{Client as NativeClient, ClientOptions, Operations};
use rustix::process::Signal;
use support::harness::{Client, Reply, request, wait_until};
use support::power::strace;
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::load::{judge, work_beside};
use crate::cluster::moves::{assert_full, fill, force_new_cluster, held};
use crate::cluster::nodes::{Cluster, name};

const WRITERS: usize = 9;

/// Writers at all nodes count up keys of their own until all nodes are killed; returns what each was told last.
fn count_until_killed(cluster: &mut Cluster, before: &BTreeMap<String, i64>) -> BTreeMap<String, i64> {
    let addresses: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
    let commands = |cluster: &Cluster| cluster.resp(0).info("total_commands_processed");
    let begun = commands(cluster);
    std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let key = format!("key{writer}");
                let first = before.get(&key).copied().unwrap_or_default();
                let address = addresses[writer % addresses.len()];
                scope.spawn(move || {
                    let (mut client, mut last) = (Client::connect(address), first);
                    // The last change before the nodes were killed may take effect now.
                    let mut in_doubt = 1;
                    let command = ["INCR", "SET"][writer % 2];
                    loop {
                        let next = (last + 1).to_string();
                        let asked = if command == "SET" {
                            request(&["SET", &key, &next])
                        } else {
                            request(&["INCR", &key])
                        };
                        let answered = client.try_send(&asked).then(|| client.next_reply()).flatten();
                        match answered {
                            Some(Reply::Integer(sum)) => {
                                assert!(
                                    (last + 1..=last + 1 + in_doubt).contains(&sum),
                                    "{key}: {sum}, {last}"
                                );
                                last = sum - 1;
                                in_doubt = 0;
                            }
                            Some(Reply::Simple(_)) => {}
                            // It may have been done, and is the last.
                            _ => return (key, last),
                        }
                        last += 1;
                    }
                })
            })
            .collect();
        wait_until("the load is on", || commands(cluster) > begun + 1_000);
        cluster.end(Signal::KILL, 0..cluster.nodes.len());
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    })
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cluster_that_was_killed_has_everything_that_it_acknowledged() {
    let kills = std::env::var("KILLS").map_or(2, |kills| kills.parse().expect("a number"));
    let mut longest = Duration::ZERO;
    for durability in ["always", "interval"] {
        let mut cluster = Cluster::start_with_options(3, &["--durability", durability]);
        let mut told = BTreeMap::<String, i64>::new();
        for _ in 0..kills {
            let begun = Instant::now();
            for (key, last) in &mut told {
                let mut found = None;
                wait_until("it serves again", || {
                    found = match cluster.resp(1).call(&["GET", key]) {
                        Reply::Bulk(sum) => Some(String::from_utf8(sum).unwrap().parse::<i64>().unwrap()),
                        Reply::Error(_) => None,
                        other => panic!("{durability}: {key} was {last}, and is {other:?}"),
                    };
                    found.is_some()
                });
                let sum = found.expect("it was waited for");
                assert!((*last..=*last + 1).contains(&sum), "{durability}: {key} is {sum}, and was {last}");
                *last = sum;
            }
            // What was promised before is above the clock for some seconds.
            wait_until("keys can be written", || {
                (0..3).all(|node| cluster.resp(node).call(&["SET", "any", "value"]) == Reply::ok())
            });
            longest = longest.max(begun.elapsed());
            told = count_until_killed(&mut cluster, &told);
            (0..3).for_each(|node| cluster.restart(node));
        }
        wait_until("it serves again", || cluster.resp(0).call(&["GET", "any"]) == Reply::bulk("value"));
        assert_eq!(cluster.resp(0).info("losses"), 0);
    }
    println!("all nodes killed {kills} times in each setting; written again after {longest:.1?} at most");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_returns_with_its_data_need_not_recover() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    assert_eq!(cluster.resp(0).call(&["SET", "k", "v"]), Reply::ok());
    cluster.nodes[2].end(Signal::KILL);
    assert_eq!(cluster.resp(0).call(&["SET", "missed", "v"]), Reply::ok());
    cluster.restart(2);
    wait_until("it is back", || cluster.state(2) == "active");
    for key in ["k", "missed"] {
        wait_until("it serves", || cluster.resp(2).call(&["GET", key]) == Reply::bulk("v"));
    }
    cluster.logs(2, &["loaded", "keys from"]);
    assert!(!cluster.log(2).contains("received all missing keys"), "{}", cluster.log(2));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_last_node_makes_a_new_cluster_with_what_it_has_saved() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    fill(&mut cluster.resp(0), 200, 5);
    wait_until("each node has each key", || (0..3).all(|node| held(&cluster, node) >= 200));
    cluster.end(Signal::KILL, 0..cluster.nodes.len());
    let (done, said) = force_new_cluster(&cluster, 2, &["--yes"]);
    assert!(done, "{said}");
    cluster.restart(2);
    wait_until("it serves alone", || cluster.resp(2).call(&["SET", "any", "value"]) == Reply::ok());
    assert_full(&mut cluster.resp(2), 200, 5);
    assert_eq!(cluster.resp(2).info("losses"), 1, "others may have had more");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_loss_of_power_at_all_nodes_costs_no_more_than_the_last_writes() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "interval"]);
    fill(&mut cluster.resp(0), 300, 5);
    assert_eq!(cluster.resp(1).call(&["DEL", "key:7"]), Reply::Integer(1));
    let marks: Vec<_> = (0..3).map(|node| cluster.directory.join(name(node)).join("values/whole")).collect();
    let is_whole = |mark| std::fs::read_to_string(mark).is_ok_and(|text| text.starts_with("interval "));
    for losses in 1..=2 {
        wait_until("all nodes have marked their values", || marks.iter().all(is_whole));
        cluster.end(Signal::KILL, 0..cluster.nodes.len());
        // To a node, another start of the system without an end of its commit log is a loss of power.
        for mark in &marks {
            let text = std::fs::read_to_string(mark).unwrap();
            let (rest, _) = text.trim_end().rsplit_once(' ').expect("the id of the start is last");
            std::fs::write(mark, format!("{rest} another-start")).unwrap();
        }
        (0..3).for_each(|node| cluster.restart(node));
        (0..3).for_each(|node| wait_until("it has recovered", || cluster.state(node) == "active"));
        wait_until("it serves", || cluster.resp(0).call(&["GET", "key:7"]) == Reply::Null);
        for key in (0..300).filter(|key| *key != 7) {
            let found = cluster.resp(key % 3).call(&["GET", &format!("key:{key}")]);
            assert!(matches!(found, Reply::Bulk(_)), "key:{key}: {found:?}");
        }
        assert!(cluster.resp(0).info("losses") >= losses, "the last writes may be missing");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_disk_that_hangs_costs_its_node_and_no_other() {
    let directory = Scratch::unused();
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    // Some time after the beginning, a sync does not end as long as the test runs.
    let calls = ["-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=3600000000:when=300"];
    let Some(traced) = strace(&directory, &calls) else { return };
    cluster.nodes[2].end(Signal::KILL);
    cluster.program = Some(traced);
    cluster.restart(2);
    wait_until("it is back", || cluster.state(2) == "active");
    let served = work_beside(&cluster, &[0, 1], || {
        (0..2).for_each(|node| cluster.logs(node, &["did not answer", &cluster.peers_at(2).to_string()]));
        // Each node is the proposer of some of these keys.
        for key in (0..60).map(|key| format!("beside:{key}")) {
            wait_until("the others do without it", || {
                let answers = |node| matches!(cluster.resp(node).call(&["INCR", &key]), Reply::Integer(_));
                (0..2).all(answers)
            });
        }
    });
    judge(&served.history);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn old_copies_of_a_nodes_files_are_refused_in_words() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    let directory = cluster.directory.join(name(2));
    let copies = ["running", "stopped"].map(|copy| cluster.directory.join(copy));
    let copy = |from: &Path, to: &Path| {
        let _ = std::fs::remove_dir_all(to);
        let copied = Command::new("cp").arg("-a").args([from, to]).status().expect("it runs");
        assert!(copied.success());
    };
    let stop = |cluster: &mut Cluster| {
        cluster.nodes[2].end(Signal::TERM);
    };
    let write = |cluster: &Cluster, value: &str| {
        wait_until("it serves", || cluster.resp(0).call(&["SET", "k", value]) == Reply::ok());
        wait_until("all have it", || cluster.resp(2).call(&["GET", "k"]) == Reply::bulk(value));
    };
    write(&cluster, "1");
    copy(&directory, &copies[0]);
    write(&cluster, "2");
    stop(&mut cluster);
    copy(&directory, &copies[1]);
    cluster.restart(2);
    write(&cluster, "3");
    stop(&mut cluster);
    let last = cluster.directory.join("last");
    copy(&directory, &last);
    for (from, why) in copies.iter().zip(["was copied while its node ran", "are an old copy"]) {
        for _ in 0..2 {
            copy(from, &directory);
            let mut ends = cluster.command(2, 0, &[]).stdout(Stdio::null()).spawn().expect("it starts");
            wait_until("it ends", || ends.try_wait().expect("it is our child").is_some());
            assert_eq!(ends.wait().expect("it has ended").code(), Some(2));
            assert!(
                cluster.log(2).lines().last().is_some_and(|line| line.contains(why)),
                "{}",
                cluster.log(2)
            );
        }
    }
    copy(&last, &directory);
    let adopted = annulus_command("inspect --adopt").arg(&directory).output();
    assert!(adopted.is_ok_and(|output| output.status.success()));
    cluster.restart(2);
    wait_until("it serves with its last files", || cluster.resp(2).call(&["GET", "k"]) == Reply::bulk("3"));
    assert!(!cluster.log(2).contains("received all missing keys"), "{}", cluster.log(2));
    stop(&mut cluster);
    // Without them, it gets its data from the others.
    std::fs::remove_dir_all(directory.join("values")).expect("it is there");
    cluster.restart(2);
    wait_until("it has recovered", || cluster.state(2) == "active");
    wait_until("it serves", || cluster.resp(2).call(&["GET", "k"]) == Reply::bulk("3"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_missed_a_flush_brings_nothing_back_and_keeps_what_follows() {
    // A removal waits for the disks, which other tests keep busy.
    let options = ["--durability", "interval", "--operation-timeout-ms", "8000"];
    let mut cluster = Cluster::start_with_options(3, &options);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["AT", "all", "MSET", "old", "1", "removed", "1"]), Reply::ok());
    assert_eq!(client.call(&["DEL", "removed"]), Reply::Integer(1));
    crate::cluster::moves::kill_and_wait(&mut cluster, 2, 0);
    wait_until("it is flushed", || client.call(&["FLUSHALL"]) == Reply::ok());
    assert_eq!((client.info("cells"), client.info("used_memory_dead")), (0, 0));
    assert_eq!(client.call(&["SET", "new", "2"]), Reply::ok());
    for (step, node) in [2, 0, 1, 2].into_iter().enumerate() {
        if step > 0 {
            cluster.nodes[node].end(Signal::KILL);
        }
        cluster.restart(node);
        let mut client = cluster.resp(node);
        wait_until("all serve", || client.call(&["AT", "all", "GET", "new"]) == Reply::bulk("2"));
        assert_eq!(client.info("cells"), 1);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_others_refuse_no_write_while_a_node_returns_with_its_data() {
    let mut cluster =
        Cluster::start_with_options(3, &["--durability", "interval", "--operation-timeout-ms", "20000"]);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["AT", "all", "SET", "key", "1"]), Reply::ok());
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("it takes writes again", || {
        assert_eq!(client.call(&["SET", "key", "2"]), Reply::ok());
        client.call(&["AT", "all", "SET", "other", "3"]) == Reply::ok()
    });
}

#[test]
fn durable_requests_of_both_protocols_need_nodes_that_save() {
    let cluster = Cluster::start(3);
    let options = ClientOptions { durable: true, ..ClientOptions::default() };
    let mut native = NativeClient::connect_with(cluster.nodes[1].address, options).expect("it listens");
    let mut client = cluster.resp(0);
    assert!(client.call(&["AT", "quorum", "DURABLE", "SET", "key", "0"]).error().contains("--durability"));
    assert!(native.put(b"key", b"0").is_err());
    assert_eq!(client.call(&["AT", "all", "GET", "key"]), Reply::Null);
    assert_eq!(client.call(&["CONFIG", "SET", "cluster-durability", "interval"]), Reply::ok());
    wait_until("all save", || {
        (0..3).all(|node| cluster.resp(node).info_text("durability").as_deref() == Some("interval"))
    });
    native.put(b"key", b"1").expect("it is done");
    client.send(&request(&["AT", "quorum", "DURABLE", "INCR", "key"]).repeat(3));
    assert_eq!([(); 3].map(|()| client.reply()), [2, 3, 4].map(Reply::Integer));
    assert_eq!(client.call(&["AT", "all", "DURABLE", "MSET", "one", "1", "other", "2"]), Reply::ok());
    assert_eq!(client.call(&["AT", "one", "DURABLE", "GET", "other"]), Reply::bulk("2"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_clusters_setting_holds_on_every_node_also_after_restarts() {
    let mut cluster = Cluster::start(3);
    let all_have = |cluster: &Cluster, setting: &str| {
        let has = |node| cluster.resp(node).info_text("durability").as_deref() == Some(setting);
        wait_until(setting, || (0..3).all(has));
    };
    let kill_all = |cluster: &mut Cluster| {
        cluster.end(Signal::KILL, 0..cluster.nodes.len());
        (0..3).for_each(|node| cluster.restart(node));
        (0..3).for_each(|node| _ = cluster.serves_again(node));
    };
    fill(&mut cluster.resp(0), 200, 5);
    assert_eq!(cluster.resp(1).call(&["CONFIG", "SET", "cluster-durability", "always"]), Reply::ok());
    all_have(&cluster, "always");
    let weaker = cluster.resp(2).call(&["CONFIG", "SET", "durability", "interval"]).error();
    assert!(weaker.contains("the cluster's setting is stricter"), "{weaker}");
    kill_all(&mut cluster);
    assert_full(&mut cluster.resp(2), 200, 5);
    assert_eq!(cluster.resp(0).info("losses"), 0);
    assert_eq!(cluster.resp(1).call(&["CONFIG", "SET", "cluster-durability", "none"]), Reply::ok());
    all_have(&cluster, "none");
    kill_all(&mut cluster);
    wait_until("it serves", || cluster.resp(0).call(&["GET", "key:1"]) == Reply::Null);
    assert_eq!(cluster.resp(0).info("losses"), 1);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_whose_files_were_set_back_in_place_recovers() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    let files =
        ["acknowledged", "log-00000001"].map(|it| cluster.directory.join(name(2)).join("values").join(it));
    assert_eq!(cluster.resp(0).call(&["AT", "all", "MSET", "changed", "old", "removed", "old"]), Reply::ok());
    let earlier = files.map(|file| (std::fs::read(&file).expect("it is there"), file));
    assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", "changed", "new"]), Reply::ok());
    assert_eq!(cluster.resp(0).call(&["DEL", "removed"]), Reply::Integer(1));
    // Nothing shows that the others have learned the position, which is sent once a second.
    let later = cluster.resp(2).info("uptime_in_seconds") + 4;
    wait_until("some seconds have passed", || cluster.resp(2).info("uptime_in_seconds") >= later);
    cluster.nodes[2].end(Signal::KILL);
    earlier.iter().for_each(|(bytes, file)| std::fs::write(file, bytes).expect("there is space"));
    cluster.restart(2);
    cluster.logs(2, &["were set back"]);
    wait_until("it has recovered", || cluster.state(2) == "active");
    let found = cluster.resp(2).call(&["AT", "one", "MGET", "changed", "removed"]);
    assert_eq!(
        (found, cluster.resp(2).info("losses")),
        (Reply::List(vec![Reply::bulk("new"), Reply::Null]), 0)
    );
}

/// Kills a node and damages the beginning of its log.
fn damage(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].end(Signal::KILL);
    let log = cluster.directory.join(name(node)).join("values/log-00000001");
    let mut bytes = std::fs::read(&log).expect("it is there");
    bytes[530] ^= 1;
    std::fs::write(&log, bytes).expect("there is space");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_with_damaged_files_recovers_from_the_others() {
    let mut cluster = Cluster::start_with_options(3, &["--durability", "always"]);
    for key in ["first", "second", "removed"] {
        assert_eq!(cluster.resp(0).call(&["AT", "all", "SET", key, "value"]), Reply::ok());
    }
    damage(&mut cluster, 2);
    wait_until("it is removed", || matches!(cluster.resp(0).call(&["DEL", "removed"]), Reply::Integer(_)));
    cluster.restart(2);
    cluster.logs(2, &["log-00000001 is damaged at byte 512", "recovering all values"]);
    wait_until("it has recovered", || cluster.state(2) == "active");
    let expected = Reply::List(vec![Reply::bulk("value"), Reply::bulk("value"), Reply::Null]);
    assert_eq!(cluster.resp(2).call(&["AT", "one", "MGET", "first", "second", "removed"]), expected);
    assert_eq!(cluster.resp(0).info("losses"), 0);
}

#[test]
fn the_only_replica_goes_on_with_damaged_files_if_the_loss_is_accepted() {
    let mut cluster = Cluster::start_with_options(1, &["--durability", "always", "--accept-loss"]);
    // There are no nodes for these replicas.
    assert_eq!(cluster.resp(0).call(&["CONFIG", "SET", "cluster-replication-factor", "3"]), Reply::ok());
    for key in ["first", "second", "third"] {
        assert_eq!(cluster.resp(0).call(&["SET", key, "value"]), Reply::ok());
    }
    damage(&mut cluster, 0);
    cluster.restart(0);
    cluster.logs(0, &["keys that can be read"]);
    wait_until("it serves", || cluster.resp(0).call(&["GET", "third"]) == Reply::bulk("value"));
    assert_eq!(cluster.resp(0).info("losses"), 1);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_whose_sync_has_failed_stops_and_recovers_the_last_writes() {
    let directory = Scratch::unused();
    let mut cluster = Cluster::start_with_options(3, &["--durability", "interval"]);
    // The second sync of that file by one thread fails.
    let log = cluster.directory.join(name(2)).join("values/log-00000002");
    let calls = [
        "-P",
        log.to_str().expect("text"),
        "-e",
        "trace=fdatasync",
        "-e",
        "inject=fdatasync:error=EIO:when=2",
    ];
    let Some(traced) = strace(&directory, &calls) else { return };
    cluster.nodes[2].end(Signal::KILL);
    cluster.program = Some(traced);
    cluster.restart(2);
    wait_until("it stops", || {
        cluster.resp(0).call(&["AT", "quorum", "DURABLE", "SET", "key", "value"]);
        cluster.nodes[2].child.try_wait().expect("it is a child").is_some()
    });
    cluster.logs(2, &["cannot save values, so this node stops", "a sync has failed"]);
    cluster.program = None;
    cluster.restart(2);
    cluster.logs(2, &["may be missing: recovering them"]);
    wait_until("it has recovered", || cluster.state(2) == "active");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_wait_for_slow_disks_is_shown_as_a_stage_of_its_own() {
    let directory = Scratch::unused();
    let calls = ["--seccomp-bpf", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=50000"];
    let Some(traced) = strace(&directory, &calls) else { return };
    let cluster =
        Cluster::start_program(3, &traced, &["--durability", "always", "--operation-timeout-ms", "8000"]);
    let mut client = cluster.resp(0);
    (0..5).for_each(|key| assert_eq!(client.call(&["AT", "all", "SET", &key.to_string(), "1"]), Reply::ok()));
    let stages = client.info_text("levelstat_set_all").expect("there were requests");
    let disk_us =
        stages.split(',').find_map(|field| field.strip_prefix("disk_p50_usec=")?.parse::<f64>().ok());
    assert!(disk_us.is_some_and(|us| us > 25_000.0), "{stages}");
    let slow = format!("{:?}", client.call(&["SLOWLOG", "GET"]));
    assert!(slow.contains("... (disk: "), "{slow}");
    drop(cluster);
}
