//! What a cluster keeps of what has expired or was removed, and what it refuses when its memory is full.

use rustix::process::Signal;
use support::harness::{Client, Reply, request, wait_for_count, wait_until};

use crate::cluster::nodes::Cluster;

/// Bytes of a value.
const VALUE_BYTES: usize = 500;

/// Sets names with such values that expire after a while, until one is refused; returns how many were set, and the
/// refusal.
fn fill(client: &mut Client, prefix: &str, count: usize, lives_ms: &str) -> (usize, Option<Reply>) {
    let value = "v".repeat(VALUE_BYTES);
    for key in 0..count {
        let name = format!("{prefix}:{key:07}");
        let reply = client.call(&["SET", &name, &value, "PX", lives_ms]);
        if reply != Reply::ok() {
            return (key, Some(reply));
        }
    }
    (count, None)
}

/// The number of cells with a value. It follows from two counts, which are read again if a collection changes them.
fn values(cluster: &Cluster, node: usize) -> u64 {
    let mut client = cluster.resp(node);
    let mut read = || (client.info("cells"), client.info("dead_cells"));
    let mut counts = read();
    wait_until("the counts stand still", || {
        let again = read();
        std::mem::replace(&mut counts, again) == again
    });
    counts.0 - counts.1
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn expired_values_make_room_for_new_ones_and_are_listed_nowhere() {
    let mut cluster = Cluster::start_with_options(3, &["--memory-max", "16MiB"]);
    let mut client = cluster.resp(0);
    // More than fits.
    for round in 0..20 {
        wait_until("what has expired makes room", || {
            fill(&mut client, &format!("brief{round:02}"), 2_000, "1000").1.is_none()
        });
    }
    wait_until("all have expired and their values are free", || {
        (0..3).all(|node| values(&cluster, node) == 0)
    });
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(0));
    assert_eq!(client.call(&["RANDOMKEY"]), Reply::Null);
    assert_eq!(client.call(&["KEYS", "*"]), Reply::List(vec![]));
    for node in 0..3 {
        let mut client = cluster.resp(node);
        assert_eq!(client.info("used_memory_values"), 0, "node {node}");
        assert!(client.info("used_memory_dead") <= 40_000 * (64 + 15), "node {node}");
    }
    assert_eq!(fill(&mut client, "new", 2_000, "600000"), (2_000, None));
    // Those that live are listed among all the dead ones, and a node that begins anew gets what the others have.
    let keys = |client: &mut Client| match client.call(&["KEYS", "*"]) {
        Reply::List(keys) => keys.len(),
        other => panic!("{other:?}"),
    };
    wait_until("all that live are counted", || client.call(&["DBSIZE"]) == Reply::Integer(2_000));
    wait_until("and told", || client.info_text("db0").is_some_and(|told| told.starts_with("keys=2000")));
    assert_eq!(keys(&mut client), 2_000);
    wait_until("all replicas have them", || (0..3).all(|node| values(&cluster, node) == 2_000));
    cluster.nodes[2].end(Signal::KILL);
    cluster.restart(2);
    wait_until("it has recovered", || cluster.state(2) == "active");
    assert_eq!(values(&cluster, 2), 2_000);
    assert_eq!(keys(&mut cluster.resp(2)), 2_000);
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    // The last replica of a key may be late.
    wait_until("no replica has any", || client.call(&["DBSIZE"]) == Reply::Integer(0));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn tombstones_of_removed_and_expired_keys_are_dropped() {
    let cluster = Cluster::start_with_options(3, &["--anti-entropy-interval", "1"]);
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "brief", 2_000, "100"), (2_000, None));
    assert_eq!(fill(&mut client, "removed", 2_000, "600000"), (2_000, None));
    assert_eq!(fill(&mut client, "kept", 100, "600000"), (100, None));
    for key in 0..2_000 {
        assert_eq!(client.call(&["DEL", &format!("removed:{key:07}")]), Reply::Integer(1));
    }
    wait_until("no replica has a dead cell", || {
        (0..3)
            .all(|node| cluster.resp(node).info("cells") == 100 && cluster.resp(node).info("dead_cells") == 0)
    });
    for node in 0..3 {
        let mut client = cluster.resp(node);
        assert_eq!(client.info("used_memory_dead"), 0, "node {node}");
        assert_eq!(client.call(&["EXISTS", "removed:0000007", "brief:0000007"]), Reply::Integer(0));
        assert_eq!(client.call(&["AT", "linearizable", "GET", "removed:0000007"]), Reply::Null);
        assert_eq!(client.call(&["SETNX", &format!("removed:{node:07}"), "new"]), Reply::Integer(1));
        assert_eq!(client.call(&["GET", &format!("removed:{node:07}")]), Reply::bulk("new"));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_a_paused_node_missed_is_repaired_without_a_read() {
    let cluster = Cluster::start_with_options(3, &["--anti-entropy-interval", "1"]);
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "old", 500, "600000"), (500, None));
    cluster.nodes[2].signal(Signal::STOP);
    wait_until("the others write without it", || client.call(&["SET", "first", "1"]) == Reply::ok());
    assert_eq!(fill(&mut client, "missed", 2_000, "600000"), (2_000, None));
    for key in 0..500 {
        let name = format!("old:{key:07}");
        wait_until("it is removed", || matches!(client.call(&["DEL", &name]), Reply::Integer(_)));
    }
    cluster.nodes[2].signal(Signal::CONT);
    // On a busy machine the repair gets only 3% of a thread's time.
    wait_for_count("it is repaired", 2_000, || cluster.resp(2).info("cells"));
    wait_until("it has all that was written, and nothing that was removed", || {
        (0..3).all(|node| {
            cluster.resp(node).info("cells") == 2_001 && cluster.resp(node).info("dead_cells") == 0
        })
    });
}

