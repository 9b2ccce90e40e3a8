//! Limits and times of giving memory huge pages.

use std::time::Duration;

/// Minimum resident memory for collapsing, in bytes.
pub const RESIDENT_BYTES_MIN: u64 = 64 << 20;
/// Interval between two measurements of resident memory.
pub const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum growth within an interval during which pages are collapsed.
pub const GROWTH_BYTES_MAX: u64 = 4 << 20;
/// Minimum number of resident small pages in a range, of 512.
pub const SMALL_PAGES_MIN: usize = 504;
/// A step of a pass ends when it has taken so much CPU time. To collapse one range takes longer.
pub const STEP_TIME: Duration = Duration::from_micros(250);
/// A step is followed by a rest that is at least so many times as long.
pub const IDLE_FACTOR: u32 = 10;
/// While clients are served, the rest lasts until the process has used so many times the step's CPU time, …
pub const SERVING_FACTOR: u32 = 64;
/// … or is so many times as long as the step. While clients are spared, only this ends it. Requests wait for a
/// collapse, which then delays fewer of them than their 99.9th percentile shows.
pub const SPARING_FACTOR: u32 = 2000;
/// The longest rest. A collapse that takes much longer than usual has met a pause of the machine.
pub const SPARING_REST_MAX: Duration = Duration::from_secs(10);

/// Empty spans get huge pages once the slabs of cells have so many bytes, …
pub const AHEAD_BYTES_MIN: usize = 16 << 20;
/// … if the last span was filled within this time.
pub const FILLING_TIME_MAX: Duration = Duration::from_millis(250);
/// Their unused part is returned when no slab was begun for so long.
pub const STANDSTILL: Duration = Duration::from_millis(30);
