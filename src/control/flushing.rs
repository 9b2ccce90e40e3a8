//! This node's part in a flush: it empties the flushed spaces of its store, and reports that to the topology log.
//!
//! Invariant: the store is emptied while no worker serves it, and the report waits until no restart can undo that.

use std::time::Duration;

use crate::asking::Wanted;
use crate::core::Core;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{Epoch, Timestamp, WallTime};
use annulus_protocol::message::topology::TopologyChange;

/// Interval at which a flush checks whether the workers and the disk have followed.
const FLUSH_PAUSE: Duration = Duration::from_millis(1);

/// The progress.
#[derive(Default)]
pub(super) struct Flushing {
    /// The flush for which the store was last emptied, and the group of changes that has that.
    emptied: Epoch,
    group: u64,
    /// The time up to which the store refuses versions since.
    fence: WallTime,
    /// The epoch of the last report; it is repeated in each.
    reported: Epoch,
}

impl Flushing {
    fn is_due(&self, core: &Core) -> bool {
        let topology = core.log.topology();
        core.admitted
            && topology.flush.pending.contains(&core.metadata.number)
            && self.reported != topology.epoch
    }

    /// How long there is nothing to do, if known.
    pub(super) fn idle_for(&self, core: &Core) -> Option<Duration> {
        self.is_due(core).then_some(FLUSH_PAUSE)
    }

    /// Takes the next step, if this node is pending.
    pub(super) fn poll(&mut self, core: &Core, wanted: &mut Wanted, now: Timestamp) {
        let node = core.metadata.number;
        let topology = core.log.topology();
        let store = &core.shared.store;
        if !self.is_due(core) || core.changed || core.cluster.adopted() < topology.epoch {
            return;
        }
        let epoch = topology.flush.epoch;
        if self.emptied != epoch {
            self.fence = core.cluster.wanted_clock_bound();
            let spaces = topology.flush.owed_by(node);
            let garbage = store.flush_replica(spaces, self.fence);
            let cells = garbage.cells();
            if spaces.intersection(Spaces::DATABASES) == Spaces::DATABASES {
                tracing::info!(epoch = epoch.0, cells, "removed all keys for FLUSHALL");
            } else {
                let spaces: Vec<u8> = spaces.iter().map(Space::number).collect();
                tracing::info!(epoch = epoch.0, cells, ?spaces, "removed all keys of flushed spaces");
            }
            self.emptied = epoch;
            self.group = store.journal().last();
            core.shared.saving.wake();
            core.shared.free_flushed(garbage);
        }
        // Refusals by a fence in the future would set the clocks of coordinators ahead.
        let is_ready = store.journal().saved() >= self.group && core.wall > self.fence;
        if let Some(own) = topology.nodes.get(&node).filter(|_| is_ready) {
            self.reported = topology.epoch;
            wanted.add_own(now, TopologyChange::Flushed { node, incarnation: own.incarnation, epoch });
        }
    }
}
