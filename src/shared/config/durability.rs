//! Settings and constants of the commit log and of snapshots.

use std::time::Duration;

/// A saved version counts as that of a wrong clock if it is further ahead than this, and beyond the clock bound.
pub const VERSION_AHEAD_MIN: Duration = Duration::from_secs(1);

/// How often a node that loads its values answers the clients that have connected meanwhile.
pub const LOADING_ANSWER_INTERVAL: Duration = Duration::from_millis(500);
