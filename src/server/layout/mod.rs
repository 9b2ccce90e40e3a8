//! The seam between a worker's event loop and the layout of its node: standalone, a ring or a mirror.
//!
//! Invariant: the event loop never asks which layout it runs in. It calls [`Layout`] at the steps of a `turn`, for
//! `requests`, and for what `features` need of other nodes. State that follows single connections (`passage`,
//! `confirming`) lies with the connections, and stays empty in a layout that does not need it.

pub(crate) mod changes;
pub(crate) mod confirming;
pub(crate) mod errands;
pub(crate) mod features;
pub(crate) mod field_sweep;
pub(crate) mod mirror;
pub(crate) mod passage;
pub(crate) mod requests;
pub(crate) mod ring;
pub(crate) mod turn;

use std::sync::Arc;

use crate::mirror::Mirroring;
use crate::ring::RingWorker;
pub(crate) use crate::ring::{Dispatch, PendingReplies, Tried};
use annulus_core::types::WallTime;

/// A worker's part in the layout of its node.
pub(crate) enum Layout {
    Standalone,
    /// Requests about keys run at their replicas, and this worker coordinates them.
    Ring(Box<RingWorker>),
    /// Requests run on the primary's store, and their replies wait for a majority.
    Mirror(Arc<Mirroring>),
}

impl Layout {
    #[inline]
    fn ring(&self) -> Option<&RingWorker> {
        if let Self::Ring(ring) = self { Some(ring) } else { None }
    }

    #[inline]
    fn ring_mut(&mut self) -> Option<&mut RingWorker> {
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
