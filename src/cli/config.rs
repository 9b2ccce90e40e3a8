//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// Refresh interval of a watched cluster.
pub const WATCH_PERIOD: Duration = Duration::from_millis(200);
