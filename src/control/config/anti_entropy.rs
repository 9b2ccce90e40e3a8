//! Limits and times of anti-entropy rounds.

use std::time::Duration;

/// Interval at which a node tells others that it is crowded, or that its transfer advances …
pub const NEEDS_INTERVAL: Duration = Duration::from_millis(250);
/// … and how long they rely on that.
pub const NEEDS_HOLD_FOR: Duration = Duration::from_secs(1);
/// The time in which the growth of dead cells is measured.
pub const GROWTH_WINDOW: Duration = Duration::from_secs(1);
/// A crowded node needs room if that growth would reach the limit within so many seconds.
pub const FULL_WITHIN_SECONDS: u64 = 4;
