//! All nodes of a cluster outlast a lack of descriptors, threads or the kernel's memory, and lose no write in it.

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, wait_until};
use support::shortage::{FailingCalls, FewDescriptors};

use crate::cluster::mirror_operations::mirror;
use crate::cluster::nodes::Cluster;

/// Writes new keys through all nodes, and records those that are acknowledged. A node may refuse some meanwhile.
fn write_some(clients: &mut [Client], keys: &mut Vec<String>) {
    for client in clients {
        let goal = keys.len() + 3;
        wait_until("writes are acknowledged", || {
            let key = format!("key{}", fastrand::u64(..));
            keys.extend((client.call(&["SET", &key, "value"]) == Reply::ok()).then_some(key));
            keys.len() == goal
        });
    }
}

/// Writes while all nodes are in the shortage that `begin` causes, until `has_hit` says that each one has met it.
fn write_in<S>(
    cluster: &Cluster,
    keys: &mut Vec<String>,
    begin: impl Fn(&Process) -> Option<S>,
    has_hit: impl Fn(&S) -> bool,
) {
    let mut clients = Vec::from_iter((0..3).map(|node| cluster.resp(node)));
    write_some(&mut clients, keys);
    let Some(shortages) = cluster.nodes.iter().map(begin).collect::<Option<Vec<S>>>() else { return };
    wait_until("all nodes have met the shortage", || {
        write_some(&mut clients, keys);
        // A snapshot needs a file and a thread. Whether it fails depends on the shortage.
        clients.iter_mut().for_each(|client| _ = call(client, "BGSAVE"));
        shortages.iter().all(&has_hit)
    });
    write_some(&mut clients, keys);
}

fn outlasts_shortages(mut cluster: Cluster) {
    // Each check of the files needs a new file and a thread, on followers too.
    (0..3).for_each(|node| {
        assert_eq!(call(&mut cluster.resp(node), "CONFIG SET scrub-interval 1"), Reply::ok());
    });
    let mut keys = Vec::new();
    let has_failed = |calls: &FailingCalls| calls.count() > 0;
    write_in(&cluster, &mut keys, |node| Some(FewDescriptors::none(node)), |_| true);
    write_in(&cluster, &mut keys, FailingCalls::no_threads, has_failed);
    let lacks_memory = |node: &Process| FailingCalls::begin(node, "pwritev", "error=ENOMEM:when=1..3");
    write_in(&cluster, &mut keys, lacks_memory, |calls| calls.count() >= 3);
    // The other nodes cannot watch the links of one that returns, at first.
    let unwatched = [1, 2].map(|node| FailingCalls::begin(&cluster.nodes[node], "epoll_ctl", "error=ENOMEM"));
    cluster.nodes[0].end(Signal::KILL);
    cluster.nodes[0] = Process::launch(&mut cluster.command(0, 0, &[]));
    wait_until("the others have failed to watch a link", || unwatched.iter().flatten().all(has_failed));
    drop(unwatched);
    for node in &mut cluster.nodes[1..] {
        assert_eq!(node.child.try_wait().expect("it is a child"), None);
    }
    cluster.end(Signal::KILL, 0..3);
    (0..3).for_each(|node| cluster.restart(node));
    for key in &keys {
        wait_until("the key is there", || cluster.resp(0).call(&["GET", key]) == Reply::bulk("value"));
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_mirror_outlasts_shortages() {
    outlasts_shortages(mirror(3, &["--durability", "interval", "--primary-timeout-ms", "5000"]));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_outlasts_shortages() {
    // Nodes are slow under strace.
    let options = ["--layout", "ring", "--durability", "interval", "--operation-timeout-ms", "8000"];
    outlasts_shortages(Cluster::start_with_options(3, &options));
}
