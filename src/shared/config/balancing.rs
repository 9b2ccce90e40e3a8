//! When a worker passes busy connections to another one. A *load* is the share of time in which a worker runs requests,
//! in thousandths.

use std::time::Duration;

/// The time over which a load is measured.
pub const LOAD_INTERVAL: Duration = Duration::from_millis(100);

/// A worker that has not told its load for so long stands still, and gets no connection.
pub const LOAD_AGE_MAX: Duration = LOAD_INTERVAL.saturating_mul(3);
