//! A node's reports to the topology log: that it has received its data, up to which time it may hold streamed cells,
//! that it is alive although its data was given up, and that a dead node keeps it from dropping dead cells.
//!
//! Invariant: a report is sent only if the rings have not changed meanwhile, and after every worker has adopted the
//! epoch that it is about.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::cluster::kept_values::{KeptValues, Owners};
use crate::config::control::{MARK_PAUSE, REVOKE_PAUSE};
use crate::message::topology::{NodeState, Topology, TopologyChange};
use crate::server::control::asking::Wanted;
use crate::server::control::clock_bound::ClockBound;
use crate::server::control::core::Core;
use crate::server::machine::clock::pause;
use crate::server::shared::events::ClusterEvent;
use crate::server::shared::messages::Whole;
use crate::store::Store;
use crate::types::{Epoch, Stamp, Timestamp};

/// Pending reports.
#[derive(Default)]
pub(super) struct Reports {
    /// All data has been received, for a recovery or a rebalance. The report waits until the clock has passed every
    /// ballot that the sources may have promised.
    pub(super) whole: Option<Whole>,
    /// The last group of changes that must be saved before.
    pub(super) whole_group: u64,
    /// A rebalance was cancelled: the time up to which this node may hold streamed cells must be reported.
    pub(super) bounds_streamed: bool,
    /// The data of this node was given up: it asks to recover.
    pub(super) recovers: bool,
    /// The last epoch in which it asked.
    recovers_since: Epoch,
    /// When it is checked next whether a dead node must be revoked.
    revokes_at: Timestamp,
    /// The last state of this node that was noted.
    state: Option<NodeState>,
}

/// Whether dead cells, and those that values will leave, take three quarters of their limit. Without others, those that
/// values will leave are no reason: only a lack of room that dropping dead cells can mend counts.
fn needs_room(store: &Store) -> bool {
    let Some(bytes_max) = store.dead_bytes_max() else { return false };
    let dead = store.dead_bytes();
    let left = bytes_max.saturating_sub(dead + store.reserved_dead_bytes());
    left <= bytes_max / 4 && dead >= left
}

impl Reports {
    /// Whether the saved values turn out to be an old copy when this process has joined. Then their mark is set back,
    /// because the next process would take them for those of this one; returns when that is done.
    pub(super) fn has_old_values(&self, core: &Core) -> bool {
        let saving = &core.shared.saving;
        let is_old =
            self.state.is_none() && saving.kept().are_of_another_time(core.log.predecessors().last());
        while is_old && !saving.mark(saving.kept()) && !core.shared.stopping.load(Ordering::Relaxed) {
            pause(MARK_PAUSE);
        }
        is_old
    }

    /// Decides what becomes of saved values when this process has joined, and when the node gets another state.
    pub(super) fn note_state(&mut self, core: &Core, state: NodeState) {
        let before = self.state.replace(state);
        let (saving, owners) = (&core.shared.saving, Owners::joined(core.cluster.own.process_id));
        if state == NodeState::Active {
            saving.mark(KeptValues::All(owners));
        }
        if before == Some(state) {
            return;
        }
        // What was loaded counts for the first state only.
        let keeps = before.is_none() && saving.kept().outlast(core.log.predecessors());
        let keeps = keeps && state == NodeState::Recovering;
        core.cluster.keeps_values.store(keeps, Ordering::SeqCst);
        if keeps {
            tracing::warn!(
                "the last writes that were saved may be missing: recovering them from other nodes"
            );
            saving.mark(KeptValues::Most(owners));
        } else if state == NodeState::Recovering {
            saving.mark(KeptValues::Nothing);
        }
    }

