//! Precision of latency histograms, and limits of the HTTP endpoint.
//!
//! Invariant: the precision is equal everywhere, because histograms are merged.

use std::time::Duration;

/// Number of significant digits of recorded latencies.
pub const SIGNIFICANT_DIGITS: u8 = 2;

/// Longer latencies are recorded as this value in nanoseconds, one hour.
pub const LATENCY_NS_MAX: u64 = 3_600_000_000_000;

/// Minimum interval over which the rate of requests is computed.
pub const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// The share of a limit from which the verdict on health warns …
pub const NEAR_LIMIT_SHARE: f64 = 0.9;
/// … and from which requests are about to be refused.
pub const AT_LIMIT_SHARE: f64 = 0.97;

/// The free disk space that the next snapshot needs, as a multiple of the memory of the values.
pub const SNAPSHOT_ROOM_FACTOR: f64 = 1.5;

/// The offset of a machine's clock from which the verdict on health warns, in milliseconds.
pub const CLOCK_OFFSET_MS_MAX: u64 = 200;

/// How long the verdict on health warns of a loss of writes.
pub const LOSS_SHOWN_FOR: Duration = Duration::from_secs(3600);

/// The cells that a node may lack without counting as behind; writes under way make replicas differ by a few.
pub const BEHIND_CELLS_MAX: u64 = 1000;

/// A follower of a mirror lags if the latest heartbeat that it has answered is older than this, in milliseconds.
pub const FOLLOWER_LAG_MS_MAX: u64 = 1000;

/// It also lags if it lacks more bytes of changes than these.
pub const FOLLOWER_LAG_BYTES_MAX: u64 = 32 << 20;

/// The share of a node's memory that a change of the ring may fill. The rest allows for the error of the estimate.
pub const FILLED_SHARE_MAX: f64 = 0.95;

/// The disk space that received keys need, as a multiple of their memory: they are logged, and then in a snapshot.
pub const RECEIVED_DISK_FACTOR: u64 = 2;

/// Number of the largest keys, and of the awaited ones, that a node names in a survey.
pub const CULPRITS_SHOWN: usize = 5;
