//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

// When a worker passes busy connections to another one. A *load* is the share of time in which a worker runs requests,
// in thousandths.

/// The time over which a load is measured.
pub const LOAD_INTERVAL: Duration = Duration::from_millis(100);

// Limits and times of clients that block.

/// How long a node keeps a waiter that is not renewed …
pub const LEASE: Duration = Duration::from_millis(700);

// Settings and constants of the commit log and of snapshots.

/// A saved version counts as that of a wrong clock if it is further ahead than this, and beyond the clock bound.
pub const VERSION_AHEAD_MIN: Duration = Duration::from_secs(1);

// Precision of latency histograms, and limits of the HTTP endpoint.

/// How long the HTTP endpoint waits for the workers.
pub const COLLECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// How often it looks whether they have answered.
pub const COLLECTION_PAUSE: Duration = Duration::from_millis(1);

/// Maximum number of keys, connections and slow commands that are shown.
pub const KEYS_SHOWN: usize = 20;

// Limits of the trace that `LATENCY TRACE` returns, and of the stalls that a node keeps.

/// Maximum number of clients that read the trace of a node at once.
pub const READERS_MAX: usize = 8;

/// The size from which a write is named as the cause of the waits behind its commit, and how many such are kept.
pub const LARGE_WRITE_BYTES_MIN: usize = 1 << 20;

/// See [`LARGE_WRITE_BYTES_MIN`].
pub const LARGE_WRITES_KEPT: usize = 8;

/// How often the kernel's counters of the process and of the machine are read, and how many readings are kept.
pub const COUNTER_READING_INTERVAL: Duration = Duration::from_secs(1);

/// See [`COUNTER_READING_INTERVAL`].
pub const COUNTER_READINGS_KEPT: usize = 4;

// Limits of users.

/// Number of waiting logins from which those of closed connections are dropped.
pub const LOGINS_SWEPT_MIN: usize = 512;

// Limits of work on many keys or long values: per turn and per command.

/// How long an unfinished command continues after its client has closed its sending side. The client may be gone, or
/// may only have finished sending, as `nc -N` does.
pub const AFTER_CLOSE: Duration = Duration::from_secs(1);

/// Maximum size of one worker's slow log.
pub const SLOW_LOG_BYTES_MAX: usize = 1 << 20;

/// Maximum size of one of its entries.
pub const SLOW_ENTRY_BYTES_MAX: usize = 8 << 10;

/// One of this many requests is sampled to find the keys that are used most. It is prime, so that requests that repeat
/// in a pattern are sampled evenly.
pub const REQUESTS_PER_SAMPLE: usize = 61;

const _: () = assert!(SLOW_ENTRY_BYTES_MAX * 16 <= SLOW_LOG_BYTES_MAX);

/// Maximum number of arguments in a slow log entry. The entry contains the number of omitted ones.
pub const SLOW_ENTRY_ARGUMENTS_MAX: usize = 32;

/// Maximum length of such an argument. The entry contains the number of omitted bytes.
pub const SLOW_ARGUMENT_BYTES_MAX: usize = 128;

const _: () = assert!(SLOW_ENTRY_ARGUMENTS_MAX * SLOW_ARGUMENT_BYTES_MAX <= SLOW_ENTRY_BYTES_MAX);
