//! The limits of memory that have no option.
//!
//! Invariant: each is a share of the memory that the node may use, and a part of their sum.

use crate::config::NODE_BYTES_MAX;

/// The unit of the [`AuxiliaryLimits`] is the memory divided by this.
const AUXILIARY_SHARE: usize = 128;

/// Maximum memory of the tracked keys of a node.
const TRACKING_BYTES_MAX: usize = 128 << 20;

/// The limits that have no option, each for the whole node. Some also have a fixed bound for each thread.
#[derive(Clone, Copy, Debug)]
pub struct AuxiliaryLimits {
    unit_bytes: usize,
}

impl Default for AuxiliaryLimits {
    /// The limits where memory is ample.
    fn default() -> Self {
        Self::of_memory(usize::MAX)
    }
}

impl AuxiliaryLimits {
    /// The limits of a node that may use so much memory.
    pub(crate) const fn of_memory(allowed_bytes: usize) -> Self {
        Self { unit_bytes: allowed_bytes / AUXILIARY_SHARE }
    }

    /// The keys that clients track.
    #[must_use]
    pub fn tracking_bytes(self) -> usize {
        TRACKING_BYTES_MAX.min(2 * self.unit_bytes)
    }

    /// The invalidations that wait for these clients.
    #[must_use]
    pub const fn invalidation_bytes(self) -> usize {
        self.unit_bytes
    }

    /// The subscriptions of clients.
    #[must_use]
    pub fn subscription_bytes(self) -> usize {
        NODE_BYTES_MAX.min(2 * self.unit_bytes)
    }

    /// The libraries of functions that threads keep loaded.
    #[must_use]
    pub const fn library_bytes(self) -> usize {
        self.unit_bytes
    }

    /// The changes that wait for the commit log before clients slow down, with those that are being written.
    #[must_use]
    pub const fn unsaved_bytes(self) -> usize {
        self.unit_bytes
    }

    pub(crate) fn sum(self) -> usize {
        self.tracking_bytes()
            + self.invalidation_bytes()
            + self.subscription_bytes()
            + self.library_bytes()
            + self.unsaved_bytes()
    }
}
