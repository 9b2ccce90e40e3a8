//! Clocks: machines whose clocks are set while nodes run on them, and the persisted clock bound after a restart.
//!
//! Invariant: each node reads a clock of its own, through libfaketime, and monotonic time as it is.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use annulus::message::peer::{Cell, Content, OperationId, ReplicaRequest, ReplicaTask};
use annulus::protocol::metadata::{decode_metadata, encode_metadata};
use annulus::protocol::peer::encode_replica_request;
use annulus::types::{Epoch, Stamp, Version, WallTime, WriterId};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};
use support::needs::{Need, faketime};
use support::programs::annulus_command;
use support::scratch::Scratch;

use crate::cluster::durability::damage::stop;
use crate::cluster::forged::{Forger, assert_unharmed};
use crate::cluster::nodes::{Cluster, clock_bound, metadata_path, name, topology};

const HOUR_S: i64 = 3600;

/// The clocks of the machines that nodes run on: how far each is ahead of this one's is in a file.
pub(crate) struct MachineClocks(Scratch);

impl MachineClocks {
    /// Clocks that are right, if they can be set.
    fn new() -> Option<Self> {
        Need::Faketime.is_met().then_some(())?;
        let clocks = Self(Scratch::new());
        (0..5).for_each(|node| clocks.set(node, 0));
        Some(clocks)
    }

    fn file(&self, node: usize) -> PathBuf {
        self.0.join(name(node))
    }

    /// Sets the clock of a node's machine so many seconds ahead of this one's.
    fn set(&self, node: usize, ahead_s: i64) {
        let unfinished = self.0.join("unfinished");
        std::fs::write(&unfinished, format!("{ahead_s:+}")).expect("there is room");
        std::fs::rename(unfinished, self.file(node)).expect("there is room");
    }

