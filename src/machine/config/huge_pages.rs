//! Limits and times of collapsing memory into huge pages.

use std::time::Duration;

/// Minimum resident memory for collapsing, in bytes.
pub const RESIDENT_BYTES_MIN: u64 = 64 << 20;
/// Interval between two measurements of resident memory.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum growth within an interval during which pages are collapsed.
pub const GROWTH_BYTES_MAX: u64 = 4 << 20;
/// Minimum number of resident small pages in a range, of 512.
pub const SMALL_PAGES_MIN: usize = 504;
/// If the call takes less time, the range was a huge page already.
pub const MOVED_MIN: Duration = Duration::from_micros(50);
