//! What happens to a mirror. Each scenario brings about the order of events for which one of its rules exists.

mod availability;
mod bursts;
mod catching_up;
mod choices;
mod commits;
mod contended_shards;
mod copies;
mod disks;
mod large_values;
mod late_clients;
mod leases;
mod level_all;
mod notifications;
mod operations;
mod proxy;
mod server_state;
mod stalls;
mod stuck_workers;
mod switch_overs;
mod undo;
mod woken_clients;

use annulus::config::Durability;
use annulus::message::description::{MemberDescription, MirrorDescription};
use support::harness::Reply;

use super::ensure;
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::connection::Connection;
use crate::machines::system::MachineId;

const LOST: &str = "an acknowledged write is lost";
const DIFFER: &str = "the stores differ";

/// A mirror of three members.
fn mirror(durability: Durability) -> Layout {
    Layout { is_mirror: true, durability, ..Layout::default() }
}

/// The same, in which a follower that the backlog in memory does not reach needs a copy.
fn copying(durability: Durability) -> Layout {
    Layout { has_backlog_on_disk: false, ..mirror(durability) }
}

fn described(cluster: &Cluster, node: MachineId) -> MirrorDescription {
    cluster.describe(node).and_then(|it| it.mirror).unwrap_or_default()
}

/// What a node says of itself.
fn member(cluster: &Cluster, node: MachineId) -> MemberDescription {
    described(cluster, node).own
}

/// The primary and its two followers, once it has ceased to lead the topology log. Of followers with the same
/// position, the first one succeeds it.
fn roles(cluster: &Cluster) -> Verdict<[MachineId; 3]> {
    let mut roles = [0, 1, 2];
    cluster.wait_until("a follower leads the topology log", || {
        let Some(it) = cluster.describe(0) else { return false };
        let primary = it.primary().map(|node| node.name.clone());
        let number = |node| it.nodes.iter().find(|other| other.name == name(node)).map(|other| other.number);
        roles.sort_by_key(|node| (Some(name(*node)) != primary, number(*node)));
        primary.is_some() && it.leader.is_some() && it.leader != primary
    })?;
    Ok(roles)
}

/// Waits until something `holds`, and notices that within a few milliseconds.
fn watch(cluster: &Cluster, what: &str, mut holds: impl FnMut() -> bool) -> Verdict {
    let has_held = (0..2_000).any(|_| {
        cluster.sleep_ms(5);
        holds()
    });
    ensure(has_held, &format!("waited in vain until {what}"))
}

/// Waits until one of these nodes serves as the primary, and returns it.
fn successor(cluster: &Cluster, nodes: &[MachineId]) -> Verdict<MachineId> {
    let mut found = None;
    watch(cluster, "another node is the primary", || {
        found = nodes.iter().copied().find(|node| member(cluster, *node).is_primary);
        found.is_some()
    })?;
    Ok(found.expect("it was found"))
}

/// Sends a command, and returns the connection on which its reply may come.
fn post(cluster: &Cluster, node: MachineId, command: &[&str]) -> Verdict<Connection> {
    cluster.post(node, &[command])
}

/// The reply that comes within so many milliseconds.
fn reply_within(mut connection: Connection, ms: u64) -> Option<Reply> {
    connection.set_patience_ms(ms);
    connection.reply().ok()
}

/// Sets `key` to `new`; returns whether that is acknowledged within so many milliseconds.
fn tries_write(cluster: &Cluster, node: MachineId, ms: u64) -> Verdict<bool> {
    Ok(reply_within(post(cluster, node, &["SET", "key", "new"])?, ms) == Some(Reply::ok()))
}

fn write(cluster: &Cluster, node: MachineId) -> Verdict {
    ensure(tries_write(cluster, node, 3_000)?, "a write is not served")
}

/// Whether a read finds that write, as soon as one is served.
fn has_write(cluster: &Cluster, node: MachineId) -> Verdict<bool> {
    Ok(cluster.served(node, &["GET", "key"])? == Reply::bulk("new"))
}

/// Kills a node, and loses what is on its way to or from it.
fn crash(cluster: &Cluster, node: MachineId) {
    cluster.system.with_network(|network, _| network.reset_some(node, 1.0));
    cluster.kill(node);
}

/// Waits until the cluster is healthy and all shards have been compared. No follower may have found a difference.
fn stores_agree(cluster: &Cluster) -> Verdict {
    cluster.wait_until_healthy()?;
    cluster.sleep_ms(1_100);
    ensure(cluster.members().into_iter().all(|node| member(cluster, node).differences == 0), DIFFER)
}

/// The number of losses that the cluster has counted.
fn losses(cluster: &Cluster, node: MachineId) -> Option<u32> {
    cluster.describe(node).map(|it| it.losses)
}
