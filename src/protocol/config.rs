//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

use annulus_core::config::{KEY_BYTES_MAX, PROMISES_MAX};
use annulus_core::seeded_bug::seeded_bug;

// Limits and times of anti-entropy rounds.

/// The first digests of a part cover the tokens that have this many top bits in common.
pub const DIGEST_BITS: u8 = 12;

/// Maximum number of top bits that the tokens of one digest have in common.
pub const DIGEST_BITS_MAX: u8 = 48;

// Limits of the buffers of clients' connections. Their total is limited by a setting of the node, `buffered_bytes_max`
// in `Limits`.

/// Room is reserved for at most this many times the bytes that have arrived. Reserved room uses no memory until it
/// is filled.
pub const ROOM_FACTOR: usize = 16;

/// Written bytes are removed from the front of a buffer only if there are at least this many.
pub const COMPACTED_BYTES_MIN: usize = 64 << 10;

// Limits and times of captures, with which backups and exports read the keys of one moment.

/// The longest time for which a backup holds the writes of a ring.
pub const HOLD_MAX: Duration = Duration::from_millis(200);

/// The time after which a node ends such a hold by itself, so that this is noticed within [`HOLD_MAX`].
pub const HOLD: Duration = HOLD_MAX.saturating_sub(Duration::from_millis(20));

/// The shortest time from one hold of a node to the next.
pub const HOLD_INTERVAL: Duration = Duration::from_secs(1);

// Limits and times of publishing and subscribing.

/// Maximum length of a channel's name.
pub const NAME_BYTES_MAX: usize = 4 << 10;

/// The same for the channel on which the events of a key are published.
pub const ANNOUNCING_NAME_BYTES_MAX: usize = KEY_BYTES_MAX + "__keyspace@15__:".len();

/// Maximum length of a pattern for channels.
pub const CHANNEL_PATTERN_BYTES_MAX: usize = 512;

/// Memory that is charged for a subscription, in addition to its name.
pub const SUBSCRIPTION_BYTES: usize = 512;

/// Maximum memory of the subscriptions of one connection …
pub const CONNECTION_BYTES_MAX: usize = 32 << 20;

/// … and of all connections of a node.
pub const NODE_BYTES_MAX: usize = 256 << 20;

// Settings and limits of coordinators.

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

// Settings and constants of the commit log and of snapshots.

/// Size of a page of a backup, approximately.
pub const PAGE_BYTES: usize = 256 << 10;

// Limits and times of links between nodes.

/// Minimum room for one read from a link.
pub const READ_BYTES: usize = 64 << 10;

// Precision of latency histograms, and limits of the HTTP endpoint. Invariant: the precision is equal everywhere,
// because histograms are merged.

/// A follower of a mirror lags if the latest heartbeat that it has answered is older than this, in milliseconds.
pub const FOLLOWER_LAG_MS_MAX: u64 = 1000;

/// Number of the largest keys, and of the awaited ones, that a node names in a survey.
pub const CULPRITS_SHOWN: usize = 5;

// Constants of the mirror layout.

/// Maximum number of members. Further nodes follow without counting.
pub const MEMBERS_MAX: usize = 5;

/// For so long after it has sent a heartbeat that a majority answers, a primary answers reads by itself.
pub const LEASE: Duration = Duration::from_millis(250);

/// While more bytes than these are not committed, a primary makes no further group, and its clients slow down.
pub const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// The same holds while more bytes than these wait for the own disk. A follower then reads no further group.
pub const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

// Limits and times of the topology log.

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: u16 = 128;

/// Maximum number of virtual nodes of one node.
pub const VIRTUAL_NODES_MAX: u16 = 4096;

/// Maximum number of voters. The other nodes are learners.
pub const VOTERS_MAX: usize = 5;

/// Incarnations and epochs that are skipped when a node continues without the only voter, because it may have assigned
/// ones that are unknown here.
pub const SURVIVOR_SKIPS: u32 = 1000;

/// Maximum number of log entries that are not known to be committed.
pub const UNCOMMITTED_ENTRIES_MAX: u64 = 8192;

/// The highest term, index and epoch: enough for 900,000 years at ten per second.
pub const COUNTER_MAX: u64 = 1 << 48;

/// Maximum number of users that operators create.
pub const USERS_MAX: usize = 1024;

/// Maximum total length of their names and rules, in bytes: they are written to disk with every change of the log.
pub const USERS_BYTES_MAX: usize = 128 << 10;

/// Maximum number of zone names that a cluster stores.
pub const ZONES_MAX: usize = 1024;

// Limits of client-side caching.

/// Maximum length of a prefix.
pub const PREFIX_BYTES_MAX: usize = 512;

// Limits of an event loop's turn.

/// Total number of written bytes above which each further socket gets only [`WRITTEN_BYTES_LEAST`].
pub const ALL_WRITTEN_BYTES: usize = 8 << 20;

/// See [`ALL_WRITTEN_BYTES`].
pub const WRITTEN_BYTES_LEAST: usize = 16 << 10;

// Limits of received messages. They are fixed, because all nodes and clients must agree on them.

/// Maximum length of an inline request, in bytes.
pub const INLINE_BYTES_MAX: usize = 64 << 10;

// Limits of work on many keys or long values: per turn and per command.

/// Budget of a turn for such commands of all connections, in steps of about a nanosecond: one millisecond.
pub const TURN_STEPS: u64 = 1_000_000;

/// Maximum number of changes of one key in one consensus round.
pub const CHANGES_PER_ROUND_MAX: usize = 64;

/// Maximum length of a client's name.
pub const CLIENT_NAME_BYTES_MAX: usize = 128;
