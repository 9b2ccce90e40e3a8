//! Limits of an event loop's turn.

use std::time::Duration;

/// A worker whose loop has made no turn for so long is stuck.
pub const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The workers are looked at at least this often. Of a longer gap, only twice this time counts.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(250);
