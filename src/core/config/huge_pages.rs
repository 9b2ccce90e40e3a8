//! Limits and times of collapsing memory into huge pages.

use std::time::Duration;

/// A new pass starts when resident memory has changed by this fraction (1/16).
pub const REPORTED_SHARE: u64 = 16;
/// Pause between two ranges. Requests that need a range wait while the kernel collapses it.
pub const PAUSE: Duration = Duration::from_millis(10);

/// The advice of Linux that collapses pages into a huge one. The bindings have it only for the GNU C library.
pub const MADV_COLLAPSE: std::ffi::c_int = 25;
