//! Limits of cache mode: how keys are chosen, and how a cluster evicts them.

use std::time::Duration;

/// A write needs so many times its size, because other replicas may not have evicted as much yet.
pub const ROOM_FACTOR: usize = 2;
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

/// How long room is kept for a write or a transaction that was refused for memory. The next attempt of a
/// transaction may have to be evaluated first.
pub const WANTED_FOR: Duration = Duration::from_millis(500);
