//! Limits of work on many keys or long values: per turn and per command.

/// Cost of trying the lock of a shard in vain, in steps.
pub const STEPS_PER_LOCKED_SHARD: usize = 20_000;

/// A helper runs these commands if they concern more keys than this, and so it does a flush of a larger store.
pub const KEYS_ON_WORKER_MAX: usize = 4 << 10;

/// A helper also runs an MSET of more bytes than this.
pub const STORED_ON_WORKER_BYTES_MAX: usize = 2 << 20;

/// KEYS copies up to so many bytes of keys before it matches them, and at most half of the limit of all buffers.
pub const LISTED_AT_ONCE_BYTES_MAX: usize = 128 << 20;

/// A helper runs KEYS if the names may have more bytes than this.
pub const LISTED_ON_WORKER_BYTES_MAX: u64 = 16 << 20;

/// Maximum work of matching a byte of these keys while all shards are locked, in steps.
pub const MATCHING_STEPS_PER_BYTE_MAX: u64 = 128;

/// Maximum number of connections of a worker that are compared to find those with the largest buffers.
pub const CONNECTIONS_COMPARED_MAX: usize = 4 << 10;

/// Maximum number of concurrent CLIENT LIST or CLIENT KILL requests with different filters.
pub const FILTERS_AT_ONCE_MAX: usize = 4;

/// Default number of entries that SLOWLOG GET returns.
pub const SLOW_ENTRIES_REPORTED: usize = 10;