    /// What a node is started with to read its machine's clock.
    pub(crate) fn environment(&self, node: usize) -> [(&'static str, PathBuf); 4] {
        [
            ("LD_PRELOAD", faketime()),
            ("FAKETIME_TIMESTAMP_FILE", self.file(node)),
            ("FAKETIME_NO_CACHE", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
        ]
    }
}

/// How far the time that a node uses is ahead of this machine's clock, in seconds.
fn ahead_s(cluster: &Cluster, node: usize) -> i64 {
    let seconds: i64 = cluster.resp(node).call(&["TIME"]).items().remove(0).text().parse().expect("seconds");
    seconds - (now().0 / 1000) as i64
}

#[test]
fn the_time_of_a_standalone_node_goes_on_when_its_clock_is_set_back() {
    let Some(clocks) = MachineClocks::new() else { return };
    let process = Process::spawn(Process::command(&["--workers", "2"]).envs(clocks.environment(0)));
    let mut client = Client::connect(process.address);
    assert_eq!(client.call(&["SET", "early", "v", "EX", "60"]), Reply::ok());
    clocks.set(0, HOUR_S);
    let (before, found) = (client.call(&["TIME"]), client.call(&["GET", "early"]));
    assert_eq!(found, Reply::Null);
    clocks.set(0, 0);
    let seconds = |time: Reply| format!("{time:?}").split('"').nth(1).and_then(|it| it.parse::<u64>().ok());
    assert!(seconds(client.call(&["TIME"])) >= seconds(before));
    assert_eq!(client.call(&["GET", "early"]), Reply::Null);
    assert_eq!(client.call(&["SET", "late", "v", "PX", "100"]), Reply::ok());
    wait_until("a key expires after its time", || client.call(&["GET", "late"]) == Reply::Null);
}

/// Writes through every node, for so long; none may be refused.
fn assert_writes(cluster: &Cluster, during: Duration) {
    let since = Instant::now();
    while since.elapsed() < during {
        for node in 0..cluster.nodes.len() {
            let reply = cluster.resp(node).call(&["SET", "key", "value"]);
            assert_eq!(reply, Reply::ok(), "n{} after {:?}", node + 1, since.elapsed());
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn clocks_that_are_all_corrected_refuse_no_write_and_the_cluster_steps_forward() {
    let Some(clocks) = MachineClocks::new() else { return };
    let mut cluster = Cluster::start_with_clocks(3, clocks);
    (0..3).for_each(|node| cluster.clocks().set(node, HOUR_S));
    assert_writes(&cluster, Duration::from_millis(300));
    cluster.nodes[1].end(Signal::TERM);
    cluster.restart(1);
    wait_until("it has its keys again", || cluster.state(1) == "active");
    assert_writes(&cluster, Duration::from_secs(1));
    for node in 0..3 {
        wait_until("the time in use is the machines'", || (ahead_s(&cluster, node) - HOUR_S).abs() <= 1);
    }
    assert_writes(&cluster, Duration::from_millis(300));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn one_clock_that_is_wrong_is_shown_and_refuses_no_write() {
    let Some(clocks) = MachineClocks::new() else { return };
    let mut cluster = Cluster::start_with_clocks(3, clocks);
    cluster.clocks().set(1, HOUR_S);
    assert_writes(&cluster, Duration::from_secs(8));
    let offset_ms = cluster.resp(1).info("clock_offset_ms");
    assert!(offset_ms.abs_diff(HOUR_S as u64 * 1000) < 1000, "{offset_ms}");
    cluster.logs(1, &["this machine's clock is 3600.0 s ahead of most others'"]);
    assert!(ahead_s(&cluster, 1).abs() <= 1);
    for ahead_s_of_new in [HOUR_S, -HOUR_S] {
        let new = cluster.nodes.len();
        cluster.clocks().set(new, ahead_s_of_new);
        cluster.add(new, &[]);
        wait_until("it owns keys", || cluster.state(new) == "active");
        assert_writes(&cluster, Duration::from_secs(1));
        assert!(ahead_s(&cluster, new).abs() <= 1, "it uses the time of the others");
    }
}

/// The time by this machine's clock.
pub(crate) fn now() -> WallTime {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    WallTime(u64::try_from(since.as_millis()).unwrap())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_refused_frame_leaves_the_clock_bound_where_it_is() {
    let mut cluster = Cluster::start(3);
    let known = topology(&cluster);
    let content = Content::string(b"v", None);
    for ahead_ms in [u64::MAX, 3_600_000, 900_000] {
        let ahead = WallTime(now().0.saturating_add(ahead_ms));
        let stamp = if ahead_ms == u64::MAX { Stamp(u64::MAX) } else { Stamp::at(ahead) };
        let version = Version { stamp, writer: WriterId(1) };
        let cell = Cell { version, content };
        for to in 0..3_usize {
            let from = 1 + (to as u16 + 1) % 3;
            let mut forger = Forger::requests(&cluster, to, from, &known);
            for task in [
                ReplicaTask::Prepare { ballot: version, whole: false },
                ReplicaTask::Write(cell),
                ReplicaTask::Accept { cell, next: Some(version) },
                ReplicaTask::Repair(cell),
            ] {
                let operation = OperationId::Operation { slot: 1, round: 1 };
                let epoch = known.epoch;
                let mut bytes = Vec::new();
                encode_replica_request(
                    &ReplicaRequest {
                        operation,
                        epoch,
                        remaining_ms: 60_000,
                        key: b"k",
                        task,
                        durable: false,
                    },
                    &mut bytes,
                );
                forger.send(&bytes);
            }
        }
    }
    for node in 0..3 {
        let written = clock_bound(&cluster, node).map_or(0, |(_, sequence)| sequence);
        let mut bound = WallTime(0);
        wait_until("the clock bound is written twice more", || {
            let found = clock_bound(&cluster, node).filter(|(_, sequence)| *sequence >= written + 2);
            found.is_some_and(|(found, _)| {
                bound = found;
                true
            })
        });
        assert!(bound <= now().after(Duration::from_secs(60)), "{bound:?} at {:?}", now());
    }
    assert_unharmed(&mut cluster);
}

/// Stops the first node, and puts another clock bound on its disk.
pub(crate) fn stop_and_set_clock_bound(cluster: &mut Cluster, bound: WallTime) {
    cluster.nodes[0].end(Signal::TERM);
    let path = metadata_path(cluster, 0);
    let (mut metadata, sequence) = decode_metadata(&std::fs::read(&path).unwrap()).unwrap();
    metadata.clock_bound = bound;
    for name in ["metadata", "metadata.copy"] {
        std::fs::write(path.with_file_name(name), encode_metadata(&metadata, sequence + 1)).unwrap();
    }
}

#[test]
fn a_clock_bound_far_ahead_is_an_error_with_a_way_out() {
    let mut cluster = Cluster::found();
    stop_and_set_clock_bound(&mut cluster, now().after(Duration::from_secs(3600)));
    let path = metadata_path(&cluster, 0);
    let directory = path.parent().unwrap();
    let mut command = annulus_command("node --listen 127.0.0.1:0 --peer-listen 127.0.0.1:0 --id n1");
    let output = command.arg("--data-dir").arg(directory).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success());
    for words in [
        "metadata is 3",
        "s ahead of the time that its cluster uses",
        "correct the clocks",
        "--lower-clock-bound",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    cluster.nodes[0] = cluster.start_node(0, 0, &["--lower-clock-bound"]);
    wait_until("it is active", || cluster.state(0) == "active");
    cluster.serves_again(0);
    cluster.logs(0, &["--lower-clock-bound sets it to now"]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_node_that_waits_for_its_clock_logs_how_long() {
    let mut cluster = Cluster::found();
    stop_and_set_clock_bound(&mut cluster, now().after(Duration::from_secs(10)));
    cluster.restart(0);
    cluster.logs(0, &["joins quorums in ", " s, when its clock has passed"]);
    wait_until("it is active", || cluster.state(0) == "active");
    cluster.serves_again(0);
}

#[test]
fn a_node_that_was_handed_its_cells_refuses_what_may_be_below_a_promise_of_others() {
    let mut cluster = Cluster::start(3);
    cluster.add(3, &[]);
    wait_until("it owns keys", || cluster.state(3) == "active");
    let mut forger = Forger::requests(&cluster, 3, 1, &topology(&cluster));
    let stamp = Stamp::at(WallTime(now().0 - 3_600_000));
    let version = Version { stamp, writer: WriterId(1) };
    let task = ReplicaTask::Write(Cell { version, content: Content::string(b"v", None) });
    let mut answer = String::new();
    wait_until("it answers in its present epoch", || {
        let operation = OperationId::Operation { slot: 1, round: 1 };
        let epoch = Epoch(cluster.resp(3).info("epoch"));
        answer = forger.inquire(&ReplicaRequest {
            operation,
            epoch,
            remaining_ms: 60_000,
            key: b"absent",
            task,
            durable: false,
        });
        !answer.contains("Refused(Epoch(")
    });
    assert!(answer.contains("Superseded") && answer.contains("what: Fence"), "{answer}");
}

/// Starts three nodes whose clocks are ahead by so much, and has them save their values.
fn saving_cluster(clocks: MachineClocks, ahead_s: i64) -> Cluster {
    (0..3).for_each(|node| clocks.set(node, ahead_s));
    let cluster = Cluster::start_with_clocks(3, clocks);
    assert_eq!(cluster.resp(0).call(&["CONFIG", "SET", "cluster-durability", "interval"]), Reply::ok());
    let saves = |node| cluster.resp(node).info_text("durability").as_deref() == Some("interval");
    wait_until("all save", || (0..3).all(saves));
    cluster
}

/// Repeats a command until the node serves it.
fn served(cluster: &Cluster, node: usize, command: &[&str]) -> Reply {
    let mut reply = Reply::Null;
    wait_until(&format!("{command:?} is served"), || {
        reply = cluster.resp(node).call(command);
        !matches!(reply, Reply::Error(_))
    });
    reply
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn saved_keys_have_their_last_values_and_can_be_changed_after_the_clock_bound_was_lowered() {
    let Some(clocks) = MachineClocks::new() else { return };
    let mut cluster = saving_cluster(clocks, 400 * 24 * HOUR_S);
    served(
        &cluster,
        0,
        &["AT", "all", "MSET", "missed", "old", "removed", "old", "set", "old", "kept", "old"],
    );
    stop(&mut cluster, 2);
    served(&cluster, 0, &["SET", "missed", "new"]);
    served(&cluster, 0, &["DEL", "removed"]);
    (0..2).for_each(|node| stop(&mut cluster, node));
    for node in 0..3 {
        cluster.clocks().set(node, 0);
        cluster.nodes[node] = cluster.start_node(node, 0, &["--lower-clock-bound"]);
    }
    served(&cluster, 0, &["AT", "all", "SET", "set", "new"]);
    assert!(ahead_s(&cluster, 0).abs() <= 1);
    // The new versions are on disk, and a node without values accepts them.
    (0..3).for_each(|node| stop(&mut cluster, node));
    std::fs::remove_dir_all(cluster.directory.join(name(0)).join("values")).expect("it is there");
    (0..3).for_each(|node| cluster.restart(node));
    let expected = vec![Reply::bulk("new"), Reply::Null, Reply::bulk("new"), Reply::bulk("old")];
    assert_eq!(
        served(&cluster, 0, &["AT", "all", "MGET", "missed", "removed", "set", "kept"]),
        Reply::List(expected)
    );
    assert_eq!(served(&cluster, 0, &["DEL", "kept"]), Reply::Integer(1));
    assert_eq!(cluster.resp(0).info("losses"), 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn two_nodes_that_restart_use_the_clock_that_is_right() {
    let Some(clocks) = MachineClocks::new() else { return };
    let mut cluster = saving_cluster(clocks, 0);
    served(&cluster, 0, &["AT", "all", "SET", "lasting", "1", "EX", "3600"]);
    stop(&mut cluster, 2);
    for wrong_s in [-24 * HOUR_S, 24 * HOUR_S, -100] {
        (0..2).for_each(|node| stop(&mut cluster, node));
        cluster.clocks().set(1, wrong_s);
        (0..2).for_each(|node| cluster.restart(node));
        for node in 0..2 {
            served(&cluster, node, &["SET", "key", "value"]);
            assert!(ahead_s(&cluster, node).abs() <= 1, "{wrong_s}");
        }
        assert_eq!(served(&cluster, 0, &["GET", "lasting"]), Reply::bulk("1"));
    }
}
