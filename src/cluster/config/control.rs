//! Limits and times of the control thread.

use std::time::Duration;

use annulus_core::config::CLOCK_AHEAD_MAX;

/// A leader drops a request that it has not proposed yet, if it is not repeated for this long.
pub const REQUEST_STANDS_FOR: Duration = Duration::from_millis(300);
/// Maximum number of topology commands that are requested at once.
pub const WANTED_MAX: usize = 64;
/// How far ahead of the latest version the clock bound is written to disk.
pub const CLOCK_BOUND_AHEAD: Duration = Duration::from_secs(3);
/// A node whose persisted clock bound is further ahead of the cluster's time refuses to start.
pub const PERSISTED_AHEAD_MAX: Duration =
    Duration::from_millis((CLOCK_AHEAD_MAX.as_millis() + 2 * CLOCK_BOUND_AHEAD.as_millis()) as u64);
/// Interval of log lines while a node waits for its clock.
pub const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// How long a node's report of its clock is valid.
pub const CLOCK_KNOWN_MAX: Duration = Duration::from_secs(600);
/// Minimum interval between two steps, as a multiple of that.
pub const CLOCK_STEP_REST: u32 = 6;

/// Interval of log lines while a node waits to join.
pub const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(60);
/// After this time, the wait to join is logged as a warning, and so is a link that a new node does not accept yet.
pub const WAITING_WARNED_MIN: Duration = Duration::from_secs(5);
/// A node slews its time back at half the usual rate while another node uses a time that is ahead by more than this.
pub const SLEW_LEAD_MAX: Duration = Duration::from_millis(250);
