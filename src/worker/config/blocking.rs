//! Limits and times of clients that block.
//!
//! Invariant: a lost wake-up, and a waiter whose node is gone, delay other waiters by at most a second.

use std::time::Duration;

use annulus_reactor::config::turn::HOUSEKEEPING_INTERVAL;
use annulus_shared::config::blocking::LEASE;

/// How often a worker renews its waiters. It does so in the first round of housekeeping after this time.
pub const RENEWAL_INTERVAL: Duration = Duration::from_millis(450);
const _: () = assert!(LEASE.as_nanos() > RENEWAL_INTERVAL.as_nanos() + HOUSEKEEPING_INTERVAL.as_nanos());

/// … and how often it looks for such waiters.
pub const EXPIRY_INTERVAL: Duration = Duration::from_millis(150);
const _: () =
    assert!(LEASE.as_millis() + EXPIRY_INTERVAL.as_millis() + HOUSEKEEPING_INTERVAL.as_millis() < 1000);

/// Maximum number of keys for which the clients of a node wait. A key counts once for each client.
pub const WAITED_KEYS_MAX: usize = 200_000;

/// Maximum number of waiters in one renewal.
pub const RENEWED_MAX: usize = 256;
