//! Limits and times of collapsing memory into huge pages.

use std::time::Duration;

/// A new pass starts when resident memory has changed by this fraction (1/16).
pub const REPORTED_SHARE: u64 = 16;
/// Pause between two ranges. Requests that need a range wait while the kernel collapses it.
pub const PAUSE: Duration = Duration::from_millis(10);
