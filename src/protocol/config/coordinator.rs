//! Settings and limits of coordinators.

use std::time::Duration;

use annulus_core::config::coordinator::PROMISES_MAX;
use annulus_core::seeded_bug::seeded_bug;

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// Maximum number of concurrent operations of one worker.
    pub operations_max: usize,
    /// Maximum size of one worker's pending changes by consensus, in bytes.
    pub proposed_bytes_max: usize,
    /// Maximum number of concurrent operations of one connection. It is lower while few are free.
    pub connection_operations_max: usize,
    /// Timeout of an operation.
    pub timeout: Duration,
    /// By how much a new version may be ahead of a replica's clock.
    pub drift_max: Duration,
    /// How long a replica may take before the request is repeated and further replicas are asked.
    pub hedge_after: Duration,
    /// How often a write is retried with a higher version after a conflict.
    pub retries_max: u8,
    /// Fraction of reads, 0 to 1, that compare all replicas and repair stale ones. It falls to a twentieth of this
    /// while no differences are found.
    pub repair_share: f64,
    /// Maximum number of keys for which the state after the last change by consensus is cached.
    pub proposers_max: usize,
    /// Maximum number of further keys for which a promised ballot is cached.
    pub promised_ballots_max: usize,
    /// Number of buffers that are kept for reuse.
    pub spare_buffers_max: usize,
    /// Maximum capacity of a buffer that is kept.
    pub spare_bytes_max: usize,
}

impl CoordinatorConfig {
    /// The timeout of an operation on this many bytes.
    #[inline]
    #[must_use]
    pub fn timeout_for(&self, bytes: usize) -> Duration {
        self.timeout + transfer(bytes, TRANSFER_BYTES_A_MS_MIN)
    }

    /// The time for a request that waits for the rounds of others: the timeout, or more if replicas answer slowly.
    #[must_use]
    pub fn timeout_of_waiting(&self) -> Duration {
        seeded_bug!(WaitsHaveFixedTime => return self.timeout);
        let is_measured = self.hedge_after > HEDGE_AFTER_DEFAULT;
        if is_measured { self.timeout.max(self.hedge_after * HEDGES_IN_WAITING) } else { self.timeout }
    }

    /// How long a replica may take for this many bytes before it is asked again.
    #[inline]
    #[must_use]
    pub fn hedge_after_for(&self, bytes: usize) -> Duration {
        self.hedge_after + transfer(bytes, TRANSFER_BYTES_A_MS)
    }
}

/// Bytes of a long value that a busy machine transfers and processes per millisecond; and the worst case.
const TRANSFER_BYTES_A_MS: usize = 64 << 10;
/// See [`TRANSFER_BYTES_A_MS`].
const TRANSFER_BYTES_A_MS_MIN: usize = 4 << 10;

/// Transfer time of this many bytes; 0 for short values.
#[inline]
const fn transfer(bytes: usize, bytes_a_ms: usize) -> Duration {
    Duration::from_millis((bytes / bytes_a_ms) as u64)
}

impl Default for CoordinatorConfig {
    fn default() -> Self {
        Self {
            operations_max: 16 << 10,
            proposed_bytes_max: 64 << 20,
            connection_operations_max: 512,
            timeout: Duration::from_secs(1),
            drift_max: Duration::from_millis(500),
            hedge_after: HEDGE_AFTER_DEFAULT,
            retries_max: 16,
            repair_share: 0.1,
            proposers_max: 512,
            promised_ballots_max: PROMISES_MAX / 4,
            spare_buffers_max: 1024,
            spare_bytes_max: 4 << 10,
        }
    }
}

/// The shortest wait before replicas are asked again.
const HEDGE_AFTER_DEFAULT: Duration = Duration::from_millis(10);

/// Transactions, and the requests that wait for their locks, have the time of so many of those waits.
pub const HEDGES_IN_WAITING: u32 = 24;
