//! What an operator does to a simulated cluster: changes of the ring, and what the error of a node advises.
//!
//! Invariant: everything goes through commands, flags and directories, as in the guide.

use annulus::config::Config;
use annulus::message::description::Cluster as Description;
use support::harness::Reply;

use super::cluster::{Cluster, Verdict, name};
use super::system::MachineId;

/// Sends a command to any node; returns whether it was done.
pub(crate) fn order(cluster: &Cluster, command: &[&str]) -> bool {
    let is_on = |node: &usize| !cluster.system.state.borrow().machines[*node].is_off;
    let node = fastrand::choice(cluster.members().into_iter().filter(is_on).collect::<Vec<_>>());
    let reply = node.and_then(|node| cluster.call(node, command));
    tracing::info!("{command:?}: {reply:?}");
    reply == Some(Reply::ok())
}

/// Repeats `CLUSTER LEAVE` or `CLUSTER REMOVE` until no other member lists the node. One member does not suffice,
/// because it may not have heard of the node's join.
pub(crate) fn retire(cluster: &Cluster, node: MachineId, subcommand: &str) -> Verdict {
    cluster.retiring.set(Some(node));
    let lacks_node = |described: &Description| described.nodes.iter().all(|other| other.name != name(node));
    let has_dropped_node = |member| {
        // A member that has only begun to join does not know all others yet.
        cluster.describe(member).is_some_and(|it| lacks_node(&it) && it.leader.is_some() && it.open)
    };
    cluster.wait_until("a node is gone", || {
        follow_advice(cluster);
        let Some(described) = cluster.describe(cluster.any_member()) else { return false };
        let is_gone = lacks_node(&described);
        match described.rebalance {
            _ if is_gone => {}
            None => _ = order(cluster, &["CLUSTER", subcommand, &name(node)]),
            // Another change may wait for the dead node.
            Some(other) if subcommand == "REMOVE" && !other.leaving.contains(&name(node)) => {
                _ = order(cluster, &["CLUSTER", "CANCEL"]);
            }
            Some(_) => {}
        }
        is_gone && cluster.members().into_iter().filter(|member| *member != node).all(has_dropped_node)
    })
}

/// Gives up the data of a node that the others take for dead; returns whether that was done.
pub(crate) fn accept_loss(cluster: &Cluster, nodes: &[MachineId]) -> bool {
    let names: Vec<String> = nodes.iter().copied().map(name).collect();
    let words = ["CLUSTER", "RECOVER", "ACCEPT-LOSS", "CONFIRM-STOPPED"].into_iter();
    order(cluster, &words.chain(names.iter().map(String::as_str)).collect::<Vec<_>>())
}

/// Lets a node take the place of the one with its name.
pub(crate) fn replace(config: &mut Config) {
    config.cluster.iter_mut().for_each(|member| member.replace = true);
}

/// Starts each node again that has not begun because its disk was full, because its values are an old copy, or
/// because it was killed between its admission and the first write of its metadata.
pub(crate) fn follow_advice(cluster: &Cluster) {
    for node in 0..cluster.len() {
        let Some(Err(error)) = cluster.ending(node) else { continue };
        if error.contains("with --replace") {
            cluster.start_with(node, replace);
        } else if error.contains("Remove the directory `values`") {
            std::fs::remove_dir_all(cluster.directory(node).join("values")).expect("it is there");
            cluster.start(node);
        } else if error.contains("without --replace")
            || error.contains("No space left") && !error.contains("cannot save values")
        {
            cluster.start(node);
        }
    }
}

/// Waits until the cluster is healthy, and meanwhile starts the nodes that need that, and gives keys to those
/// whose join was cancelled.
pub(crate) fn heal(cluster: &Cluster) -> Verdict {
    cluster.wait_until("the cluster is healthy", || {
        follow_advice(cluster);
        let mut nodes =
            cluster.describe(cluster.any_member()).into_iter().flat_map(|described| described.nodes);
        if nodes.any(|node| node.state == "cancelled") {
            order(cluster, &["CLUSTER", "RESUME"]);
        }
        cluster.is_healthy()
    })
}
