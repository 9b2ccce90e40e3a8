//! A worker's part in the layout of its node: standalone, a ring or a mirror.
//!
//! Invariant: the steps of a turn and the routing of requests call [`Layout`], and do not ask which one it is. State
//! that follows single connections (`proxying`, `confirming`) stays empty in a layout that does not need it.

use std::sync::Arc;

use annulus_core::types::WallTime;
use annulus_mirror::Mirroring;
use annulus_ring::RingWorker;
pub(crate) use annulus_ring::{Dispatch, PendingReplies, Tried};

/// A worker's part in the layout of its node.
pub enum Layout {
    Standalone,
    /// Requests about keys run at their replicas, and this worker coordinates them.
    Ring(Box<RingWorker>),
    /// Requests run on the primary's store, and their replies wait for a majority.
    Mirror(Arc<Mirroring>),
}

impl Layout {
    #[inline]
    pub(crate) fn ring(&self) -> Option<&RingWorker> {
        if let Self::Ring(ring) = self { Some(ring) } else { None }
    }

    #[inline]
    pub(crate) fn ring_mut(&mut self) -> Option<&mut RingWorker> {
        if let Self::Ring(ring) = self { Some(ring) } else { None }
    }
}

/// What to free of expired cells.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Frees {
    /// Nothing: the cluster's settings are not known yet, or the node is not the primary of its mirror.
    Nothing,
    /// The values that expired up to this time: other nodes may still ask for the cells.
    Values { until: WallTime },
    /// The whole cells.
    Cells,
}
