//! Precision of latency histograms, and limits of the HTTP endpoint.

use std::time::Duration;

/// How long the HTTP endpoint waits for the workers.
pub const COLLECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// How often it looks whether they have answered.
pub const COLLECTION_PAUSE: Duration = Duration::from_millis(1);

/// Maximum number of keys, connections and slow commands that are shown.
pub const KEYS_SHOWN: usize = 20;

/// Number of events that a node remembers for its console.
pub const EVENTS_KEPT: usize = 100;

/// A search for the awaited keys looks at so many keys.
pub const AWAITED_COMPARED_MAX: usize = 10_000;

/// A lock is named when it has outlived the deadline of its transaction by so many milliseconds.
pub const LOCK_STAYS_MS: u64 = 1000;
