//! Limits of the trace that `LATENCY TRACE` returns.

use std::time::Duration;

/// Maximum number of clients that read the trace of a node at once.
pub const READERS_MAX: usize = 8;

/// Maximum size of the records that one of them has not taken. A request that is not pipelined adds about 70 bytes.
pub const UNREAD_BYTES_MAX: usize = 16 << 20;

/// How often a worker passes its records to the readers.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(2);

/// The time from which a stall or one piece of work is recorded as an absence of the worker.
pub const ABSENCE_MIN: Duration = Duration::from_millis(1);

/// How often a worker reads its CPU time, which takes a system call.
pub const CPU_TIME_INTERVAL: Duration = Duration::from_micros(250);

/// An absence is work if the thread ran for one part in so many of it: a busy machine slows a long command down.
pub const WORK_STRETCH_MAX: u32 = 20;

/// The time from which a sync of the commit log is an event.
pub const SLOW_SYNC: Duration = Duration::from_millis(10);
