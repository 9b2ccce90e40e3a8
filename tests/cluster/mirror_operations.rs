//! What clients and operators are told about a mirror, and the commands that change its primary and its members.

use std::process::{Command, Stdio};

use annulus::client::{ClusterClient, Operations};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};

use crate::cli::annulus;
use crate::cluster::moves::{assert_full, fill, kill_and_wait};
use crate::cluster::nodes::{Cluster, joining, name};
use crate::cluster::operating::{exits, get, problems, status};

pub(super) const KEYS: usize = 200;

/// A mirror that has settled, with keys.
pub(super) fn mirror(count: usize, more: &[&str]) -> Cluster {
    let cluster = Cluster::start_with_options(count, &[&["--layout", "mirror"], more].concat());
    settle(&cluster, 0);
    fill(&mut cluster.resp(primary(&cluster, 0)), KEYS, 10);
    cluster
}

#[track_caller]
pub(super) fn settle(cluster: &Cluster, node: usize) {
    exits(cluster, node, "wait --timeout 30", 0);
}

/// The primary as a node knows it, once there is one.
pub(super) fn primary(cluster: &Cluster, node: usize) -> usize {
    let mut found = None;
    wait_until("there is a primary", || {
        let primary = cluster.resp(node).info_text("mirror_primary");
        found = (0..cluster.nodes.len()).find(|node| Some(name(*node)) == primary);
        found.is_some()
    });
    found.unwrap()
}

/// The primary of three nodes, and the two others.
pub(super) fn roles(cluster: &Cluster) -> [usize; 3] {
    let primary = primary(cluster, 0);
    [0, 1, 2].map(|after| (primary + after) % 3)
}

#[track_caller]
pub(super) fn has_all_keys(cluster: &Cluster, node: usize) {
    assert_full(&mut cluster.resp(primary(cluster, node)), KEYS, 10);
}

