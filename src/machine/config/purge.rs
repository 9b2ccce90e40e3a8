//! Returning memory to the system.

use std::time::Duration;

/// The longest interval, while nothing changes.
pub const MEASURING_PAUSE_MAX: Duration = Duration::from_millis(500);
/// The same while half of the limit is resident. Clients can replace 100 MiB within the longer one.
pub const MEASURING_PAUSE_NEAR_LIMIT: Duration = Duration::from_millis(40);
/// A worker purges its heap when its unused memory has changed by at least this.
pub const GROWTH_BYTES_MIN: u64 = 4 << 20;
/// Number of purges after such a change, because blocks that other threads free are collected with a delay.
pub const LAST_LOOKS: u32 = 50;
/// Pause between two purges, as a multiple of the time that the last one took, …
pub const TIME_SHARE: u32 = 5;
/// … with this minimum …
pub const PAUSE_MIN: Duration = Duration::from_millis(10);
/// … and this maximum.
pub const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Delay before free parts of a segment in use are returned. Mostly the rest of the segment becomes free as well,
/// and event loops need not return the parts one by one.
pub const SEGMENT_DELAY_MS: std::ffi::c_long = 1000;