#[test]
fn a_flush_removes_what_has_expired_and_was_not_freed_yet() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "brief", 300, "1"), (300, None));
    wait_until("the last has expired", || client.call(&["EXISTS", "brief:0000299"]) == Reply::Integer(0));
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    // The last replica of a key may be late.
    wait_until("no replica has any", || client.call(&["DBSIZE"]) == Reply::Integer(0));
}

/// What a request is refused with.
fn refusal(client: &mut Client, words: &[&str]) -> String {
    client.call(words).error()
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn changes_that_need_memory_are_refused_at_once_when_there_is_none() {
    let cluster = Cluster::start_with_options(3, &["--memory-max", "16MiB"]);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["SET", "counter", "41"]), Reply::ok());
    let (set, refused) = fill(&mut client, "full", 100_000, "600000");
    assert!(set > 10_000, "{set} {refused:?}");
    // What is left takes small values until that is full too.
    let mut key = 0;
    wait_until("no small value fits any more", || {
        // Where a table has to grow, less fits than elsewhere.
        (0..500).all(|_| {
            key += 1;
            matches!(client.call(&["SET", &format!("small:{key}"), "v"]), Reply::Error(_))
        })
    });
    let value = "v".repeat(VALUE_BYTES);
    let before = cluster.resp(0).info("rounds_lost");
    for node in 0..3 {
        let mut client = cluster.resp(node);
        for number in 0..20 {
            let name = format!("none:{node}:{number}");
            for words in [
                &["INCR", &name][..],
                &["SETNX", &name, &value],
                &["SET", &name, &value, "NX"],
                &["APPEND", "full:0000001", &value],
            ] {
                let text = refusal(&mut client, words);
                assert!(text.starts_with("OOM ") && text.contains("--memory-max"), "{words:?}: {text}");
            }
            assert_eq!(client.call(&["EXISTS", &name]), Reply::Integer(0), "nothing was applied");
        }
        assert_eq!(client.call(&["STRLEN", "full:0000001"]), Reply::Integer(VALUE_BYTES as i64));
        // What needs no more memory goes on.
        assert_eq!(client.call(&["INCR", "counter"]), Reply::Integer(42 + node as i64));
    }
    let lost = cluster.resp(0).info("rounds_lost") - before;
    assert!(lost < 10, "{lost} rounds were asked for and lost");
    assert_eq!(client.call(&["DEL", "full:0000001"]), Reply::Integer(1));
}

