//! Limits of the comparison by which a page leaves out cells that its receiver holds.

use std::time::Duration;

/// Other sources wait for a page for this fraction of its timeout.
pub const TURNS_PER_TIMEOUT: u32 = 4;
/// A value of at least this length that has changed within this time is sent by only one source, if that suffices.
pub const BUSY_VALUE_BYTES_MIN: usize = 256 << 10;
/// See [`BUSY_VALUE_BYTES_MIN`].
pub const BUSY_FOR: Duration = Duration::from_secs(5);
