//! Surveys a cluster whose nodes cannot ask each other, as during an upgrade, by connecting to each of them.
//!
//! Invariant: an answer counts only if it comes from the node of that name and cluster. A user without INFO learns the
//! state of a node, but not its figures.

use crate::info::Info;
use annulus_client::{Client, ClientOptions, CommandClient, NamedAddress, Operations};
use annulus_core::config::Eviction;
use annulus_core::types::Durability;
use annulus_protocol::message::description::survey::{DiskReport, NodeReport, Survey, Usage};
use annulus_protocol::message::description::{Cluster, ClusterNode};

/// Asks all nodes at once. The one that has described the cluster is at the address `asked`.
pub(super) fn survey(cluster: Cluster, asked: Option<&NamedAddress>, options: &ClientOptions) -> Survey {
    let ask = |node: &ClusterNode| {
        let addresses = match asked.filter(|_| node.name == cluster.reported_by) {
            Some(address) => vec![address.clone()],
            None => NamedAddress::of_node(node, options.uses_tls()),
        };
        let theirs = Client::connect_to_named(&addresses, options.clone()).ok()?.cluster().ok()??;
        let is_it = theirs.id == cluster.id && theirs.reported_by == node.name;
        let member = theirs.mirror.as_ref().map(|mirror| mirror.own.clone());
        is_it.then(|| {
            (node.name.clone(), report(theirs, &info(&addresses, options).unwrap_or_default()), member)
        })
    };
    let answers: Vec<_> = std::thread::scope(|scope| {
        let asking: Vec<_> = cluster.nodes.iter().map(|node| scope.spawn(|| ask(node))).collect();
        asking.into_iter().filter_map(|thread| thread.join().expect("asking does not panic")).collect()
    });
    let members =
        answers.iter().filter_map(|(name, _, member)| Some((name.clone(), member.clone()?))).collect();
    let reports = answers.into_iter().map(|(name, report, _)| (name, report)).collect();
    Survey { cluster, reports, members, culprits: [].into(), asked_all: true }
}

/// The fields of INFO.
fn info(addresses: &[NamedAddress], options: &ClientOptions) -> Option<Info> {
    let info = Info::of(&CommandClient::connect_with(addresses, options).ok()?.call(&[b"INFO"]).ok()?);
    // A node that does not run yet has no other fields.
    info.get("loading_status").is_none().then_some(info)
}

/// The report of the node that has sent this description and these fields.
fn report(cluster: Cluster, info: &Info) -> NodeReport {
    let text = |name: &str| info.get(name).unwrap_or_default().to_owned();
    let number = |name: &str| info.number(name);
    let durability = |name: &str| Durability::named(text(name).as_bytes()).unwrap_or_default();
    let (own, others): (Vec<_>, Vec<_>) =
        cluster.nodes.iter().partition(|node| node.name == cluster.reported_by);
    let disk = DiskReport {
        used_bytes: number("snapshot_bytes").saturating_add(number("commit_log_bytes")),
        free_bytes: number("disk_free_bytes"),
        full: number("disk_full") == 1,
    };
    let dead_bytes = number("used_memory_dead").saturating_add(number("reserved_memory_dead"));
    NodeReport {
        state: own.first().map_or_else(|| "removed".into(), |own| own.state.clone()),
        incarnation: own.first().map_or(0, |own| own.incarnation),
        epoch: cluster.epoch,
        release: text("annulus_version"),
        keys: info.part("db0", "keys="),
        keys_expiring: info.part("db0", "expires="),
        memory_bytes: Usage { used: number("used_memory"), max: number("maxmemory") },
        memory_policy: Eviction::named(&text("maxmemory_policy")).map_or("", Eviction::name).into(),
        dead_bytes: Usage { used: dead_bytes, max: number("maxmemory_dead") },
        connections: Usage { used: number("connected_clients"), max: number("maxclients") },
        workers: number("workers"),
        durability: durability("durability"),
        durability_wanted: durability("durability_wanted"),
        disk: info.get("disk_free_bytes").is_some().then_some(disk),
        clock_offset_ms: text("clock_offset_ms").parse().unwrap_or(0),
        recovery_permille: number("recovery_permille"),
        recovery_left_seconds: number("recovery_left_seconds"),
        loss_seconds_ago: None,
        misses: others.iter().filter(|node| !cluster.can_use(node)).map(|node| node.name.clone()).collect(),
        rounds: cluster.rounds,
    }
}
