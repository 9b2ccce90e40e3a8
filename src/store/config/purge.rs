//! Returning memory to the system.

use std::time::Duration;

/// Interval at which the process's memory is measured while it, or its unused part, changes by at least
/// [`CHANGE_BYTES_MIN`]. Writes between two measurements may exceed the limit.
pub const MEASURING_PAUSE_MIN: Duration = Duration::from_millis(20);
/// See [`MEASURING_PAUSE_MIN`].
pub const CHANGE_BYTES_MIN: u64 = 1 << 20;
/// Number of freed mappings that wait to be reused or released. If there are more, the thread that frees one
/// releases the shortest.
pub const RETIRED_MAX: usize = 64;
/// So many bytes of them are kept for reuse, …
pub const RETIRED_BYTES_KEPT: usize = 48 << 20;
/// … each for this long.
pub const RETIRED_FOR: Duration = Duration::from_millis(500);
/// In another program's process, buffers of long values are kept for reuse up to the memory limit divided by this, …
pub const KEPT_BUFFER_SHARE: u64 = 32;
/// … but at most so many bytes for each store.
pub const KEPT_BUFFER_BYTES_MAX: u64 = 8 << 20;
