//! Upgrades from the former release, node by node, while clients work.
//!
//! Invariant: the former program is the one that `build_former_release` makes of the commit in the changelog.

use annulus::message::topology::ProtocolVersions;
use rustix::process::Signal;
use support::harness::wait_until;
use support::needs::{Need, former_release};

use crate::cluster::nodes::Cluster;
use crate::cluster::rolling::restart_each;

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
    }
    cluster.program = None;
    restart_each(&mut cluster);
    let newest = u64::from(ProtocolVersions::OWN.newest);
    wait_until("all use the newest protocol", || {
        (0..3).all(|node| cluster.resp(node).info("protocol") == newest)
    });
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
