//! The replies that show a ring to clients of Redis Cluster.
//!
//! Invariant: no client is redirected, because any node accepts any key.
//!
//! Source: Redis Cluster Specification, "CLUSTER NODES output".

use std::fmt::Write;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use annulus_command::Reply;
use annulus_protocol::codec::resp::slot::SLOTS;
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_shared::cluster::slots::shares;

/// The id of a node, in forty hexadecimal digits.
pub(super) fn id(cluster: &Cluster, node: &ClusterNode) -> String {
    format!("{}{:024x}", cluster.id, node.number)
}

pub(super) fn info(cluster: &Cluster, is_loading: bool) -> String {
    let shares = shares(cluster);
    let with = |liveness: &str| cluster.nodes.iter().filter(|node| node.liveness == liveness).count();
    let assigned = if shares.is_empty() { 0 } else { SLOTS };
    let dead = with("dead");
    let suspected = with("suspected");
    let state = if !is_loading && assigned > 0 { "ok" } else { "fail" };
    format!(
        "cluster_state:{state}\r\ncluster_slots_assigned:{assigned}\r\ncluster_slots_ok:{assigned}\r\n\
         cluster_slots_pfail:0\r\ncluster_slots_fail:0\r\ncluster_known_nodes:{}\r\ncluster_size:{}\r\n\
         cluster_current_epoch:{}\r\ncluster_my_epoch:{}\r\ncluster_nodes_suspected:{suspected}\r\n\
         cluster_nodes_dead:{dead}\r\n",
        cluster.nodes.len(),
        shares.len(),
        cluster.epoch,
        cluster.epoch
    )
}

pub(super) fn nodes(cluster: &Cluster) -> String {
    let shares = shares(cluster);
    let mut text = String::new();
    for node in &cluster.nodes {
        let own = if node.name == cluster.reported_by { "myself," } else { "" };
        let health = match node.liveness.as_str() {
            "dead" => ",fail",
            "suspected" => ",fail?",
            _ => "",
        };
        let link =
            if node.name == cluster.reported_by || node.links > 0 { "connected" } else { "disconnected" };
        let id = id(cluster, node);
        let ip = ip(node);
        let port = node.clients.port();
        let bus = node.peers.port();
        let name = hostname(node).map_or(String::new(), |name| format!(",{name}"));
        // Writing to a string cannot fail. IPv6 addresses have no brackets here.
        let _ =
            write!(text, "{id} {ip}:{port}@{bus}{name} {own}master{health} - 0 0 {} {link}", cluster.epoch);
        for (_, slots) in shares.iter().filter(|(owner, _)| owner.number == node.number) {
            let _ = write!(text, " {}-{}", slots.start(), slots.end());
        }
        text.push('\n');
    }
    text
}

/// The IP address that clients connect to; if they connect to a name, the one that other nodes connect to.
fn ip(node: &ClusterNode) -> IpAddr {
    node.clients.ip().unwrap_or(node.peers.ip())
}

/// The name that clients connect to, if it is not an IP address.
fn hostname(node: &ClusterNode) -> Option<&str> {
    node.clients.ip().is_none().then(|| node.clients.host())
}

pub(super) fn slots(cluster: &Cluster) -> Reply<'static> {
    Reply::array(shares(cluster).into_iter().map(|(node, slots)| {
        let host = Reply::text(node.clients.host());
        let port = Reply::Integer(node.clients.port().into());
        let node = Reply::array([host, port, Reply::text(id(cluster, node)), Reply::array([])]);
        Reply::array(ends(slots).into_iter().chain([node]))
    }))
}

pub(super) fn shards(cluster: &Cluster) -> Reply<'static> {
    Reply::array(shares(cluster).into_iter().map(|(node, slots)| {
        let texts = [
            ("id", Reply::text(id(cluster, node))),
            ("ip", Reply::text(ip(node).to_string())),
            ("endpoint", Reply::text(node.clients.host())),
            ("role", Reply::text("master")),
            ("health", Reply::text("online")),
        ];
        let hostname = hostname(node).map(|name| ("hostname", Reply::text(name)));
        let port = ("port", Reply::Integer(node.clients.port().into()));
        let fields =
            texts.into_iter().chain(hostname).chain([port, ("replication-offset", Reply::Integer(0))]);
        Reply::fields([
            ("slots", Reply::array(ends(slots))),
            ("nodes", Reply::array([Reply::fields(fields)])),
        ])
    }))
}

fn ends(slots: RangeInclusive<u32>) -> [Reply<'static>; 2] {
    [*slots.start(), *slots.end()].map(|slot| Reply::Integer(slot.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_told_as_redis_writes_them() {
        let node = |name: &str, number: u16, liveness: &str| {
            serde_json::json!({
                "name": name, "number": number, "token_owner": number, "zone": "", "virtual_nodes": 64,
                "state": "active",
                "liveness": liveness, "votes": true, "incarnation": 1, "peers": "[::1]:7500",
                "clients": "[::1]:7400", "links": 0,
            })
        };
        let cluster = serde_json::json!({
            "id": "0123456789abcdef", "hash_seed": "", "reported_by": "n1", "leader": null, "term": 1,
            "leader_known_for_ms": 1, "epoch": 7, "open": true, "voters_changing": false, "losses": 0, "replicas": 3,
            "settings": {
                "replication_factor": 3, "drift_max_ms": 1, "operation_timeout_ms": 1, "value_bytes_max": 1,
                "durability": "none", "default_level": "Quorum", "redis_mode": "cluster", "notify_keyspace_events": "",
            },
            "rebalance": null, "nodes": [node("n1", 1, "alive"), node("n2", 2, "dead")],
        });
        let cluster: Cluster = serde_json::from_value(cluster).expect("it is described in whole");
        let id = "0123456789abcdef00000000000000000000000";
        let expected = format!(
            "{id}1 ::1:7400@7500 myself,master - 0 0 7 connected 0-16383\n\
             {id}2 ::1:7400@7500 master,fail - 0 0 7 disconnected\n"
        );
        assert_eq!(nodes(&cluster), expected);
    }
}
