//! The requests that a node has passed on to another one.
//!
//! Invariant: they are kept apart from the operations, because the other node counts them there, and a sum over all
//! nodes must have each request once.

use super::Latencies;

/// The proxied requests of one worker, or of several that were merged.
#[derive(Debug, Default)]
pub struct ProxiedRequests {
    /// Requests that were passed on.
    pub count: u64,
    /// Those that were answered with an error.
    pub errors: u64,
    latencies: Latencies,
}

impl ProxiedRequests {
    /// Records that `count` requests were answered so long after their arrival.
    #[inline]
    pub fn record_many(&mut self, elapsed_ns: u64, count: u64) {
        self.latencies.record_many(elapsed_ns, count);
    }

    /// The times from their arrival until their replies.
    #[must_use]
    pub const fn latencies(&self) -> &Latencies {
        &self.latencies
    }

    pub(super) fn copy(&self, with_latencies: bool) -> Self {
        Self {
            latencies: if with_latencies { self.latencies.clone() } else { Latencies::default() },
            ..*self
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.errors += other.errors;
        self.latencies.merge(&other.latencies);
    }
}
