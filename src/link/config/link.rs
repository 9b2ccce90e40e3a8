//! Limits and times of links between nodes.

use std::time::Duration;

/// How long the other node may take for its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// TCP keep-alive: idle time before the first probe, interval of probes and number of probes. It detects a node that
/// disappeared without closing the connection.
pub const KEEPALIVE_AFTER: Duration = Duration::from_secs(10);
/// See [`KEEPALIVE_AFTER`].
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// See [`KEEPALIVE_AFTER`].
pub const KEEPALIVE_RETRIES: u32 = 3;
/// How long sent bytes may stay unacknowledged by the other machine's kernel.
pub const UNCONFIRMED_MAX: Duration = Duration::from_secs(25);
/// Pending output of a link above which further requests for it are refused, in addition to [`OUTPUT_VALUES_MAX`]
/// values of the maximum length.
pub const OUTPUT_BYTES_MAX: usize = 64 << 20;
/// See [`OUTPUT_BYTES_MAX`].
pub const OUTPUT_VALUES_MAX: usize = 16;
/// Maximum number of links from other nodes to one worker.
pub const INBOUND_MAX: usize = 4096;

/// Interval at which a worker checks idle links and pending operations.
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);
