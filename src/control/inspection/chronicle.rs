//! Records what happens to the cluster: as events for the console and the trace, and as audit lines for nodes that
//! come and go.
//!
//! Invariant: it compares what the control thread has published, so it notices a change whichever way it was made.

use std::sync::Arc;

use crate::core::Core;
use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::topology::Topology;
use annulus_shared::cluster::ClusterSnapshot;
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::cluster::events::history::Tone;
use annulus_shared::description::{describe, own_state};

/// What was last seen.
#[derive(Default)]
pub(super) struct Chronicle {
    seen: Option<(Arc<ClusterSnapshot>, Cluster)>,
    /// The highest count of losses so far, and the first number of a node that has not been seen to join. A process
    /// applies the entries that it has on disk again, but they are no news.
    known: Option<(u32, NodeNumber)>,
    disk_was_full: bool,
}

impl Chronicle {
    pub(super) fn poll(&mut self, core: &Core, now: Timestamp) {
        self.compare(core, now);
        for (kind, text) in core.cluster.events.history().take_new() {
            core.shared.traces.record(now..now, kind, text);
        }
    }

    fn compare(&mut self, core: &Core, now: Timestamp) {
        let is_full = core.shared.store.journal().is_full();
        if is_full != std::mem::replace(&mut self.disk_was_full, is_full) {
            let (tone, state) = if is_full { (Tone::Bad, "is full") } else { (Tone::Good, "has room again") };
            let text = format!("The disk of {} {state}.", core.cluster.name);
            core.cluster.events.history().add(core.clock.wall(), tone, text);
        }
        let snapshot = core.cluster.snapshot();
        // The state of this node itself also changes when its workers begin to serve.
        let is_known = |(seen, cluster): &(Arc<ClusterSnapshot>, Cluster)| {
            let own = cluster.nodes.iter().find(|node| node.name == cluster.reported_by);
            Arc::ptr_eq(seen, &snapshot)
                && own.is_none_or(|own| own.state == own_state(&core.shared, &core.cluster))
        };
        if self.seen.as_ref().is_some_and(is_known) {
            return;
        }
        let cluster = describe(&core.shared, &core.cluster, now);
        let wall = core.clock.wall();
        let (losses, next_node) = self.known.get_or_insert_with(|| {
            let stored = core.metadata.persistent_state.latest_topology();
            (stored.losses, stored.next_node)
        });
        if let Some((before, described)) = &self.seen {
            audit_members(&before.topology, &snapshot.topology, *next_node);
            *next_node = snapshot.topology.next_node.max(*next_node);
            core.cluster.events.history().compare(wall, described, &cluster);
        }
        if cluster.losses > *losses {
            *losses = cluster.losses;
            let mut history = core.cluster.events.history();
            history.loss_at = Some(now);
            history.add(wall, Tone::Bad, "Acknowledged writes may be lost.");
        }
        self.seen = Some((snapshot, cluster));
    }
}

/// Logs the nodes from the number `first` on, which have joined or replaced another. No client requests that: the
/// process itself does, from its peer address.
fn audit_members(before: &Topology, after: &Topology, first: NodeNumber) {
    for (_, node) in after.nodes.range(first..) {
        let verb = if before.node_named(&node.name).is_some() { "replace" } else { "join" };
        let user = format!("node {}", node.name);
        let what = format!("{verb} {}", node.name);
        AuditedChange { category: "cluster", user, client: Some(node.peer_address), what }.ended(Ok(()));
    }
}
