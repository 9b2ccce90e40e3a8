//! Describes the cluster for clients and operators.

pub mod culprits;
pub mod mirror;
pub mod sentinel;
pub mod survey;

use std::collections::BTreeMap;

use crate::Shared;
use crate::cluster::ClusterHandle;
use annulus_cluster::anti_entropy::{ReplicaSet, ReplicaSets};
use annulus_cluster::membership::Liveness;
use annulus_cluster::view::RoutingView;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::description::{
    Cluster, ClusterNode, LossDescription, RebalanceDescription, ReplicaSetDescription, RoundsDescription,
};
use annulus_protocol::message::settings::Settings;
use annulus_protocol::message::topology::{ModeSetting, Topology};
use annulus_store::Store;

/// Sets of replicas that a node describes to operators.
const DESCRIBED_SETS_MAX: usize = 32;

/// The name of this node's state in its cluster.
pub fn own_state(shared: &Shared, cluster: &ClusterHandle) -> &'static str {
    shared.mirror.as_ref().map_or_else(|| cluster.state(), |mirror| mirror::own_state(cluster, mirror))
}

/// The settings of a cluster. A mirror is no Redis Cluster, although that is the default mode.
pub fn settings_in_effect(topology: &Topology) -> Settings {
    let settings = &topology.settings;
    let fits = topology.mirror.is_none() || settings.redis_mode.fits_mirror();
    let redis_mode = if fits { settings.redis_mode } else { ModeSetting::Standalone };
    Settings { redis_mode, ..*settings }
}

/// The description of the cluster at `now`.
pub fn describe(shared: &Shared, cluster: &ClusterHandle, now: Timestamp) -> Cluster {
    let snapshot = cluster.snapshot();
    let topology = &snapshot.topology;
    let name = |number: NodeNumber| topology.nodes.get(&number).map(|node| node.name.text().to_owned());
    let mut tls_ports: BTreeMap<_, _> = cluster.tls_ports.others(topology).into_iter().collect();
    let own_tls_port = topology.nodes.get(&cluster.own.node).and_then(|own| cluster.tls_ports.own(own));
    tls_ports.extend(own_tls_port.map(|address| (cluster.own.node, address)));
    let nodes = topology.nodes.iter().map(|(&number, node)| ClusterNode {
        name: node.name.text().to_owned(),
        number: number.0,
        token_owner: node.token_owner.0,
        zone: topology.zones.get(usize::from(node.zone.0)).map(ToString::to_string).unwrap_or_default(),
        virtual_nodes: node.virtual_nodes,
        // In the log this node may already be active while its workers do not serve yet.
        state: if number == cluster.own.node {
            own_state(shared, cluster).to_owned()
        } else {
            node.state.to_string()
        },
        liveness: liveness(snapshot.suspected_or_dead.get(&number).copied()),
        votes: snapshot.voter_set.voters.contains(&number),
        incarnation: node.incarnation.0,
        peers: node.peer_address,
        clients: node.client_address.clone(),
        tls_clients: tls_ports.get(&number).cloned(),
        // Each worker has its own link to every other node.
        links: if number == cluster.own.node { 0 } else { cluster.links(number) },
    });
    let rebalance = topology.rebalance.as_ref().map(|rebalance| RebalanceDescription {
        since: rebalance.since.0,
        replicas: rebalance.next.replicas_per_key,
        pending: rebalance.pending.iter().filter_map(|&number| name(number)).collect(),
        leaving: topology
            .nodes
            .keys()
            .filter(|node| topology.is_leaving(**node))
            .filter_map(|&node| name(node))
            .collect(),
        cancel_with: Some("annulus cluster cancel".into()),
    });
    Cluster {
        id: format!("{:016x}", topology.cluster.0),
        hash_seed: topology.hash_seed.to_string(),
        reported_by: cluster.name.to_string(),
        leader: snapshot.leadership.leader.and_then(name),
        term: snapshot.leadership.term,
        leader_known_for_ms: now.nanos_since(snapshot.leadership.since) / 1_000_000,
        epoch: topology.epoch.0,
        open: topology.open,
        voters_changing: !snapshot.voter_set.voters_outgoing.is_empty(),
        protocol: topology.protocol,
        losses: topology.losses,
        greatest_loss: topology
            .greatest_loss
            .as_ref()
            .map(|loss| LossDescription { epoch: loss.epoch.0, permille: loss.permille }),
        replicas: topology.mirror.as_ref().map_or(topology.replicas_per_key, |it| it.members.len() as u8),
        settings: settings_in_effect(topology).described(),
        rebalance,
        paused: topology.paused,
        nodes: nodes.collect(),
        rounds: cluster.rounds.lock().clone(),
        mirror: mirror::describe_mirror(shared, topology),
    }
}

/// Renews the description of the anti-entropy rounds that this node drives.
pub fn describe_rounds(
    cluster: &ClusterHandle,
    now: Timestamp,
    sets: &ReplicaSets,
    view: &RoutingView,
    store: &Store,
) {
    let snapshot = cluster.snapshot();
    let name = |node: &NodeNumber| snapshot.topology.nodes.get(node).map(|node| node.name.to_string());
    let mut behind = BTreeMap::<NodeNumber, u64>::new();
    sets.values()
        .flat_map(ReplicaSet::behind)
        .for_each(|(node, cells)| *behind.entry(node).or_default() += cells);
    let owned = view.ring.arcs().filter(|(_, list)| list.contains(&view.own));
    let owned_share = owned.map(|(arc, _)| (arc.end() - arc.start()) as f64).sum::<f64>() / u64::MAX as f64;
    let dead_cells = store.len().saturating_sub(store.live_len()) as f64;
    // An unreachable replica comes first, because those that recover may be waiting for it too.
    let awaited = |members: &[NodeNumber]| {
        let unreachable = members.iter().find(|&&node| !view.is_reachable(node));
        unreachable.or_else(|| members.iter().find(|&&node| !view.in_quorum(node))).copied()
    };
    let describe = |(members, set): (&Vec<NodeNumber>, &ReplicaSet)| ReplicaSetDescription {
        nodes: members.iter().filter_map(name).collect(),
        agreed_seconds_ago: set.agreed_at.map(|at| now.nanos_since(at) / 1_000_000_000),
        repaired: set.repaired,
        compared_bytes: set.compared_bytes,
        dead_cells: (dead_cells * set.share / owned_share).round() as u64,
        waits_for: match awaited(members) {
            Some(away) => name(&away),
            None if view.next_ring.is_some() => Some("(rebalance)".into()),
            None => set.is_postponed.then(|| "(retry)".into()),
        },
    };
    let mut oldest: Vec<_> = sets.iter().collect();
    oldest.sort_by_key(|(_, set)| set.agreed_at);
    *cluster.rounds.lock() = RoundsDescription {
        behind: behind.iter().filter_map(|(node, cells)| Some((name(node)?, *cells))).collect(),
        sets: oldest.into_iter().take(DESCRIBED_SETS_MAX).map(describe).collect(),
    };
}

fn liveness(suspected_or_dead: Option<Liveness>) -> String {
    let word = match suspected_or_dead {
        None | Some(Liveness::Alive) => "alive",
        Some(Liveness::Suspected) => "suspected",
        Some(Liveness::Dead) => "dead",
    };
    word.to_owned()
}