/// The exit code and the errors of a node that must not start.
pub(super) fn refusal(command: &mut Command) -> (Option<i32>, String) {
    // A node that starts after all ends with this test, which holds its standard input.
    let command = command.arg("--stop-at-eof").stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    wait_until("the node is refused", || child.try_wait().unwrap().is_some());
    let output = child.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn every_node_is_one_server_for_redis_clients_and_refuses_the_commands_of_a_ring() {
    let cluster = mirror(3, &[]);
    for node in 0..3 {
        let mut client = cluster.resp(node);
        let fields = ["redis_mode", "cluster_enabled", "role", "layout"];
        assert_eq!(
            fields.map(|field| client.info_text(field).unwrap()),
            ["standalone", "0", "master", "mirror"]
        );
        let Reply::List(hello) = client.call(&["HELLO", "2"]) else { panic!("HELLO is refused") };
        assert!(hello.contains(&Reply::bulk("standalone")), "{hello:?}");
        for word in ["SLOTS", "SHARDS", "NODES", "INFO", "MYID"] {
            assert!(client.call(&["CLUSTER", word]).error().contains("cluster support disabled"));
        }
    }
    let lines =
        ["pause", "resume", "cancel", "rebalance", "ring", "explain k", "weight n1 7", "zone n1 west"];
    for line in lines.into_iter().chain(["plan leave n1", "settings replication-factor 2"]) {
        assert!(exits(&cluster, 1, line, 1).contains("this cluster is a mirror"), "{line}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_status_the_routes_and_the_metrics_name_the_primary_and_what_is_missing() {
    let mut cluster = mirror(3, &["--http-listen", "127.0.0.1:0"]);
    let [first, second, third] = roles(&cluster);
    let passes = |cluster: &Cluster, node, path| get(cluster, node, path).status == 200;
    assert_eq!([first, second, third].map(|node| passes(&cluster, node, "/primaryz")), [true, false, false]);
    assert!((0..3).all(|node| passes(&cluster, node, "/readyz")));
    let shown = status(&cluster, second);
    assert_eq!((&shown["layout"], &shown["mirror"]["primary"]), (&"mirror".into(), &name(first).into()));
    assert_eq!(problems(&shown["health"]), [""; 0]);
    assert!(
        shown["nodes"][third]["lag_ms"].is_u64() && shown["nodes"][third]["member"]["standing"] == "whole"
    );
    let words = exits(&cluster, third, "status --check", 0);
    assert!(
        words.contains(&format!("mirror with primary {}", name(first))) && words.contains("follower"),
        "{words}"
    );
    let metrics = get(&cluster, first, "/metrics").body;
    assert!(metrics.contains("annulus_mirror_follower_lag_seconds{") && !metrics.contains("annulus_ring_"));
    for text in [include_str!("../../docs/reference/metrics.md"), include_str!("../../deploy/alerts.yml")] {
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        for name in words.filter(|it| it.starts_with("annulus_mirror_") && !it.ends_with('_')) {
            assert!(metrics.lines().any(|line| line.starts_with(name)), "{name} is missing: {metrics}");
        }
    }
    assert_eq!(get(&cluster, second, "/key?key=key:1").body.matches("\"answers\": true").count(), 3);
    exits(&cluster, second, &format!("ok-to-stop {}", name(first)), 0);
    exits(&cluster, second, "ok-to-stop n1 n2", 3);
    assert!(!cluster.log(first).contains("do not reach each other"), "only the workers of a ring have links");

    kill_and_wait(&mut cluster, first, second);
    wait_until("another one is the primary", || {
        [second, third].iter().any(|it| passes(&cluster, *it, "/primaryz"))
    });
    wait_until("only the death is a problem", || {
        problems(&status(&cluster, second)["health"]) == ["node_dead"]
    });
    assert!(exits(&cluster, second, &format!("ok-to-stop {}", name(third)), 3).contains("no majority"));
    exits(&cluster, second, "wait --timeout 1", 3);
    let last = primary(&cluster, second);
    let left = second + third - last;
    kill_and_wait(&mut cluster, last, left);
    assert!(problems(&status(&cluster, left)["health"]).contains(&"no_primary"));
    assert!(!passes(&cluster, left, "/readyz") && !passes(&cluster, left, "/primaryz"));
}

#[test]
fn a_node_of_the_other_layout_is_refused_and_one_without_a_layout_adopts_it() {
    let (ring, mut cluster) =
        (Cluster::start_with_options(1, &["--http-listen", "127.0.0.1:0"]), mirror(1, &[]));
    for (seed, given, found) in [(&ring, "mirror", "ring"), (&cluster, "ring", "mirror")] {
        let (code, said) =
            refusal(joining(seed.peer(0), &seed.directory.join("n2")).args(["--layout", given]));
        assert!(code != Some(0) && said.contains(&format!("it is a {found}, and this node has")), "{said}");
        assert_eq!(seed.resp(0).info("nodes"), 1);
    }
    assert!(exits(&ring, 0, "switch-over", 1).contains("this cluster is a ring"));
    assert_eq!(get(&ring, 0, "/primaryz").status, 200);
    let (seed, directory) = (cluster.peer(0), cluster.directory.join("n2"));
    cluster.nodes.push(Process::spawn(joining(seed, &directory).stderr(Stdio::null())));
    exits(&cluster, 0, "wait n2 --timeout 30", 0);
    assert_eq!(problems(&status(&cluster, 1)["health"]), ["members_even"]);
    cluster.nodes[1].end(Signal::TERM);
    let (code, said) = refusal(joining(seed, &directory).args(["--layout", "ring"]));
    assert!(code != Some(0) && said.contains("are of a mirror"), "{said}");
}

#[test]
fn options_that_do_not_fit_a_mirror_are_refused() {
    for (line, words) in [
        ("node --layout mirror", "--layout is for a node of a cluster"),
        ("node --id n1 --layout mirror --replication-factor 3", "--replication-factor has no meaning"),
        ("node --id n1 --layout mirror --bootstrap-expect 3 --replication-factor 2", "has no meaning"),
        ("node --id n1 --layout mirror --virtual-nodes 8", "--virtual-nodes has no meaning"),
        ("node --id n1 --layout mirror --anti-entropy-interval 8", "--anti-entropy-interval has no meaning"),
        ("node --id n1 --layout mirror --bootstrap-expect 6", "at most 5 members"),
        ("local --layout mirror --replication-factor 3", "--replication-factor has no meaning"),
        ("local --layout mirror --nodes 6", "at most 5 members"),
    ] {
        let output = annulus(&line.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && said.contains(words), "{line}: {said}");
    }
}

#[test]
fn a_replication_factor_may_repeat_the_number_of_members() {
    let cluster = mirror(5, &["--replication-factor", "5"]);
    has_all_keys(&cluster, 4);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_switch_over_is_reported_when_the_next_primary_serves() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    assert!(exits(&cluster, second, &format!("switch-over {}", name(first)), 0).contains("already"));
    for (asked, heir) in [(first, second), (first, third), (first, first)] {
        exits(&cluster, asked, &format!("switch-over {}", name(heir)), 0);
        assert_eq!(cluster.resp(heir).info("mirror_is_primary"), 1);
        settle(&cluster, heir);
    }
    kill_and_wait(&mut cluster, third, first);
    assert!(
        exits(&cluster, first, &format!("switch-over {}", name(third)), 1).contains("nothing was changed")
    );
    assert!(exits(&cluster, first, "switch-over n9", 1).contains("no node is called n9"));
    assert!(
        exits(&cluster, first, "switch-over", 0).starts_with(&format!("{} is the primary", name(second)))
    );
    has_all_keys(&cluster, second);
}

#[test]
fn a_switch_over_waits_for_departures_and_for_the_followers_of_a_new_primary() {
    let cluster = mirror(5, &[]);
    let first = primary(&cluster, 0);
    let [second, third, fourth, fifth] = [1, 2, 3, 4].map(|after| (first + after) % 5);
    exits(&cluster, second, &format!("leave {} {}", name(fourth), name(fifth)), 0);
    for heir in [second, third, first] {
        exits(&cluster, second, &format!("switch-over {}", name(heir)), 0);
        assert_eq!(cluster.resp(heir).info("mirror_is_primary"), 1);
    }
    has_all_keys(&cluster, first);
}

#[test]
fn members_leave_down_to_one_without_taking_a_needed_vote() {
    let mut cluster = mirror(3, &[]);
    let mut left = vec![0, 1, 2];
    for goes_first in [true, false] {
        // Of two nodes only the leader votes.
        let leaving = if goes_first { primary(&cluster, 0) } else { cluster.leader(left[0]).unwrap() };
        left.retain(|node| *node != leaving);
        exits(&cluster, leaving, &format!("leave {} --wait --timeout 30", name(leaving)), 0);
        assert_eq!(cluster.nodes[leaving].exit().0, Some(0));
        cluster.logs(leaving, &["this node has left its cluster"]);
        settle(&cluster, left[0]);
        has_all_keys(&cluster, left[0]);
    }
    exits(&cluster, left[0], "settings drift-max-ms 400", 0);
    assert!(
        exits(&cluster, left[0], &format!("leave {}", name(left[0])), 1).contains("no node would be left")
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_dead_member_is_replaced_or_removed_and_no_other_leaves_meanwhile() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    assert!(exits(&cluster, first, &format!("remove {}", name(third)), 1).contains("is not dead"));
    kill_and_wait(&mut cluster, first, second);
    std::fs::remove_dir_all(cluster.directory.join(name(first))).unwrap();
    let replaces =
        ["--join", &cluster.peer(second).to_string(), "--replace", "--confirm-stopped", &name(first)];
    cluster.nodes[first] = cluster.start_node(first, 0, &replaces);
    settle(&cluster, second);
    assert_eq!(cluster.resp(first).info("cells"), KEYS as u64);

    kill_and_wait(&mut cluster, third, first);
    wait_until("all know", || cluster.described(second, third).get("liveness") == "dead");
    wait_until("it serves", || problems(&status(&cluster, first)["health"]) == ["node_dead"]);
    assert!(exits(&cluster, first, &format!("leave {}", name(second)), 1).contains("no majority"));
    exits(&cluster, first, &format!("remove {} --wait --timeout 30", name(third)), 0);
    settle(&cluster, first);
    has_all_keys(&cluster, first);
    assert_eq!(cluster.resp(first).info("losses"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn dead_members_are_removed_by_themselves_down_to_three() {
    let mut cluster = mirror(4, &["--remove-dead-after", "1"]);
    cluster.nodes[3].signal(Signal::KILL);
    wait_until("it is removed", || cluster.resp(0).info("nodes") == 3);
    settle(&cluster, 0);
    kill_and_wait(&mut cluster, 2, 0);
    assert!(exits(&cluster, 0, "wait --timeout 4", 3).contains("n3 is unreachable"));
    has_all_keys(&cluster, 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_that_waits_for_a_dead_member_goes_on_when_its_loss_is_accepted() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    wait_until("all have the keys", || cluster.resp(third).info("cells") == KEYS as u64);
    for node in [first, second] {
        cluster.nodes[node].signal(Signal::STOP);
    }
    kill_and_wait(&mut cluster, first, third);
    kill_and_wait(&mut cluster, second, third);
    let (target, file) = (cluster.nodes[third].address.to_string(), cluster.directory.join("rescued"));
    let rescued = annulus(&["backup", file.to_str().unwrap(), "--accept-loss", "--target", &target]);
    assert!(rescued.stdout.starts_with(format!("{KEYS} keys").as_bytes()), "{rescued:?}");
    cluster.restart(second);
    wait_until("it has joined", || cluster.state(second) == "recovering");
    wait_until("all know", || cluster.described(second, first).get("liveness") == "dead");
    assert!(problems(&status(&cluster, third)["health"]).contains(&"no_primary"));
    let line = format!("recover --accept-loss --confirm-stopped {}", name(first));
    exits(&cluster, third, &line, 0);
    exits(&cluster, third, &format!("wait {} {} --timeout 30", name(second), name(third)), 0);
    has_all_keys(&cluster, third);
    assert_eq!(cluster.resp(third).info("losses"), 1);
    assert!(exits(&cluster, third, &line, 1).contains("the primary lives"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_sixth_node_is_a_spare_that_does_not_vote_and_takes_a_seat_that_is_free() {
    let mut cluster = Cluster::start_with_options(5, &["--layout", "mirror"]);
    cluster.add(5, &[]);
    exits(&cluster, 5, "wait --timeout 30", 0);
    let spare = status(&cluster, 0)["nodes"][5].clone();
    assert_eq!((&spare["role"], &spare["votes"]), (&"spare".into(), &false.into()));
    exits(&cluster, 0, "ok-to-stop n1 n2 n6", 0);
    exits(&cluster, 0, "ok-to-stop n1 n2 n3", 3);
    exits(&cluster, 0, "leave n1 n2 n3 --wait --timeout 60", 0);
    (0..3).for_each(|node| assert_eq!(cluster.nodes[node].exit().0, Some(0)));
    wait_until("three members vote", || {
        let shown = status(&cluster, 5);
        problems(&shown["health"]).is_empty() && (0..3).all(|node| shown["nodes"][node]["votes"] == true)
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_directory_of_one_member_is_restored_or_becomes_a_new_mirror() {
    let mut cluster = mirror(3, &["--durability", "interval"]);
    let [first, second, _] = roles(&cluster);
    cluster.end(Signal::KILL, 0..cluster.nodes.len());
    let [own, other] = [first, second].map(|node| cluster.directory.join(name(node)).display().to_string());
    let empty = Process::start(&[]);
    let target = empty.address.to_string();
    let merged = annulus(&["restore", &own, &other, "--target", &target]);
    assert!(String::from_utf8_lossy(&merged.stderr).contains("cannot be merged"), "{merged:?}");
    let restored = annulus(&["restore", &own, "--target", &target]);
    assert!(restored.status.success(), "{restored:?}");
    assert_full(&mut Client::connect(empty.address), KEYS, 10);
    assert!(
        annulus(&["cluster", "recover", "--force-new-cluster", "--yes", "--data-dir", &own]).status.success()
    );
    cluster.restart(first);
    settle(&cluster, first);
    has_all_keys(&cluster, first);
    assert_eq!(cluster.resp(first).info("mirror_members"), 1);
}

#[test]
fn the_settings_of_the_cluster_hold_in_a_mirror() {
    let cluster = mirror(3, &[]);
    exits(&cluster, 0, "settings primary-timeout-ms 2s --wait", 0);
    assert!(exits(&cluster, 0, "settings", 0).contains("primary-timeout-ms 2"));
    exits(&cluster, 0, "settings value-max 1KiB --wait", 0);
    exits(&cluster, 0, "settings durability interval --wait --timeout 30", 0);
    for node in 0..3 {
        let mut client = cluster.resp(node);
        assert_eq!(client.info_text("durability").as_deref(), Some("interval"));
        assert_eq!(client.call(&["SET", "k", &"v".repeat(1024)]), Reply::ok());
        assert!(matches!(client.call(&["APPEND", "k", "v"]), Reply::Error(_)), "through {node}");
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_cluster_client_goes_to_the_primary_and_to_its_successor() {
    let mut cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut client = ClusterClient::connect(cluster.nodes[second].address).unwrap();
    // A connection that a follower passes on would end with that follower.
    let mut writes_without = |cluster: &Cluster, followers: &[usize]| {
        followers.iter().for_each(|node| cluster.nodes[*node].signal(Signal::STOP));
        let written = client.put(b"k", b"v");
        followers.iter().for_each(|node| cluster.nodes[*node].signal(Signal::CONT));
        written.is_ok()
    };
    assert!(writes_without(&cluster, &[second]));
    settle(&cluster, first);
    exits(&cluster, first, &format!("switch-over {}", name(third)), 0);
    exits(&cluster, first, "wait --timeout 30", 0);
    // The last primary proxies the connection, until the client renews what it knows of the cluster.
    assert!(writes_without(&cluster, &[]));
    // No event tells when that is due.
    std::thread::sleep(annulus::config::KNOWLEDGE_LASTS);
    assert!(writes_without(&cluster, &[]));
    assert!(writes_without(&cluster, &[first]));
    settle(&cluster, third);
    kill_and_wait(&mut cluster, third, first);
    assert_eq!(client.get(b"k").unwrap().unwrap().value, b"v");
}

#[test]
fn a_backup_through_a_follower_is_restored_through_a_follower() {
    let cluster = mirror(3, &[]);
    let [first, second, third] = roles(&cluster);
    let mut client = cluster.resp(first);
    assert_eq!(client.call(&["HSET", "hash", "a", "1"]), Reply::Integer(1));
    let file = cluster.directory.join("backup");
    let run = |command: &str, node: usize| {
        let output =
            annulus(&[command, file.to_str().unwrap(), "--target", &cluster.nodes[node].address.to_string()]);
        assert!(output.status.success(), "{output:?}");
    };
    run("backup", second);
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    run("restore", third);
    has_all_keys(&cluster, first);
    assert_eq!(client.call(&["HGET", "hash", "a"]), Reply::bulk("1"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_demonstration_shows_a_failover() {
    let output = annulus(&["demo"]);
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{told}{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        ["killed the primary", "follows the new primary", "was verified"].iter().all(|it| told.contains(it))
    );
}
