//! Drops cells that this node does not own.
//!
//! Invariant: nothing is dropped during a rebalance, by an outdated ring, or before all workers have adopted the epoch
//! that assigns the keys to other nodes.

use std::sync::Arc;
use std::time::Duration;

use crate::core::Core;
use annulus_core::types::Epoch;
use annulus_protocol::ring::Ring;

/// Shards from which one turn of the control thread removes keys that this node does not own.
const TIDIED_SHARDS: usize = 64;

/// Pause between two turns that remove keys which this node does not own.
const TIDY_PAUSE: Duration = Duration::from_millis(1);

/// The progress.
#[derive(Default)]
pub(super) struct UnownedCells {
    /// The epoch by whose ring everything was dropped.
    dropped: Epoch,
    /// The epoch by whose ring cells are being dropped, and the next shard.
    dropping: Option<(Epoch, usize)>,
}

impl UnownedCells {
    /// How long there is nothing to do, if known.
    pub(super) fn idle_for(&self) -> Option<Duration> {
        self.dropping.map(|_| TIDY_PAUSE)
    }

    /// Drops cells of some shards, by the ring that workers have.
    pub(super) fn drop_some(&mut self, core: &Core, reported: Option<&(Epoch, Arc<Ring>)>) {
        let own = core.metadata.number;
        let topology = core.log.topology();
        let Some((epoch, ring)) = reported else { return };
        // The log may have a newer topology than the workers.
        let settled = topology.rebalance.is_none() && topology.epoch == *epoch;
        let adopted = core.cluster.adopted() >= *epoch;
        if !settled || !adopted || ring.replicas() == 0 || self.dropped == *epoch {
            self.dropping = None;
            return;
        }
        let owns = |token| ring.preference_list(token).contains(&own);
        let first = self.dropping.filter(|(of, _)| of == epoch).map_or(0, |(_, first)| first);
        let next = core.shared.store.replica().drop_unowned(first, TIDIED_SHARDS, owns);
        self.dropping = next.map(|next| (*epoch, next));
        if next.is_none() {
            self.dropped = *epoch;
        }
    }
}
