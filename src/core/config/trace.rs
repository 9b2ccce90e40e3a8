//! Limits of the trace that `LATENCY TRACE` returns, and of the stalls that a node keeps.

use std::time::Duration;

/// Maximum number of clients that read the trace of a node at once.
pub const READERS_MAX: usize = 8;

/// Maximum size of the records that one of them has not taken. A request that is not pipelined adds about 70 bytes.
pub const UNREAD_BYTES_MAX: usize = 16 << 20;

/// How often a worker passes its records to the readers.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);

/// The time from which a stall or one piece of work is recorded as an absence of the worker.
pub const ABSENCE_MIN: Duration = Duration::from_millis(1);

/// The time from which a wait is traced, and attributed to a member or a stall. Shorter ones are only counted.
pub const LONG_WAIT_NS_MIN: u64 = 1_000_000;

/// What a worker finds this soon after the turn of a stall has waited for the stall, and so has what it finds within
/// one part in [`AFTER_STALL_PARTS`] of the stall's length.
pub const AFTER_STALL_NS: u64 = 1_000_000;
/// See [`AFTER_STALL_NS`].
pub const AFTER_STALL_PARTS: u64 = 16;

/// Number of the last commits of which a primary remembers whose answer has completed them.
pub const COMMITS_REMEMBERED: usize = 64;

/// Number of the last stalls of each event to which further waits can be added.
pub const STALLS_OPEN: usize = 8;

/// For how long after a stall a worker watches its CPU time.
pub const WATCH_AFTER_STALL: Duration = Duration::from_secs(60);

/// It then reads that so many times within the shortest stall that it records.
pub const CPU_READINGS_PER_STALL: u64 = 4;

/// An absence is work if the thread ran for one part in so many of it: a busy machine slows a long command down.
pub const WORK_STRETCH_MAX: u64 = 20;

/// The time from which a sync of the commit log is an event.
pub const SLOW_SYNC: Duration = Duration::from_millis(10);

/// A trace has the key of one request in so many.
pub const REQUESTS_PER_TRACED_KEY: usize = 13;

/// Number of the stalls of each kind that a node keeps, as in Redis, and of the worst ones that it describes.
pub const STALLS_KEPT: usize = 160;
/// See [`STALLS_KEPT`].
pub const STALLS_DESCRIBED: usize = 10;
