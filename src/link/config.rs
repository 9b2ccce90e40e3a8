//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// How long the other node may take for its handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of links from other nodes to one worker.
pub const INBOUND_MAX: usize = 4096;

/// Interval at which a worker checks idle links and pending operations.
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);
