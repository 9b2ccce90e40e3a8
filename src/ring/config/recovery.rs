//! Limits and times of nodes that recover their data.

use std::time::Duration;

/// How long a page may take before it is requested again.
pub const PAGE_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause before the state of an unreachable source is looked at again.
pub const RETRY_PAUSE: Duration = Duration::from_millis(1);
/// Shards of the store in which a worker looks for old cells of the keys that it receives, in one turn.
pub const LEFTOVER_SHARDS: usize = 8;
