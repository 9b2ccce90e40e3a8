//! Limits of the trace that `LATENCY TRACE` returns, and of the stalls that a node keeps.

use std::time::Duration;

/// Maximum number of clients that read the trace of a node at once.
pub const READERS_MAX: usize = 8;

/// Maximum size of the records that one of them has not taken. A request that is not pipelined adds about 70 bytes.
pub const UNREAD_BYTES_MAX: usize = 16 << 20;

/// Number of the last commits of which a primary remembers whose answer has completed them.
pub const COMMITS_REMEMBERED: usize = 64;

/// The size from which a write is named as the cause of the waits behind its commit, and how many such are kept.
pub const LARGE_WRITE_BYTES_MIN: usize = 1 << 20;
/// See [`LARGE_WRITE_BYTES_MIN`].
pub const LARGE_WRITES_KEPT: usize = 8;
/// The longest time that a byte of such a write explains, which is that of a link of a gigabit.
pub const LARGE_WRITE_NS_PER_BYTE: u64 = 8;

/// Number of the last stalls of each event to which further waits can be added.
pub const STALLS_OPEN: usize = 8;

/// Number of the lists in which reports of stalls wait while the stalls are locked, and the most reports in each.
pub const DEFERRED_STALL_LISTS: usize = 4;
/// See [`DEFERRED_STALL_LISTS`].
pub const DEFERRED_STALLS_MAX: usize = 1024;

/// The time from which a sync of the commit log is an event.
pub const SLOW_SYNC: Duration = Duration::from_millis(10);

/// Number of the stalls of each kind that a node keeps, as in Redis, and of the worst ones that it describes.
pub const STALLS_KEPT: usize = 160;
/// See [`STALLS_KEPT`].
pub const STALLS_DESCRIBED: usize = 10;

/// How often the kernel's counters of the process and of the machine are read, and how many readings are kept.
pub const COUNTER_READING_INTERVAL: Duration = Duration::from_secs(1);
/// See [`COUNTER_READING_INTERVAL`].
pub const COUNTER_READINGS_KEPT: usize = 4;

/// The time within which such a reading normally ends.
pub const COUNTER_READING_TIME: Duration = Duration::from_millis(10);
