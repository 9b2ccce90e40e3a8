//! The nodes of a ring and the members of a mirror restart in the memory that they ran in.

use rustix::process::Signal;
use support::harness::{Process, Reply, call, wait_until};

use crate::cluster::mirror_operations::{KEYS, has_all_keys, mirror, primary, settle};
use crate::cluster::nodes::Cluster;
use crate::node::durability::memory::{assert_peak_within, write_passing};

fn restart_all(cluster: &mut Cluster) {
    let peaks: Vec<_> = cluster.nodes.iter().map(Process::peak_resident_bytes).collect();
    cluster.end(Signal::TERM, 0..peaks.len());
    (0..peaks.len()).for_each(|node| cluster.restart(node));
    settle(cluster, 0);
    cluster.nodes.iter().zip(peaks).for_each(|(node, before)| assert_peak_within(node, before));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_ring_loads_expired_values_as_dead_cells() {
    let mut cluster = Cluster::start_with_options(1, &["--durability", "interval"]);
    assert_eq!(call(&mut cluster.resp(0), "SET lasting 1 EX 3600"), Reply::ok());
    write_passing(&mut cluster.resp(0), 20_000);
    restart_all(&mut cluster);
    assert_eq!(
        call(&mut cluster.resp(0), "MGET lasting 0:0"),
        Reply::List(vec![Reply::bulk("1"), Reply::Null])
    );
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_members_of_a_mirror_load_only_the_removals_of_their_primary() {
    let mut cluster = mirror(3, &["--durability", "interval", "--memory-max", "32MiB"]);
    write_passing(&mut cluster.resp(primary(&cluster, 0)), 1000);
    restart_all(&mut cluster);
    has_all_keys(&cluster, 0);
    // The last of the passing keys may have been loaded, and count until the primary has removed them.
    let keys = Reply::Integer(KEYS as i64);
    for node in 0..3 {
        wait_until("it has only the lasting keys", || call(&mut cluster.resp(node), "AT one DBSIZE") == keys);
        assert_eq!(
            cluster.resp(node).info("mirror_differences") + cluster.resp(node).info("mirror_copies"),
            0
        );
    }
}
