//! Limits of the trace that `LATENCY TRACE` returns, and of the stalls that a node keeps.

use std::time::Duration;

/// How often a worker passes its records to the readers.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);

/// The time from which a stall or one piece of work is recorded as an absence of the worker.
pub const ABSENCE_MIN: Duration = Duration::from_millis(1);

/// The time from which a command is a lap of its own while its worker traces, so that a sample can name it.
pub const SAMPLED_COMMAND_NS_MIN: u64 = 20_000;

/// The time from which a turn is traced.
pub const LONG_TURN_NS_MIN: u64 = 250_000;

/// The time from which a wait is traced, and attributed to a member or a stall. Shorter ones are only counted.
pub const LONG_WAIT_NS_MIN: u64 = 1_000_000;

/// What a worker finds this soon after the turn of a stall has waited for the stall, and so has what it finds within
/// one part in [`AFTER_STALL_PARTS`] of the stall's length.
pub const AFTER_STALL_NS: u64 = 1_000_000;
/// See [`AFTER_STALL_NS`].
pub const AFTER_STALL_PARTS: u64 = 16;

/// For how long after a stall a worker watches its CPU time.
pub const WATCH_AFTER_STALL: Duration = Duration::from_secs(60);

/// It then reads that so many times within the shortest stall that it records. A trace has a sample of each reading.
pub const CPU_READINGS_PER_STALL: u64 = 4;

/// A worker reads how long it has waited for a core once in so many times the shortest stall that it records.
pub const STALLS_PER_BASELINE: u32 = 8;

/// An absence is work if the thread ran for one part in so many of it: a busy machine slows a long command down.
pub const WORK_STRETCH_MAX: u64 = 20;

/// A trace has the key of one request in so many.
pub const REQUESTS_PER_TRACED_KEY: usize = 13;
