//! Limits of work on many keys or long values: per turn and per command.

use std::time::Duration;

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

/// Number of sampled requests that each worker keeps.
pub const KEY_SAMPLES_MAX: usize = 1024;

const _: () = assert!(SLOW_ENTRY_BYTES_MAX * 16 <= SLOW_LOG_BYTES_MAX);

/// Maximum number of arguments in a slow log entry. The entry contains the number of omitted ones.
pub const SLOW_ENTRY_ARGUMENTS_MAX: usize = 32;

/// Maximum length of such an argument. The entry contains the number of omitted bytes.
pub const SLOW_ARGUMENT_BYTES_MAX: usize = 128;

const _: () = assert!(SLOW_ENTRY_ARGUMENTS_MAX * SLOW_ARGUMENT_BYTES_MAX <= SLOW_ENTRY_BYTES_MAX);

/// Cells that FLUSHALL frees in the event loop; takes about 100 microseconds.
pub const FREED_AT_ONCE_MAX: usize = 4096;

/// Of a larger flush, as many cells are freed at once, or about so many bytes.
pub const FLUSHED_BYTES_FREED_AT_ONCE: usize = 8 << 20;

/// Minimum number of keys of a command that are skipped in a turn if they are changed again later in it.
pub const PASSED_OVER_MIN: u32 = 64;
