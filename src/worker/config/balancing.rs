//! When a worker passes busy connections to another one. A *load* is the share of time in which a worker runs requests,
//! in thousandths.

use std::time::Duration;

/// A worker with a lower load keeps its connections, …
pub const BUSY_LOAD_MIN: u64 = 500;

/// … and so does one whose load exceeds that of no other by this much.
pub const LOAD_GAP_MIN: u64 = 300;

/// For so long, such a worker times each connection by itself.
pub const TIMING: Duration = Duration::from_millis(20);

/// A chosen connection stays if it is not between two requests within this time.
pub const DEPARTURE_WAIT_MAX: Duration = Duration::from_millis(50);

/// The pause after a timing that has moved nothing, because one connection makes the whole load.
pub const FUTILE_PAUSE: Duration = Duration::from_secs(1);

/// So many connections move at once at most.
pub const MOVED_MAX: usize = 128;