    /// Reports that this node has received its data. This waits until every ballot that it may have promised before the
    /// restart, or that the sources have promised, is in the past. Otherwise its clients would get no version that
    /// replicas accept.
    ///
    /// After a change of the rings the report may be wrong. The worker repeats it in each epoch.
    pub(super) fn report_whole(
        &mut self,
        core: &Core,
        bound: &mut ClockBound,
        wanted: &mut Wanted,
        now: Timestamp,
    ) {
        let epoch = core.log.topology().epoch;
        self.whole.take_if(|whole| whole.epoch < epoch);
        if let Some(whole) = self.whole {
            let left_ms = whole.latest.0.saturating_sub(core.wall.0);
            bound.log_wait(now, Duration::from_millis(left_ms));
        }
        // If this process ends, the next one may have to go on from what is on disk.
        let is_saved = || {
            core.shared.store.journal().saved() >= self.whole_group
                && core.shared.saving.mark(KeptValues::All(Owners::joined(core.cluster.own.process_id)))
        };
        let due = |whole: &mut Whole| {
            let adopted = core.cluster.adopted() >= epoch;
            whole.epoch == epoch && core.wall > whole.latest && adopted && is_saved()
        };
        let Some(Whole { latest, receiving, complete, .. }) = self.whole.take_if(due) else { return };
        core.shared.store.raise_fence(Stamp::last_of(latest));
        let (node, topology) = (core.metadata.number, core.log.topology());
        if let Some(present) = topology.nodes.get(&node) {
            let incarnation = present.incarnation;
            wanted.add_own(
                now,
                match receiving {
                    Some(since) => TopologyChange::Transferred { node, incarnation, since, epoch, latest },
                    None => TopologyChange::Recovered { node, incarnation, epoch, latest, complete },
                },
            );
        }
    }

    /// Reports up to which time this node may hold streamed cells, once no worker merges cells of the cancelled
    /// rebalance any more. The persisted clock bound is above everything that was stored or promised.
    pub(super) fn report_streamed(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        let topology = core.log.topology();
        if !self.bounds_streamed || core.cluster.adopted() < topology.epoch {
            return;
        }
        self.bounds_streamed = false;
        let (node, until) = (core.metadata.number, core.metadata.clock_bound);
        if let Some(present) = topology.nodes.get(&node) {
            let incarnation = present.incarnation;
            wanted.add_own(now, TopologyChange::BoundStreamed { node, incarnation, until });
        }
    }

    /// Asks to recover, once no worker serves keys any more.
    pub(super) fn ask_to_recover(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        let (node, topology) = (core.metadata.number, core.log.topology());
        let epoch = topology.epoch;
        if !self.recovers || self.recovers_since == epoch || core.cluster.adopted() < epoch {
            return;
        }
        self.recovers_since = epoch;
        if let Some(present) = topology.nodes.get(&node) {
            tracing::warn!(
                "this node was taken for dead, and its data given up: it gets it back from the others"
            );
            wanted.add_own(now, TopologyChange::Recover { node, incarnation: present.incarnation, epoch });
        }
    }

    /// Asks to revoke a dead node that keeps the others from dropping dead cells, when these are near their limit.
    pub(super) fn ask_to_revoke(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        if now < self.revokes_at {
            return;
        }
        self.revokes_at = now.after(REVOKE_PAUSE);
        if !core.admitted || !needs_room(&core.shared.store) {
            return;
        }
        let topology = core.log.topology();
        let dead = core.dead().into_iter().collect();
        let Some(node) = topology.dispensable(core.metadata.number, &dead) else { return };
        tracing::warn!(
            node = topology.nodes[&node].name.text(),
            "dead cells are near their limit, and cannot be dropped while a node is dead: asked to give up its data"
        );
        wanted.add_own(now, TopologyChange::RevokeReplica { node, epoch: topology.epoch });
    }
}

/// Counts and logs the nodes that are revoked in `topology` and were not before.
pub(super) fn note_revoked(core: &Core, topology: &Topology) {
    let before = core.cluster.snapshot();
    for (number, node) in &topology.nodes {
        let known = before.topology.nodes.get(number);
        if node.state == NodeState::Revoked && known.is_some_and(|known| known.state != NodeState::Revoked) {
            core.cluster.events.note(ClusterEvent::Revoked);
            tracing::warn!(
                node = node.name.text(),
                "the data of a dead node was given up: the others continue without it, and it recovers when it is back"
            );
        }
    }
}
