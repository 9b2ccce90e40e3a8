//! Decides whether a new primary waits for the sessions of the last one, and ends that wait.
//!
//! Invariant: only the first primary that serves after a hand-over takes its sessions. None waits after a crash.

use crate::host::Host;
use annulus_cluster::mirror::Gathering;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::topology::Mirror;
use annulus_shared::cluster::ClusterSnapshot;

/// The term whose sessions are on their way, if the present one has begun with a hand-over and is not open yet.
pub(super) fn handed_back(mirror: &Mirror) -> Option<u64> {
    let is_open = mirror.primary.is_some_and(|reign| reign.is_open);
    (!is_open && mirror.succession.avoids.is_some()).then(|| mirror.term - 1)
}

/// Begins or continues the wait for the sessions of a term. Returns when it ends at the latest; `None` if it has ended.
pub(super) fn gather(
    host: &Host,
    snapshot: &ClusterSnapshot,
    mirror: &Mirror,
    term: u64,
    now: Timestamp,
) -> Option<Timestamp> {
    let mut present = host.mirror().sessions.gathering();
    present.take_if(|earlier| earlier.term != term);
    let gathering = present.get_or_insert_with(|| Gathering::new(term, now));
    let is_awaited = |node: NodeNumber| {
        gathering.awaits(node)
            && !mirror.leaving.contains(&node)
            && !snapshot.suspected_or_dead.contains_key(&node)
    };
    let awaited = snapshot.topology.nodes.iter().filter(|(node, _)| is_awaited(**node));
    let awaited: Vec<&str> = awaited.map(|(_, node)| node.name.text()).collect();
    if !awaited.is_empty() && now < gathering.until {
        return Some(gathering.until);
    }
    if !awaited.is_empty() {
        let nodes = awaited.join(", ");
        tracing::warn!(nodes, "serving without the sessions that these nodes have not passed on in time");
    }
    *present = None;
    None
}
