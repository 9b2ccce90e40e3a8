//! A node's reports to the topology log: that it has received its data, up to which time it may hold streamed cells,
//! that it recovers with its saved values, and that it is alive although its data was given up.
//!
//! Invariant: a report is sent only if the rings have not changed meanwhile, and after every worker has adopted the
//! epoch that it is about.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::asking::Wanted;
use crate::clock_bound::ClockBound;
use crate::core::Core;
use annulus_cluster::kept_values::{KeptValues, Owners};
use annulus_core::types::{Epoch, Stamp, Timestamp};
use annulus_machine::clock::pause;
use annulus_protocol::message::topology::{NodeState, ProtocolVersions, Topology, TopologyChange};
use annulus_shared::cluster::events::ClusterEvent;
use annulus_shared::messages::Whole;

/// How long a revoked node lets the others drop dead cells, at most, before it recovers.
const RECOVERY_DEFERRED_MAX: Duration = Duration::from_secs(5);

/// The pause before the next recovery if one was revoked. It doubles each time …
const RECOVERY_PAUSE_MIN: Duration = Duration::from_secs(8);

/// … up to this.
const RECOVERY_PAUSE_MAX: Duration = Duration::from_secs(64);

/// How long to wait before looking again whether the values on disk are marked.
const MARK_PAUSE: Duration = Duration::from_millis(5);

/// The node has joined with an old copy of its files, so its last ones must be adopted too. No restart helps.
#[derive(Debug, thiserror::Error)]
#[error(
    "the values in --data-dir are an old copy: this node has acknowledged other writes since. Remove the directory \
     `values`, so that it gets its data from the other nodes, or put its last files back and run `annulus inspect \
     --adopt`"
)]
pub struct OldValues;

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
    /// When it learned that it was revoked, and how long it waits then.
    revoked_at: Timestamp,
    recovery_pause: Duration,
    /// The last epoch in which it reported that it has kept its values.
    kept_since: Epoch,
    /// The last state of this node that was noted.
    state: Option<NodeState>,
}

impl Reports {
    /// Whether the saved values turn out to be an old copy when this process has joined. Then their mark is set back,
    /// because the next process would take them for those of this one; returns when that is done.
    pub(super) fn has_old_values(&self, core: &Core) -> bool {
        let saving = &core.shared.saving;
        let predecessors = core.log.topology().predecessors(core.metadata.number);
        let is_old = self.state.is_none() && saving.kept().are_of_another_time(predecessors);
        while is_old && !saving.mark(saving.kept()) && !core.shared.run.stopping.load(Ordering::Relaxed) {
            pause(MARK_PAUSE);
        }
        is_old
    }

    /// Decides what becomes of saved values when this process has joined, and when the node gets another state.
    pub(super) fn record_state(&mut self, core: &Core, state: NodeState) {
        let before = self.state.replace(state);
        let saving = &core.shared.saving;
        let owners = Owners::joined(core.cluster.own.process_id);
        if state == NodeState::Active {
            saving.mark(KeptValues::All(owners));
        }
        if before == Some(state) {
            return;
        }
        match (before, state) {
            (Some(NodeState::Recovering), NodeState::Revoked) => {
                self.recovery_pause = (2 * self.recovery_pause).clamp(RECOVERY_PAUSE_MIN, RECOVERY_PAUSE_MAX);
            }
            (_, NodeState::Active) => self.recovery_pause = Duration::ZERO,
            _ => {}
        }
        self.revoked_at = core.clock.now();
        let predecessors = core.log.topology().predecessors(core.metadata.number);
        // What was loaded counts for the first state only.
        let keeps = before.is_none() && saving.kept().outlast(predecessors);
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
    pub(super) fn report_complete(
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
            whole.epoch == epoch
                && core.wall > whole.latest
                && adopted
                && !is_to_report_kept(core)
                && is_saved()
        };
        let Some(Whole { latest, receiving, complete, .. }) = self.whole.take_if(due) else { return };
        core.shared.store.replica().raise_fence(Stamp::last_of(latest));
        let node = core.metadata.number;
        let topology = core.log.topology();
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
        let node = core.metadata.number;
        let until = core.metadata.clock_bound;
        if let Some(present) = topology.nodes.get(&node) {
            let incarnation = present.incarnation;
            wanted.add_own(now, TopologyChange::BoundStreamed { node, incarnation, until });
        }
    }

    /// Reports that this node recovers with its saved values, so that a loss is not counted as one of all its keys.
    pub(super) fn report_kept(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        let node = core.metadata.number;
        let topology = core.log.topology();
        if let Some(present) = topology.nodes.get(&node)
            && self.kept_since != topology.epoch
            // Reports are dropped when an epoch is published, so this one waits for that.
            && core.cluster.adopted() >= topology.epoch
            && is_to_report_kept(core)
        {
            self.kept_since = topology.epoch;
            wanted.add_own(now, TopologyChange::KeepsValues { node, incarnation: present.incarnation });
        }
    }

    /// Asks to recover, once no worker serves keys any more. The others collect nothing while this node recovers, so
    /// they get some time before if they `need_room`, and more each time that a recovery was revoked.
    pub(super) fn ask_to_recover(
        &mut self,
        core: &Core,
        need_room: bool,
        wanted: &mut Wanted,
        now: Timestamp,
    ) {
        let node = core.metadata.number;
        let topology = core.log.topology();
        let epoch = topology.epoch;
        if !self.recovers || self.recovers_since == epoch || core.cluster.adopted() < epoch {
            return;
        }
        // With a full disk it would be revoked again. But it may be its own values that fill it, so it tries at times.
        let for_disk = RECOVERY_PAUSE_MAX * u32::from(core.shared.store.journal().is_full());
        let for_others = RECOVERY_DEFERRED_MAX * u32::from(need_room);
        if now < self.revoked_at.after(self.recovery_pause.max(for_disk).max(for_others)) {
            return;
        }
        self.recovers_since = epoch;
        if let Some(present) = topology.nodes.get(&node) {
            tracing::warn!(
                "this node was taken for dead or sick, and its data given up: it gets it back from the others"
            );
            wanted.add_own(now, TopologyChange::Recover { node, incarnation: present.incarnation, epoch });
        }
    }
}

/// Whether this node recovers with its saved values, and the log can be told so but does not know it yet.
fn is_to_report_kept(core: &Core) -> bool {
    let topology = core.log.topology();
    core.cluster.keeps_values.load(Ordering::SeqCst)
        && topology.protocol >= ProtocolVersions::V14
        && !topology.keeps_values(core.metadata.number)
}

/// Counts and logs the nodes that are revoked in `topology` and were not before.
pub(super) fn record_revoked(core: &Core, topology: &Topology) {
    let before = core.cluster.snapshot();
    for (number, node) in &topology.nodes {
        let known = before.topology.nodes.get(number);
        if node.state == NodeState::Revoked && known.is_some_and(|known| known.state != NodeState::Revoked) {
            core.cluster.events.record(ClusterEvent::Revoked);
            let name = node.name.text();
            if core.suspected_or_dead.contains_key(number) {
                tracing::warn!(
                    node = name,
                    "the data of a dead node was given up: the others continue without it, and it recovers when it is \
                     back"
                );
            } else {
                tracing::warn!(
                    node = name,
                    "the data of a sick node was given up: the others continue without it; look at its log, its disk \
                     and its memory"
                );
            }
        }
    }
}
