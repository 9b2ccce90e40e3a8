//! Limits and times of clients that block.

use std::time::Duration;

/// How long a node keeps a waiter that is not renewed …
pub const LEASE: Duration = Duration::from_millis(700);

/// Number of parts of a node's table of waiters, each with its own lock.
pub const BUCKETS: usize = 256;

/// The length at which a batch of notices takes no further one.
pub const BATCH_BYTES: usize = 16 << 10;
