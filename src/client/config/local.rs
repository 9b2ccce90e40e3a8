//! Times of local clusters and of the commands that watch a cluster.

use std::time::Duration;

/// How long a cluster may take to open.
pub const OPENS_WITHIN: Duration = Duration::from_secs(30);

/// How long nodes may take to stop before they are killed.
pub const STOPS_WITHIN: Duration = Duration::from_secs(5);

/// Number of log lines that are shown when a node has exited.
pub const LOG_LINES_SHOWN: usize = 8;

/// Pause before a node is queried again.
pub const PAUSE: Duration = Duration::from_millis(20);
