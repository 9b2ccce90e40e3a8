//! Limits of client-side caching.
//!
//! Invariant: whatever exceeds a limit of memory is replaced by an invalidation, so no change goes untold.

/// Memory that is charged for a tracked key in addition to its name, and for each client that has read it.
pub const KEY_BYTES: usize = 128;
/// See [`KEY_BYTES`].
pub const READER_BYTES: usize = 48;

/// Maximum number of keys that one command or transaction adds to the table. After one with more, its client is told to
/// drop its whole cache.
pub const COMMAND_KEYS_MAX: usize = 10_000;

/// Memory of the invalidations that wait for one client.
pub const ALLOCATED_BYTES_MAX: usize = 1 << 20;

/// Memory of the invalidations that wait for all clients of a worker, unless the node has less for them.
pub const WORKER_ALLOCATED_BYTES_MAX: usize = 32 << 20;

/// Unsent bytes of a connection above which its invalidations wait.
pub const UNREAD_BYTES_HIGH: usize = 1 << 20;

/// Maximum number of prefixes of a connection …
pub const CONNECTION_PREFIXES_MAX: usize = 256;

/// … and of different prefixes of a worker's connections.
pub const WORKER_PREFIXES_MAX: usize = 4096;
