//! Nodes that come back on another machine, while the others still have links to the former one.

use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use support::seeded_bug::SeededBug;

use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::system::MachineId;

const WAITED: &str = "the node has waited for a dead link";

/// Starts a process of `node` on a spare machine, with the files in the directory of `files`.
fn start_elsewhere(cluster: &Cluster, node: MachineId, files: MachineId) {
    cluster.start_with(node + 3, |config| {
        let member = config.cluster.as_mut().expect("it is a member");
        (member.name, member.data_dir) =
            (name(node).parse().expect("it is a name"), cluster.directory(files));
    });
}

/// The machines of these nodes vanish, and the nodes serve from others well before TCP gives up a link.
fn relocate(cluster: &Cluster, nodes: &[MachineId]) -> Verdict {
    let began = cluster.system.elapsed();
    for &node in nodes {
        cluster.cut_power(node);
        start_elsewhere(cluster, node, node);
    }
    nodes
        .iter()
        .try_for_each(|node| cluster.served(node + 3, &["AT", "ALL", "SET", "key", "v"]).map(drop))?;
    let took = cluster.system.elapsed().saturating_sub(began);
    ensure(took < Duration::from_secs(12), &format!("{WAITED}: {took:?}"))
}

fn layouts() -> [Layout; 2] {
    [false, true].map(|is_mirror| Layout { is_mirror, ..saving(Durability::Always) })
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn each_node_that_returns_at_a_new_address_waits_for_no_dead_link() {
    for layout in layouts() {
        Scenario(layout, |cluster| (0..3).try_for_each(|node| relocate(cluster, &[node])))
            .holds()
            .finds(SeededBug::LinkToVanishedProcessKept, WAITED);
    }
}

#[test]
fn a_majority_that_returns_at_new_addresses_waits_for_no_dead_link() {
    for layout in layouts() {
        Scenario(layout, |cluster| relocate(cluster, &[0, 1])).holds();
    }
}

#[test]
fn a_starting_node_gives_up_a_dead_link_without_gossip() {
    let restart = |cluster: &Rc<Cluster>| {
        (0..3).for_each(|node| cluster.kill(node));
        (0..2).for_each(|node| cluster.start(node));
        // The two have links by then, but no leader that could admit them.
        cluster.sleep_ms(200);
        cluster.cut_power(1);
        start_elsewhere(cluster, 1, 1);
        cluster.sleep_ms(8_000);
        ensure(cluster.describe(0).is_some_and(|it| it.leader.is_some()), WAITED)
    };
    Scenario(saving(Durability::Always), restart).holds().finds(SeededBug::LinkToVanishedProcessKept, WAITED);
}

#[test]
fn a_copy_of_a_live_node_gets_its_place_only_when_that_node_has_vanished() {
    let copy = |cluster: &Rc<Cluster>| {
        std::fs::create_dir_all(cluster.directory(5)).unwrap();
        for file in cluster.directory(2).read_dir().unwrap().flatten().filter(|file| file.path().is_file()) {
            std::fs::copy(file.path(), cluster.directory(5).join(file.file_name())).unwrap();
        }
        let epoch = || cluster.describe(0).map(|it| it.epoch);
        cluster.sleep_ms(5_000);
        let before = epoch();
        start_elsewhere(cluster, 2, 5);
        cluster.sleep_ms(10_000);
        ensure(epoch() == before, "a live node was displaced")?;
        cluster.cut_power(2);
        cluster.sleep_ms(15_000);
        ensure(
            cluster.call(5, &["AT", "ALL", "SET", "key", "v"]) == Some(support::harness::Reply::ok()),
            WAITED,
        )
    };
    Scenario(Layout::default(), copy).holds().finds(SeededBug::SecondProcessTakesLink, "displaced");
}
