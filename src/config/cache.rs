//! Limits of cache mode in a cluster.
//!
//! Invariant: keys are evicted before writes must wait, and writes wait before a replica must refuse them.

use std::time::Duration;

/// Keys are evicted while values take more than this percentage of their limit …
pub const EVICTS_ABOVE_PERCENT: i64 = 90;
/// … and writes wait that would take them above this one.
pub const WAITS_ABOVE_PERCENT: i64 = 96;
/// A write needs so many times its size, because other replicas may not have evicted as much yet.
pub const ROOM_FACTOR: usize = 2;
/// Keys that expire are evicted while their future tombstones take more than this percentage of the limit of dead
/// cells …
pub const RESERVED_PERCENT_MAX: i64 = 50;
/// … and writes wait while those and the present ones take more than this.
pub const DEAD_PERCENT_MAX: i64 = 85;
/// Above this percentage of that limit, tombstones are made at a pace …
pub const PACED_ABOVE_PERCENT: i64 = 30;
/// … that falls to nothing at this one. So writes become slower, and do not stop until the next collection.
pub const PACED_UP_TO_PERCENT: i64 = 82;
/// How much of that pace a worker can save up.
pub const BURST: Duration = Duration::from_millis(50);
/// How long a write waits for the collection of tombstones at most, and then again for room.
pub const WAIT_MAX: Duration = Duration::from_secs(5);
/// Number of keys that one worker evicts at the same time.
pub const EVICTIONS_MAX: usize = 1024;
/// Number of evictions that it begins in one turn.
pub const EVICTIONS_PER_TURN_MAX: usize = 256;
/// Number of shards after which it looks for no further key in that turn.
pub const SHARDS_PER_TURN_MAX: usize = 2048;
/// Pause after an eviction has failed, or no key was found for one.
pub const PAUSE: Duration = Duration::from_millis(100);

const _: () = assert!(EVICTS_ABOVE_PERCENT < WAITS_ABOVE_PERCENT && RESERVED_PERCENT_MAX < DEAD_PERCENT_MAX);
const _: () = assert!(RESERVED_PERCENT_MAX < PACED_UP_TO_PERCENT && PACED_UP_TO_PERCENT < DEAD_PERCENT_MAX);
