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
/// While clients are spared, a collapse is followed by a rest that is so many times as long. Requests wait for it, so
/// it then delays fewer of them than their 99.9th percentile shows.
pub const SPARING_FACTOR: u32 = 2000;
/// The longest such rest. A collapse that takes much longer than usual has met a pause of the machine.
pub const SPARING_REST_MAX: Duration = Duration::from_secs(10);
