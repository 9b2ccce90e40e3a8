//! Describes a mirror, and this node's part in it.
//!
//! Invariant: it only reads what the control thread and the thread `mirror` have published.

use std::sync::atomic::Ordering;

use crate::Shared;
use crate::cluster::ClusterHandle;
use crate::mirror::{FollowerStatus, MirrorHandle, WorkerRole};
use annulus_core::types::NodeNumber;
use annulus_protocol::message::description::{FollowerDescription, MemberDescription, MirrorDescription};
use annulus_protocol::message::topology::{NodeState, Standing, Topology};

/// The mirror of this topology; `None` for a ring.
pub(super) fn describe_mirror(shared: &Shared, topology: &Topology) -> Option<MirrorDescription> {
    let mirror = topology.mirror.as_ref()?;
    let name = |node: &NodeNumber| topology.nodes.get(node).map(|node| node.name.to_string());
    Some(MirrorDescription {
        term: mirror.term,
        primary: mirror.primary.filter(|reign| reign.is_open).and_then(|reign| name(&reign.process.node)),
        members: mirror.members.iter().filter_map(name).collect(),
        leaving: mirror.leaving.iter().filter_map(name).collect(),
        switches_over: mirror.switch_over.is_some(),
        own: describe_member(shared).unwrap_or_default(),
    })
}

/// This node's part in its mirror; `None` if it belongs to none.
pub fn describe_member(shared: &Shared) -> Option<MemberDescription> {
    let mirror = shared.mirror.as_ref()?;
    let snapshot = shared.cluster.as_ref()?.snapshot();
    let follower = |follower: &FollowerStatus| {
        Some(FollowerDescription {
            name: snapshot.topology.nodes.get(&follower.node)?.name.to_string(),
            standing: follower.standing.to_string(),
            position: follower.held,
            lag_bytes: follower.lag_bytes,
            lag_ms: follower.lag_ms,
        })
    };
    let status = mirror.status();
    // The thread `mirror` may be waiting for a stuck worker, and then renews neither the role nor the status.
    let turns = !shared.turns.is_any_stuck();
    Some(MemberDescription {
        is_primary: turns && mirror.role().0 == WorkerRole::Serves,
        is_ready: turns && snapshot.admitted && status.is_ready,
        standing: status.standing.to_string(),
        position_term: status.position.term,
        position: status.position.number,
        copies: mirror.copies.load(Ordering::Relaxed),
        rewinds: mirror.rewinds.load(Ordering::Relaxed),
        differences: mirror.differences.load(Ordering::Relaxed),
        followers: status.followers.iter().filter_map(follower).collect(),
    })
}

/// The name of this node's state. A member is `active` only while it is ready.
pub(super) fn own_state(cluster: &ClusterHandle, mirror: &MirrorHandle) -> &'static str {
    let snapshot = cluster.snapshot();
    let status = mirror.status();
    match snapshot.topology.nodes.get(&cluster.own.node) {
        None => "removed",
        Some(_) if !snapshot.admitted => "starting",
        Some(node) if node.state != NodeState::Active => "unassigned",
        Some(_) if status.is_ready => "active",
        Some(_) if status.standing == Standing::InSync => "waiting",
        Some(_) => "recovering",
    }
}
