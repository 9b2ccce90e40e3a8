//! Upgrades from the former release, node by node, while clients work.
//!
//! Invariant: the former program is the one that `build_former_release` makes of the commit in the changelog.

use annulus::message::topology::ProtocolVersions;
use rustix::process::Signal;
use support::harness::{Reply, wait_until};
use support::needs::{Need, former_release};

use crate::cluster::nodes::Cluster;
use crate::cluster::rolling::restart_each;

/// The version of the protocol between nodes that `NEW_COMMANDS` need.
const NEW_COMMANDS_PROTOCOL: u64 = 15;

/// Commands that are refused while a node lacks that version.
const NEW_COMMANDS: [&[&str]; 6] = [
    &["EVAL", "return redis.call('incr', KEYS[1])", "1", "new"],
    &["SCRIPT", "LOAD", "return 1"],
    &["WATCH", "new"],
    &["MSETNX", "new:1", "1", "new:2", "2"],
    &["MOVE", "new", "1"],
    &["PUBLISH", "news", "message"],
];

#[test]
fn nodes_are_upgraded_one_by_one_and_go_back_until_all_use_a_newer_protocol() {
    if !Need::FormerRelease.is_met() {
        return;
    }
    let former = &former_release();
    let mut cluster = Cluster::start_program(3, former, &[]);
    let protocol = cluster.resp(0).info("protocol");
    // One node is upgraded, and goes back.
    for program in [None, Some(former.to_owned())] {
        let address = cluster.nodes[2].address;
        cluster.program = program;
        cluster.nodes[2].signal(Signal::TERM);
        cluster.nodes[2].exit();
        cluster.restart_at(2, address);
        wait_until("it is whole", || (0..3).all(|node| cluster.described(node, 2).get("state") == "active"));
        for line in
            NEW_COMMANDS.iter().filter(|_| cluster.program.is_none() && protocol < NEW_COMMANDS_PROTOCOL)
        {
            let error = cluster.resp(2).call(line).error();
            assert!(error.contains("upgrade all nodes"), "{line:?}: {error}");
        }
    }
    cluster.program = None;
    restart_each(&mut cluster);
    let newest = u64::from(ProtocolVersions::OWN.newest);
    wait_until("all use the newest protocol", || {
        (0..3).all(|node| cluster.resp(node).info("protocol") == newest)
    });
    for line in NEW_COMMANDS {
        let reply = cluster.resp(1).call(line);
        assert!(!matches!(reply, Reply::Error(_)), "{line:?}: {reply:?}");
    }
    cluster.program = Some(former.to_owned());
    if newest == protocol {
        return restart_each(&mut cluster);
    }
    cluster.nodes[2].signal(Signal::TERM);
    cluster.nodes[2].exit();
    let refused = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| cluster.start_node(2, 0, &[])));
    assert!(refused.is_err(), "it cannot read what the newer release has written");
    cluster.logs(2, &[&format!("the cluster used version {newest} of the protocol between nodes")]);
}
