//! Limits and times of clients that block.
//!
//! Invariant: a lost wake-up, and a waiter whose node is gone, delay other waiters by at most a second.

use std::time::Duration;

use crate::config::turn::HOUSEKEEPING_INTERVAL;

/// How often a worker renews its waiters. It does so in the first round of housekeeping after this time.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(450);

/// How long a node keeps a waiter that is not renewed …
pub const LEASE: Duration = Duration::from_millis(700);
const _: () = assert!(LEASE.as_nanos() > RENEWAL_INTERVAL.as_nanos() + HOUSEKEEPING_INTERVAL.as_nanos());

/// … and how often it looks for such waiters.
pub const EXPIRY_INTERVAL: Duration = Duration::from_millis(150);
const _: () =
    assert!(LEASE.as_millis() + EXPIRY_INTERVAL.as_millis() + HOUSEKEEPING_INTERVAL.as_millis() < 1000);

/// The pause after a try that the cluster has refused. It doubles with each further refusal …
pub const REFUSAL_PAUSE_MIN: Duration = Duration::from_millis(10);

/// … up to this.
pub const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(500);

/// Maximum number of keys for which the clients of a node wait. A key counts once for each client.
pub const WAITED_KEYS_MAX: usize = 200_000;

/// Memory that is charged to a connection for each key that it waits for, in addition to the key.
pub const WAITED_KEY_BYTES: usize = 256;

/// Number of parts of a node's table of waiters, each with its own lock.
pub const BUCKETS: usize = 256;

/// The length at which a batch of notices takes no further one.
pub const BATCH_BYTES: usize = 16 << 10;

/// Maximum number of waiters in one renewal.
pub const RENEWED_MAX: usize = 256;

/// Bytes of notices that may wait for a link. Further ones are dropped.
pub const NOTICE_BYTES_MAX: usize = 64 << 20;

/// In a ring, a blocking pop looks at its further keys together if they are at least so many, and at most at so many.
pub const LOOKS_MIN: usize = 3;
/// See [`LOOKS_MIN`].
pub const LOOKS_MAX: usize = 256;
