//! Limits of cache mode: how keys are chosen, and how a cluster evicts them.

use std::time::Duration;

/// With a heartbeat, the primary of a mirror shows its followers the counts of whole shards with about so many cells: a
/// million keys take about 25 s, and 4 bytes for each key that was used.
pub const SHOWN_CELLS: usize = 2048;
/// The primary then pauses so long for each cell, which skips heartbeats after a large shard.
pub const SHOWN_CELL_PAUSE: Duration = Duration::from_micros(12);
/// How much of the pace of tombstones a worker can save up.
pub const BURST: Duration = Duration::from_millis(50);
