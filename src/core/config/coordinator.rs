//! Settings and limits of coordinators.
//!
//! Invariant: as in [`config`](super), a value of these types is valid.

use std::time::Duration;

use crate::seeded_bug::seeded_bug;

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

/// Maximum number of ballots that a node has promised and that are unused: 7 MiB in a node of a ring.
pub const PROMISES_MAX: usize = 256 << 10;

/// How long a promise without an accepted value delays plain writes of its key, as the difference of the two versions
/// in milliseconds. Such writes are proposed instead, so that they do not overtake a running consensus round at some
/// replicas.
pub const PROMISE_HOLDS_OFF_MS: u64 = 1000;

/// For so long a proposer relies on that. The rest of the time is for its round, and for clocks that differ.
pub const PROMISE_IS_FRESH_FOR: Duration = Duration::from_millis(PROMISE_HOLDS_OFF_MS / 2);

/// For how long after a promise a key counts as busy, also if that was used. The replica of a forwarding node then
/// makes no promise of its own, which would disturb the rounds of the key's proposer.
pub const BUSY_KEY_TIME: Duration = Duration::from_millis(10);

/// Maximum age of a promised ballot that is still used. A value accepted under it has the ballot's age: a plain write
/// of unknown outcome that was made since then would rank above it.
pub const PROMISED_BALLOT_AGE_MAX: Duration = Duration::from_secs(10);

/// Factor applied to the fraction of comparing reads after each one that finds no difference.
pub const COMPARED_LESS: f64 = 0.99;

/// Lower limit of that fraction, relative to its setting.
pub const COMPARED_LEAST: f64 = 0.05;

/// Maximum number of replicas of a key during a rebalance: the old and the new owners.
pub const PLACES_MAX: usize = 2 * crate::config::REPLICAS_MAX;

/// Maximum lead of a version over this node's clock, as a multiple of the allowed drift: the replica that accepted it
/// may be ahead by one, its writer by another, and this node may be behind.
pub const DRIFTS_MAX: u32 = 4;

/// How often the deadline of an operation that another node carries out can be extended.
pub const EXTENSIONS_MAX: u8 = 4;

/// Number of lost rounds that are retried without delay. The first is often lost to a version that is newer than
/// expected.
pub const ROUNDS_AT_ONCE: u32 = 2;

/// A node waits so long after the epoch in which it has taken over a key, before its first round for that key, …
pub const HANDOVER_PAUSE: Duration = Duration::from_millis(250);
/// … and for so long the former proposer passes requests on.
pub const HANDOVER_LASTS: Duration = Duration::from_secs(2);

/// How often a proposer rests for the patches that its replica lacks, before it fetches a long value.
pub const RESTS_FOR_PATCHES_MAX: u32 = 2;

/// Bound of the count of rounds that have kept their cell, less those that have stored one. Above half of it a proposer
/// expects to keep the next cell too.
pub const KEEPS_MAX: u8 = 3;

/// An accept request is not repeated sooner. Links lose messages only when they are overloaded or break.
pub const ACCEPT_REPEATED_AFTER: Duration = Duration::from_millis(150);

/// However slowly replicas answer, an operation has time to ask them so often.
pub const HEDGES_IN_TIMEOUT: u32 = 4;

/// The shortest wait before replicas are asked again.
const HEDGE_AFTER_DEFAULT: Duration = Duration::from_millis(10);

/// Transactions, and the requests that wait for their locks, have the time of so many of those waits.
pub const HEDGES_IN_WAITING: u32 = 24;

/// For so many of those waits, the plain requests about a contended key go to its proposer at once.
pub const CONTENDED_FOR_HEDGES: u32 = 4;

/// How long a measured time of answers counts.
pub const ANSWER_TIME_KEPT_FOR: Duration = Duration::from_secs(5);

/// How many requests at the front of a key's queue are sorted by their kinds, so that each kind shares a round.
pub const GATHERED_MAX: usize = 256;

/// How many plain writes a key's proposer remembers to have built on, in case they are handed to it.
pub const BUILT_ON_MAX: usize = 256;

/// Maximum bytes of the patches that one worker keeps for replicas that have missed them.
pub const HISTORY_BYTES_MAX: usize = 32 << 20;

/// By how many bytes the patches that are kept of a key may exceed its value.
pub const HISTORY_SLACK_BYTES: usize = 64 << 10;

/// Pause after a replica could not be brought up to date, and how often it doubles with further failures.
pub const CATCH_UP_PAUSE: Duration = Duration::from_secs(1);
/// See [`CATCH_UP_PAUSE`].
pub const CATCH_UP_PAUSE_DOUBLINGS_MAX: u32 = 6;

/// Bytes of the replies that one connection may wait for, approximately.
pub const WINDOW_BYTES: usize = 1 << 20;

/// Operations that a connection may start before the size of any reply is known.
pub const WINDOW_FIRST: usize = 64;

/// Maximum number of keys of a command such as MGET that runs beside other requests of its connection. A longer one
/// waits for them, and they for it.
pub const KEYS_BESIDE_OTHERS_MAX: usize = 32;

/// For how many requests after a repeated key the writes of a connection are held until the end of the turn, so that
/// those of one key can be combined.
pub const COMBINING_REQUESTS: u32 = 256;

/// Maximum length of the value of a plain write that is held for that.
pub const COMBINED_VALUE_BYTES_MAX: usize = 4 << 10;

/// Maximum number of requests that share one read.
pub const READERS_MAX: usize = 256;