/// A change that changes nothing leaves its promises to the next one, which may need memory that only some have.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn where_only_some_replicas_have_memory_changes_are_refused_at_once_too() {
    let cluster = Cluster::start_with_options(3, &["--memory-max", "16MiB"]);
    let mut client = cluster.resp(0);
    let value = "v".repeat(20 * VALUE_BYTES);
    wait_until("all replicas are full", || {
        let mut full =
            |key: u32| matches!(client.call(&["SET", &format!("full:{key}"), &value]), Reply::Error(_));
        (0..3_000).filter(|key| full(*key)).count() > 1_000
    });
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "64mb"]), Reply::ok());
    for node in 0..3 {
        let mut client = cluster.resp(node);
        for number in 0..20 {
            let name = format!("none:{node}:{number}");
            for words in [&["SETNX", &name, &value][..], &["APPEND", &name, &value]] {
                assert_eq!(client.call(&["DEL", &name]), Reply::Integer(0));
                let text = refusal(&mut client, words);
                assert!(text.starts_with("OOM "), "{} after DEL: {text}", words[0]);
            }
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn names_that_never_repeat_are_refused_when_dead_cells_are_at_their_limit_and_removals_go_on() {
    // Dead cells are kept for longer than an operation can take, so none is collected during the test.
    let options = ["--memory-max", "64MiB", "--dead-max", "1MiB", "--operation-timeout-ms", "60000"];
    let cluster = Cluster::start_with_options(3, &options);
    let mut client = cluster.resp(0);
    // Long names: few come to the limit.
    let (mut round, long) = (0, "x".repeat(180));
    let names_it = |text: &str| text.starts_with("OOM ") && text.contains("--dead-max");
    let told = |reply: &Reply| matches!(reply, Reply::Error(text) if names_it(text));
    wait_until("what expired comes to the limit, and new names are refused", || {
        let (_, refused) = fill(&mut client, &format!("round{round}{long}"), 1_000, "1");
        round += 1;
        refused.is_some_and(|reply| told(&reply))
    });
    cluster.logs(0, &["dead cells", "--dead-max"]);
    let mut name = 0;
    for words in [&["INCR"][..], &["AT", "quorum", "DEL"]] {
        wait_until("all replicas are at the limit", || {
            name += 1;
            told(&client.call(&[words, &[&format!("never there:{name}")]].concat()))
        });
    }
    // What is there is overwritten, dead or not, and removed.
    let name_there = format!("round0{long}:0000001");
    assert_eq!(client.call(&["SET", &name_there, "again"]), Reply::ok());
    assert_eq!(client.call(&["DEL", &name_there]), Reply::Integer(1));
    for node in 0..3 {
        let mut client = cluster.resp(node);
        assert_eq!(client.info("maxmemory_dead"), 1 << 20);
        // What has not expired yet has its place there.
        let dead = client.info("used_memory_dead") + client.info("reserved_memory_dead");
        assert!((900 << 10..=2 << 20).contains(&dead), "node {node}: {dead}");
        assert_eq!(client.call(&["CONFIG", "SET", "maxmemory-dead", "16mb"]), Reply::ok());
    }
    wait_until("there is room again", || {
        name += 1;
        client.call(&["INCR", &format!("never there:{name}")]) == Reply::Integer(1)
    });
}

/// Removes keys that were set to come to the limit of dead cells; returns how many, and how many sets were refused.
pub(crate) fn come_and_go(client: &mut Client, round: usize) -> usize {
    let long = "x".repeat(180);
    let mut send = |command: &str, value: &[&str]| {
        for key in 0..500 {
            client.send(&request(&[&[command, &format!("round{round}{long}:{key:07}")], value].concat()));
        }
        (0..500).map(|_| client.reply()).collect::<Vec<_>>()
    };
    let refused = send("SET", &["v"]).into_iter().filter(|reply| *reply != Reply::ok()).count();
    assert!(send("DEL", &[]).iter().all(|reply| matches!(reply, Reply::Integer(_) | Reply::Error(_))));
    refused
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn dead_cells_stay_bounded_while_a_node_is_away_and_no_removed_key_returns_with_it() {
    let options = ["--memory-max", "64MiB", "--dead-max", "1MiB", "--anti-entropy-interval", "1"];
    let cluster = Cluster::start_with_options(3, &options);
    let mut client = cluster.resp(0);
    assert_eq!(fill(&mut client, "removed", 1_000, "600000"), (1_000, None));
    wait_until("all replicas have them", || (0..3).all(|node| values(&cluster, node) == 1_000));
    cluster.nodes[2].signal(Signal::STOP);
    wait_until("it is dead", || cluster.described(0, 2).get("liveness") == "dead");
    for key in 0..1_000 {
        assert_eq!(client.call(&["DEL", &format!("removed:{key:07}")]), Reply::Integer(1));
    }
    let mut round = 0;
    wait_until("dead cells come near their limit, and the node is revoked", || {
        round += 1;
        come_and_go(&mut client, round);
        cluster.described(0, 2).get("state") == "revoked"
    });
    cluster.logs(0, &["WARN", "the data of a dead node was given up", "n3"]);
    assert_eq!(client.info("nodes_revoked"), 1);
    // Three times as many as would fit.
    for _ in 0..20 {
        round += 1;
        wait_until("there is room again", || come_and_go(&mut client, round) == 0);
        // Keys are admitted up to the limit, and the removal of those 500 is not refused.
        let dead = client.info("used_memory_dead");
        assert!(dead <= (1 << 20) + 500 * 256, "{dead}");
    }
    wait_until("the others have dropped all dead cells", || {
        (0..2).all(|node| cluster.resp(node).info("cells") == 0)
    });
    cluster.nodes[2].signal(Signal::CONT);
    wait_until("it has recovered", || (0..3).all(|node| cluster.described(node, 2).get("state") == "active"));
    assert_eq!(client.info("losses"), 0);
    for node in 0..3 {
        let mut client = cluster.resp(node);
        for level in ["one", "quorum", "all"] {
            assert_eq!(
                client.call(&["AT", level, "EXISTS", "removed:0000007"]),
                Reply::Integer(0),
                "{level}"
            );
        }
        assert_eq!(client.info("cells"), 0, "node {node}");
    }
}

#[test]
fn a_full_cluster_removes_a_key_although_the_write_behind_the_removal_is_refused() {
    let cluster = Cluster::start_with_options(3, &["--memory-max", "64MiB"]);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["AT", "ALL", "SET", "key", "short"]), Reply::ok());
    for key in 0..20 {
        assert_eq!(
            client.call(&["AT", "ALL", "SET", &format!("long:{key}"), &"v".repeat(1 << 20)]),
            Reply::ok()
        );
    }
    (0..3).for_each(|node| {
        assert_eq!(cluster.resp(node).call(&["CONFIG", "SET", "maxmemory", "16MiB"]), Reply::ok());
    });
    // A write that was sent twice to a late replica ends as unknown, even if both copies are refused.
    wait_until("the cluster is full", || client.call(&["SET", "other", "v"]).error().starts_with("OOM"));
    let mut removed = 1;
    wait_until("the write is refused", || {
        client.send(&[request(&["DEL", "key"]), request(&["SET", "key", &"v".repeat(2000)])].concat());
        assert_eq!(client.reply(), Reply::Integer(std::mem::take(&mut removed)));
        client.reply().error().starts_with("OOM")
    });
}

#[test]
fn the_first_changes_do_not_wait_for_the_table_of_promises_to_be_filled() {
    let cluster = Cluster::start(3);
    let mut client = cluster.resp(0);
    assert_eq!(client.call(&["AT", "ALL", "SET", "key", "0"]), Reply::ok());
    let resident = || [0, 1, 2].map(|node| cluster.nodes[node].resident_bytes());
    let before = resident();
    assert_eq!(client.call(&["INCR", "key"]), Reply::Integer(1));
    // The table has 7 MiB, and two of the nodes have promised by now.
    let grown = resident().into_iter().zip(before).filter(|(now, before)| *now > before + (6 << 20));
    assert!(grown.count() < 2, "from {before:?} to {:?} bytes", resident());
}
